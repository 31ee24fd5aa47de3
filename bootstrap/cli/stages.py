"""The stages of `up`, in the order in which `up` runs them. `scale` and other commands share them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from bootstrap.agent.protocol.control import FORMED, NO_CONTROL
from bootstrap.agent.protocol.names import LABEL_POOL
from bootstrap.agent.protocol.status import NodeStatus, Status
from bootstrap.checkpoint import reach
from bootstrap.cli.failed_tasks import show_failed_tasks
from bootstrap.cli.run import Run
from bootstrap.cli.show import plan as plans
from bootstrap.cli.show import status
from bootstrap.cli.show.progress import Progress
from bootstrap.cli.show.tables import width
from bootstrap.core.health.spread import ENLARGED
from bootstrap.core.health.unapplied import UNAPPLIED_CODES
from bootstrap.core.operations.remove import require_known
from bootstrap.core.operations.replace import end_replacement
from bootstrap.core.operations.successors import end_enlargement
from bootstrap.core.operations.tasks import list_new_stacks, spread_after_plan, wait_for_pools
from bootstrap.core.session import Session
from bootstrap.core.wait.blockers import resume_upkeep
from bootstrap.core.wait.progress import in_words
from bootstrap.core.wait.ready import (
    POLL_INTERVAL,
    WantedHosts,
    grouped,
    healthy_timeout,
    is_proven,
    is_settled,
    wait_in_service,
)
from bootstrap.core.wait.release import Release
from bootstrap.errors import BootstrapError, FailedTogether
from bootstrap.model.resource import Action, Plan
from bootstrap.providers.base import Instance

SETTLE_TIMEOUT = 15.0  # seconds for the effects of new nodes, such as more tasks of a stack
_DELETING = frozenset({Action.DELETE, Action.REPLACE})


def make_plan(session: Session) -> Plan:
    """Inspect the cluster and return the plan of `up`. Kinds inside the swarm are `unknown` if no manager responds."""
    plan = session.plan_with_previews()
    reach("up.planned")
    return plan


def confirm_plan(run: Run, plan: Plan) -> None:
    """Show the plan and ask for confirmation if it changes anything. BootstrapError if it cannot be applied."""
    require_possible(plan.refusals)
    show_plan(run, plan)
    if _changes_anything(plan):
        run.confirm("apply this plan?")
    reach("up.agreed")


def require_possible(refusals: Sequence[BootstrapError]) -> None:
    """Raise the refusals of a plan as one error, which has the code of the first."""
    errors = list({str(refusal): refusal for refusal in refusals}.values())
    if len(errors) > 1:
        fix = "; ".join(dict.fromkeys(f"{refusal.where}: {refusal.fix}" for refusal in errors))
        raise BootstrapError("; ".join(map(str, errors)), fix=fix, code=errors[0].code)
    if errors:
        raise errors[0]


def show_plan(run: Run, plan: Plan) -> None:
    """Print the plan on stderr; if a question follows, even with -q."""
    level = "info" if run.yes or not _changes_anything(plan) else "question"
    run.say(plans.text(plan, every=bool(run.verbose)), level=level)


def _changes_anything(plan: Plan) -> bool:
    return bool(plan or plan.agents) or _is_enlarged(plan)


def _is_enlarged(plan: Plan) -> bool:
    return any(note["code"] == ENLARGED for note in plan.notes)


def apply_plan(run: Run, session: Session, plan: Plan, progress: Progress) -> FailedTogether | None:
    """Apply the plan. On a new cluster, it contains only what is outside the swarm: networks, machines, groups.

    If only some machines failed there, the others still form a swarm: this failure is returned. Others are raised.
    """
    failure = None
    with progress:
        try:
            progress.follow(session.apply(plan, parallel=run.parallel), finish=True)
        except FailedTogether as error:
            if not (error.alone and plan.unknown and _can_form_swarm(session, plan, error)):
                raise
            failure = error
        reach("up.applied")
    return failure


def _can_form_swarm(session: Session, plan: Plan, failure: FailedTogether) -> bool:
    """Whether the other machines can form a swarm.

    They cannot if the host failed that creates it. If only its connection failed, its agent continues.
    """
    if {change.resource.key for change in plan.changes if change.resource.alone} <= failure.keys:
        return False
    control = session.control() or NO_CONTROL
    founder = control["machines"].get(control["founder"] or "", {}).get("hostname")
    lost = {cause.code for cause in failure.errors} & {"unreachable", "timeout"}
    return control["phase"] == FORMED or f"host/{founder}" not in failure.keys or bool(lost)


def update_agents(run: Run, session: Session, plan: Plan, progress: Progress) -> None:
    """Install this version's agent on the nodes that have an older one. A failure there does not end the run."""
    if not plan.agents:
        return
    with progress:
        try:
            progress.follow(session.apply(Plan(plan.cluster, plan.agents), parallel=run.parallel), finish=True)
        except FailedTogether as error:
            if not error.alone:
                raise
            names = ", ".join(sorted(key.partition("/")[2] for key in error.keys))
            run.say(f"not every agent was updated ({names}); `{run.resume}` tries it again", level="warning")


def wait_for_swarm(session: Session, progress: Progress, *, wait: bool) -> Plan:
    """Wait until a manager responds, and return the plan of what is inside the swarm.

    Without `wait`, machines of a cloud form the swarm later by themselves, and the plan remains `unknown`.
    """
    if not wait and session.cluster.managers.machines:
        return session.plan_with_previews()
    with progress:
        if (session.control() or NO_CONTROL)["phase"] != FORMED:  # else the next plan asks the managers anyway
            progress.follow(session.wait_formed(_boot_timeout(session)))
        reach("up.formed")
    return _plan_with_manager(session, progress)


def _plan_with_manager(session: Session, progress: Progress) -> Plan:
    """Plan again until a manager responds: while the managers elect a leader, a plan would miss all changes inside."""
    wait_settings = session.wait_settings(_boot_timeout(session))
    begun = wait_settings.start()
    while (plan := session.plan_with_previews()).unknown:
        if wait_settings.is_over(begun):
            require_known(plan, session.cluster.name)
        with progress:
            progress.follow(session.wait_formed(wait_settings.timeout - begun.waited))
        wait_settings.clock.sleep(POLL_INTERVAL)
    return plan


def apply_inside_swarm(
    run: Run,
    session: Session,
    plan: Plan,
    progress: Progress,
    *,
    confirmed: bool,
    failure: FailedTogether | None,
    wait: bool = False,
) -> None:
    """Apply the `plan` of what is inside the swarm: networks, stacks, engine settings.

    What it creates follows from the first plan. So it asks again only before it deletes something, or if the first plan
    was empty and therefore not `confirmed`. Resources that failed a moment ago are left to the next run. With
    `wait`, new stacks are deployed when the machines accept tasks, since swarm would put all tasks on the first one.
    """
    if plan.unknown:  # with --no-wait, while the first manager boots
        up = f"`bootstrap up {session.cluster.file}`"
        run.say(f"the machines form the swarm by themselves; {up} then creates its networks and stacks")
        return
    if failure:
        plan = _without_failed(plan, failure)
    reach("up.planned_inside")
    require_possible(plan.refusals)
    if not plan:
        session.copy_images()
        return
    show_plan(run, plan)
    if not confirmed or any(change.action in _DELETING for change in plan.changes):
        run.confirm("apply this plan?", kept="nothing more was changed" if confirmed else "nothing was changed")
    with progress:
        if wait and not failure and list_new_stacks(plan):
            progress.follow(wait_for_pools(session))
        session.copy_images(plan)
        progress.follow(session.apply(plan, parallel=run.parallel), finish=True)
    reach("up.applied_inside")


def _without_failed(plan: Plan, failure: FailedTogether) -> Plan:
    """The plan without what failed, and without removing nodes: a machine that failed may be the successor of one."""
    members = (change for change in plan.changes if change.resource.kind in {"host", "node"})
    left_out = failure.keys | {change.resource.key for change in members if change.action in _DELETING}
    return replace(plan, changes=tuple(change for change in plan.changes if change.resource.key not in left_out))


def apply_stages(
    run: Run, session: Session, plan: Plan, progress: Progress, *, wait: bool, later: Collection[str] = ()
) -> Plan:
    """Update agents, apply the confirmed plan and what is inside the swarm, and end replacements that were interrupted.

    Returns the plan that had what is inside the swarm. The kinds in `later` are left to the caller.
    """
    update_agents(run, session, plan, progress)
    plan = without_kinds(undo_enlargement(run, session, plan, progress), later)
    if not plan.unknown:
        session.copy_images(plan)
    failure, inside = apply_plan(run, session, plan, progress), plan
    if plan.unknown:  # no manager responded, so the plan contains nothing that is inside the swarm
        inside = without_kinds(wait_for_swarm(session, progress, wait=wait), later)
        update_agents(run, session, inside, progress)
        apply_inside_swarm(run, session, inside, progress, confirmed=bool(plan), failure=failure, wait=wait)
    if failure:
        raise failure
    finish_replacement(run, session, progress)
    if wait:
        with progress:
            progress.follow(spread_after_plan(session, inside))
    return inside


def without_kinds(plan: Plan, kinds: Collection[str]) -> Plan:
    return replace(plan, changes=tuple(change for change in plan.changes if change.resource.kind not in kinds))


def undo_enlargement(run: Run, session: Session, plan: Plan, progress: Progress) -> Plan:
    """Remove the additional workers of an interrupted replacement. Returns what is left of the plan."""
    if plan.unknown or not _is_enlarged(plan):
        return plan
    with progress:
        progress.follow(end_enlargement(session, run.parallel), finish=True)
    plan = session.plan_with_previews()
    require_possible(plan.refusals)
    return plan


def finish_replacement(run: Run, session: Session, progress: Progress) -> None:
    """If a manager is being replaced, wait for the new one and remove the additional one."""
    with progress:
        progress.follow(end_replacement(session, parallel=run.parallel), finish=True)


@dataclass(frozen=True)
class ScaledPool:
    """The pool that `scale` changed, and its plan. `scale` waits only for this pool's machines."""

    name: str
    plan: Plan

    def awaited(self, nodes: Sequence[NodeStatus], size: Callable[[], int]) -> WantedHosts:
        """The machines to wait for.

        These are the machines that this run created or started, those of the pool that never were in service, and those
        that the pool's group has not created yet. An autoscaler can change its `size` meanwhile.
        """
        touched = {change.resource.name for change in self.plan.changes if change.resource.kind == "host"}
        served = {node["instance"] for node in nodes if LABEL_POOL in node["labels"]}

        def wanted(machines: Sequence[Instance]) -> list[str]:
            members = grouped(self.name, size(), ())
            done = {machine.hostname for machine in machines if machine.id in served} - touched
            moved = (host.hostname for host in machines if host.hostname in touched and host.state != "terminating")
            return list(dict.fromkeys([*moved, *(name for name in members(machines) if name not in done)]))

        return wanted


def wait_until_healthy(
    run: Run, session: Session, progress: Progress, *, wait: bool, scaled: ScaledPool | None = None,
    release: Release | None = None,
) -> Status:  # fmt: skip
    """Wait until the cluster is healthy and the `release` runs, or the `scaled` pool is in service. Returns the last status.

    If that fails, the status is printed before the error, except with `-o json`. Without `wait`, return it at once.
    """
    looks = [release.look() if release else session.status()]
    reach("up.looked")
    progress.add_nodes(looks[0]["nodes"])
    if wait and not is_settled(looks[0]):
        try:
            with progress:
                if scaled is None:
                    timeout = healthy_timeout(session.cluster, looks[0])
                    progress.follow(session.wait_healthy(timeout, looks.append, release))
                else:
                    _wait_for_pool(run, session, progress, looks, scaled)
        except BootstrapError as error:
            looks.append(_recheck(run, session, error, release))
    reach("up.settled")
    progress.finish()
    return looks[-1]  # the status that ended the wait: a new one may already differ


def _recheck(run: Run, session: Session, error: BootstrapError, release: Release | None) -> Status:
    """After a wait has failed, return the status if it is healthy by now. Otherwise print it, and raise the error."""
    with suppress(BootstrapError):
        document = release.look() if release else session.status()
        has_recovered = is_settled(document) if release else is_proven(document)
        if has_recovered and error.code == "unhealthy":  # such as after a paused manager has resumed
            return document
        if not run.json and not document["healthy"]:
            report_status(run, document)
        report_versions(run, release)
        show_failed_tasks(run, session, document, release.list_suspects() if release else None)
    raise error


def _wait_for_pool(run: Run, session: Session, progress: Progress, looks: list[Status], scaled: ScaledPool) -> None:
    """Wait for the pool's machines. Other problems of the cluster are printed as a warning."""
    wait_settings = session.wait_settings(healthy_timeout(session.cluster, looks[0]))
    begun = wait_settings.start()
    while not looks[-1]["nodes"] and not wait_settings.is_over(
        begun
    ):  # an election: the nodes in service are not known
        wait_settings.clock.sleep(POLL_INTERVAL)
        session.ask()
        looks.append(session.status())
    awaited = scaled.awaited(looks[-1]["nodes"], lambda: session.sizes()[scaled.name])
    progress.follow(wait_in_service(session.status, session.instances, awaited, wait_settings, session.machine_repair))
    while (
        _count(looks[-1], scaled.name) > session.sizes()[scaled.name]  # waiting tasks can let it grow again
        and not resume_upkeep(looks[-1])
        and not wait_settings.is_over(begun)
    ):
        # A cloud's group deletes a machine only when the leader has removed its node.
        wait_settings.clock.sleep(POLL_INTERVAL)
        looks.append(session.status())
    try:
        progress.follow(session.wait_healthy(SETTLE_TIMEOUT, looks.append, start_stopped=False))
    except BootstrapError as error:
        if error.code != "unhealthy":
            raise
        others = f"pool {scaled.name} is scaled; the cluster has other problems: {in_words(looks[-1]['problems'])}"
        run.say(others, level="warning")


def _count(document: Status, pool: str) -> int:
    return sum(node["pool"] == pool and bool(node["instance"]) for node in document["nodes"])


def report_status(run: Run, document: Status) -> None:
    run.emit(document, lambda: status.text(document, width()))


def report_versions(run: Run, release: Release | None) -> None:
    for name, line in release.describe_versions().items() if release else ():
        run.say(line, service=name)


def warn_of_unapplied(run: Run, *applied: Plan) -> None:
    """Repeat what the plans have said about settings without an effect, since the status may say `healthy`."""
    notes = (note for plan in applied for note in plan.notes if note["code"] in UNAPPLIED_CODES)
    for warning in dict.fromkeys(f"warning: {note['message']}; {note['fix']}" for note in notes):
        run.say(warning, level="warning")


def _boot_timeout(session: Session) -> float:
    return float(session.cluster.managers.timeouts.boot)
