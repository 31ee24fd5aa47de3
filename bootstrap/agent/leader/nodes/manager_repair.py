"""The leader's repair of the managers: remove a dead one, or promote one that was demoted by mistake."""

from __future__ import annotations

from collections.abc import Set
from functools import partial

from bootstrap.agent.base.checkpoint import reach
from bootstrap.agent.base.errors import Attempts, log
from bootstrap.agent.context import Context
from bootstrap.agent.leader import duties
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.identity import identify, proven_gone
from bootstrap.agent.swarm.nodes import Machines, Node
from bootstrap.agent.swarm.watch import Watch
from bootstrap.shared.protocol.control import Control

from . import deletion

_ATTEMPT_TTL = 900.0  # seconds for which the attempts to change a node are remembered


class ManagerRepair:
    """Changes at most one manager in each call of `run`."""

    def __init__(self, context: Context, attempts: Attempts) -> None:
        self._context = context
        self._attempts = attempts  # used here only to log a message without repeating it
        self._tried: dict[str, float] = {}  # node ID -> time of the last attempt to change its membership

    def run(self, control: Control, all_nodes: list[Node], own_id: str, watch: Watch, machines: Machines) -> None:
        """Remove one dead manager, else promote a demoted one."""
        removed = self._remove_dead_manager(control, all_nodes, own_id, watch, machines)
        if not removed and duties.to_promote(control, all_nodes, machines):
            self._promote(own_id, machines)

    def _remove_dead_manager(
        self, control: Control, all_nodes: list[Node], own_id: str, watch: Watch, machines: Machines
    ) -> bool:
        """Demote and remove at most one dead manager. Returns whether one was removed.

        `watch.refusal` takes a new sample of the managers' health, and returns why a removal is unsafe now, or None.
        It is called again just before the demotion, and a reason then raises Refused.
        """
        certainly_gone = proven_gone(control, all_nodes, machines)  # IDs of nodes that cannot return
        for node in self._order_and_note_attempt(duties.dead_managers(all_nodes, machines, watch.history)):
            if node.id == own_id:  # another manager has to lead before this one can be removed
                continue
            if self._keeps_seat(node, certainly_gone, machines):
                continue
            # Without `dead_only`, the rule for live managers would allow removing a spare one after a short failure.
            find_refusal = partial(watch.refusal, control, node.id, certainly_gone, dead_only=True)
            why = find_refusal()
            if why:
                self._attempts.log_once(f"manager {node.hostname} does not respond and is not removed: {why}")
                continue
            # Store an availability that an operator has set, such as `drain`, for when the machine joins again.
            manual_availability = duties.find_held(node)  # by instance ID; {} if none is set
            rules.swap(self._context.store, partial(rules.keep_availability, held=manual_availability), own_id)
            # Swarm only removes a ready node by force. A node with a broken raft log still looks ready, but its agent
            # reports the failure.
            force = node.id in certainly_gone or watch.reports_failure(node)
            deletion.demote_and_remove(self._context, node, own_id, find_refusal, force=force)
            return True
        return False

    def _keeps_seat(self, node: Node, certainly_gone: Set[str], machines: Machines) -> bool:
        """Return whether a dead manager must not be removed, because its machine may still run and could not rejoin.

        That only applies to the provider `ssh`, where a removed machine needs `up` to join again. If `machines` is
        None, the machine is assumed to run. `certainly_gone` has the IDs of the nodes that cannot return.
        """
        if self._context.metadata.rejoins or node.id in certainly_gone:
            return False
        if machines is None:
            return True
        machine = machines.get(node.instance or "")
        return machine is not None and machine.state == "running"

    def _promote(self, own_id: str, machines: Machines) -> None:
        """Promote one demoted manager, if that is still needed after the state has been read again."""
        nodes.barrier(self._context.engine, own_id)  # an empty write, which raises without a quorum
        control, _ = self._context.store.read()
        all_nodes = identify(control, nodes.read(self._context.engine), machines)  # adds each node's instance ID
        candidates = self._order_and_note_attempt(duties.to_promote(control, all_nodes, machines))
        if not candidates:
            return
        node = candidates[0]
        log(f"promote {node.hostname} ({node.id}) again")
        reach("reconcile.promote")
        # The version protects a node that was demoted on purpose in the meantime.
        nodes.change(self._context.engine, node.id, lambda spec: spec.update(Role="manager"), version=node.version)
        self._context.record("promote", node=node.hostname, detail=node.id)  # in the audit trail
        reach("reconcile.promoted")

    def _order_and_note_attempt(self, candidates: list[Node]) -> list[Node]:
        """Return the candidates by the time of their last attempt, oldest first, and note an attempt for the first.

        So a node that cannot be changed does not block the others.
        """
        now = self._context.clock.now()
        ordered = sorted(candidates, key=lambda node: self._tried.get(node.id, 0.0))
        self._tried = {key: when for key, when in self._tried.items() if now - when < _ATTEMPT_TTL}
        if ordered:
            self._tried[ordered[0].id] = now
        return ordered
