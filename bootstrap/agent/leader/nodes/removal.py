"""The verb `remove`, which runs on a manager: drain, demote and delete another node.

A manager is only removed if the guard allows it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Set
from typing import Any

from bootstrap.agent.base.errors import RETRYABLE, AgentError, Refused, explain, log
from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.leader.room import workload
from bootstrap.agent.leader.tasks.draining import RECONNECT_TIMEOUT, drain, set_drained
from bootstrap.agent.providers.metadata import list_machines
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.identity import identify, named_instances, proven_gone
from bootstrap.agent.swarm.nodes import Node
from bootstrap.agent.swarm.split import describe_raft, require_no_split
from bootstrap.agent.swarm.watch import Watch
from bootstrap.agent.this_node import observe
from bootstrap.shared.protocol.answers import DOWN, Emptied
from bootstrap.shared.protocol.control import Control, timer
from bootstrap.shared.protocol.names import LABEL_HOLD
from bootstrap.shared.protocol.polling import polls
from bootstrap.shared.protocol.verbs import ESTIMATE, RETURN

from .deletion import DEMOTION_TIMEOUT, demote_and_remove, is_demoted

_MAX_TRIES = 5  # attempts of a removal, if the guard refuses it just before the demotion


def remove(context: Context, node_id: str, timeout: float, if_silent: str = ESTIMATE) -> Emptied:
    """Drain, demote and remove a node; can be repeated. Raises Refused if the guard forbids it.

    `timeout` is the seconds for the drain. After an error, the node gets its former availability back.

    If the leader fails meanwhile, the removal begins once more: the engine fails during the election, and the guard
    needs new samples afterwards.
    `if_silent` applies to a node that is down, or does not report its containers. With RETURN, the command line stops
    the containers on the machine itself, and then calls again with CONTINUE.
    """
    own_id = observe(context).node_id
    if node_id == own_id:
        raise Refused("a node cannot remove itself", where=node_id, fix="run it on another manager", code="self")
    leader_id = _await_leader(context)
    try:
        return _attempt_removal(context, own_id, node_id, timeout, if_silent)
    except AgentError as error:
        if not _has_new_leader(context, leader_id):
            raise
        log(f"the leader has changed, so the removal of {node_id} begins again: {explain(error)}")
    return _attempt_removal(context, own_id, node_id, timeout, if_silent)


def _await_leader(context: Context) -> str:
    """Return the leader's node ID, after an election if there is one. Raises EngineError without a quorum."""
    return describe_raft(nodes.ask_leader(context.clock, lambda: nodes.read(context.engine))).leader


def _has_new_leader(context: Context, leader_id: str) -> bool:
    with contextlib.suppress(EngineError):
        return _await_leader(context) != leader_id
    return False


def _attempt_removal(context: Context, own_id: str, node_id: str, timeout: float, if_silent: str) -> Emptied:
    nodes.barrier(context.engine, own_id)  # an empty write, which raises without a quorum
    control = rules.read_existing(context.store)
    watch = Watch(context, control)
    all_nodes = watch.sample()
    require_no_split(context, control, all_nodes)  # raises Refused if there may be a second leader
    node = nodes.find(all_nodes, node_id)
    # A node that is not in the swarm only needs its removal recorded in the stored state. Its machine leaves the swarm
    # when it reads that, so with RETURN the caller gets the chance to stop its tasks first.
    if node is None and if_silent == RETURN:
        return {**DOWN, "removed": False}
    if node is None:
        rules.swap(context.store, lambda stored: rules.forget(stored, node_id), node_id)
        return {"removed": False, "emptied": True}
    machines = list_machines(context.metadata, named_instances(control, all_nodes))
    # The IDs of the nodes that cannot return, for example because their machine is terminated.
    gone_ids = proven_gone(control, identify(control, all_nodes, machines), machines)
    try:
        answer = _remove_guarded(context, watch, node, gone_ids, timeout, if_silent=if_silent)
    except AgentError as error:  # also the swarm's own refusals
        if node.member and _is_demoted_by_leader(context, node_id, error):
            return _attempt_removal(context, own_id, node_id, timeout, if_silent)
        _restore_availability(context, node)
        raise
    return {"removed": True, **answer}


def _remove_guarded(
    context: Context, watch: Watch, node: Node, gone_ids: Set[str], timeout: float, *, if_silent: str
) -> Emptied:
    """Drain and remove the node once the guard allows it.

    The answer has "removed": False if the caller must first stop the containers on the machine.
    """
    # For a node that is down (PRESENT is "ready" and "unknown"), return before waiting for the guard, since the leader
    # can remove the node during that wait. Swarm has given up its tasks, so the caller may stop them already.
    if node.state not in workload.PRESENT and if_silent == RETURN:
        set_drained(context, node.id, if_silent)  # so that it gets no tasks if it returns before its removal
        return {**DOWN, "removed": False}
    if node.member:
        _wait_for_guard(context, watch, watch.control, node.id, gone_ids)
    answer: Emptied = {"emptied": True}
    if node.state in workload.PRESENT:
        answer = _empty(context, node.id, timeout, if_silent)
    if if_silent == RETURN and answer.get("unconfirmed"):
        return {**answer, "removed": False}
    watch.catch_up()
    if not node.member:  # a person may have promoted it during the drain
        node = nodes.find(watch.sample(), node.id) or node
    _remove_when_allowed(context, watch, node, gone_ids)
    return answer


def _empty(context: Context, node_id: str, timeout: float, if_silent: str) -> Emptied:
    """Drain the node. After a timeout the removal continues, and the answer has "emptied": False."""
    try:
        return {"emptied": True, **drain(context, node_id, timeout, if_silent=if_silent)}
    except AgentError as error:
        if error.code != "drain_timeout":
            raise
        log(f"{node_id}: {error.what}; continuing")
        return {"emptied": False}


def _remove_when_allowed(context: Context, watch: Watch, node: Node, gone_ids: Set[str]) -> None:
    """Demote and remove the node. If the guard refuses in the last moment, wait for it again and retry.

    `demote_and_remove` calls `gate` just before the demotion, and raises Refused if that returns a reason. The guard
    can refuse then because its samples have become too old: during the drain, or on a busy machine while
    `demote_and_remove` takes the lease (the exclusive right to change a manager).
    """

    def gate() -> str | None:
        control, _ = context.store.read()
        return watch.refusal(control, node.id, gone_ids)

    for tries_left in reversed(range(_MAX_TRIES)):
        if node.member:
            _wait_for_guard(context, watch, watch.control, node.id, gone_ids)
        try:
            demote_and_remove(context, node, observe(context).node_id, gate, force=True)
        except Refused as error:
            if error.code != "guard" or not tries_left:
                raise
        else:
            return


def _wait_for_guard(context: Context, watch: Watch, control: Control, node_id: str, gone_ids: Set[str]) -> None:
    """Take samples until the guard allows the removal. Raises Refused if it still does not at the deadline.

    The guard depends on three timers, in seconds: how long a leader must have led before nodes are removed (`settle`),
    how long a manager must be healthy to count as stable (one *window* of samples), and how long it must have failed
    to count as dead (`dead`). The deadline leaves time for the first two, and then for one more window. It is extended
    if the only obstacle is that the manager to remove does not count as dead yet.
    """
    watch.load_leader()  # takes over from the agent's main loop since when the leader has led
    until_settled = timer(control, "settle") - watch.history.leader_age(context.clock.now())
    window = watch.history.pause * 7  # the samples of a full window, and one more
    deadline = context.clock.now() + max(until_settled, window) + window
    # Swarm needs RECONNECT_TIMEOUT to notice a failure.
    extended_deadline = deadline + timer(control, "dead") + RECONNECT_TIMEOUT
    while why := watch.refusal(control, node_id, gone_ids):
        if watch.is_failing(node_id) and deadline <= context.clock.now() < extended_deadline:
            why = watch.refusal_once_dead(control, node_id)  # None if waiting until it is dead will help
            if not watch.is_failing(node_id):  # that call's sample has shown it stable
                why = None
        if why and (context.clock.now() >= deadline or not watch.is_member(node_id)):
            raise Refused(why, where=node_id, fix="see `bootstrap status`", code="guard")
        watch.sleep_until_due()


def _is_demoted_by_leader(context: Context, node_id: str, error: AgentError) -> bool:
    """Return whether a refusal only means that the leader was faster: it removes a dead manager at the same moment."""
    if not isinstance(error, Refused):
        return False
    with contextlib.suppress(*RETRYABLE):
        for _ in polls(context.clock, DEMOTION_TIMEOUT, 0.5):
            control, _ = context.store.read()
            lease = control["change"]  # the leader holds it while it demotes a manager; wait until that is over
            if not lease or lease["node_id"] != node_id:
                break
    return is_demoted(context, node_id)


def _restore_availability(context: Context, node: Node) -> None:
    """Restore the availability of a node that is not removed after all.

    During a long drain, the leader may assume that an operator has drained the node. It then sets LABEL_HOLD, which
    keeps the node drained. That label is removed too, unless the node had it before.
    """

    def edit(spec: dict[str, Any]) -> None:
        labels = dict(spec.get("Labels") or {})
        # The node's tasks are still being rescheduled; the leader returns it to service afterwards.
        if nodes.EMPTYING in labels:
            return
        if LABEL_HOLD not in node.labels:
            labels.pop(LABEL_HOLD, None)
        spec["Availability"] = node.availability
        spec["Labels"] = labels

    try:
        nodes.return_to_service(context.engine, node.id, edit)
    except RETRYABLE as error:
        log(f"{node.hostname} stays drained: {explain(error)}")
