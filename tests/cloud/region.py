"""A fake AWS region whose instances are real hosts on this machine, as one process.

    python -m tests.cloud.region CLUSTER REGION [CIDR]

The environment variable LAB_ZONES has the letters of the region's zones, such as `acd`, and BOOTSTRAP_LOCAL_DIR the
folder for the hosts.

When the region is ready, it prints one line of JSON: the `port` of its endpoints on loopback, and the `cidr` of the
one VPC that can have hosts. On SIGTERM, or when its stdin is closed, it deletes everything and ends.
"""

from __future__ import annotations

import json
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Any

from moto.core.models import DEFAULT_ACCOUNT_ID as ACCOUNT

from bootstrap.lab import cgroups, fabric, image, network, paths, services, sysctl
from bootstrap.lab.dhcp import Network
from bootstrap.lab.dns import Forwarder
from bootstrap.lab.metadata import Handler, MetadataServer, Response
from bootstrap.lab.records import FabricRecord
from bootstrap.lab.roster import Roster
from tests.cloud.cloud import Call, Cloud, Fault, describe_call
from tests.cloud.ec2 import have_zones
from tests.cloud.hardware import IMAGE, Booter, Hardware
from tests.cloud.metadata_service import Ec2Tree
from tests.cloud.overlay import raised
from tests.cloud.server import Server
from tests.fakes.authority import issue

HOSTS = 40  # that this machine can run


class Names(dict[str, str]):
    """Addresses by name. All names of AWS resolve to the gateway."""

    def __init__(self, gateway: str, known: dict[str, str]) -> None:
        super().__init__(known)
        self.gateway = gateway

    def __contains__(self, name: object) -> bool:
        return super().__contains__(name) or str(name).endswith(".amazonaws.com")

    def __missing__(self, name: str) -> str:
        return self.gateway


class Directory(Roster):
    """The hosts of a region by the names that EC2 gives them."""

    region = ""

    def names(self) -> dict[str, str]:
        hosts = {f"{one.hostname}.{self.region}.compute.internal": one.address for one in self.hosts()}
        return Names(self.fabric().gateway, super().names() | hosts)


class Near(Handler):
    """Limits how many hops an answer can travel: a container behind a bridge is one hop further away."""

    def _write(self, response: Response, method: str) -> None:
        if method == "PUT":
            tree: Any = self.server.trees[0]
            tree.limit(self.connection, self.server.roster.at(self.client_address[0]))
        super()._write(response, method)


def furnish(record: FabricRecord, tree: Ec2Tree, certificate: Path) -> None:
    """Replace the lab's services by those of a cloud."""
    cgroups.Group(record.cluster, fabric.SERVICES).destroy()
    directory = Directory(paths.cluster_dir(record.cluster))
    directory.region = tree.region
    ready = threading.Event()
    failed: list[BaseException] = []

    def inside() -> None:
        try:
            for serve in _opened(record, directory, tree, certificate):
                threading.Thread(target=serve, daemon=True).start()
        except BaseException as error:  # noqa: BLE001 - raised in the waiting thread
            failed.append(error)
        ready.set()

    # A separate thread enters the hosts' network namespace. The other threads stay in the machine's.
    threading.Thread(target=inside, daemon=True).start()
    ready.wait()
    for error in failed:
        raise error


def _opened(record: FabricRecord, directory: Directory, tree: Ec2Tree, certificate: Path) -> list[Callable[[], None]]:
    outside = services.outside_sockets()
    services.enter(str(paths.NAMESPACES / paths.fabric_namespace(record.cluster)))
    domain = f"{tree.region}.compute.internal"
    network = Network(IPv4Network(record.subnet), IPv4Address(record.gateway), domain)
    dhcp, dns = services.dhcp_socket(record.gateway), services.dns_socket(record.gateway)
    metadata = MetadataServer(directory, services.log)
    metadata.trees = (tree,)
    metadata.RequestHandlerClass = Near
    endpoints = Server((record.gateway, 443), certificate=str(certificate))
    return [
        metadata.serve_forever,
        endpoints.serve_forever,
        lambda: services.serve_dhcp(dhcp, network, directory),
        lambda: services.serve_dns(dns, outside, directory, Forwarder(services.machine_resolvers)),
    ]


class Ledger(list[Call]):
    """Also writes every call to a file, as one JSON document per line."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self._file = file

    def append(self, call: Call) -> None:
        super().append(call)
        with self._file.open("a") as log:
            log.write(json.dumps(describe_call(call), default=str) + "\n")


class Desk:
    """Commands of tests for the region itself, below /lab/ on loopback."""

    def __init__(self, cloud: Cloud, tree: Ec2Tree) -> None:
        self._cloud, self._tree = cloud, tree

    def __call__(self, method: str, path: str, given: Any) -> Any:
        """`calls` from a number on; `faults` to add or clear; `notices` of spot instances."""
        if path.startswith("calls/"):
            return [describe_call(call) for call in self._cloud.calls[int(path.removeprefix("calls/")) :]]
        if path == "faults" and method == "POST":
            return self._cloud.faults.add(Fault(**given))
        if path == "faults":
            return self._cloud.faults.clear()
        if path == "notices":
            return self._tree.notices.update(given)
        raise NotImplementedError(path)


@contextmanager
def standing(cluster: str, region: str) -> Iterator[dict[str, Any]]:
    """Run the region and yield its addresses."""
    image.ensure(IMAGE, _log)
    sysctl.raise_limits(HOSTS, _log)
    record = fabric.create(cluster, "lab-cloud")
    folder = paths.cluster_dir(cluster)
    try:
        authority = issue(folder, [f"*.{region}.amazonaws.com", f"*.s3.{region}.amazonaws.com", "*.amazonaws.com"])
        hardware, tree = Hardware(cluster, record.uid, authority), Ec2Tree(ACCOUNT, region)
        cloud = Cloud(machines=hardware, start=_beside, calls=Ledger(paths.root() / "calls.jsonl"), checked=True)
        booter = Booter(hardware, ACCOUNT, region)
        with raised(cloud):
            furnish(record, tree, folder / "endpoints.pem")
            (folder / "endpoints.pem").unlink()  # read once
            server = Server(("127.0.0.1", 0), control=Desk(cloud, tree))
            threading.Thread(target=server.serve_forever, daemon=True).start()
            booter.start()
            try:
                yield {"port": server.server_address[1], "cidr": record.subnet}
            finally:
                booter.stop()
    finally:
        fabric.destroy(cluster)


def _log(line: str) -> None:
    sys.stderr.write(f"{line}\n")


def _beside(work: Any) -> None:
    threading.Thread(target=work, daemon=True).start()


def _orphaned(ended: threading.Event) -> None:
    """Whether the parent has ended, which closes stdin."""
    sys.stdin.read()
    ended.set()


def main(arguments: Sequence[str]) -> int:
    cluster, region, *cidr = arguments
    if cidr:
        wide = IPv4Network(cidr[0])
        network.RANGES, network.SIZE = (wide,), wide.prefixlen
    if letters := os.environ.get("LAB_ZONES"):
        have_zones(region, letters)
    ended = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: ended.set())
    _beside(lambda: _orphaned(ended))
    with standing(cluster, region) as told_to:
        sys.stdout.write(json.dumps(told_to) + "\n")
        sys.stdout.flush()
        ended.wait()
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
