"""Decide which tasks to spread, and which services a node's absence interrupts. Nothing is changed here.

Swarm chooses which task ends and where the new one starts. So these functions predict its choices.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Callable, NamedTuple

from bootstrap.agent.engine.api import Engine
from bootstrap.agent.protocol.names import LABEL_POOL, is_own_job
from bootstrap.agent.protocol.spread import LABEL_SPREAD, allows_spreading
from bootstrap.agent.stacks.mounts import keeps_data
from bootstrap.agent.stacks.moved import (
    UNFINISHED,
    as_deployed,
    read_move,
    replicas_of,
    starts_first,
    stops_together,
    update_state,
)
from bootstrap.agent.stacks.record import Service
from bootstrap.agent.stacks.tasks import WANTED, Task, restart_condition, state_of

from . import workload
from .workload import Need, Room

_SLOT = re.compile(r"\{\{[^}]*\.Task\.Slot")
_UPDATES = {"updating": "it is being updated", "rollback_started": "it is being rolled back"}
_ROOMLESS = "no other node has room for its tasks"
HAS_DATA = "it has data on this node"
_TOGETHER = "an update could also stop its tasks on all other nodes"
_MAX_TARGETS = 10  # nodes that count as the possible places of a new task
Branch = tuple[str, ...]  # a node's values of the labels that a service prefers to spread over


class Shift(NamedTuple):
    """A move of one task. It leaves one of the `sources`, and starts on one of the `targets`, most likely the first."""

    service: str
    sources: list[str]
    targets: list[str]


Allows = Callable[["Layout", Shift], bool]


def uses_slots(spec: Mapping[str, Any]) -> bool:
    return bool(_SLOT.search(str(spec["TaskTemplate"])))


def refuse_spreading(spec: Mapping[str, Any]) -> str:
    """Why a service's tasks are never spread, or ""."""
    if not allows_spreading((spec.get("Labels") or {}).get(LABEL_SPREAD) or ""):
        return f'it has the label {LABEL_SPREAD}: "false"'
    if keeps_data(spec["TaskTemplate"]):
        return "it has data on its nodes"
    once = restart_condition(spec["TaskTemplate"]) == "none"
    return "its tasks run only once (`restart_policy`)" if once else ""


def list_preferences(spec: Mapping[str, Any]) -> tuple[str, ...]:
    """The labels over whose values swarm spreads a service's tasks, such as `node.labels.bootstrap.zone`."""
    preferences = (spec["TaskTemplate"].get("Placement") or {}).get("Preferences") or ()
    return tuple(str((entry.get("Spread") or {}).get("SpreadDescriptor") or "") for entry in preferences)


def describe_update(service: Service) -> str:
    """Why a service must not be changed now, or "". A write would continue its update."""
    state = update_state(service)
    return _UPDATES.get(state, "its update is paused") if state in UNFINISHED else ""


class Layout:
    """The running tasks of each service by node, and the free room, from the answers of the Engine API."""

    def __init__(self, nodes: Sequence[Any], tasks: Sequence[Task], services: Sequence[Service]) -> None:
        self.nodes = {node["ID"]: node for node in nodes}
        self._pools = {node["ID"]: str((node["Spec"].get("Labels") or {}).get(LABEL_POOL, "")) for node in nodes}
        self.services = {service["ID"]: as_deployed(service) for service in services}
        self.last_moves = {service["ID"]: read_move(service.get("PreviousSpec")) for service in services}
        state = workload.read_state(nodes, tasks, services)
        self._rooms, self._everywhere = state.rooms, state.everywhere
        self._fitting: dict[Any, list[str]] = {}
        self._groups: dict[Any, dict[Branch, list[str]]] = {}
        self._slots: dict[str, int] = {}  # the highest one of each service
        self.counts: dict[str, dict[str, int]] = {key: {} for key in self.services}
        for task in tasks:
            key = task.get("ServiceID", "")
            if key in self.counts and state_of(task) == "running" and task["DesiredState"] in (*WANTED, "complete"):
                self.counts[key][task["NodeID"]] = self.counts[key].get(task["NodeID"], 0) + 1
                self._slots[key] = max(self._slots.get(key, 0), task.get("Slot") or 0)

    def name_of(self, node: str) -> str:
        return str((self.nodes.get(node, {}).get("Description") or {}).get("Hostname") or node)

    def pool_of(self, node: str) -> str:
        return self._pools.get(node, "")

    def need_of(self, key: str) -> Need:
        return workload.read_service_need(key, self.services[key]["Spec"])

    def list_crowded(self) -> Iterator[str]:
        """The replicated services that have several tasks on one node."""
        for key, counts in self.counts.items():
            if max(counts.values(), default=0) > 1 and replicas_of(self.services[key]["Spec"]):
                yield key

    def find_obstacle(self, key: str) -> str:
        """Why a service's tasks are not spread now, or ""."""
        service, spec = self.services[key], self.services[key]["Spec"]
        if why := refuse_spreading(spec) or describe_update(service):
            return why
        if update_state(service) == "rollback_completed":
            return "its last update was rolled back"
        if service.get("Moving") or sum(self.counts[key].values()) != replicas_of(spec):
            return "not all of its tasks run"
        gaps = self._slots[key] > replicas_of(spec) and uses_slots(spec)
        return "a new task would get another slot, since its slots have gaps" if gaps else ""

    def adds_first(self, key: str) -> bool:
        """Whether spreading adds a task before it removes one. The added task has a new slot."""
        spec = self.services[key]["Spec"]
        return starts_first(spec) and not uses_slots(spec)

    def find_shift(self, key: str) -> Shift | None:
        """The move that makes a service more even, if a node with room has at least two of its tasks fewer than another."""
        counts, need = self.counts[key], self.need_of(key)
        most = max(counts.values())
        sources, fitting = [node for node in counts if counts[node] == most], self._list_fitting(need)
        if not fitting or any(node not in self._rooms for node in sources):  # a paused node keeps its tasks
            return None
        if preferences := list_preferences(self.services[key]["Spec"]):
            return self._shift_by_preferences(key, sources, need, preferences)
        targets = _find_emptiest(fitting, counts)
        if counts.get(targets[0], 0) > most - 2:
            return None
        return Shift(key, sources, targets)

    def _shift_by_preferences(self, key: str, sources: list[str], need: Need, labels: tuple[str, ...]) -> Shift | None:
        """Swarm follows the preferences when it adds a task, but not when it removes one."""
        counts, adds, targets = self.counts[key], self.adds_first(key), list[str]()
        most, sums = counts[sources[0]], Counter[Branch]()
        for node, count in counts.items():
            sums[self._branch(node, labels)] += count
        emptiest = {
            branch: _find_emptiest(nodes, counts) for branch, nodes in self._group_fitting(need, labels).items()
        }
        better = {branch for branch, nodes in emptiest.items() if counts.get(nodes[0], 0) <= most - 2}
        for own in {self._branch(node, labels) for node in sources}:
            chosen = _choose_branches(emptiest, sums if adds else {**sums, own: sums[own] - 1})
            # A task that is added to a full node is removed again, which does no harm.
            useless = not chosen & better or (not adds and not chosen <= better)
            # If its own branch has no emptier node, no later move could make the branches even again.
            if useless or (own not in better and any(sums[branch] >= sums[own] for branch in chosen & better)):
                return None
            targets += [node for branch in sorted(chosen & better) for node in emptiest[branch]]
        return Shift(key, sources, list(dict.fromkeys(targets)))

    def _branch(self, node: str, labels: tuple[str, ...]) -> Branch:
        facts = self._rooms[node].facts if node in self._rooms else workload.facts_of(self.nodes[node])
        return tuple(facts.get(label, "") for label in labels)

    def _group_fitting(self, need: Need, labels: tuple[str, ...]) -> dict[Branch, list[str]]:
        if (key := (_kind_of(need), labels)) not in self._groups:
            groups = self._groups[key] = {}
            for node in self._list_fitting(need):
                groups.setdefault(self._branch(node, labels), []).append(node)
        return self._groups[key]

    def _list_fitting(self, need: Need) -> list[str]:
        """The nodes with room for one more task, those with the fewest tasks first."""
        if (alike := _kind_of(need)) not in self._fitting:
            fitting = (node for node, room in self._rooms.items() if room.fits(need, 1))
            self._fitting[alike] = sorted(fitting, key=lambda node: self._rooms[node].tasks)
        return self._fitting[alike]

    def apply(self, shift: Shift) -> None:
        counts, need = self.counts[shift.service], self.need_of(shift.service)
        for node, change in ((shift.sources[0], -1), (shift.targets[0], 1)):
            self._rooms[node].take(need, change)
            counts[node] = counts.get(node, 0) + change
        self._fitting.clear()
        self._groups.clear()

    def choose_shifts(self, services: Iterable[str], allows: Allows, most: int) -> list[Shift]:
        """At most one move for each of these crowded services, and `most` in all. They are applied to this layout."""
        shifts: list[Shift] = []
        for key in services:
            if len(shifts) >= most:
                break
            shift = self.find_shift(key)
            if shift and not self.find_obstacle(key) and allows(self, shift):
                self.apply(shift)
                shifts.append(shift)
        return shifts

    def needs_pull(self, key: str) -> bool:
        """Whether a new task of a service can start on a node that may lack its image."""
        return any(not self.counts[key].get(node) for node in self._list_fitting(self.need_of(key)))

    def refuse_emptying(self, key: str, nodes: Collection[str], *, restart: bool) -> str:
        """Why a service's tasks cannot be moved off these nodes, or "". `restart`: the nodes return in a moment."""
        service = self.services[key]
        if not replicas_of(service["Spec"]) or is_own_job(service):
            return "it is a job"
        if restart and keeps_data(service["Spec"]["TaskTemplate"]):
            return HAS_DATA
        others = (node for node in self._list_fitting(self.need_of(key)) if node not in nodes)
        return describe_update(service) or (self._find_risk(key, nodes) if any(others) else _ROOMLESS)

    def _find_risk(self, key: str, nodes: Collection[str]) -> str:
        """Why a drain does less harm than a move, or "". A move can make swarm update the tasks on other nodes too, and
        a later login those that were moved: see `logins.may_update_tasks`.
        """
        spec, counts = self.services[key]["Spec"], self.counts[key]
        elsewhere = any(count for node, count in counts.items() if node not in nodes)
        together = stops_together(spec, sum(counts.values()))
        if keeps_data(spec["TaskTemplate"]) and (elsewhere or together):
            return HAS_DATA
        return _TOGETHER if elsewhere and together else ""

    def find_interruptions(self, nodes: Collection[str], *, restart: bool, successors: bool) -> dict[str, str]:
        """The services that lose tasks while these nodes are out of service, by name, each with the reason.

        With `successors`, machines like these nodes join first.
        """
        new = [self._create_successor(node) for node in nodes if node in self.nodes] if successors else []
        rooms = [*new, *(room for node, room in self._rooms.items() if node not in nodes)]
        taken: list[tuple[Room, Need, int]] = []
        reasons = {}
        for key, counts in self.counts.items():
            if here := sum(counts.get(node, 0) for node in nodes):
                why = self._foresee(key, here, nodes, restart=restart, alone=not new)
                if why is None:
                    why = self._foresee_move(key, here, nodes, _place(rooms, self.need_of(key), here, taken))
                reasons[str(self.services[key]["Spec"]["Name"])] = why
        for room, need, count in taken:
            room.take(need, -count)
        return {name: why for name, why in sorted(reasons.items()) if why}

    def _foresee(self, key: str, here: int, nodes: Collection[str], *, restart: bool, alone: bool) -> str | None:
        """The reason for tasks that are not moved, "" if that does no harm, or None if they need room elsewhere."""
        if "Global" in self.services[key]["Spec"]["Mode"]:
            return "it is global, and runs on no other node" if alone and here == sum(self.counts[key].values()) else ""
        why = self.refuse_emptying(key, nodes, restart=restart)
        return None if why in ("", _ROOMLESS) or (why in (HAS_DATA, _TOGETHER) and not restart) else why

    def _foresee_move(self, key: str, here: int, nodes: Collection[str], left: int) -> str:
        if left:
            return _ROOMLESS if left == here else f"other nodes have no room for {left} of its tasks"
        if self._find_risk(key, nodes) == HAS_DATA:
            return HAS_DATA
        if here < sum(self.counts[key].values()) or not stops_together(self.services[key]["Spec"], here):
            return ""
        return f"its {'only task stops' if here == 1 else 'tasks stop together'} first (`update_config`)"

    def _create_successor(self, node: str) -> Room:
        facts = {**workload.facts_of(self.nodes[node]), "node.id": "", "node.hostname": "", "node.ip": ""}
        room = Room(facts, workload.resources_of(self.nodes[node]))
        for need in self._everywhere:
            room.take(need, room.fits(need, 1))
        return room


def read_layout(engine: Engine) -> Layout:
    """The present layout, with three calls."""
    return Layout(engine.nodes(), workload.read_tasks(engine), engine.request("GET", "/services") or [])


def _kind_of(need: Need) -> tuple[Any, ...]:
    """Tasks of different services fit on the same nodes if they need the same, unless their number per node is limited."""
    return need if need.limit else need[1:]


def _find_emptiest(nodes: list[str], counts: Mapping[str, int]) -> list[str]:
    """The first of these nodes that have the fewest tasks of a service."""
    least = 0 if any(not counts.get(node) for node in nodes) else min(counts[node] for node in nodes)
    return list(islice((node for node in nodes if counts.get(node, 0) == least), _MAX_TARGETS))


def _choose_branches(branches: Iterable[Branch], sums: Mapping[Branch, int], depth: int = 0) -> set[Branch]:
    """The branches to which swarm can add a task: at each level, any with less than its share of the tasks."""
    groups: dict[Branch, list[Branch]] = {}
    for branch in branches:
        if depth == len(branch):
            return {branch}
        groups.setdefault(branch[: depth + 1], []).append(branch)
    totals = {key: sum(count for other, count in sums.items() if other[: depth + 1] == key) for key in groups}
    share = (sum(totals.values()) + 1) / len(groups)
    return {leaf for key in groups if totals[key] < share for leaf in _choose_branches(groups[key], sums, depth + 1)}


def _place(rooms: Iterable[Room], need: Need, count: int, taken: list[tuple[Room, Need, int]]) -> int:
    """Place tasks on the first rooms in which they fit, and list that in `taken`. Returns how many are left."""
    for room in rooms:
        if count and (fitting := room.fits(need, count)):
            room.take(need, fitting)
            taken.append((room, need, fitting))
            count -= fitting
    return count
