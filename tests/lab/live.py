"""Real clusters for the lab tests, and the traces that they leave on the machine."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from bootstrap.errors import BootstrapError
from bootstrap.lab import disk, host, image, lan, network, paths, power, records, state
from bootstrap.lab.host import HostRunner
from bootstrap.lab.records import GroupRecord, HostRecord, LanRecord
from bootstrap.remote.runner import Result
from tests.e2e.machine import cgroups

PATIENCE = 200.0  # seconds; a boot takes ten if this machine is not busy
OFF = 200.0  # seconds for a shutdown; systemd gives a starting engine 90
# Counts its runs in a file on the disk; `done` is in memory, so a reboot deletes it.
USER_DATA = """\
#cloud-config
runcmd:
- systemctl enable --now docker.service
- echo run >>/var/lib/runs
- touch /run/done
"""
# A container image of the host's own files, so that nothing is downloaded.
TINY = """\
bins="/usr/bin/sleep /usr/bin/ping /usr/bin/getent"
libs=$(ldd $bins | grep -o '/[^ ]*' | grep -v :$ | sed 's,^/lib,/usr/lib,' | sort -u)
tar -chf - $bins $libs /etc/nsswitch.conf /usr/lib/*/libnss_files* 2>/dev/null | tar -xf - -C "$(mktemp -d /tmp/tiny.XXX)"
cd /tmp/tiny.* && ln -s usr/lib lib && ln -s usr/lib64 lib64 && ln -s usr/bin bin
tar -cf - . | docker import - tiny:1
"""


class Live:
    """A cluster with a LAN and hosts of one image, in its own directory."""

    def __init__(self, cluster: str, name: str = "debian-13", *, size: int | None = None) -> None:
        self.cluster = cluster
        self.image = name
        self.disk = disk.size(None) if size is None else size
        image.ensure(name, print)
        self.down()  # remains of an interrupted run
        self.lan: LanRecord = lan.create(cluster, "u-1", avoid=["10.200.0.0/16"])
        self.hosts: list[HostRecord] = []

    def add(self, slot: int) -> HostRecord:
        """Create and boot a host."""

        def make(found: str) -> HostRecord:
            return HostRecord(
                instance=host.new_instance(), hostname=f"{self.cluster}-web-{slot}", cluster=self.cluster, uid="u-1",
                group=f"{self.cluster}-pool-web", slot=slot, role="worker", pool="web", zone="a", address=found,
                mac=network.mac(found), image=self.image, template="t", memory=1 << 30, created=records.now(), disk=self.disk,
            )  # fmt: skip

        folder = paths.cluster_dir(self.cluster)
        records.save_group(folder, GroupRecord(f"{self.cluster}-pool-web", "web", "worker", "", slot))
        record = host.claim_address(self.cluster, make)
        (state.folder(record) / "user-data").write_text(USER_DATA)
        host.create(record)
        power.boot(record)
        self.hosts.append(record)
        return record

    def down(self) -> None:
        """Delete the cluster, if it exists."""
        records.remove(paths.cluster_dir(self.cluster) / "groups")  # created by the provider, not by the LAN
        lan.destroy(self.cluster)


def sh(record: HostRecord, script: str, timeout: float = 300.0) -> Result:
    """Run a shell script on a host."""
    return HostRunner(record).run(["sh", "-c", script], timeout=timeout)


def output_of(record: HostRecord, script: str, timeout: float = 300.0) -> str:
    """Return the output of a shell script on a host, which must succeed."""
    result = sh(record, script, timeout)
    assert result.code == 0, f"{script}: {result.stdout}{result.stderr}"
    return result.stdout.strip()


def until(what: Callable[..., object], *about: object, timeout: float = PATIENCE) -> float:
    """Wait until the condition is true for all arguments, and return the seconds."""
    began = time.monotonic()
    while not what(*about):
        assert time.monotonic() - began < timeout, f"timed out after {timeout:g} s: {what.__name__}"
        time.sleep(0.05)
    return time.monotonic() - began


def stays(what: Callable[..., set[str]], *about: object, timeout: float = 60.0) -> set[str]:
    """Return what remains after so many seconds. Processes and loop devices may need some time to end."""
    end = time.monotonic() + timeout
    while (left := what(*about)) and time.monotonic() < end:
        time.sleep(0.2)
    return left


def reaches(one: HostRecord, two: HostRecord | str) -> bool:
    """Return whether a ping is answered. The first one can be lost, because ARP comes first."""
    return sh(one, f"ping -c1 -W1 {two if isinstance(two, str) else two.address}").code == 0


def slay(pids: Iterable[int]) -> None:
    """Send SIGKILL to processes that may have ended already."""
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def engine(record: HostRecord) -> bool:
    """Return whether the host's Docker engine responds."""
    return state.ready(record) and sh(record, "test -e /run/docker.sock && docker info >/dev/null 2>&1").code == 0


def settled(record: HostRecord) -> bool:
    """Return whether the host's systemd has started all units."""
    return sh(record, "systemctl is-system-running").stdout.strip() not in {"starting", "initializing"}


def rebooted(record: HostRecord, before: str) -> bool:
    """Return whether the host is in another boot than `before`."""
    try:
        return boot_id(record) not in {"", before}
    except BootstrapError:
        return False


def booted(record: HostRecord) -> bool:
    """Return whether the host's user-data script has ended."""
    return (Path("/proc") / str(state.init_pid(record)) / "root/run/done").exists()


def boot_id(record: HostRecord) -> str:
    """Return the host's boot ID, or "" while it is off."""
    return sh(record, "cat /proc/sys/kernel/random/boot_id").stdout.strip() if state.ready(record) else ""


def greets(record: HostRecord) -> bool:
    """Return whether the host's sshd responds."""
    try:
        with socket.create_connection((record.address, 22), 5) as connection:  # long, because this machine may be busy
            return connection.recv(4) == b"SSH-"
    except OSError:
        return False


def traces(root: Path, *clusters: str) -> set[str]:
    """Return everything on this machine that belongs to these clusters, one line each."""
    words = [str(root), *(paths.namespace_prefix(one) for one in clusters), *(network.cable(one) for one in clusters)]
    words += [f"bootstrap-{one} " for one in clusters] + [f"/bootstrap/{one}" for one in clusters]
    words += [f"/{one}/hosts/" for one in clusters]
    seen = [
        *(f"process {one}" for one in _processes()),
        *(f"mount {one}" for one in Path("/proc/self/mountinfo").read_text().splitlines()),
        *(f"namespace {one}" for one in paths.NAMESPACES.glob("*")),
        *(f"link {one}" for one in _output("ip", "-o", "link")),
        *(f"rule {one}" for one in _output("nft", "list", "ruleset")),
        *(f"cgroup {one}" for one in cgroups()),
        *(f"loop {one}" for one in _loops()),
        *(f"file {one}" for one in root.rglob("*")),
    ]
    return {line for line in seen if any(word in line for word in words)}


def _processes() -> list[str]:
    found = []
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            command = (folder / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            if (folder / "stat").read_text().rpartition(")")[2].split()[0] == "Z":
                continue  # ended, but not reaped yet
            found.append(f"{folder.name} {command} {(folder / 'cgroup').read_text()}")
        except OSError:  # ended in the meantime
            continue
    return found


def _loops() -> list[str]:
    """Yield the disk files of loop devices."""
    return [text for path in Path("/sys/block").glob("loop*/loop/backing_file") if (text := _read(path))]


def _read(path: Path) -> str:
    try:
        return path.read_text().strip()
    except OSError:
        return ""


def _output(*argv: str) -> list[str]:
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout.splitlines()


def name_region(cloud: str, test_file: Path) -> str:
    """The name that the hosts of a file's region have on this machine. Files in two folders can have the same name."""
    prefix = f"{cloud}-only" if test_file.parent.name == cloud else cloud
    return f"{prefix}-{test_file.stem.removeprefix('test_').replace('_', '-')}"
