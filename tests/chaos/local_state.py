"""The complete state of a `local` cluster. It is equal for two clusters of the same inventory."""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections import Counter
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Any

from bootstrap.lab import cgroups, network, paths, records, sysctl
from bootstrap.lab.host import HostRunner
from bootstrap.lab.lan import table
from bootstrap.lab.records import HostRecord
from bootstrap.providers.local.lock import lock_path
from tests.chaos.cli import CommandLine

DAEMONS = ("systemd", "dockerd", "containerd", "sshd", "supervisor.sh", "agent.pyz")
WORD = re.compile(r"[0-9a-f]{8,}|\d+")

State = dict[str, Any]


def of_cluster(cli: CommandLine) -> State:
    """Return the state of the cluster on this machine and in the swarm, and its faults."""
    status = cli.json("status")
    engines = {host.hostname: _engine(host) for host in _hosts(cli.cluster)}
    return {
        **on_the_machine(cli.cluster),
        **in_the_swarm(status),
        "plan": {key: value for key, value in cli.json("plan").items() if key != "cluster"},
        "engines": {name: found[:2] for name, found in engines.items()},
        "faults": sorted(faults(cli.cluster, status, {found[2] for found in engines.values()})),
    }


def on_the_machine(cluster: str) -> State:
    """Return what exists on this machine. All values are empty if the cluster is deleted."""
    folder = paths.cluster_dir(cluster)
    lan = records.load_lan(folder)
    subnet = lan.subnet if lan else ""
    return {
        "hosts": [_host(one, subnet) for one in records.load_hosts(folder)],
        "groups": [vars(one) for one in records.load_groups(folder)],
        "namespaces": sorted(network.namespaces(cluster)),
        "ports": _ports(cluster),
        "cables": [one.name for one in Path("/sys/class/net").iterdir() if one.name == network.cable(cluster)],
        "rules": [line for line in _lines("nft", "list", "tables") if line.split()[-1] == table(cluster)],
        "cgroups": sorted(cgroups.names(cluster)),
        "processes": _processes(cluster),
        "strays": _strays(cluster),
        "mounts": [point for point in _mounts() if Path(point).is_relative_to(folder)],
        "files": sorted(set(_files(cluster, folder))),
    }


def in_the_swarm(status: Any) -> State:
    """Return the state that `status` reports, without values that differ between clusters."""
    nodes = [
        {key: one[key] for key in ("hostname", "role", "pool", "zone", "state", "availability", "hold", "labels")}
        for one in status["nodes"]
    ]
    for one in nodes:
        one["labels"] = {key: value for key, value in one["labels"].items() if key != "bootstrap.instance"}
    return {
        "healthy": status["healthy"],
        "problems": status["problems"],
        "nodes": sorted(nodes, key=lambda one: str(one["hostname"])),
        "unjoined": status["unjoined"],
        "quorum": status["quorum"],
        "published": status["tokens"]["published_is_live"],
    }


def faults(cluster: str, status: Any, members: set[str]) -> Iterator[str]:
    """Yield values that must be unique but are not."""
    swarms = {one for one in _published(cluster) if one} | {status["swarm_id"]}
    if len(swarms) != 1:
        yield f"swarms: {swarms}"
    for what in ("instance", "address", "mac", "hostname"):
        for value, times in Counter(getattr(one, what) for one in _hosts(cluster)).items():
            if times > 1:
                yield f"{what} {value} twice"
    if members != {one["id"] for one in status["nodes"]}:
        yield "the swarm has other nodes than there are engines"


def leftovers(cluster: str) -> State:
    """Return what a deleted cluster has left."""
    lock = lock_path(cluster)
    found = {**on_the_machine(cluster), "folder": paths.cluster_dir(cluster).exists(), "lock": lock.exists()}
    if not any(paths.NAMESPACES.glob(f"{paths.PREFIX}*.fabric")):  # it was the last cluster
        found["settings"] = sysctl.ORIGINALS_FILE.exists()
    return {key: value for key, value in found.items() if value}


def differences(wanted: State, found: State) -> dict[str, Any]:
    """Return the values that differ."""
    return {
        key: {"wanted": _besides(wanted.get(key), found.get(key)), "found": _besides(found.get(key), wanted.get(key))}
        for key in sorted({*wanted, *found})
        if wanted.get(key) != found.get(key)
    }


def _besides(one: Any, other: Any) -> Any:
    return [part for part in one if part not in other] if isinstance(one, list) and isinstance(other, list) else one


def _hosts(cluster: str) -> list[HostRecord]:
    return records.load_hosts(paths.cluster_dir(cluster))


def _host(one: HostRecord, subnet: str) -> dict[str, Any]:
    kept = {
        key: value for key, value in vars(one).items() if key not in {"instance", "uid", "created", "address", "mac"}
    }
    inside = IPv4Address(one.address) in IPv4Network(subnet) if subnet else False
    return {**kept, "inside": inside, "mac follows": one.mac == network.mac(one.address)}


def _ports(cluster: str) -> list[str]:
    """Return the hosts' ports in the LAN, by hostname, because the order of addresses may differ."""
    hosts = {network.port(one.address): one.hostname for one in _hosts(cluster)}
    lines = _lines("ip", "-n", paths.lan_namespace(cluster), "-br", "link")
    names = [line.split()[0].split("@")[0] for line in lines]
    return sorted(hosts.get(name, name) for name in names)


def _processes(cluster: str) -> dict[str, dict[str, int]]:
    """Return the number of processes of each kind in each control group."""
    found = {}
    for name in sorted(cgroups.names(cluster)):
        words = [_argv(pid) for pid in cgroups.Group(cluster, name).pids()]
        kinds = Counter(kind for one in words for kind in DAEMONS if any(Path(word).name == kind for word in one[:4]))
        found[name] = dict(kinds) if kinds else {"services": len(words)}
    return found


def _strays(cluster: str) -> list[str]:
    """Return processes outside the cluster's control groups that use its directory."""
    known = {pid for name in cgroups.names(cluster) for pid in cgroups.Group(cluster, name).pids()}
    folder = f"{paths.cluster_dir(cluster)}/"
    pids = (int(path.name) for path in Path("/proc").glob("[0-9]*"))
    return [" ".join(_argv(pid)) for pid in pids if pid not in known and any(folder in one for one in _argv(pid))]


def _argv(pid: int) -> list[str]:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().decode(errors="replace").split("\0")
    except OSError:
        return []


def _files(cluster: str, folder: Path) -> Iterator[str]:
    """Yield the files in the cluster's directory, without numbers and IDs in their names."""
    for path, names, files in os.walk(folder):
        inside = Path(path).relative_to(folder)
        if len(inside.parts) == 2 and inside.parts[0] == "hosts":
            names.clear()
        if inside.parts[:2] in {("store", "audit"), ("store", "health")}:
            files.clear()  # these files change all the time
        yield from (WORD.sub("#", str(inside / name)) for name in files if name != "power.log")
    if (lock := lock_path(cluster)).exists():
        yield f"lock of {lock.stat().st_size} bytes"


def _engine(host: HostRecord) -> tuple[str, str, str]:
    """Return state, role and node ID of the host's engine."""
    text = HostRunner(host).run(["docker", "info", "--format", "{{json .Swarm}}"]).stdout
    swarm = json.loads(text or "{}")
    return swarm.get("LocalNodeState", ""), "manager" if swarm.get("ControlAvailable") else "", swarm.get("NodeID", "")


def _published(cluster: str) -> set[str | None]:
    """Return the swarm ID in each version of the control object."""
    found = (paths.cluster_dir(cluster) / "store" / "control").glob("control.*.json")
    return {json.loads(path.read_text())["swarm_id"] for path in found}


def _mounts() -> list[str]:
    return [line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]


def _lines(*argv: str) -> list[str]:
    return subprocess.run(argv, capture_output=True, text=True, check=False).stdout.splitlines()
