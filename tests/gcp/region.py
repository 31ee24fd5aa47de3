"""A fake Google Cloud project whose instances are real hosts on this machine, as one process.

    python -m tests.gcp.region CLUSTER REGION ZONES [CIDR]

BOOTSTRAP_LOCAL_DIR is the folder for the hosts. When the project is ready, it prints one line of JSON: the `port` of its
APIs on loopback, and the range `cidr`, whose subnetworks can have hosts. On SIGTERM, or when its stdin is closed, it
deletes everything and ends.
"""

from __future__ import annotations

import json
import signal
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

from bootstrap.lab import cgroups, fabric, host, image, network, paths, services, sysctl
from bootstrap.lab.dhcp import Network
from bootstrap.lab.dns import Forwarder
from bootstrap.lab.metadata import MetadataServer, Request, Response
from bootstrap.lab.records import FabricRecord, HostRecord
from bootstrap.lab.roster import Roster
from tests.fakes.authority import issue
from tests.gcp.faults import Fault
from tests.gcp.firewall import tunnel
from tests.gcp.hosts import IMAGE, Booter, Hosts, guest_agent
from tests.gcp.project import Answer, FakeGcp
from tests.gcp.server import Server
from tests.gcp.timeline import WallClock

HOSTS = 40  # that this machine can run
PACE = 0.1  # factor for Google's delays
METADATA = "169.254.169.254"
OURS = "/lab/"  # path on loopback for commands to the project itself


class Names(dict[str, str]):
    """Addresses by name. All names of Google's APIs resolve to the gateway."""

    gateway = ""

    def __contains__(self, name: object) -> bool:
        return super().__contains__(name) or str(name).endswith(".googleapis.com")

    def __missing__(self, name: str) -> str:
        return self.gateway


class Directory(Roster):
    """The hosts by the names that Google gives them."""

    project = ""

    def names(self) -> dict[str, str]:
        own = {f"{one.hostname}.{one.zone}.c.{self.project}.internal": one.address for one in self.hosts()}
        found = Names(super().names() | own | {"metadata.google.internal": METADATA, "metadata": METADATA})
        found.gateway = self.fabric().gateway
        return found


class GceTree:
    """Google's metadata server, as a route table of the lab's."""

    def __init__(self, gcp: FakeGcp) -> None:
        self._gcp = gcp

    def claims(self, request: Request) -> bool:
        return True

    def answer(self, request: Request, host: HostRecord, roster: Roster) -> Response:
        given = request.path, dict(request.headers), dict(parse_qsl(request.query)), request.method, request.body
        status, headers, body = self._gcp.metadata_answer(host.hostname, *given)
        kind = headers.pop("Content-Type", "application/text")
        return Response(status, body, kind, tuple(headers.items()))


def furnish(record: FabricRecord, gcp: FakeGcp, certificate: Path) -> None:
    """Replace the lab's services by Google's."""
    cgroups.Group(record.cluster, fabric.SERVICES).destroy()
    directory = Directory(paths.cluster_dir(record.cluster))
    directory.project = gcp.project
    ready, failed = threading.Event(), list[BaseException]()

    def inside() -> None:
        try:
            for serve in _opened(record, directory, gcp, certificate):
                threading.Thread(target=serve, daemon=True).start()
        except BaseException as error:  # noqa: BLE001 - raised in the waiting thread
            failed.append(error)
        ready.set()

    # A separate thread enters the hosts' network namespace. The other threads stay in the machine's.
    threading.Thread(target=inside, daemon=True).start()
    ready.wait()
    for error in failed:
        raise error


def _opened(record: FabricRecord, directory: Directory, gcp: FakeGcp, certificate: Path) -> list[Callable[[], None]]:
    outside = services.outside_sockets()
    services.enter(str(paths.NAMESPACES / paths.fabric_namespace(record.cluster)))
    network = Network(IPv4Network(record.subnet), IPv4Address(record.gateway), f"c.{gcp.project}.internal")
    dhcp, dns = services.dhcp_socket(record.gateway), services.dns_socket(record.gateway)
    metadata = MetadataServer(directory, services.log)
    metadata.trees = (GceTree(gcp),)

    def guarded(method: str, target: str, headers: dict[str, str], body: bytes) -> Answer:
        """Hosts have no permissions without a token."""
        return gcp.answer(method, target, {"authorization": "Bearer none", **headers}, body)

    endpoints = Server(guarded, (record.gateway, 443), certificate)
    return [
        metadata.serve_forever,
        endpoints.serve_forever,
        lambda: services.serve_dhcp(dhcp, network, directory),
        lambda: services.serve_dns(dns, outside, directory, Forwarder(services.machine_resolvers)),
    ]


class Desk:
    """Answers the APIs on loopback, and commands of tests for the project itself below /lab/."""

    def __init__(self, gcp: FakeGcp) -> None:
        self._gcp = gcp

    def __call__(self, method: str, target: str, headers: dict[str, str], body: bytes) -> Answer:
        if not target.startswith(OURS):
            return self._gcp.answer(method, target, headers, body)
        said = self._command(method, *target.removeprefix(OURS).split("/"), given=json.loads(body or b"null"))
        return 200, {"Content-Type": "application/json"}, json.dumps(said).encode()

    def _command(self, method: str, what: str, *names: str, given: Any) -> Any:
        gcp = self._gcp
        if what == "calls":
            return [
                {"id": one.id, "path": one.path, "principal": one.principal, "status": one.status}
                for one in gcp.calls[int(names[0]) :]
            ]
        if what == "tunnel":
            return tunnel(gcp, names[0], int(names[1]))
        if what == "faults":
            return gcp.faults.append(Fault(**given)) if method == "POST" else gcp.faults.clear()
        if what == "preempt":
            return gcp.instances.preempt(given)
        return gcp.violations


@contextmanager
def standing(cluster: str, region: str, zones: str) -> Iterator[dict[str, Any]]:
    """Run the project and yield its addresses."""
    image.ensure(IMAGE, _log)
    guest_agent()
    sysctl.raise_limits(HOSTS, _log)
    record = fabric.create(cluster, "lab-gcp")
    folder = paths.cluster_dir(cluster)
    try:
        hosts = Hosts(cluster, record.uid, issue(folder, ["*.googleapis.com"]))
        gcp = FakeGcp(region=region, zones=zones, clock=WallClock())
        gcp.resources.pace = PACE
        gcp.instances.boots, gcp.instances.stops, gcp.instances.first = 1.0, 90.0, host.FIRST
        furnish(record, gcp, folder / "endpoints.pem")
        (folder / "endpoints.pem").unlink()  # read once
        server, booter = Server(Desk(gcp)), Booter(gcp, hosts)
        server.start()
        booter.start()
        try:
            yield {"port": server.server_address[1], "cidr": record.subnet}
        finally:
            booter.stop()
    finally:
        fabric.destroy(cluster)


def _log(line: str) -> None:
    sys.stderr.write(f"{line}\n")


def _orphaned(ended: threading.Event) -> None:
    """The parent has ended, which closes stdin."""
    sys.stdin.read()
    ended.set()


def main(arguments: Sequence[str]) -> int:
    ended = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: ended.set())
    threading.Thread(target=_orphaned, args=(ended,), daemon=True).start()
    cluster, region, zones, *cidr = arguments
    if cidr:
        wide = IPv4Network(cidr[0])
        network.RANGES, network.SIZE = (wide,), wide.prefixlen
    with standing(cluster, region, zones) as addresses:
        sys.stdout.write(json.dumps(addresses) + "\n")
        sys.stdout.flush()
        ended.wait()
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
