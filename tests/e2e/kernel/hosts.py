"""Two hosts whose kernel has IP_VS and ESP. They have no route to the internet, and a resolver that knows no name."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import contextmanager, suppress
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from bootstrap.agent.engine.api import Engine
from bootstrap.lab import cgroups, command, lan, network, paths, records
from bootstrap.shared.protocol.ipsec import TRY_IPSEC
from tests.e2e.face import eventually
from tests.e2e.https.rig import RESOLVER
from tests.e2e.kernel import disk
from tests.e2e.ssh.bare import ROOT, Bare, hostname_of
from tests.lab.live import Live, output_of
from tests.remote.sshd import make_key

CLUSTER = "kernel"
NAMES = ("h1", "h2")
IN_LAN = ("nsenter", f"--net={paths.NAMESPACES / paths.lan_namespace(CLUSTER)}")
BOOT_TIMEOUT = 300  # seconds
BOOTS = 'for _ in 1 2 3 4 5; do setsid --wait "$@"; done'  # this kernel cannot start itself again for a reboot
SSH_OPTIONS = ("BatchMode=yes", "ConnectTimeout=20", "ServerAliveInterval=20", "StrictHostKeyChecking=accept-new")
COMMAND_TIMEOUT = 300  # seconds
# On SIGUSR1, dockerd writes the stacks of its goroutines into a file.
DESCRIBE_HANG = """\
free -m; ps -eLo pid,tid,stat,wchan:20,time,comm; dmesg | tail -n 50; journalctl -u docker -u containerd -n 100
kill -USR1 "$(cat /run/docker.pid)"; sleep 10; cat /run/docker/goroutine-stacks-*.log
"""
DESCRIBE_NETWORK = """\
set -x; iptables-save -c; ip -s xfrm state; ip xfrm policy; cat /proc/net/xfrm_stat; docker network inspect -v ingress
for space in /run/docker/netns/*; do
  nsenter --net=$space sh -c 'ip -br address; ip neighbour; bridge fdb; iptables-save -c; cat /proc/net/ip_vs'
done
journalctl -b -u docker -u bootstrap-agent
"""


class Hosts:
    """`addresses` has the hosts by name. The folder has their owner's key `id`, and `known_hosts`."""

    def __init__(self, folder: Path, addresses: dict[str, str]) -> None:
        self.folder = folder
        self.addresses = addresses

    def run(self, name: str, script: str, stdin: bytes = b"") -> str:
        """Return the output of a shell script on a host, which must succeed."""
        argv = [*self._ssh(name), script]
        try:
            done = subprocess.run(argv, input=stdin, capture_output=True, timeout=COMMAND_TIMEOUT, check=False)
        except subprocess.TimeoutExpired:
            report = self._describe(name, "hang", DESCRIBE_HANG)
            pytest.fail(f"{name}: {script}: no end after {COMMAND_TIMEOUT} s; the host's state is in {report}")
        assert done.returncode == 0, f"{name}: {script}: {(done.stdout + done.stderr).decode()}"
        return done.stdout.decode().strip()

    def boot_id(self, name: str) -> str:
        """Wait until the host accepts a login, and return the ID of its boot."""
        return eventually(f"{name} boots", lambda: self.run(name, "cat /proc/sys/kernel/random/boot_id"), BOOT_TIMEOUT)

    def forward_engine(self, name: str) -> Engine:
        """Return the API of a host's engine. A request costs much less than a start of `docker` there."""
        socket = _folder() / f"{name}.sock"
        socket.unlink(missing_ok=True)
        _start_in_lan(f"{name}-engine", *self._ssh(name), "-N", "-L", f"{socket}:/run/docker.sock")
        eventually("the forwarded socket", socket.exists)
        return Engine(str(socket), 60)

    def describe_network(self, name: str) -> str:
        """Return a file with the rules, peers and logs that a host's routing mesh depends on."""
        return self._describe(name, "network", DESCRIBE_NETWORK)

    def _describe(self, name: str, subject: str, script: str) -> str:
        """Return a file with the output of a script, because the host is deleted soon."""
        report = self.folder / f"{name}.{subject}.txt"
        with report.open("wb") as file, suppress(subprocess.TimeoutExpired):
            subprocess.run([*self._ssh(name), script], stdout=file, stderr=file, timeout=120, check=False)
        return str(report)

    def _ssh(self, name: str) -> list[str]:
        options = [f"-o{one}" for one in (*SSH_OPTIONS, f"UserKnownHostsFile={self.folder / 'known_hosts'}")]
        return ["ssh", "-F", "/dev/null", "-i", str(self.folder / "id"), *options, f"root@{self.addresses[name]}"]


def machine_has_ipvs_and_esp() -> bool:
    lan.load_modules()
    return Path("/proc/net/ip_vs").exists() and command.attempt(TRY_IPSEC).code == 0


@contextmanager
def running(folder: Path, reachable: str = ""):
    """Yield the booted hosts. Outside their network, they reach only the address `reachable` of this machine."""
    start = _start_bare if machine_has_ipvs_and_esp() else _start_with_own_kernels
    _delete()  # the remains of a killed run
    try:
        hosts = Hosts(folder, start(folder, reachable))
        for name in NAMES:
            hosts.boot_id(name)
            hosts.run(name, ": >/etc/apt/sources.list")  # so that `apt-get update` needs no network
        yield hosts
    finally:
        _delete()


def _delete() -> None:
    for name in ("groups", "kernels"):
        records.remove(paths.cluster_dir(CLUSTER) / name)
    lan.destroy(CLUSTER)


def _start_bare(folder: Path, reachable: str) -> dict[str, str]:
    bare = Bare(CLUSTER, folder, dict.fromkeys(NAMES, ROOT))
    resolver = _isolate(bare.lan, reachable)
    for record in bare.hosts:
        output_of(record, f"echo nameserver {resolver} >/etc/resolv.conf")
    return {name: record.address for name, record in bare.by_name.items()}


def _start_with_own_kernels(folder: Path, reachable: str) -> dict[str, str]:
    origin = disk.ensure()
    key = make_key(folder / "id")
    record = Live(CLUSTER).lan
    resolver = _isolate(record, reachable)
    subnet = IPv4Network(record.subnet)
    addresses = {name: str(subnet[number]) for number, name in enumerate(NAMES, 11)}
    for name, address in addresses.items():
        link = f"link set vec0 up\naddress add {address}/{subnet.prefixlen} dev vec0\n"
        files = {
            "/etc/address": f"{link}route add default via {record.gateway}\n",
            "/etc/hostname": f"{hostname_of(name)}\n",
            "/etc/hosts": f"127.0.0.1 localhost\n{address} {hostname_of(name)}\n",
            "/etc/resolv.conf": f"nameserver {resolver}\n",
            "/root/.ssh/authorized_keys": f"{key}\n",
        }
        disk.copy(origin, _folder() / f"{name}.img", files)
        _boot(name, address)
    return addresses


def _boot(name: str, address: str) -> None:
    """The kernel and its processes take turns at each system call, which is much faster on a single core."""
    port = network.port(address)
    cores = sorted(os.sched_getaffinity(0))
    # This kernel drops frames that are larger than the MTU, so the tap must split them.
    plug = f"tuntap add {port} mode tap\nlink set {port} gso_max_segs 1 master {network.BRIDGE} up\n"
    command.run([*IN_LAN, "ip", "-batch", "-"], stdin=plug)
    devices = [f"ubd0={_folder() / name}.img", f"vec0:transport=tap,ifname={port},mac={network.mac(address)}"]
    options = ["mem=1536M", "root=/dev/ubda", "rw", "quiet", "con=null", "con0=null,fd:1", f"uml_dir={_folder()}"]
    kernel = [
        "taskset",
        "--cpu-list",
        str(cores[NAMES.index(name) % len(cores)]),
        *_adapt_to_processor(),
        str(disk.KERNEL),
    ]
    _start_in_lan(name, "sh", "-c", BOOTS, "sh", *kernel, "noreboot", *devices, *options, f"umid={name}")


def _adapt_to_processor() -> list[str]:
    """Return the words before the kernel's command: see xstate.c."""
    if "amx_tile" not in Path("/proc/cpuinfo").read_text().split():
        return []
    library = _folder() / "xstate.so"
    if not library.exists():
        command.run(["cc", "-O2", "-shared", "-fPIC", "-o", str(library), str(Path(__file__).with_name("xstate.c"))])
    return ["env", f"LD_PRELOAD={library}"]


def _isolate(record: records.LanRecord, reachable: str) -> str:
    """Remove the network's default route, and return the address of a resolver that forwards nothing."""
    resolver = str(IPv4Network(record.subnet)[3])
    routes = "route flush exact 0/0\n"
    if reachable:
        routes += f"route add {reachable} via {record.machine}\n"
    command.run([*IN_LAN, "ip", "-batch", "-"], stdin=f"{routes}address add {resolver}/32 dev {network.BRIDGE}\n")
    _start_in_lan("resolver", sys.executable, "-c", RESOLVER, resolver, "0")
    return resolver


def _start_in_lan(name: str, *argv: str) -> None:
    """Start a program in a control group of the cluster, where `lan.destroy` and `.ci/leftovers` find it."""
    group = cgroups.Group(CLUSTER, name)
    group.make()
    enter = 'for file in $GROUP; do echo 0 >"$file"; done; exec "$@"'
    environment = {"GROUP": " ".join(map(str, group.procs_files(cgroups.INSIDE))), "HOME": str(_folder())}
    command.detach(["sh", "-c", enter, "sh", *IN_LAN, *argv], _folder() / f"{name}.log", environment)


def _folder() -> Path:
    """Return the folder with the hosts' disks and console logs."""
    folder = paths.cluster_dir(CLUSTER) / "kernels"
    folder.mkdir(exist_ok=True)
    return folder
