"""How closely pools follow their load, with the real leader on a simulated clock, with and without `spare: 1`."""

from __future__ import annotations

import argparse
import io
import json
import math
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr
from pathlib import Path
from typing import Any

import pytest

sys.path.insert(0, str(Path(__file__).parents[1]))  # this checkout, also if `bootstrap` is not installed

from tests.agent.pools import QUARTER, Pools, list_daily_load

IDLE = 600  # seconds, as by default
TASK_MEMORY = 250  # MiB
TASKS_PER_MACHINE = 4
POOLS = 40
LOST_PER_POOL = 3


@contextmanager
def simulate(pools: dict[str, dict[str, Any]], spare: int) -> Iterator[Pools]:
    rule = {"spare": str(spare)} if spare else {}
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch, redirect_stderr(io.StringIO()):
        yield Pools(Path(folder), patch, {name: {**pool, **rule} for name, pool in pools.items()})


def compare_machine_hours(spare: int, days: int) -> str:
    """Count each machine from its request until it has ended, and divide by the least that the load and `spare` need."""
    used = 0.0
    least = 0.0
    with simulate({"web": {"size": 2 + spare}}, spare) as cluster:
        cluster.slow_down()
        cluster.add_service("web", 4, TASK_MEMORY, parallelism=4)
        for replicas in list_daily_load(days):
            began = cluster.now
            running = cluster.workers()
            cluster.scale("web", replicas)
            cluster.run(QUARTER)
            starts = {**dict.fromkeys(running, began), **cluster.times["asked"]}
            ends = {**cluster.times["timeout"], **cluster.times["released"]}
            used += sum(ends.get(key, cluster.now) - start for key, start in starts.items())
            least += (math.ceil(replicas / TASKS_PER_MACHINE) + spare) * (cluster.now - began)
            cluster.forget_ended()
    return f"{used / least:.2f} times ({used / 3600:.0f} h for {least / 3600:.0f} h)"


def time_shrinking(spare: int) -> str:
    """Each pool has a service of its own that fills one machine, and is spread over all of them."""
    pools = {f"p{number:02}": {"size": 1 + spare + LOST_PER_POOL} for number in range(POOLS)}
    with simulate(pools, spare) as cluster:
        for name in pools:
            cluster.add_service(f"s{name}", TASKS_PER_MACHINE, TASK_MEMORY, pool=name)
        seconds = cluster.run(IDLE + 7200, lambda: len(cluster.workers()) <= POOLS * (1 + spare))
    return "not within two hours" if seconds is None else f"`idle` and {(seconds - IDLE) / 60:.1f} min"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--days", type=int, default=30, help="days of the noisy load (30)")
    parser.add_argument("--spare", type=int, nargs="+", default=(0, 1), help="the values of `spare` (0 1)")
    parser.add_argument("--only", default="", help="a word in the names of the measurements")
    parser.add_argument("--json", action="store_true", help="print one JSON document")
    given = parser.parse_args()
    measures = {
        f"{given.days} noisy days: machine hours beside the least": lambda spare: compare_machine_hours(
            spare, given.days
        ),
        f"{POOLS} pools lose {POOLS * LOST_PER_POOL} machines": time_shrinking,
    }
    results = {}
    for name, measure in measures.items():
        if given.only in name:
            results[name] = {f"spare: {spare}": measure(spare) for spare in given.spare}
            if not given.json:
                print(f"{name}: {results[name]}", flush=True)
    if given.json:
        print(json.dumps(results))


if __name__ == "__main__":
    main()
