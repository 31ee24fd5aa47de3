"""The phases of `down`. After a failure or an interruption, a new run deletes what is left."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from bootstrap.apps.data.doomed import list_doomed_volumes, list_own_engines
from bootstrap.checkpoint import reach
from bootstrap.core.events import ChangeFailed, ChangeSkipped, Event
from bootstrap.core.phases.console import Console
from bootstrap.core.phases.leftovers import LIST_TIMEOUT
from bootstrap.core.session import Session
from bootstrap.errors import BootstrapError, FailedTogether, InterruptedRun
from bootstrap.model.resource import Plan, Resource
from bootstrap.model.summary import Cost
from bootstrap.providers.base import HasBucket
from bootstrap.providers.disks import Disk, PurgedDisk
from bootstrap.providers.parts import list_unlisted
from bootstrap.providers.remains import PricesRemains
from bootstrap.remote.background import in_background


class Deletion(NamedTuple):
    """What `down` does: its plan, the names of the volumes that it deletes, and all data disks of the cluster."""

    plan: Plan
    volumes: Sequence[str]
    disks: Sequence[Disk]  # only `--purge` deletes them


class Remains(NamedTuple):
    """What an unfinished `down` has left. `cost` is None without a cloud."""

    failed: Mapping[str, Sequence[Resource]]  # by the reason
    skipped: Sequence[Resource]
    cost: Cost | None
    is_complete: bool  # whether the cloud has listed all that is left, so that `cost` lacks nothing


def delete_cluster(
    session: Session,
    console: Console,
    *,
    purge: bool,
    confirm: Callable[[Deletion], None],
    remove_context: Callable[[], None],
    report_remains: Callable[[Remains], None],
) -> Deletion:
    """Show the plan, ask for confirmation, delete the cluster, and return what was planned for deletion.

    With `purge`, the data disks are deleted too. `confirm` raises if the user declines. `remove_context` removes the
    cluster's docker context, even if the plan is empty because nothing is left to delete. If a deletion fails or is
    interrupted, `report_remains` is called before the error is raised.
    """
    with session.locked("down", console.lock_timeout, unmigrated=True):
        plan = session.plan_down(purge=purge)
        spared = list_own_engines(session.provider) if plan and purge and session.cluster.by_hosts else []
        volumes = list_doomed_volumes(session.cluster, session.provider, purge=purge, spared=spared) if plan else []
        deletion = Deletion(plan, volumes, _list_disks(session, console, plan))
        reach("down.planned")
        if plan:
            console.show_plan(plan, asks=True)
            for part in list_unlisted(change.resource for change in plan.changes):
                console.say(f"cannot list the {part.name}, so only the rest is deleted: {part.error}", level="warning")
            if spared:
                what = "these hosts keep their engine and its volumes, because it is older than the cluster"
                console.say(f"{what}: {', '.join(spared)}", level="warning")
            confirm(deletion)
            reach("down.agreed")
            console.start_progress()
            with console.progress as progress:
                session.provider.retire()  # from here on no machine joins, and `up` refuses until `down` has finished
                reach("down.retired")
                left: list[ChangeFailed | ChangeSkipped] = []
                try:
                    progress.follow(_collect_left(session.apply(plan, parallel=console.parallel), left), finish=True)
                except (FailedTogether, InterruptedRun):
                    report_remains(_find_remains(session, left))
                    raise
            reach("down.applied")
        # On a cloud, fail if machines with the cluster's name remain, such as those of an earlier cluster of that name.
        if isinstance(session.provider, HasBucket):
            session.provider.require_no_machines()
        remove_context()
        reach("down.forgotten")
    return deletion


def _list_disks(session: Session, console: Console, plan: Plan) -> list[Disk]:
    """Return the data disks. If they cannot be listed, warn, and return those that the plan deletes."""
    try:
        return session.disks()
    except InterruptedRun:
        raise
    except BootstrapError as error:
        console.say(f"cannot list the data disks: {error}", level="warning")
    resources = (change.resource for change in plan.changes)
    return [resource.disk for resource in resources if isinstance(resource, PurgedDisk) and resource.disk]


def _collect_left(events: Iterator[Event], left: list[ChangeFailed | ChangeSkipped]) -> Iterator[Event]:
    """Yield the events, and add those of resources that are not deleted to `left`."""
    for event in events:
        if isinstance(event, ChangeFailed | ChangeSkipped):
            left.append(event)
        yield event


def _find_remains(session: Session, left: Sequence[ChangeFailed | ChangeSkipped]) -> Remains:
    reasons: dict[tuple[str, str], str] = {}  # by cause
    failed: dict[str, list[Resource]] = {}
    skipped = []
    for event in left:
        if isinstance(event, ChangeFailed):
            reason = reasons.setdefault(event.error.cause, event.error.what)
            failed.setdefault(reason, []).append(event.change.resource)
        else:
            skipped.append(event.change.resource)
    return Remains(failed, skipped, *_estimate_cost(session, [event.change.resource for event in left]))


def _estimate_cost(session: Session, left: Sequence[Resource]) -> tuple[Cost | None, bool]:
    """Return the cost of what is known to be left, and whether that is all."""
    if not isinstance(session.provider, PricesRemains):
        return None, False
    for with_machines in (True, False):
        estimate = partial(session.provider.estimate_remains, left, with_machines=with_machines)
        try:
            return in_background(estimate, "remains").result(LIST_TIMEOUT), with_machines and not list_unlisted(left)
        except Exception:  # nothing may replace the error of the run
            logging.getLogger(__name__).debug("the cost of what is left could not be estimated", exc_info=True)
    return None, False
