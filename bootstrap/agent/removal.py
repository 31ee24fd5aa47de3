"""Drain, demote and remove nodes, one at a time. A manager is only removed if the guard allows it.

`Departures` does this for machines that the cloud is about to terminate.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Set
from functools import partial
from typing import TYPE_CHECKING, Any, Callable, Optional

from . import control as rules
from . import membership, nodes
from .checkpoint import reach
from .context import Context, membership_lock
from .engine_api import EngineError
from .errors import RETRYABLE, AgentError, Refused, explain, log
from .files import read_file, replace_file
from .lease import Lease, held
from .metadata import SPOT, Machine, list_machines
from .nodes import HOLD, Machines, Node, identify, named_instances, proven_gone
from .store import Control
from .this_node import observe
from .watch import Watch

if TYPE_CHECKING:
    import threading

_TRIES = 5
_RETURN = 30.0  # seconds in which a node that lost its connection returns
_ROLE_DEADLINE = 30.0  # seconds that a demotion may take
Gate = Callable[[], Optional[str]]
_DRAIN = 900.0  # seconds for the tasks of a pool that sets no `timeouts.drain`
_LONGEST = 3600.0  # seconds for which the group is asked to wait; then it terminates the machine in any case
_AGAIN = 60.0  # seconds between two such requests
ROUND = 10.0  # seconds after which a round handles no further machine
_SPOT = 60.0  # seconds for the hooks of a spot worker, which has two minutes in all


def drain(context: Context, node_id: str, timeout: float, hold: bool = False) -> None:
    """Drain a node and wait until no task is left. Raises AgentError after `timeout` seconds."""
    nodes.set_availability(context.engine, node_id, "drain", True if hold else None)
    end = context.clock.now() + timeout
    while True:
        left = _count_tasks(context, node_id)
        if not left:
            return
        if context.clock.now() >= end:
            fix = "run `docker node ps` to see which tasks do not stop, or allow more time with `timeouts.drain`"
            what = f"{left} tasks still run after {timeout:g} s"
            raise AgentError(what, where=node_id, fix=fix, code="drain_timeout")
        context.clock.sleep(1)


def _count_tasks(context: Context, node_id: str) -> int:
    """Return how many tasks run on a node. Waits for an election, and for a node that has lost its connection.

    A node that stays down has none, although swarm shows its last tasks as running for a day.
    """

    def look() -> tuple[bool, int]:
        node = nodes.parse(context.engine.request("GET", f"/nodes/{node_id}"))
        return node.state == "down", nodes.running_tasks(context.engine, node_id)

    end = context.clock.now() + _RETURN
    while True:
        try:
            down, left = nodes.ask_leader(context.clock, look)
        except EngineError as error:
            if error.kind != "not_found":  # else the leader has removed the node meanwhile
                raise
            return 0
        if not down or not left or context.clock.now() >= end:
            return 0 if down else left
        context.clock.sleep(1)


def remove(context: Context, node_id: str, timeout: float) -> dict[str, Any]:
    """Drain, demote and remove a node; can be repeated. Returns {"removed", "emptied"}.

    Raises Refused if the guard forbids it.
    """
    mine = observe(context).node_id
    if node_id == mine:
        raise Refused("a node cannot remove itself", where=node_id, fix="run it on another manager", code="self")
    nodes.barrier(context.engine, mine)
    control, _ = context.store.read()
    watch = Watch(context, control)
    found = watch.sample()
    node = nodes.find(found, node_id)
    if node is None:
        rules.swap(context.store, lambda now: rules.forget(now, node_id), node_id)
        return {"removed": False, "emptied": True}
    machines = list_machines(context.metadata, named_instances(control, found))
    proven = proven_gone(control, identify(control, found, machines), machines)
    try:
        emptied = _remove_guarded(context, watch, node, proven, timeout)
    except AgentError as error:  # also the swarm's own refusals
        if node.member and _is_demoted_by_leader(context, node_id, error):
            return remove(context, node_id, timeout)
        _give_back(context, node)
        raise
    return {"removed": True, "emptied": emptied}


def _remove_guarded(context: Context, watch: Watch, node: Node, proven: Set[str], timeout: float) -> bool:
    """Returns whether the node had no tasks left."""
    if node.member:
        _wait_for_guard(context, watch, watch.control, node.id, proven)
    emptied = node.state != "ready" or _empty(context, node.id, timeout)
    if node.member:  # the samples may have become too old during the drain
        _wait_for_guard(context, watch, watch.control, node.id, proven)
    mine = observe(context).node_id
    demote_and_remove(context, node, mine, lambda: watch.refusal(context.store.read()[0], node.id, proven), force=True)
    return emptied


def _is_demoted_by_leader(context: Context, node_id: str, error: AgentError) -> bool:
    """Whether a refusal only means that the leader was faster: it removes a dead manager at the same moment."""
    if not isinstance(error, Refused):
        return False
    end = context.clock.now() + _ROLE_DEADLINE
    with contextlib.suppress(*RETRYABLE):
        while (context.store.read()[0].get("change") or {}).get("node_id") == node_id and context.clock.now() < end:
            context.clock.sleep(0.5)
    return _is_demoted(context, node_id)


def _give_back(context: Context, node: Node) -> None:
    """Restore the availability of a node that is not removed after all.

    During a long drain, the leader may have labelled the node as drained by hand.
    """

    def edit(spec: dict[str, Any]) -> None:
        labels = dict(spec.get("Labels") or {})
        if HOLD not in node.labels:
            labels.pop(HOLD, None)
        spec["Availability"], spec["Labels"] = node.availability, labels

    try:
        nodes.change(context.engine, node.id, edit)
    except RETRYABLE as error:
        log(f"{node.hostname} stays drained: {explain(error)}")


def demote_and_remove(
    context: Context, node: Node, mine: str, gate: Gate, *, force: bool = False, duty: str = "remove"
) -> None:
    """Demote a manager, wait until it is a worker, remove the node and free its seat.

    `gate` returns a reason against the demotion or None; it is asked immediately before. If this node is the leader,
    it only demotes itself, since it then no longer sees the other nodes. The next leader removes it.
    """
    if not node.member:
        _delete(context, node, mine, force, duty)
        return
    with held(Lease(context, mine, node.instance or "", node.id)) as lease:
        reach("reconcile.leased")
        nodes.barrier(context.engine, mine)
        _demote(context, node, lease, gate)
        reach("reconcile.demoting")
        if node.id != mine:
            _wait_demoted(context, node)
        context.record("demote", node=node.hostname, detail=node.id)
        reach("reconcile.demoted")
        if node.id == mine:
            return
        lease.check()  # without the lease, another manager may have promoted the node again
        _delete(context, node, mine, force, duty)


def _demote(context: Context, node: Node, lease: Lease, gate: Gate) -> None:
    """Read the node's version, then check the lease, then ask the gate: lease.py explains why this order is safe."""
    for _ in range(_TRIES):
        version = nodes.version_of(context.engine, node.id)
        lease.check()
        why = gate()
        if why:
            context.record("demote", node=node.hostname, outcome="refused", detail=why)
            raise Refused(why, where=node.hostname, fix="see `bootstrap status`", code="guard")
        log(f"demote {node.hostname} ({node.id})")
        reach("reconcile.demote")
        if lease.demote(version):
            return
    raise Refused(
        "another process keeps changing the node",
        where=node.hostname,
        fix="run the same command again",
        code="demote_timeout",
    )


def _delete(context: Context, node: Node, mine: str, force: bool, duty: str) -> None:
    nodes.barrier(context.engine, mine)
    log(f"{duty} node {node.hostname} ({node.id})")
    reach("reconcile.delete")
    context.engine.delete("nodes", node.id, force="1" if force else None)
    reach("reconcile.deleted")
    control, _ = rules.swap(context.store, lambda now: rules.forget(now, node.id), mine)
    context.record(duty, node=node.hostname, epoch=control["epoch"], detail=node.id)
    reach("reconcile.forgotten")


def _wait_demoted(context: Context, node: Node) -> None:
    end = context.clock.now() + _ROLE_DEADLINE
    while not _is_demoted(context, node.id):
        if context.clock.now() >= end:
            what = "the demotion takes too long"
            raise AgentError(what, where=node.hostname, fix="run the same command again", code="demote_timeout")
        context.clock.sleep(0.5)


def demote_self(context: Context) -> None:
    """Demote this manager before it leaves, if there is a quorum that can commit it.

    If two of three managers leave without this, the third has no quorum, and its engine may hang when it leaves (26.1).
    """
    mine = observe(context)
    if not mine.control_available:
        return
    try:
        nodes.change(context.engine, mine.node_id, lambda spec: spec.update(Role="worker"))
    except EngineError as error:
        log(f"this node leaves without being demoted: {error.what}")
        return
    end = context.clock.now() + _ROLE_DEADLINE
    while observe(context).control_available and context.clock.now() < end:
        context.clock.sleep(0.2)


def _is_demoted(context: Context, node_id: str) -> bool:
    """Whether the node is a worker or gone. False during an election, as the node may have been the leader."""
    try:
        node = nodes.find(nodes.read(context.engine), node_id)
    except EngineError:
        return False
    return node is None or (not node.member and node.role == "worker")


def _wait_for_guard(context: Context, watch: Watch, control: Control, node_id: str, proven: Set[str]) -> None:
    """Take samples until the guard allows the removal. Raises Refused if it still does not after two full windows.

    If the manager only has not failed for long enough, the wait continues until it has.
    """
    watch.load_leader()
    settle = rules.timer(control, "settle") - watch.history.leader_age(context.clock.now())
    end = context.clock.now() + max(settle, watch.history.pause * 7) + watch.history.pause * 7
    latest = end + rules.timer(control, "dead") + _RETURN  # swarm needs that time to notice a failure
    while why := watch.refusal(control, node_id, proven):
        if watch.is_failing(node_id) and end <= context.clock.now() < latest:
            why = watch.refusal_once_dead(control, node_id)
        if why and (context.clock.now() >= end or not watch.is_member(node_id)):
            raise Refused(why, where=node_id, fix="see `bootstrap status`", code="guard")
        context.clock.sleep(watch.history.pause)


def _empty(context: Context, node_id: str, timeout: float) -> bool:
    try:
        drain(context, node_id, timeout)
    except AgentError as error:
        if error.code != "drain_timeout":
            raise
        log(f"{node_id}: {error.what}; continuing")
        return False
    return True


class Departures:
    """The machines that groups will terminate once the leader allows it. Each round does the next step for each."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._since: dict[str, float] = {}
        self._requested: dict[str, float] = {}
        self._handled: dict[str, float] = {}

    def current(self, machines: Machines) -> list[Machine]:
        """These machines now. If the provider does not answer, the list is empty."""
        if machines is None:  # the times of the machines known so far are kept
            return []
        now, departing = self._context.clock.now(), [one for one in machines.values() if one.taken_by]
        self._since = {one.instance: self._since.get(one.instance, now) for one in departing}
        self._requested = {key: when for key, when in self._requested.items() if key in self._since}
        self._handled = {key: when for key, when in self._handled.items() if key in self._since}
        return departing

    def actions(
        self, control: Control, found: list[Node], mine: str, watch: Watch | None, machines: Machines
    ) -> Iterator[Callable[[], object]]:
        """The actions of this round. `watch` is None while the leader is new: then nothing in the swarm is changed."""
        departing, end = self.current(machines), self._context.clock.now() + ROUND
        for machine in sorted(departing, key=lambda one: self._handled.get(one.instance, 0.0)):
            if self._context.clock.now() >= end:  # hundreds may leave at once, and the other duties must not wait
                break
            self._handled[machine.instance] = self._context.clock.now()
            own = [] if machine.state == "terminated" else _nodes_of(machine, found)
            if own:
                yield partial(self._keep, control, machine)
            if watch:
                yield partial(self._empty, control, own, mine, machine, end) if own else partial(self._release, machine)
        if watch:
            yield partial(self._demote, control, found, mine, watch, departing)

    def _keep(self, control: Control, machine: Machine) -> None:
        """Ask the group to wait, so that a timeout does not cost the quorum."""
        now, key = self._context.clock.now(), machine.instance
        longest = max(_LONGEST, _time_to_drain(control, machine))
        if now - self._since[key] < longest and now - self._requested.get(key, -_AGAIN) >= _AGAIN:
            self._context.metadata.keep(machine)
            self._requested[key] = now

    def _release(self, machine: Machine) -> None:
        log(f"{machine.taken_by} may terminate {machine.hostname}: it has no node any more")
        self._context.metadata.release(machine)

    def _empty(self, control: Control, own: list[Node], mine: str, machine: Machine, end: float) -> None:
        """Drain the machine's nodes, and remove those that are empty and not managers."""
        for node in own:
            if node.state != "down" and node.availability != "drain":
                log(f"drain {node.hostname}: {machine.taken_by} is about to terminate it")
                nodes.set_availability(self._context.engine, node.id, "drain")
            elif not node.member and self._context.clock.now() < end and self._is_empty(control, node, machine):
                demote_and_remove(self._context, node, mine, lambda: None, force=True)

    def _demote(self, control: Control, found: list[Node], mine: str, watch: Watch, departing: list[Machine]) -> None:
        """Remove one empty manager, this one last. Raises Refused if the quorum would not survive it."""
        every = [(node, machine) for machine in departing for node in _nodes_of(machine, found) if node.member]
        why = ""
        for node, machine in sorted(every, key=lambda one: one[0].id == mine):
            if self._is_empty(control, node, machine):
                gate = partial(watch.refusal, control, node.id, frozenset[str](), doomed=True)
                against = gate()
                if against is None:
                    demote_and_remove(self._context, node, mine, gate, force=True)
                    return
                why = f"{machine.taken_by} is about to terminate {node.hostname}, which must stay for now: {against}"
        if why:
            raise Refused(why)

    def _is_empty(self, control: Control, node: Node, machine: Machine) -> bool:
        """Whether the node is down, or drained and without tasks, or drained for as long as its pool allows."""
        late = self._context.clock.now() - self._since[machine.instance] >= _time_to_drain(control, machine)
        drained = node.availability == "drain" and (late or not nodes.running_tasks(self._context.engine, node.id))
        return drained or node.state == "down"


def _time_to_drain(control: Control, machine: Machine) -> float:
    """Seconds that the tasks of the machine's pool have to end."""
    return float(control["pools"].get(machine.pool, {}).get("drain", _DRAIN))


def _nodes_of(machine: Machine, found: list[Node]) -> list[Node]:
    """All nodes of the machine. A node that was not identified is matched by its address."""
    return [
        node for node in found
        if node.instance == machine.instance or (node.instance is None and node.address == machine.address)
    ]  # fmt: skip


class OwnDeparture:
    """Prepares this machine for its termination: runs the pre-drain hooks; a spot worker also leaves the swarm."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._scripts: threading.Thread | None = None

    def prepare(self, me: Machine) -> None:
        """Prepare this machine for its termination. Raises the engine's errors; the next tick tries again."""
        self._begin(me)
        if me.taken_by == SPOT and me.role == "worker":  # its tasks move at once; there is no time for a drain
            if self._scripts:
                self._scripts.join(_SPOT)
            log("this spot instance will be terminated: it leaves the swarm")
            with membership_lock(self._context):
                self._context.engine.leave()

    def _begin(self, me: Machine) -> None:
        """Run the hooks once per boot."""
        note = os.path.join(self._context.paths.run, "farewell")
        if read_file(note):
            return
        replace_file(note, me.taken_by, lasting=False)
        self._scripts = membership.start_hooks(self._context, membership.PRE_DRAIN, me)
