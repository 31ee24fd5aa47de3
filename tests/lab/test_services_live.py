"""The services as a process in a network namespace, tested with curl, a DNS client and a DHCP client."""

from __future__ import annotations

import json
import os
import signal
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

import pytest

from bootstrap.lab import services
from bootstrap.lab.dns import NOERROR, NXDOMAIN, A
from tests.lab import test_dhcp
from tests.lab.folders import MANAGER, WORKER, cluster
from tests.lab.test_dns import question, result

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.timeout(600)]  # seconds; two are enough on an idle machine
ROOT = Path(__file__).parents[2]
MEMORY = 25 * 1024  # KiB
HEAVY = {"click", "rich", "ssl", "email", "asyncio", "subprocess", "jinja2"}
Got = TypeVar("Got")


def ip(*words: str, namespace: str = "") -> None:
    where = ["-n", namespace] if namespace else []
    subprocess.run(["ip", *where, *words], check=True, capture_output=True)


class Lan:
    """A bridge in one namespace, one host's namespace connected to it, and the services."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.name = f"lab-services-{os.getpid()}"
        self.host = f"{self.name}-host"
        self.daemon: subprocess.Popen[bytes] | None = None

    def build(self) -> None:
        ip("netns", "add", self.name)
        ip("netns", "add", self.host)
        ip("link", "add", "br0", "type", "bridge", "forward_delay", "0", namespace=self.name)
        ip("addr", "add", "10.91.0.1/20", "dev", "br0", namespace=self.name)
        ip("addr", "add", "169.254.169.254/32", "dev", "br0", namespace=self.name)
        ip("link", "set", "br0", "up", namespace=self.name)
        peer = ["type", "veth", "peer", "name", "h0-11", "netns", self.name]
        ip("link", "add", "eth0", "address", MANAGER.mac, "netns", self.host, *peer)
        ip("link", "set", "h0-11", "master", "br0", "up", namespace=self.name)
        ip("link", "set", "eth0", "up", namespace=self.host)
        ip("addr", "add", f"{MANAGER.address}/20", "dev", "eth0", namespace=self.host)
        ip("route", "add", "default", "via", "10.91.0.1", namespace=self.host)

    def start(self) -> subprocess.Popen[bytes]:
        argv = [sys.executable, "-m", "bootstrap.lab.services", str(self.folder), f"/run/netns/{self.name}"]
        with (self.folder / "services.log").open("ab") as log:
            self.daemon = subprocess.Popen(argv, cwd=ROOT, stderr=log)
        deadline = time.monotonic() + 60  # seconds for an interpreter to start on a busy machine
        while not (self.folder / "services.ready").exists():
            assert self.daemon.poll() is None, (self.folder / "services.log").read_text()
            assert time.monotonic() < deadline, "not ready in time"
            time.sleep(0.01)
        return self.daemon

    def remove(self) -> None:
        if self.daemon is not None and self.daemon.poll() is None:
            self.daemon.kill()
            self.daemon.wait()
        for name in (self.host, self.name):
            subprocess.run(["ip", "netns", "del", name], check=False, capture_output=True)

    def curl(self, path: str, *options: str) -> tuple[int, str]:
        """Return status and body of a host's request."""
        argv = ["nsenter", f"--net=/run/netns/{self.host}", "curl", "-s", "-m", "20", "-w", "\n%{http_code}", *options]
        done = subprocess.run([*argv, f"http://169.254.169.254{path}"], check=True, capture_output=True, text=True)
        body, _, status = done.stdout.rpartition("\n")
        return int(status), body

    def inside(self, act: Callable[[], Got]) -> Got:
        """Call a function in the host's namespace, where the sockets that it opens stay."""
        home = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        try:
            services.enter(f"/run/netns/{self.host}")
            return act()
        finally:
            services.enter(f"/proc/self/fd/{home}")
            os.close(home)

    def lookup(self, name: str, kind: int = A) -> bytes:
        """Return the reply to a host's DNS question."""
        with self.inside(lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as client:
            client.settimeout(20)
            client.sendto(question(name, kind), ("10.91.0.1", 53))
            return client.recv(4096)


@pytest.fixture
def lan(tmp_path: Path) -> Iterator[Lan]:
    """A LAN with running services, which is deleted afterwards."""
    created = Lan(cluster(tmp_path))
    try:
        created.build()
        created.start()
        yield created
    finally:
        created.remove()


def test_a_host_reads_its_identity_and_the_instances(lan: Lan) -> None:
    header = ("-H", "X-Bootstrap-Metadata: 1")
    status, body = lan.curl("/bootstrap/v1/identity", *header)
    identity: dict[str, Any] = json.loads(body)
    assert (status, identity["instance"], identity["state"]) == (200, MANAGER.instance, "running")
    status, body = lan.curl("/bootstrap/v1/instances", *header)
    assert (status, len(json.loads(body)["instances"])) == (200, 3)
    assert lan.curl("/bootstrap/v1/identity")[0] == 403
    assert lan.curl("/cloud-init/user-data") == (200, "#!/bin/sh\n# managers\n")
    assert lan.curl("/cloud-init/meta-data", "-I")[0] == 200
    assert lan.curl("/cloud-init/vendor-data", "-X", "PUT", "--data", "x")[0] == 405
    assert lan.curl("/nothing")[0] == 404


def test_local_names_are_answered_quickly(lan: Lan) -> None:
    packet = lan.lookup(WORKER.hostname)
    assert result(packet) == (NOERROR, 1)
    assert packet.endswith(socket.inet_aton(WORKER.address))
    assert result(lan.lookup("instance-data")) == (NXDOMAIN, 0)
    assert result(lan.lookup("nobody.prod.internal")) == (NXDOMAIN, 0)
    assert quickest(lambda: lan.lookup("nobody.prod.internal")) < 0.5


def quickest(act: Callable[[], object], times: int = 3) -> float:
    """Return the shortest time of several attempts in seconds, because this machine may be busy."""
    found = []
    for _ in range(times):
        began = time.monotonic()
        act()
        found.append(time.monotonic() - began)
    return min(found)


def test_names_of_the_internet_are_answered_or_refused_quickly(lan: Lan) -> None:
    number, flags = struct.unpack_from("!HH", lan.lookup("deb.debian.org"))
    assert (number, bool(flags & 0x8000)) == (0x1234, True)
    assert quickest(lambda: lan.lookup("deb.debian.org")) < 3


def test_a_host_gets_its_address_by_dhcp(lan: Lan) -> None:

    def client() -> socket.socket:
        connection = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
        connection.bind(("0.0.0.0", 68))
        connection.settimeout(20)
        return connection

    with lan.inside(client) as asking:
        asking.sendto(test_dhcp.packet(1, mac=MANAGER.mac, flags=0x8000), ("255.255.255.255", 67))
        packet = asking.recv(4096)
    assert (packet[0], packet[16:20]) == (2, socket.inet_aton(MANAGER.address))


def test_memory_sigterm_and_restart(lan: Lan) -> None:
    assert lan.daemon is not None
    with lan.inside(lambda: socket.create_connection(("169.254.169.254", 80), timeout=20)) as rude:
        rude.sendall(b"\x16\x03\x01\x00\r\n\r\n")
        assert rude.recv(100).startswith(b"HTTP/1.1 400 ")
    lan.curl("/cloud-init/meta-data")
    status = Path(f"/proc/{lan.daemon.pid}/status").read_text()
    fields = dict(line.split(":", 1) for line in status.splitlines())
    assert int(fields["VmRSS"].split()[0]) < MEMORY
    assert (lan.folder / "services.pid").read_text() == f"{lan.daemon.pid}\n"
    lan.daemon.send_signal(signal.SIGTERM)
    assert lan.daemon.wait(timeout=30) == 0
    assert not list(lan.folder.glob("services.[pr]*"))
    lan.start()
    assert lan.curl("/cloud-init/meta-data")[0] == 200


def test_a_second_process_fails_without_side_effects(lan: Lan) -> None:
    argv = [sys.executable, "-m", "bootstrap.lab.services", str(lan.folder), f"/run/netns/{lan.name}"]
    second = subprocess.run(argv, cwd=ROOT, check=False, capture_output=True, text=True, timeout=200)
    assert (second.returncode, "cannot start" in second.stderr) == (1, True)
    assert lan.daemon is not None
    assert (lan.folder / "services.pid").read_text() == f"{lan.daemon.pid}\n"


def test_the_services_end_with_the_lan(lan: Lan) -> None:
    assert lan.daemon is not None
    (lan.folder / "fabric.json").unlink()
    assert lan.daemon.wait(timeout=12 * services.CHECK_INTERVAL) == 0


def test_no_large_modules_are_imported() -> None:
    code = "import sys, bootstrap.lab.services; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], cwd=ROOT, check=True, capture_output=True, text=True)
    assert not HEAVY & set(done.stdout.split())
