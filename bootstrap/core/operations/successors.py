"""Enlarge a pool while workers are replaced, so that their tasks have room and are not interrupted.

In a cloud's group, the additional machines are the successors. Where a successor gets the name of the old machine, they
are only there in between. The control object records it under `enlarged`, so that the next run can continue or undo it:
{pool: {"size", "machines", "known"}}. These are the pool's earlier size, the hostnames of the old machines by instance ID,
and the IDs of all machines that the pool had.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from bootstrap.checkpoint import reach
from bootstrap.core.events import Event, Note
from bootstrap.core.operations.remove import Member, apply_single, plan_for, require_known
from bootstrap.core.operations.tasks import wait_for_tasks
from bootstrap.core.plan.planning import diff
from bootstrap.core.session import Session
from bootstrap.core.wait.ready import Wanted, grouped, wait_in_service
from bootstrap.errors import BootstrapError, InterruptedRun
from bootstrap.model.resource import Action, Plan
from bootstrap.providers.base import Enlarging, Instance, Refusing
from bootstrap.swarm.moves import Absence, ask_interruptions


def can_enlarge(session: Session, members: Sequence[Member]) -> bool:
    """Whether other machines can take these members' tasks: they are workers in service, without data disks."""
    return isinstance(session.provider, Enlarging) and all(_can_hand_over(session, one) for one in members)


def _can_hand_over(session: Session, member: Member) -> bool:
    machine, node = member.instance, member.node
    if machine is None or node is None or member.manager or not member.works or node["hold"]:
        return False
    pool = session.cluster.pool(machine.pool)
    return pool is not None and not (pool.data or machine.disk) and machine.state == "running"


def describe_absence(session: Session, members: Sequence[Member]) -> Absence:
    """The absence of members that are replaced together. An additional manager takes tasks too."""
    covered = all(one.manager for one in members) and not session.cluster.by_hosts
    return Absence([one.node for one in members if one.node], successors=covered or can_enlarge(session, members))


def needs_successors(session: Session, members: Sequence[Member]) -> bool:
    """Whether the pool is enlarged for these members: they have tasks, or an interrupted run has moved these."""
    if not can_enlarge(session, members):
        return False
    machines = [one.instance for one in members if one.instance]
    if {one.id for one in machines} == read_enlarged(session).get(machines[0].pool, {}).get("machines", {}).keys():
        return True
    absence = Absence([one.node for one in members if one.node])
    return bool(ask_interruptions(session.ask(), [absence])[0]["tasks"]) and not has_changes(session, machines[0].pool)


def has_changes(session: Session, pool: str) -> bool:
    """Whether `up` would change the pool's group or machines. The end of an enlargement would apply that unasked."""
    changes = () if pool in read_enlarged(session) else _plan_pool(session, pool).changes
    return any(not one.resource.kind.endswith("template") for one in changes)


def read_enlarged(session: Session) -> Mapping[str, Mapping[str, Any]]:
    """The pools that are enlarged now."""
    return (session.control() or {}).get("enlarged") or {}


def enlarge(session: Session, machines: Sequence[Instance], parallel: int) -> Iterator[Event]:
    """Add a machine to the pool for each of these, and wait until they accept tasks."""
    provider, pool, old = session.provider, machines[0].pool, {one.id: one.hostname for one in machines}
    if not isinstance(provider, Enlarging):
        raise TypeError(provider)
    if read_enlarged(session).get(pool, {}).get("machines", old) != old:
        yield from end_enlargement(session, parallel)
    present, known = session.sizes()[pool], [one.id for one in session.instances() if one.pool == pool]
    record = read_enlarged(session).get(pool) or {"size": present, "machines": old, "known": known}
    more = "another machine" if len(old) == 1 else f"{len(old)} more machines"
    yield Note(f"{', '.join(old.values())}: starting {more} in pool {pool} for the tasks")
    provider.change_control(lambda now: {**now, "enlarged": {**(now.get("enlarged") or {}), pool: record}})
    reach("replace.enlarging")
    try:
        hosts = provider.enlarge(pool, max(present, record["size"] + len(old)))  # an autoscaler may have added more
        yield from apply_single(session, diff(session.cluster.name, hosts, []), parallel)
        yield from wait_for_machines(session, _find_additional(session, pool, record))
    except InterruptedRun:
        raise
    except BootstrapError as error:
        if error.code != "unhealthy":  # else the new machine stays, so that its logs can be read
            yield from end_enlargement(session, parallel)
        first = f"run `bootstrap drain {session.cluster.file} {machines[0].hostname}` first"
        error.fix = "; ".join(filter(None, [error.fix, f"to replace it without an additional machine, {first}"]))
        raise
    reach("replace.enlarged")
    yield from wait_for_tasks(session)  # such as the proxy of a new entry node


def _find_additional(session: Session, pool: str, record: Mapping[str, Any]) -> Wanted:
    """The machines that the pool gains. Raises BootstrapError if the provider refuses them."""
    began, count = datetime.now(UTC), len(record["machines"])

    def wanted(machines: Sequence[Instance]) -> Collection[str]:
        missing = len(_list_additional(machines, pool, record)) < count
        refused = session.provider.refused() if missing and isinstance(session.provider, Refusing) else {}
        if pool in refused and refused[pool].at >= began:
            raise BootstrapError(refused[pool].what, where=f"pool {pool}", fix=refused[pool].fix, code="refused")
        return grouped(pool, count, record["known"])(machines)

    return wanted


def _list_additional(machines: Sequence[Instance], pool: str, record: Mapping[str, Any]) -> list[Instance]:
    """Their age does not identify them, since a machine from the reserve is as old as its first start."""
    return [
        one for one in machines if one.pool == pool and one.state != "terminating" and one.id not in record["known"]
    ]


def end_enlargement(session: Session, parallel: int) -> Iterator[Event]:
    """Give the enlarged pools their earlier size and settings again."""
    for pool, record in read_enlarged(session).items():
        if session.cluster.pool(pool) is not None:  # else `up` deletes all its machines
            shrink = _end_places if session.provider.places else _end_group
            yield from shrink(session, pool, record, parallel)
            reach("replace.shrinking")
            yield from apply_single(session, _plan_pool(session, pool), parallel)
    if read_enlarged(session):
        session.provider.change_control(lambda now: {key: value for key, value in now.items() if key != "enlarged"})


def _end_places(session: Session, pool: str, record: Mapping[str, Any], parallel: int) -> Iterator[Event]:
    """The additional machines have the last places. They keep their tasks until all other places are in service."""
    session.set_size(pool, max(record["size"], session.sizes()[pool] - len(record["machines"])))
    plan = _plan_pool(session, pool)
    names = [
        one.resource.name for one in plan.changes if one.resource.kind == "host" and one.action is not Action.DELETE
    ]
    if names:
        yield from apply_single(session, plan_for(plan, *names), parallel)
        yield from wait_for_machines(session, lambda _: names)
    yield from wait_for_tasks(session)  # such as the proxy of the new machine


def _end_group(session: Session, pool: str, record: Mapping[str, Any], parallel: int) -> Iterator[Event]:
    """If old machines stay, delete as many additional ones. A group that is only made smaller would choose by itself."""
    there = [one for one in session.instances() if one.pool == pool and one.state != "terminating"]
    stay, additional = sum(one.id in record["machines"] for one in there), _list_additional(there, pool, record)
    for machine in additional[: max(0, min(stay, len(there) - record["size"]))]:
        session.provider.leave(machine, shrink=True)
    plan = _plan_pool(session, pool)
    yield from apply_single(session, plan_for(plan, *(one.resource.name for one in plan.changes)), parallel)
    if stay > len(additional):  # the group is still trying to start machines
        session.set_size(pool, record["size"])


def _plan_pool(session: Session, pool: str) -> Plan:
    """What `up` would change in the pool's group, machines and nodes."""
    session.ask()  # waits for an election
    plan = session.plan_up()
    require_known(plan, f"pool {pool}")
    return Plan(plan.cluster, tuple(one for one in plan.changes if getattr(one.resource, "pool", None) == pool))


def wait_for_machines(session: Session, wanted: Wanted) -> Iterator[Event]:
    """Wait until new machines are in service."""
    limit = float(max(one.timeouts.boot + one.timeouts.healthy for one in session.cluster.groups))
    patience, recovery = session.patience(limit), session.recovery
    yield from wait_in_service(session.status, session.provider.instances, wanted, patience, recovery)
