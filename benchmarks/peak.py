"""The time until the tasks run, if a service grows by one machine's worth: with `spare: 1`, and without. This needs root.

A hook delays each boot by 60 s, and the image has 200 MiB. For comparison, the service grows again on the same nodes.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))  # this checkout, also if `bootstrap` is not installed

from measured.local import hosts_of, local_cluster

from bootstrap.lab.records import HostRecord
from tests.e2e import peaks
from tests.e2e.face import eventually
from tests.lab.live import output_of

SETTINGS = """\
local: {memory: 512MiB}
hooks: {pre_join: [registry.sh, delay.sh]}
managers: {count: 1, availability: drain}
pools:
  roomy: {min: 1, max: 2, autoscale: {tasks: true, spare: 1}}
  plain: {min: 1, max: 2, autoscale: {tasks: true}}
"""
TAG = "1-200"
FILES = {"registry.sh": peaks.write_registry_hook(TAG), "delay.sh": "#!/bin/sh\nsleep 60\n"}
PER_MACHINE = 2  # tasks of 200M
LIMIT = 600.0  # seconds for each step
MAX_LONGER = 2.0  # seconds by which `spare` may be slower than nodes with room
MAX_SHARE = 0.1  # of the time without `spare`


def scale(manager: HostRecord, pool: str, replicas: int) -> float:
    """Return the seconds until the pool's service runs so many tasks."""
    output_of(manager, f"docker service scale -d {pool}={replicas}")

    def read_starts() -> list[float]:
        time.sleep(2)  # frequent questions would slow the start
        starts = peaks.list_starts(manager, pool)
        return starts if len(starts) == replicas else []

    return float(max(eventually(f"{replicas} tasks run in {pool}", read_starts, LIMIT)))


def measure(cluster: str) -> dict[str, float]:
    manager = next(host for host in hosts_of(cluster) if host.role == "manager")
    (first,) = peaks.list_workers(cluster, "roomy")
    for pool in ("roomy", "plain"):
        peaks.create_service(manager, pool, TAG, pool=pool, replicas=PER_MACHINE, memory="200M")
        scale(manager, pool, PER_MACHINE)

    def has_pulled() -> bool:
        time.sleep(5)
        new = [host for host in peaks.list_workers(cluster, "roomy") if host.instance != first.instance]
        return any(map(peaks.read_pull_log, new))

    eventually("the spare machine has pulled the image", has_pulled, LIMIT)
    seconds = {"with spare": scale(manager, "roomy", 2 * PER_MACHINE)}
    scale(manager, "roomy", PER_MACHINE)
    time.sleep(10)  # the tasks end, and free their room
    seconds["on nodes with room"] = scale(manager, "roomy", 2 * PER_MACHINE)
    seconds["without spare"] = scale(manager, "plain", 2 * PER_MACHINE)
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cluster", default="peakbench", help="name of the cluster (peakbench)")
    parser.add_argument("--json", action="store_true", help="print one JSON document")
    options = parser.parse_args()
    with local_cluster(options.cluster, SETTINGS, FILES):
        seconds = measure(options.cluster)
    limit = min(seconds["on nodes with room"] + MAX_LONGER, seconds["without spare"] * MAX_SHARE)
    figures = ", ".join(f"{name} {value:.1f} s" for name, value in seconds.items())
    print(json.dumps(seconds) if options.json else f"{figures}; the limit is {limit:.1f} s")


if __name__ == "__main__":
    main()
