"""The sequence of `up --restore`: the machines, then the volumes, then the databases, and only then the other services."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from bootstrap.agent.protocol import verbs
from bootstrap.agent.protocol.backups import DUMP, READ, RESTORE, VOLUME, Request, Result
from bootstrap.checkpoint import reach
from bootstrap.cli.leftovers import report_leftovers
from bootstrap.cli.run import Run
from bootstrap.cli.show.backups import format_accounts, format_skipped
from bootstrap.cli.show.progress import Progress
from bootstrap.cli.stages import (
    apply_inside_swarm,
    apply_stages,
    confirm_plan,
    make_plan,
    report_status,
    report_versions,
    require_possible,
    wait_for_swarm,
    wait_until_healthy,
)
from bootstrap.core.events import Event, Note
from bootstrap.core.health.unapplied import refuse_skipped
from bootstrap.core.operations import data
from bootstrap.core.operations.tasks import spread_new_stacks, wait_for_pools
from bootstrap.core.plan.stacks import list_deployed
from bootstrap.core.session import Session
from bootstrap.errors import EXIT_FAILED, BootstrapError, UsageError
from bootstrap.model.backups import ID
from bootstrap.model.cluster import Stack
from bootstrap.remote.agent import Agent
from bootstrap.swarm.backups import SwarmBackups, plan_backups
from bootstrap.swarm.images import unbuilt_error
from bootstrap.swarm.stack import DEPLOY_TIMEOUT, deployment, read_logins
from bootstrap.swarm.view import View

MAX_ROUNDS = 3
PREPARE_TIMEOUT = 3000.0  # seconds; each node with a volume pulls restic's image


@dataclass
class _Loading:
    """How the data is loaded. `skipped` has the errors after which the dumps have kept going, by name."""

    at: str | None
    keep_going: bool
    skipped: dict[str, list[str]] = field(default_factory=dict)
    accounts: dict[str, list[str]] = field(default_factory=dict)

    def note(self, name: str, result: Result) -> None:
        self.accounts.update({name: accounts} if (accounts := result.get("accounts")) else {})
        self.skipped.update({name: skipped} if (skipped := result.get("skipped")) else {})


def up_with_data(run: Run, session: Session, at: str | None, *, keep_going: bool) -> int:
    """Returns the exit code. The errors of the dumps are shown even if a later step fails."""
    loading = _Loading(at, keep_going)
    try:
        _up(run, session, loading)
    finally:
        for name, accounts in loading.accounts.items():
            run.say(format_accounts(name, accounts), level="warning")
        for name, skipped in loading.skipped.items():
            run.say(format_skipped(name, skipped, session.cluster.file), level="error")
    return EXIT_FAILED if loading.skipped else 0


def _up(run: Run, session: Session, loading: _Loading) -> None:
    """The managers record what is restored, so a new run continues."""
    wanted = data.require_backups(session.cluster)
    if loading.at and ID.fullmatch(loading.at):
        raise UsageError("an ID names the backup of only one volume or database", fix="use a time with --at")
    require_possible([unbuilt_error(stack) for stack in session.cluster.stacks if stack.unbuilt])
    session = replace(session, again="up --restore")
    with report_leftovers(run, session) as expect_leftovers, session.locked("up --restore", run.lock_timeout):
        progress = Progress(run)
        plan = make_plan(session)
        if not plan.unknown:
            _require_new(session, session.ask())
        if wanted.access != READ:
            run.say(
                "this cluster will continue the backups; if it is only a copy, set `backup.access: read`",
                level="warning",
            )
        confirm_plan(run, plan)
        expect_leftovers(plan)
        apply_stages(run, session, plan, progress, wait=True, later={"backups", "stack"})
        with progress:
            progress.follow(wait_for_pools(session))
            session.copy_images()
            progress.follow(_restore_all(session, loading))
        inside = wait_for_swarm(session, progress, wait=True)
        require_possible(refuse_skipped(inside))
        apply_inside_swarm(run, session, inside, progress, confirmed=True, failure=None)
        wait_until_healthy(run, session, progress, wait=True)
        data.end_restoring(session)  # also if a job fails: the data is restored, and needs its backups
        with progress:
            progress.follow(spread_new_stacks(session, inside))
        release = session.follow_release(list_deployed(inside))
        status = wait_until_healthy(run, session, progress, wait=True, release=release)
    report_status(run, status)
    report_versions(run, release)


def _require_new(session: Session, view: View) -> None:
    """A cluster that has no stacks and makes no backups is new. It can be from an aborted run, or from a refused `up`."""
    report = view.swarm["backups"]
    continues = report and report["missing"] is not None
    if not continues and (view.stacks or (report and report["writes"])):
        fix = f"restore single volumes and databases with `bootstrap restore {session.cluster.file} NAME`"
        raise BootstrapError(
            "--restore is only for a new cluster, but this one exists",
            where=session.cluster.name,
            fix=fix,
            code="exists",
        )


def _restore_all(session: Session, loading: _Loading) -> Iterator[Event]:
    """The places are checked again at the end, because a machine can be replaced meanwhile."""
    cluster, view = session.cluster, session.ask()
    _require_new(session, view)
    planned = plan_backups(cluster, view, lambda _: None, is_new=False)
    require_possible(planned.refusals)
    yield Note("opening the repository")
    for settings in planned.desired:
        assert isinstance(settings, SwarmBackups)  # noqa: S101
        settings.create(restoring=True, at=loading.at)
    stacks = {stack.name: deployment(stack) for stack in cluster.stacks if stack.mounts}
    for _ in range(MAX_ROUNDS):
        data.ask_manager(session).agent.call(verbs.PREPARE_VOLUMES, document=stacks, timeout=PREPARE_TIMEOUT)
        agent, report, _ = data.ask_manager(session)
        for name in report["aborted"]:  # the leader has completed the load of an interrupted command
            loading.skipped.setdefault(name, ["`bootstrap events FILE` shows the first one"])
        if not report["missing"]:
            return
        yield from _restore_missing(session, agent, report["missing"], replace(loading, at=report["at"]))
    fix = "pin the services to data disks, or to machines that stay, then run the same command again"
    raise BootstrapError("the nodes with the data keep changing", where=cluster.name, fix=fix, code="not_pinned")


def _restore_missing(session: Session, agent: Agent, names: Sequence[str], loading: _Loading) -> Iterator[Event]:
    listing, items = data.list_in_cluster(agent), data.require_backups(session.cluster).items
    chosen = {name: data.choose(listing, name, items[name], loading.at) for name in names}

    def restore(kind: str) -> Iterator[Event]:
        for name in (name for name in names if items[name]["kind"] == kind):
            yield Note(f"{name}: restoring {data.describe(chosen[name], listing)}")
            keeps_going = loading.keep_going and bool(items[name]["database"])
            request: Request = {**data.request_load(RESTORE, chosen[name]), "into": "", "keep_going": keeps_going}
            yield from data.load(session, agent, request, partial(loading.note, name))

    yield from restore(VOLUME)
    dumps = {name for name in names if items[name]["kind"] == DUMP}
    for stack in session.cluster.stacks:
        if dumps & {f"{stack.name}_{service}" for service in stack.images}:
            yield Note(f"stack {stack.name}: starting its databases")
            _deploy_databases(session, agent, stack)
    reach("restore.databases")
    yield from restore(DUMP)


def _deploy_databases(session: Session, agent: Agent, stack: Stack) -> None:
    """Its hash differs from that of the whole stack, so the next plan deploys the rest."""
    logins = read_logins(session.cluster, lambda _: None)
    if error := next((login.error for login in logins.values() if login.error), None):
        raise error
    document = deployment(replace(stack, texts=stack.databases, replicas={}, ports={}, migrations=()), logins)
    document.update({"hash": "databases", "base": "", "restoring": True})
    agent.call(verbs.DEPLOY_STACK, stack.name, document=document, timeout=DEPLOY_TIMEOUT)
