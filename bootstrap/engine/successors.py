"""Enlarge a pool while workers are replaced, so that their tasks have room and are not interrupted.

In a cloud's group, the additional machines are the successors. Where a successor gets the name of the old machine, they
are only there in between. The control object records it under `enlarged`: {pool: {"size", "machines"}}, with the pool's
earlier size and the instance IDs of the old machines. So the next run can undo it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from bootstrap.checkpoint import reach
from bootstrap.engine.events import Event, Note
from bootstrap.engine.planning import diff
from bootstrap.engine.ready import Wanted, wait_in_service
from bootstrap.engine.remove import Member, apply_single, plan_for, require_known
from bootstrap.engine.session import Session
from bootstrap.engine.tasks import wait_for_tasks
from bootstrap.errors import BootstrapError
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
    """Whether the pool is enlarged for these members. Nodes without tasks need no machine in their place meanwhile."""
    if not can_enlarge(session, members):
        return False
    return bool(ask_interruptions(session.ask(), [Absence([one.node for one in members if one.node])])[0]["tasks"])


def read_enlarged(session: Session) -> Mapping[str, Mapping[str, Any]]:
    """The pools that are enlarged now."""
    return (session.control() or {}).get("enlarged") or {}


def enlarge(session: Session, machines: Sequence[Instance], parallel: int) -> Iterator[Event]:
    """Add a machine to the pool for each of these, and wait until they accept tasks."""
    provider, pool, old = session.provider, machines[0].pool, sorted(one.id for one in machines)
    if not isinstance(provider, Enlarging):
        raise TypeError(provider)
    if read_enlarged(session).get(pool, {}).get("machines", old) != old:
        yield from end_enlargement(session, parallel)
    record = read_enlarged(session).get(pool) or {"size": session.sizes()[pool], "machines": old}
    more = "another machine" if len(old) == 1 else f"{len(old)} more machines"
    yield Note(f"{', '.join(one.hostname for one in machines)}: starting {more} in pool {pool} for the tasks")
    provider.change_control(lambda now: {**now, "enlarged": {**(now.get("enlarged") or {}), pool: record}})
    reach("replace.enlarging")
    size = record["size"] + len(old)
    try:
        yield from apply_single(session, diff(session.cluster.name, provider.enlarge(pool, size), []), parallel)
        yield from wait_for_machines(session, _find_additional(session, pool, size, len(old)))
    except BootstrapError as error:
        if error.code != "unhealthy":  # else the new machine stays, so that its logs can be read
            yield from end_enlargement(session, parallel)
        first = f"run `bootstrap drain {session.cluster.file} {machines[0].hostname}` first"
        error.fix = "; ".join(filter(None, [error.fix, f"to replace it without an additional machine, {first}"]))
        raise
    reach("replace.enlarged")
    yield from wait_for_tasks(session)  # such as the proxy of a new entry node


def _find_additional(session: Session, pool: str, size: int, count: int) -> Wanted:
    """The `count` newest machines of a pool that grows to `size`. Raises BootstrapError if the provider refuses them."""
    began = datetime.now(UTC)

    def wanted(machines: Sequence[Instance]) -> Collection[str]:
        there = _newest_first(machines, pool)
        refused = session.provider.refused() if len(there) < size and isinstance(session.provider, Refusing) else {}
        if pool in refused and refused[pool].at >= began:
            raise BootstrapError(refused[pool].what, where=f"pool {pool}", fix=refused[pool].fix, code="refused")
        missing = [f"{pool} {number}" for number in range(len(there) + 1, size + 1)]
        return [*missing, *(one.hostname for one in there[:count])]

    return wanted


def _newest_first(machines: Sequence[Instance], pool: str) -> list[Instance]:
    return sorted((one for one in machines if one.pool == pool and one.state != "terminating"), key=lambda one: one.age)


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
    session.set_size(pool, record["size"])
    plan = _plan_pool(session, pool)
    names = [
        one.resource.name for one in plan.changes if one.resource.kind == "host" and one.action is not Action.DELETE
    ]
    if names:
        yield from apply_single(session, plan_for(plan, *names), parallel)
        yield from wait_for_machines(session, lambda _: names)


def _end_group(session: Session, pool: str, record: Mapping[str, Any], parallel: int) -> Iterator[Event]:
    """If old machines stay, delete the newest ones. A group that is only made smaller would choose by itself."""
    there = _newest_first(session.instances(), pool)
    stay = [one for one in there if one.id in record["machines"]]
    surplus = max(0, min(len(stay), len(there) - record["size"]))
    for machine in [one for one in there if one not in stay][:surplus]:
        session.provider.leave(machine, shrink=True)
    plan = _plan_pool(session, pool)
    yield from apply_single(session, plan_for(plan, *(one.resource.name for one in plan.changes)), parallel)
    if len(stay) > surplus:  # the group is still trying to start machines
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
