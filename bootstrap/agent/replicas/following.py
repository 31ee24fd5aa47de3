"""One round on the leader: read the services that follow their load, and change their replicas."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from bootstrap.agent.context import Context
from bootstrap.agent.errors import Attempts, Unavailable, log
from bootstrap.agent.leader.stranded import list_nodeless
from bootstrap.agent.protocol.answers import ReplicaChange
from bootstrap.agent.protocol.text import format_stamp
from bootstrap.agent.reports.inbox import Inbox
from bootstrap.agent.stacks import writes
from bootstrap.agent.stacks.autoscaled import judge_labels, read_reserved_cpus
from bootstrap.agent.stacks.moved import (
    SPREAD,
    UNFINISHED,
    as_deployed,
    is_overtaken,
    read_move,
    replicas_of,
    update_state,
)
from bootstrap.agent.stacks.record import Service, is_deploying, stack_of
from bootstrap.agent.stacks.tasks import WANTED, Task, format_time, state_of

from . import load
from .rule import Decision, Rule

_TASK_KEYS = ("ID", "Slot", "NodeID", "DesiredState", "Status")
_BATCH_SIZE = 10  # services whose tasks are read in one call, which limits the memory
_REREAD_INTERVAL = 120.0  # seconds until tasks are read again without a sign of a change
_ROUND_TIMEOUT = 10.0  # seconds after which other changes wait for the next round; well below the rule's MAX_GAP
_UPDATE_DELAY = 3.0  # seconds after the change of a service in which swarm may not have begun its update


class Followed:
    """A service's rule and its tasks. These are only read again if the service or the tasks in the reports have changed."""

    def __init__(self) -> None:
        self.rule, self.tasks = Rule(), list[Task]()
        self.seen: object = None
        self.due = 0.0
        self.tried = 0.0  # the time of the last attempt to change it


class Following:
    """What it remembers is lost with the leader."""

    def __init__(self, context: Context, inbox: Inbox) -> None:
        self._context, self._inbox, self._attempts = context, inbox, Attempts(context.clock.now)
        self._followed: dict[str, Followed] = {}
        self._reconciles: bool | None = None  # as last read

    def run(self, services: Sequence[Service]) -> None:
        """`services` are those with the labels, as the engine describes them."""
        decisions = self.decide(services)
        if (decisions or self._reconciles is None) and self._may_change():
            self._change_in_turn(decisions)

    def decide(self, services: Sequence[Service]) -> list[tuple[Service, Decision]]:
        """The load is also followed while a service must not be changed."""
        specs = {service["ID"]: as_deployed(service)["Spec"] for service in services}
        limits = {key: found for key, spec in specs.items() if replicas_of(spec) and (found := judge_labels(spec)[0])}
        services = [service for service in services if service["ID"] in limits]
        self._followed = {key: self._followed.get(key) or Followed() for key in limits}
        readings, decisions = self._read_changes(services), []
        now, wall = self._context.clock.now(), self._context.clock.wall()
        moments, settled = load.find_moments(wall), format_time(wall - _UPDATE_DELAY)
        for service in services:
            key, spec = service["ID"], specs[service["ID"]]
            followed, replicas = self._followed[key], replicas_of(spec)
            slots = min(replicas, replicas_of(service["Spec"]))  # the first of two writes may have removed some
            present = load.measure(followed.tasks, slots, readings, moments)
            if present.ended:  # swarm may not have created the new tasks yet
                followed.due = now
            decision = followed.rule.decide(limits[key], read_reserved_cpus(spec), replicas, present, now)
            if decision and _is_free(service, settled, grows=decision.replicas > replicas):
                decisions.append((service, decision))
        return decisions

    def _read_changes(self, services: Sequence[Service]) -> load.Readings:
        readings, reported = {}, dict[str, set[str]]()
        for node, report in self._inbox.list_recent().items():
            for task, usage in report["tasks"].items():
                readings[node, task] = usage["cpus"]
                reported.setdefault(usage["service"], set()).add(task)
        now = self._context.clock.now()
        seen = {service["ID"]: (service["Version"], reported.get(service["Spec"]["Name"])) for service in services}
        stale = [key for key, followed in self._followed.items() if followed.seen != seen[key] or now >= followed.due]
        for start in range(0, len(stale), _BATCH_SIZE):
            for key, tasks in self._read_tasks(stale[start : start + _BATCH_SIZE]).items():
                followed, wanted = self._followed[key], (task for task in tasks if task["DesiredState"] in WANTED)
                followed.tasks, followed.seen = tasks, seen[key]
                followed.due = now + _REREAD_INTERVAL * all(state_of(task) == "running" for task in wanted)
        return readings

    def _read_tasks(self, services: list[str]) -> dict[str, list[Task]]:
        """Without their specifications, which are large."""
        tasks: dict[str, list[Task]] = {key: [] for key in services}
        for task in self._context.engine.request("GET", "/tasks", filters=json.dumps({"service": services})) or ():
            kept = {key: task[key] for key in _TASK_KEYS if key in task}
            tasks[task["ServiceID"]].append(kept)
        return tasks

    def _may_change(self) -> bool:
        """Services keep following their load while the store does not answer."""
        with suppress(Unavailable):
            self._reconciles = self._context.store.read()[0]["reconcile"]
        return bool(self._reconciles)

    def _change_in_turn(self, decisions: list[tuple[Service, Decision]]) -> None:
        """A change can take a second or more. Services that have waited longest come first."""
        clock = self._context.clock
        deadline = clock.now() + _ROUND_TIMEOUT
        for service, decision in sorted(decisions, key=lambda pair: self._followed[pair[0]["ID"]].tried):
            if clock.now() >= deadline:
                return
            self._followed[service["ID"]].tried = clock.now()
            self._attempts.run(partial(self._change, service, decision))

    def _change(self, service: Service, decision: Decision) -> None:
        name, before = service["Spec"]["Name"], replicas_of(as_deployed(service)["Spec"])
        if is_deploying(self._context, stack_of(service)):
            return
        nodeless = list_nodeless(writes.read_tasks(self._context.engine, service))
        time = format_stamp(self._context.clock.wall())
        change: ReplicaChange = {"time": time, "from": before, "to": decision.replicas, "why": decision.why}
        if writes.scale(self._context, service, decision.replicas, len(nodeless), change):
            self._followed[service["ID"]].rule.note_change(decision.replicas)
            log(f"service {name} is scaled from {before} to {decision.replicas}: {decision.why}")
            self._context.record(f"scale service {name}={decision.replicas}", detail=f"from {before}: {decision.why}")


def _is_free(service: Service, settled: str, *, grows: bool) -> bool:
    """A write would continue a paused update, replace the version to which swarm rolls back, or end a move.

    Growth may end a move that only spreads tasks, since the new ones start on the emptiest nodes.
    """
    move = read_move(service["Spec"])
    if move and not (grows and move.kind == SPREAD and not is_overtaken(service)):
        return False
    return update_state(service) not in UNFINISHED and str(as_deployed(service).get("UpdatedAt") or "") < settled
