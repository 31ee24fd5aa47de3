"""A manager's part of the agent's main loop: it writes its beat, and maintains the cluster while it is the leader.

Each tick calls `report_health`, `run` and `rest`.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from bootstrap.agent.base.errors import RETRYABLE, Attempts
from bootstrap.agent.context import Context
from bootstrap.agent.member import aside, enter, unlock
from bootstrap.agent.member.membership import Observation, Turn
from bootstrap.agent.providers.metadata import list_machines
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.heartbeat import Heartbeat
from bootstrap.agent.swarm.identity import identify, named_instances
from bootstrap.agent.swarm.lease import LeaseBreaker
from bootstrap.agent.swarm.nodes import Node
from bootstrap.agent.swarm.split import describe_raft
from bootstrap.agent.swarm.watch import Watch
from bootstrap.shared.guard import Raft
from bootstrap.shared.protocol.control import Control, timer

from .changes import NODE, SERVICE, Changes
from .data import homes
from .data.last_unmanaged import LastUnmanaged
from .nodes.description import Description
from .nodes.labelling import is_new
from .nodes.removed_nodes import RemovedNodes
from .nodes.sides import Sides
from .round_schedule import RoundSchedule
from .rounds import Rounds, Seen, has_scaled_pools
from .tasks import rescheduling
from .tasks.placement import Placement
from .tokens.rotation_requests import RotationRequests

if TYPE_CHECKING:
    from threading import Event


class _Rest:
    """What ends the pause between two ticks early."""

    def __init__(self, context: Context) -> None:
        self.changes = Changes(context)  # the engine's events
        self.awaited: tuple[str, ...] = ()  # the kinds of events that end the pause; none unless this manager leads
        self.follows_tasks = False  # whether a pool is scaled by its tasks, so that a changed service needs a round


class Upkeep:
    """The work of one manager in each tick.

    If the control object has `reconcile: false`, the leader pauses its duties: it publishes no tokens, labels no new
    nodes, and promotes, removes, rotates and spreads nothing. Managers still report their health, transitions that have
    begun are completed, services stay on the nodes that have their volumes, and a scheduled job's request to rotate the
    tokens is answered.
    """

    def __init__(self, context: Context, attempts: Attempts) -> None:
        self._context = context
        self._attempts = attempts  # runs a function, and only logs its error
        # What every manager uses.
        self._heartbeat = Heartbeat(context)
        self._watch: Watch | None = None  # keeps the recent samples of the managers' health
        self._sides = Sides(context)  # detects a split: two groups of managers with a leader each
        self._removed_nodes = RemovedNodes(context)  # notices a `docker node rm`
        self._description = Description(context)  # corrects the swarm if it shows another node's hostname for this one
        self._unmanaged = LastUnmanaged(context)
        self._rest = _Rest(context)
        # What only the leader uses.
        self._schedule = RoundSchedule(context)
        self._lease_breaker = LeaseBreaker(context)  # ends an abandoned lease on changing the set of managers
        self._placement = Placement(context)  # runs the transitions
        self._requests = RotationRequests(context)  # a scheduled job's requests to rotate the join tokens
        self._rounds = Rounds(context, attempts, self._schedule, self._placement, self._removed_nodes)

    def report_health(self, turn: Turn) -> None:
        """Write this manager's heartbeat with what the `turn` has observed, even if its swarm has removed it."""
        self._rest.awaited = ()  # until `run` finds that this manager still leads
        if turn.observed is not None:
            control, engine_state, machine = turn.observed
            self._heartbeat.observe(machine.instance, engine_state, timer(control, "stable"))
        else:  # the last turn failed, so whether there is a leader has to be checked separately
            self._heartbeat.note_quorum(self._read_raft())
        self._heartbeat.is_locked = isinstance(turn.error, enter.EntryError) and turn.error.kind == "locked"
        self._heartbeat.beat()

    def _read_raft(self) -> Raft | None:
        """Return this manager's raft group; None unless the engine gets answers from a leader with a quorum."""
        try:
            all_nodes = nodes.read(self._context.engine)
        except RETRYABLE:
            return None
        return describe_raft(all_nodes) if all_nodes else None

    def run(self, observed: Observation, period: float) -> float:
        """Sample the managers, and maintain the cluster if this one leads. Returns the seconds until the next tick.

        Raises EngineError without a leader.
        """
        control = observed.control
        own_id = observed.local.node_id
        watch = self._open_watch(control)
        self._rest.changes.begin_tick()  # before the nodes are read, so that no later change is missed
        all_nodes = self._sample(watch)
        verdict = self._sides.settle(observed, all_nodes)
        if not verdict.may_lead:  # in a split, this manager's side must not change the cluster
            return watch.history.pause  # the seconds between two samples
        this_manager = nodes.find(all_nodes, own_id)
        self._as_manager(observed, all_nodes, this_manager)
        if not (this_manager and this_manager.leader):
            return watch.history.pause

        self._attempts.run(partial(self._sides.remove, verdict.losers, all_nodes, own_id, watch))
        self._attempts.run(partial(self._advance_transitions, all_nodes))  # first, since it can make a round due
        is_due = self._context.clock.now() >= self._schedule.due
        # Keep services on the nodes that have the data of their volumes.
        self._attempts.run(partial(homes.maintain, self._context, control, all_nodes, is_due=is_due))
        self._run_round_if_due(control, all_nodes, own_id, period, is_split=verdict.split is not None)
        self._attempts.run(partial(self._requests.answer, control, own_id))
        if control["reconcile"]:
            self._rest.awaited = (NODE, SERVICE)  # services too, since a rollback may need the leader
            self._rest.follows_tasks = has_scaled_pools(control)
        # The next tick is due for the next sample, the next step of a transition, or the next round.
        pause = min(watch.history.pause, rescheduling.POLL_INTERVAL if self._placement.is_busy else period)
        return max(0.0, min(pause, self._schedule.next_round(period) - self._context.clock.now()))

    def rest(self, seconds: float, wake: Event) -> None:
        """Wait for the next tick. On the leader, it begins at once if a node or a service changes."""
        if not self._rest.awaited:
            wake.wait(seconds)
            return
        changed = self._rest.changes.wait(seconds, self._rest.awaited, wake)
        if SERVICE in changed and self._rest.follows_tasks:
            self._schedule.note_changed_service()

    def _open_watch(self, control: Control) -> Watch:
        """Return the Watch, updated with `control`. A new one is created if its window, the timer `stable`, changes."""
        if self._watch is None or self._watch.history.window != timer(control, "stable"):
            self._watch = Watch(self._context, control, self._heartbeat)
            self._watch.on_reports = self._sides.watch.listen
        self._watch.control = control
        return self._watch

    def _sample(self, watch: Watch) -> list[Node]:
        """Sample the managers' health, and return the nodes. Raises EngineError without a leader.

        Without a leader, this still reads the other managers' heartbeats from the store, in case a person forces this
        manager to continue alone.
        """
        try:
            all_nodes = watch.sample()
        except RETRYABLE:
            if not self._context.store.in_engine:  # a store inside the swarm cannot be read now
                with suppress(*RETRYABLE):
                    self._sides.watch.listen(self._context.store.beats())
                self._sides.watch.note_no_leader()
            raise
        watch.save()  # for the agent's commands, which run as separate processes
        return all_nodes

    def _as_manager(self, observed: Observation, all_nodes: list[Node], this_manager: Node | None) -> None:
        """Do what every manager does in each tick. `this_manager` is None if the swarm does not list it."""
        self._unmanaged.forget_outdated(all_nodes)
        self._attempts.run(partial(self._removed_nodes.detect, observed.control, all_nodes))
        self._attempts.run(partial(self._description.correct, this_manager, observed.me.instance))
        self._attempts.run(partial(unlock.keep_node_key, self._context, observed.control))
        if all(node.is_healthy for node in all_nodes if node.member):
            self._attempts.run(partial(aside.delete_old, self._context))  # old swarm state that was set aside

    def _advance_transitions(self, all_nodes: list[Node]) -> None:
        """Take the next step of each transition. If that asks for a round, make it due now."""
        if self._placement.advance(all_nodes):
            self._schedule.continue_now()

    def _run_round_if_due(
        self, control: Control, all_nodes: list[Node], own_id: str, period: float, *, is_split: bool
    ) -> None:
        """Run a round if one is due. Between rounds, only label new nodes."""
        now = self._context.clock.now()
        has_new_node = any(is_new(node) for node in all_nodes)
        due = now >= self._schedule.next_round(period)
        paused = not control["reconcile"]
        if due:
            self._schedule.begin_round(now, period)
            self._attempts.run(partial(self._lease_breaker.check, control, own_id))
        labels_early = has_new_node and not paused
        if self._watch is None or not (due or labels_early):
            return
        machines = list_machines(self._context.metadata, named_instances(control, all_nodes))
        identified = identify(control, all_nodes, machines)  # adds the instance ID of each node's machine
        self._attempts.run(partial(self._unmanaged.store, control, identified, own_id, machines))
        if paused:
            self._rounds.warn_of_departures(machines)
            return
        seen = Seen(control, identified, own_id, machines)
        if due:
            self._rounds.run(seen, self._watch, is_split=is_split)
        else:
            self._rounds.label_new_nodes(seen)
