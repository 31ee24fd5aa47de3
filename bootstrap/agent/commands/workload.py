"""Report the services, their tasks and the size of the nodes, at once or after their next change.

Docker has no events for tasks, and a list of all tasks is large. So each round reads only the services with their numbers
of running tasks, and then the tasks of those services that have changed. Nothing runs while no caller waits.
"""

from __future__ import annotations

import json
import threading
import zlib
from typing import Any, NamedTuple

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import Engine, EngineError
from bootstrap.agent.leader.workload import facts_of, holds
from bootstrap.agent.stacks.record import Service
from bootstrap.agent.stacks.summary import is_settled, summarise
from bootstrap.agent.swarm.heartbeat import is_full, room

ROUND = 1.5  # seconds between two checks for changes
LONGEST = 60.0  # seconds of a wait. In the resident agent, it continues after its caller has ended
_DEADLINE = 5.0  # seconds for each call to the engine
_BATCH = 10  # services whose tasks are read in one call, which limits the memory
_SETTLED = 300.0  # seconds until tasks are read again anyway: one that is replaced within a round changes no number
_TASKS_PER_SECOND = 20  # read of a service that is not settled, which limits the cost of a large one
_SLOWEST = 30.0  # seconds between two reads of such a service
_ALL_NODES = 60.0  # seconds until all nodes are read again without an event


class _Entry(NamedTuple):
    """A service's summary, the state that it was made from, and the time at which it is read again."""

    key: Any
    due: float
    summary: dict[str, Any]


class Workload:
    """What was last read of the swarm. One instance serves all callers of the resident agent."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._entries: dict[str, _Entry] = {}
        self._nodes: dict[str, dict[str, Any]] = {}
        self._nodes_digest = ""
        self._nodes_due = self._events_from = 0.0
        self._document: dict[str, Any] = {}

    def read(self, context: Context) -> dict[str, Any]:
        """Return {"version", "health", "services", "nodes"}. Raises EngineError, for example without a quorum.

        "version" changes with the document, "health" only with what the checks of `status` depend on. A service
        is described at `summarise`; if its tasks wait, "suited" has the IDs of the nodes that meet its constraints.
        """
        with self._lock:
            try:
                return self._read(context)
            except EngineError as error:
                self._nodes_due, self._document = 0.0, {}
                if error.kind != "not_found":  # a service was removed after it was listed
                    raise
            return self._read(context)

    def _read(self, context: Context) -> dict[str, Any]:
        services = context.engine.request("GET", "/services", status="true") or []
        if moved := self._read_nodes(context):
            self._nodes_digest = _digest(self._nodes)
        if self._read_tasks(context, services, moved) or not self._document:
            summaries = sorted((one.summary for one in self._entries.values()), key=lambda one: str(one["name"]))
            self._document = {"services": summaries, "digest": _digest(summaries)}
        late = [(one["name"], one["changed_at"], one["update"], _judged(one)) for one in self._document["services"]]
        health = _digest([self._nodes_digest, late, is_full(*room(context))])
        return {
            "version": f"{health}-{self._document['digest']}", "health": health, "services": self._document["services"],
            "nodes": {key: {"cpus": one["cpus"], "memory_bytes": one["memory"]} for key, one in self._nodes.items()},
        }  # fmt: skip

    def _read_nodes(self, context: Context) -> set[str]:
        """Read all nodes after an event, else only the managers, whose reachability causes none.

        Returns the IDs of nodes that have changed.
        """
        engine, now, wall = context.engine, context.clock.now(), context.clock.wall()
        since, self._events_from = self._events_from, wall
        if now >= self._nodes_due or wall < since or _has_node_events(engine, since, wall):
            found, self._nodes_due = _describe_nodes(engine.nodes()), now + _ALL_NODES
        else:
            managers = engine.request("GET", "/nodes", filters=json.dumps({"role": ["manager"]})) or []
            found = {**self._nodes, **_describe_nodes(managers)}
        before, self._nodes = self._nodes, found
        return {key for key in {*before, *found} if before.get(key) != found.get(key)}

    def _read_tasks(self, context: Context, services: list[Service], moved: set[str]) -> bool:
        """Summarise the services that may have changed. Returns whether there were any."""
        now, listed = context.clock.now(), {one["ID"] for one in services}
        removed = self._entries.keys() - listed
        self._entries = {
            key: one._replace(key=None) if moved and _depends_on(one.summary, moved) else one
            for key, one in self._entries.items()
            if key in listed
        }
        stale = [one for one in services if _is_stale(self._entries.get(one["ID"]), one, now)]
        for start in range(0, len(stale), _BATCH):
            self._summarise(context, stale[start : start + _BATCH])
        return bool(stale or removed)

    def _summarise(self, context: Context, services: list[Service]) -> None:
        tasks: dict[str, list[Any]] = {one["ID"]: [] for one in services}
        for task in context.engine.request("GET", "/tasks", filters=json.dumps({"service": list(tasks)})) or ():
            tasks[task["ServiceID"]].append(task)
        down = {key for key, one in self._nodes.items() if one["state"] == "down"}
        for service in services:
            own, before = tasks[service["ID"]], self._entries.get(service["ID"])
            summary = summarise(context.engine, service, own, down, context.clock.wall())
            summary["suited"] = self._find_suited(summary["constraints"]) if summary["waiting"] else []
            pause = _SETTLED if is_settled(summary) else min(_SLOWEST, len(own) / _TASKS_PER_SECOND)
            if before is not None and before.key != _key(service):
                pause = 0.0  # swarm changes the tasks a moment after their service or node
            self._entries[service["ID"]] = _Entry(_key(service), context.clock.now() + pause, summary)

    def _find_suited(self, constraints: list[str]) -> list[str]:
        return sorted(key for key, node in self._nodes.items() if all(holds(one, node["facts"]) for one in constraints))


_KNOWN = Workload()


def report(context: Context, after: str, seconds: float, known: Workload = _KNOWN) -> dict[str, Any]:
    """Return the document of `Workload.read`.

    With `after`, wait until its version is another one. If it is the same after `seconds`, return only {"version"}.
    """
    context.engine.deadline = _DEADLINE
    if not after:
        return Workload().read(context)
    end = context.clock.now() + min(seconds, LONGEST)
    while (document := known.read(context))["version"] == after:
        if context.clock.now() >= end:
            return {"version": after}
        context.clock.sleep(ROUND)
    return document


def _key(service: Service) -> Any:
    return (service.get("Version") or {}).get("Index"), service.get("ServiceStatus")


def _is_stale(entry: _Entry | None, service: Service, now: float) -> bool:
    return entry is None or entry.key != _key(service) or now >= entry.due


def _depends_on(summary: dict[str, Any], nodes: set[str]) -> bool:
    return bool(summary["waiting"]) or any(place[0] in nodes for place in summary["placed"])


def _judged(summary: dict[str, Any]) -> Any:
    """What makes a service a problem, without the numbers that change with each task. False in a crash loop."""
    late = summary["late"]
    return not summary["looping"] and late and (bool(late["error"]), late["paused"], bool(late["ended"]))


def _has_node_events(engine: Engine, since: float, until: float) -> bool:
    """The engine answers at once if `until` has passed. It prints one document for each event."""
    filters = json.dumps({"type": ["node"]})
    return bool(engine.read("/events", since=f"{since - 1:.9f}", until=f"{until - 0.001:.9f}", filters=filters).strip())


def _describe_nodes(raws: list[dict[str, Any]]) -> dict[str, dict[str, Any]]:
    described = {}
    for raw in raws:
        size = (raw.get("Description") or {}).get("Resources") or {}
        described[raw["ID"]] = {
            "cpus": int(size.get("NanoCPUs") or 0) / 1e9, "memory": int(size.get("MemoryBytes") or 0),
            "state": (raw.get("Status") or {}).get("State"), "spec": raw.get("Spec"), "seat": raw.get("ManagerStatus"),
            "facts": facts_of(raw),
        }  # fmt: skip
    return described


def _digest(value: Any) -> str:
    return f"{zlib.crc32(json.dumps(value, sort_keys=True).encode()):08x}"
