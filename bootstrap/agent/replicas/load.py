"""The load of a service, from its tasks and the nodes' reports. Pure functions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from bootstrap.agent.health import parse_time
from bootstrap.agent.stacks.tasks import WANTED, Task, format_time, is_unplaced, state_of

START_TIME = 30.0  # seconds for which a running task counts as starting
LOOP_START_TIME = 300.0  # the same after repeated failures of its replica
_LOOP_FAILURES, _LOOP_WINDOW = 2, 900.0  # so many failures within so many seconds are a loop
_MIN_LIFETIME = 60.0  # seconds from the creation of a task to an exit that is no failure
Readings = Mapping[tuple[str, str], float]  # the CPUs in use, by the IDs of the node and the task


class Load(NamedTuple):
    """`cpus` is what the `measured` tasks use together. Nothing is known about the `unknown` replicas.

    The `ended` ones have no task, since their restart policy forbids another one. Swarm still counts them.
    """

    cpus: float
    measured: int
    unknown: int
    ended: int


class Moments(NamedTuple):
    """Times in the form of the engine. What is older has started, has started after a loop, or is forgotten."""

    started: str
    recovered: str
    forgotten: str


def find_moments(now: float) -> Moments:
    return Moments(*(format_time(now - age) for age in (START_TIME, LOOP_START_TIME, _LOOP_WINDOW)))


def measure(tasks: Sequence[Task], replicas: int, readings: Readings, moments: Moments) -> Load:
    """A starting task is unknown, since it may be busy with its own start. One that waits for a node uses nothing."""
    failed = [task for task in tasks if _has_failed(task) and _time(task) > moments.forgotten]
    failures = Counter(task.get("Slot") for task in failed if state_of(task) != "complete")  # workers may exit often
    looping = {slot for slot, count in failures.items() if count >= _LOOP_FAILURES}
    used, waiting, ended = [], 0, _count_ended(tasks, replicas, (task.get("Slot") for task in failed))
    for task in (task for task in tasks if task.get("DesiredState") in WANTED):
        cpus = readings.get((task.get("NodeID", ""), task["ID"]))
        if cpus is None or state_of(task) != "running":
            waiting += is_unplaced(task)
        elif _time(task) < (moments.recovered if task.get("Slot") in looping else moments.started):
            used.append(cpus)
    return Load(sum(used), len(used), max(0, replicas - ended - waiting - len(used)), ended)


def _has_failed(task: Task) -> bool:
    """An early exit with 0 counts too, since a start script can hide an error."""
    if (state := state_of(task)) == "complete":
        return parse_time(_time(task)) - parse_time(task["CreatedAt"]) < _MIN_LIFETIME
    return state in ("failed", "rejected")


def _count_ended(tasks: Sequence[Task], replicas: int, failed_slots: Iterable[object]) -> int:
    """A replica that has failed recently is left out, because one that is added for it may fail too."""
    slots = {*failed_slots, *(task.get("Slot") for task in tasks if task.get("DesiredState") in WANTED)}
    return max(0, replicas - len(slots))


def _time(task: Task) -> str:
    return str(task["Status"].get("Timestamp") or "")
