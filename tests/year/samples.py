"""A sample: the figures that could grow. Their names begin with a pool, or with what else they belong to.

A new machine would hide growth. So a pool's figure is the highest among its machines, a quarter's last sample precedes
its roll, one manager runs from roll to roll, and the pool `app` runs all year.
"""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bootstrap.lab import paths
from bootstrap.lab.records import HostRecord
from tests.e2e import overlay

PROBE = Path(__file__).with_name("probe.py")


def take_sample(cluster: str, home: Path) -> dict:
    """Return `figures`, with the highest value among the machines of each pool, and `nodes`, with those of each one."""
    hosts = overlay.hosts(cluster)
    with ThreadPoolExecutor(3) as pool:
        nodes = dict(zip(hosts, pool.map(_probe, hosts), strict=True))
    figures: dict[str, float] = {}
    for host, measured in nodes.items():
        for name, value in measured.items():
            key = f"{host.pool}: {name}"
            figures[key] = max(value, figures.get(key, 0))
    manager = next(host for host in hosts if host.role == "manager")
    figures |= {f"swarm: {name}": value for name, value in _probe(manager, "swarm").items()}
    figures |= _measure_store(paths.cluster_dir(cluster) / "store") | _measure_machine(cluster, home)
    described = {host.hostname: {"instance": host.instance, **measured} for host, measured in nodes.items()}
    return {"figures": figures, "nodes": described}


def _probe(host: HostRecord, *argv: str) -> dict[str, float]:
    return json.loads(overlay.on(host, "python3", "-", *argv, stdin=PROBE.read_text(), timeout=300))


def _measure_store(store: Path) -> dict[str, float]:
    versions = sorted(store.glob("control/control.*.json"), key=lambda file: int(file.name.split(".")[1]))
    control = json.loads(versions[-1].read_text())
    removed = control.pop("removed")
    return {
        "control object: bytes without `removed`": len(json.dumps(control)),
        "control object: removed nodes": len(removed),
        "control object: versions": len(versions),
        "cluster: versions of the join tokens": len(list(store.glob("*/join-token.*"))),
        "cluster: events in the audit trail": len(list(store.glob("audit/*"))),
        "cluster: reports of managers": len(list(store.glob("health/*"))),
    }


def _measure_machine(cluster: str, home: Path) -> dict[str, float]:
    folder = paths.cluster_dir(cluster)
    files = [file for file in folder.rglob("*") if file.is_file() and not file.is_relative_to(folder / "store")]
    known = [file for file in (*files, *home.rglob("*")) if "known_hosts" in file.name]
    return {
        "machine: known hosts": sum(len(file.read_text().splitlines()) for file in known),
        "machine: files of the cluster": len(files),
        "machine: log of the network, KiB": (folder / "services.log").stat().st_size / 1024,
        "machine: network namespaces": len(list(paths.NAMESPACES.glob(f"{paths.namespace_prefix(cluster)}*"))),
    }
