"""Take a node out of service while its engine is upgraded, and return it to service. This runs on a manager.

These are the verbs `drain --upgrade` and `activate --upgrade`.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Callable

from bootstrap.agent.base.errors import RETRYABLE, AgentError, explain
from bootstrap.agent.context import Context
from bootstrap.agent.leader import duties
from bootstrap.agent.leader.tasks import emptying
from bootstrap.agent.leader.tasks.running import Running, find_running
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.nodes import APPLIED, Node
from bootstrap.agent.swarm.watch import Watch
from bootstrap.agent.this_node import observe
from bootstrap.shared.guard import delaying
from bootstrap.shared.protocol.answers import DOWN, Done, Emptied
from bootstrap.shared.protocol.names import HOLD_FOR_UPGRADE, LABEL_HOLD, LABEL_INSTANCE, LABEL_POOL, is_suspended
from bootstrap.shared.protocol.polling import polls
from bootstrap.shared.protocol.verbs import ESTIMATE

from .rescheduling import FAILING_TIMEOUT, list_late


def suspend(context: Context, node_id: str, timeout: float, if_silent: str = ESTIMATE) -> Emptied:
    """Reschedule the tasks of a node, drain it, and wait until it has no tasks and all other managers are stable.

    This first waits until the services have replaced the tasks of the previously drained node. Raises AgentError after
    `timeout` seconds; the node then stays drained until `resume`.

    `if_silent` applies to a node that does not report its containers. With ESTIMATE, the wait lasts until their grace
    periods have passed; otherwise the command line checks the machine itself.

    The answer has `drained`, the `interrupted` services if there are any, `unconfirmed` if no report has shown that the
    containers have ended, and `down` if the command line has to stop them.
    """
    end = context.clock.now() + timeout
    watch = Watch(context, context.store.read()[0])  # samples the nodes, and remembers which managers are stable
    with suppress(*RETRYABLE):
        watch.sample()  # the time in which they must be stable begins now, and passes during the drain
    node = nodes.ask_leader(context.clock, lambda: nodes.find(nodes.read(context.engine), node_id))
    if not (node and is_suspended(node.labels)):  # else the services with a home there would be awaited in vain
        _wait(context, end, _missing_tasks(context))
    answer = emptying.empty(context, node_id, end - context.clock.now(), "the node's engine is upgraded")
    nodes.change(context.engine, node_id, _drain)
    drained_at = context.clock.now()
    watch.catch_up()
    last_check = _wait(context, end, lambda: _find_obstacle(context, watch, node_id, drained_at, if_silent))
    nodes.barrier(context.engine, observe(context).node_id)  # an empty write, which proves that there is a quorum
    if last_check.is_down and if_silent != ESTIMATE:
        answer = {**answer, **DOWN}
    result: Emptied = {"drained": True, **answer}
    if last_check.is_unconfirmed:
        result["unconfirmed"] = True
    return result


def _drain(spec: dict[str, Any]) -> None:
    """Edit a node's spec, so that it is drained and suspended.

    LABEL_HOLD gets the value HOLD_FOR_UPGRADE. If an operator had set the availability by hand, a colon and that
    availability follow, so that `resume` can restore it.
    """
    nodes.end_emptying(spec)  # undoes the pause that `emptying.empty` has set
    labels = spec["Labels"]
    present = spec["Availability"]
    if not is_suspended(labels):
        # APPLIED is compared too, because the leader may not have put LABEL_HOLD on an operator's change yet.
        by_hand = LABEL_HOLD in labels or labels.get(APPLIED, present) != present
        labels[LABEL_HOLD] = f"{HOLD_FOR_UPGRADE}:{present}" if by_hand else HOLD_FOR_UPGRADE
    spec["Labels"] = labels
    spec["Availability"] = "drain"


def resume(context: Context, node_id: str) -> Done:
    """Return a node to service, with the availability that it had before `suspend`."""
    control, _ = context.store.read()

    def edit(spec: dict[str, Any]) -> None:
        labels = dict(spec.get("Labels") or {})
        spec["Labels"] = labels
        if not is_suspended(labels):
            return
        _, _, by_hand = labels.pop(LABEL_HOLD).partition(":")  # the operator's availability, or ""
        if by_hand:
            labels[LABEL_HOLD] = "by-hand"
        else:
            labels.pop(APPLIED, None)  # so that the leader applies the pool's availability again
        wanted = duties.wanted_availability(control, labels.get(LABEL_POOL, ""), labels.get(LABEL_INSTANCE, ""))
        spec["Availability"] = by_hand or wanted

    nodes.return_to_service(context.engine, node_id, edit)
    return {"activated": True}


def _wait(context: Context, end: float, find: Callable[[], Running]) -> Running:
    """Call `find` until its result has no reason to wait (`why`), and return that result. Raises AgentError at the time `end`.

    Without an answer, as during an election, the wait continues.
    """
    for _ in polls(context.clock, end - context.clock.now(), 1):
        try:
            result = find()
        except RETRYABLE as error:
            result = Running(explain(error))
        if not result.why:
            return result
    raise AgentError(result.why, fix="see `bootstrap status`, then run the same command again", code="not_ready")


def _missing_tasks(context: Context) -> Callable[[], Running]:
    """Return a check that gives a reason to wait while services lack tasks that may yet start.

    Such tasks may run on the previous node again. After FAILING_TIMEOUT, services whose tasks fail no longer count.
    """
    deadline = context.clock.now() + FAILING_TIMEOUT

    def reason() -> Running:
        names = [service["name"] for service in list_late(context, deadline)]
        return Running(f"these services lack tasks: {', '.join(names)}" if names else "")

    return reason


def _find_obstacle(context: Context, watch: Watch, node_id: str, drained_at: float, if_silent: str) -> Running:
    """Return why the node's engine must not stop yet; the result's `why` is empty if it may."""
    all_nodes = watch.sample()
    node = nodes.find(all_nodes, node_id)
    if node is not None and node.member:
        members = {other.id for other in all_nodes if other.member}
        unstable = delaying(members, watch.history.stable(context.clock.now()), node_id)
        names = sorted(_describe(other, watch) for other in all_nodes if other.id in unstable)
        if names:
            return Running(f"these managers are not stable: {', '.join(names)}")
    if node is None or node.state == "down":  # swarm shows its last tasks as running for a day
        return Running(is_down=True)
    return find_running(context, node_id, context.clock.now() - drained_at, estimates=if_silent == ESTIMATE)


def _describe(node: Node, watch: Watch) -> str:
    """Return the node's hostname, with its problem if it reports one."""
    problem = watch.ailing.get(node.instance or "")
    return f"{node.hostname} ({problem})" if problem else node.hostname
