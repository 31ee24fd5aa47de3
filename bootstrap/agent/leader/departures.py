"""Machines that the cloud is about to terminate: the leader removes their nodes first, and each prepares itself."""

from __future__ import annotations

import os
from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Callable

from bootstrap.agent.context import Context, membership_lock
from bootstrap.agent.errors import Refused, log
from bootstrap.agent.files import read_file, replace_file
from bootstrap.agent.member import daemon, hooks
from bootstrap.agent.metadata import SPOT, Machine
from bootstrap.agent.protocol.control import Control
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.nodes import Machines, Node
from bootstrap.agent.swarm.watch import Watch

from .placement import Placement
from .removal import demote_and_remove
from .running import find_running, read_received

if TYPE_CHECKING:
    import threading

_DRAIN_TIMEOUT = 900.0  # seconds for the tasks of a pool that sets no `timeouts.drain`
_MAX_KEEP_TIME = 3600.0  # seconds for which the group is asked to wait; then it terminates the machine in any case
_KEEP_INTERVAL = 60.0  # seconds between two such requests
_TASK_NAME = "com.docker.swarm.task.name"  # label of containers
ROUND_TIMEOUT = 10.0  # seconds after which a round handles no further machine
# Seconds for the hooks of a spot worker, and for the moves of its tasks. It has two minutes, and notices that up to 15 s late.
_SPOT_HOOK_TIMEOUT = 60.0
SPOT_MOVE_TIMEOUT = 75.0


class _Times:
    """Those of one departure."""

    def __init__(self, since: float) -> None:
        self.since = since
        self.requested = -_KEEP_INTERVAL  # when the group was last asked to wait
        self.handled = 0.0
        self.drained: float | None = None  # when its node was drained, or first seen so


class Departures:
    """The machines that groups will terminate once the leader allows it. Each round does the next step for each."""

    def __init__(self, context: Context, placement: Placement) -> None:
        self._context, self._placement = context, placement
        self._times: dict[str, _Times] = {}  # by instance

    def current(self, machines: Machines) -> list[Machine]:
        """These machines now. If the provider does not answer, the list is empty."""
        if machines is None:  # the times of the machines known so far are kept
            return []
        now, departing = self._context.clock.now(), [machine for machine in machines.values() if machine.taken_by]
        self._times = {machine.instance: self._times.get(machine.instance) or _Times(now) for machine in departing}
        return departing

    def actions(
        self, control: Control, all_nodes: list[Node], own_id: str, watch: Watch | None, machines: Machines
    ) -> Iterator[Callable[[], object]]:
        """The actions of this round. `watch` is None while the leader is new: then nothing in the swarm is changed."""
        departing, end = self.current(machines), self._context.clock.now() + ROUND_TIMEOUT
        for machine in sorted(departing, key=lambda machine: self._times[machine.instance].handled):
            if self._context.clock.now() >= end:  # hundreds may leave at once, and the other duties must not wait
                break
            self._times[machine.instance].handled = self._context.clock.now()
            own = [] if machine.state == "terminated" else _nodes_of(machine, all_nodes)
            if own:
                yield partial(self._keep, control, machine)
            if watch:
                yield (
                    partial(self._empty, control, own, own_id, machine, end) if own else partial(self._release, machine)
                )
        for node in all_nodes:
            if node.leaving and node.state == "ready":
                yield partial(
                    self._placement.empty, node, 2 * SPOT_MOVE_TIMEOUT, "the cloud takes this spot machine back"
                )
        if watch:
            yield partial(self._demote, control, all_nodes, own_id, watch, departing)

    def _keep(self, control: Control, machine: Machine) -> None:
        """Ask the group to wait, so that a timeout does not cost the quorum."""
        now, times = self._context.clock.now(), self._times[machine.instance]
        longest = max(_MAX_KEEP_TIME, time_to_drain(control, machine.pool))
        if now - times.since < longest and now - times.requested >= _KEEP_INTERVAL:
            self._context.metadata.keep(machine)
            times.requested = now

    def _release(self, machine: Machine) -> None:
        log(f"{machine.taken_by} may terminate {machine.hostname}: it has no node any more")
        self._context.metadata.release(machine)

    def _empty(self, control: Control, own: list[Node], own_id: str, machine: Machine, end: float) -> None:
        """Move the tasks off the machine's nodes, drain them, and remove those that are empty and not managers."""
        reason = f"{machine.taken_by} is about to terminate the machine"
        left = self._times[machine.instance].since + time_to_drain(control, machine.pool) - self._context.clock.now()
        for node in own:
            if node.state != "down" and node.availability != "drain":
                if not self._placement.empty(node, left, reason):
                    continue
                log(f"drain {node.hostname}: {machine.taken_by} is about to terminate it")
                nodes.set_availability(self._context.engine, node.id, "drain")
                self._times[machine.instance].drained = self._context.clock.now()
            elif not node.member and self._context.clock.now() < end and self._is_empty(control, node, machine):
                demote_and_remove(self._context, node, own_id, lambda: None, force=True)

    def _demote(
        self, control: Control, all_nodes: list[Node], own_id: str, watch: Watch, departing: list[Machine]
    ) -> None:
        """Remove one empty manager, this one last. Raises Refused if the quorum would not survive it."""
        managers = [(node, machine) for machine in departing for node in _nodes_of(machine, all_nodes) if node.member]
        why = ""
        for node, machine in sorted(managers, key=lambda pair: pair[0].id == own_id):
            if self._is_empty(control, node, machine):
                gate = partial(watch.refusal, control, node.id, frozenset[str](), doomed=True)
                against = gate()
                if against is None:
                    demote_and_remove(self._context, node, own_id, gate, force=True)
                    return
                why = f"{machine.taken_by} is about to terminate {node.hostname}, which must stay for now: {against}"
        if why:
            raise Refused(why)

    def _is_empty(self, control: Control, node: Node, machine: Machine) -> bool:
        """Whether the node is down, or drained and without tasks, or drained for as long as its pool allows."""
        if node.state == "down" or node.availability != "drain":
            return node.state == "down"
        now, times = self._context.clock.now(), self._times[machine.instance]
        if now - times.since >= time_to_drain(control, machine.pool):
            return True
        times.drained = now if times.drained is None else times.drained
        return not find_running(self._context, node.id, now - times.drained, read_received).why


def time_to_drain(control: Control, pool: str) -> float:
    """Seconds that the tasks on a node of this pool have to move and to end."""
    return float(control["pools"].get(pool, {}).get("drain", _DRAIN_TIMEOUT))


def _nodes_of(machine: Machine, all_nodes: list[Node]) -> list[Node]:
    """All nodes of the machine. A node that was not identified is matched by its address."""
    return [
        node
        for node in all_nodes
        if node.instance == machine.instance or (node.instance is None and node.address == machine.address)
    ]


def _has_replicas(context: Context) -> bool:
    """Whether a task with a slot runs here. Its name is SERVICE.SLOT.ID; a global one has its node in place of the slot."""
    names = (container["Labels"][_TASK_NAME] for container in context.engine.labelled("containers/json", _TASK_NAME))
    return any(part.isdigit() for name in names for part in name.split(".")[-2:-1])


class OwnDeparture:
    """Prepares this machine for its termination: runs the pre-drain hooks; a spot worker also leaves the swarm."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._scripts: threading.Thread | None = None
        self._noticed = context.clock.now()

    def prepare(self, me: Machine) -> None:
        """Prepare this machine for its termination. Raises the engine's errors; the next tick tries again."""
        self._begin(me)
        if me.taken_by == SPOT and me.role == "worker":
            self._await_moves(me)
            if self._scripts:
                self._scripts.join(max(0.0, self._noticed + _SPOT_HOOK_TIMEOUT - self._context.clock.now()))
            log("this spot instance will be terminated: it leaves the swarm")
            with membership_lock(self._context):
                self._context.engine.leave()

    def _await_moves(self, me: Machine) -> None:
        """Let the leader move as many tasks as it can in time. Only the machine itself gets the cloud's notice."""
        context = self._context
        if _has_replicas(context):
            with membership_lock(context):
                daemon.announce_leaving(context, me.instance)
        while _has_replicas(context) and context.clock.now() < self._noticed + SPOT_MOVE_TIMEOUT:
            context.clock.sleep(1)

    def _begin(self, me: Machine) -> None:
        """Run the hooks once per boot."""
        note = os.path.join(self._context.paths.run, "farewell")
        if read_file(note):
            return
        replace_file(note, me.taken_by, lasting=False)
        self._scripts = hooks.start_hooks(self._context, hooks.PRE_DRAIN, me)
