"""Add the missing managers after `bootstrap recover` has left the swarm with a single one."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from bootstrap.checkpoint import reach
from bootstrap.core.events import Event, Notice
from bootstrap.core.operations.leaderless import repeat_while_leaderless
from bootstrap.core.operations.loss import Loss
from bootstrap.core.operations.replace_plans import manager_changes
from bootstrap.core.session import Session
from bootstrap.core.wait.in_service import WantedHosts, grouped, responds, wait_in_service
from bootstrap.model.cluster import MANAGERS
from bootstrap.model.resource import Action, Plan
from bootstrap.providers.base import InheritsMarks, Instance
from bootstrap.swarm.manager_replacement import is_manager


def add_managers(session: Session, loss: Loss, parallel: int) -> Iterator[Event]:
    """Create, start or invite managers until there are as many as the inventory wants, and wait for them."""
    # If the inventory lists existing hosts, one that does not respond cannot be created again, so it is left out.
    unreachable = {member.name for member in loss.members if session.cluster.by_hosts and not member.seen}
    marked = _list_marked(session) if loss.begun or loss.resumes else ()
    plan = repeat_while_leaderless(session, lambda: manager_changes(session.plan_up()))
    joining = []
    for change in plan.changes:
        is_needed = change.action in {Action.CREATE, Action.UPDATE} or change.resource.key in marked
        if is_needed and change.resource.name not in unreachable:
            joining.append(change)
    yield from session.apply(Plan(plan.cluster, tuple(joining)), parallel=parallel)
    reach("quorum.added")  # a checkpoint for tests
    names = {host.name for host in session.provider.desired() if host.kind == "host" and is_manager(host)} - unreachable
    wanted = _select_managers(session, names)
    managers = session.cluster.managers
    wait_settings = session.wait_settings(float(managers.timeouts.boot + managers.timeouts.healthy))
    list_machines = partial(_unmark_successors, session)  # a marked successor can appear at any time during the wait
    yield from wait_in_service(session.reader, list_machines, wanted, wait_settings, session.machine_repair)
    for name in sorted(unreachable):
        yield Notice(
            f"{name}: it does not respond; replace it in {session.cluster.file}, then run `bootstrap up {session.cluster.file}`"
        )


def _select_managers(session: Session, names: set[str]) -> WantedHosts:
    """Return a function that picks the hostnames to wait for from the present machines.

    It picks these `names`, or enough managers of any name if a cloud's group names its machines.
    """
    if session.provider.places:  # a replaced machine keeps its name
        return lambda _: names
    return grouped(MANAGERS, session.provider.sizes()[MANAGERS], besides=())


def _list_marked(session: Session) -> set[str]:
    """Return the resource keys of the machines that an interrupted run has marked for deletion.

    Such machines never join, and block their successors. A machine with a working node is left to `up`, which removes
    the node first. This calls `_unmark_successors` unless the inventory lists existing hosts.
    """
    machines = () if session.cluster.by_hosts else _unmark_successors(session)
    working = {node["instance"] for node in repeat_while_leaderless(session, session.nodes) if responds(node)}
    marked = (machine for machine in machines if machine.state == "terminating" and machine.id not in working)
    return {f"host/{machine.hostname}" for machine in marked}


def _unmark_successors(session: Session) -> Sequence[Instance]:
    """Remove the inherited mark for deletion from recreated managers, and return all machines.

    A group can recreate a lost manager together with its mark, so that the successor would never join. The deletion of
    that manager does not wait for the successor, and may have been part of an earlier run. The old machine must keep
    its mark, or it would join shortly before it is deleted.
    """
    if isinstance(session.provider, InheritsMarks):
        repeat_while_leaderless(session, partial(session.provider.unmark_successors, MANAGERS))
    return session.provider.instances()
