"""`bootstrap up`."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import click

from bootstrap.cli.leftovers import report_leftovers
from bootstrap.cli.options import Moment, choose_disks, disk_options, file_argument, foreign_options, option, verb
from bootstrap.cli.run import Run
from bootstrap.cli.show.progress import Progress
from bootstrap.cli.stages import (
    apply_stages,
    confirm_plan,
    make_plan,
    report_status,
    report_versions,
    require_possible,
    wait_until_healthy,
    warn_of_unapplied,
)
from bootstrap.core.health.unapplied import refuse_skipped
from bootstrap.core.operations.builds import build_images
from bootstrap.core.operations.data import end_restoring
from bootstrap.core.operations.tasks import list_new_stacks, spread_new_stacks
from bootstrap.core.plan.stacks import detach_stacks, list_deployed
from bootstrap.core.session import Session
from bootstrap.errors import UsageError

_no_wait_option = option(
    "--no-wait",
    is_flag=True,
    help="Do not wait until the cluster is healthy. A new cluster on a cloud then needs another `up` to create its networks and stacks.",
)


@verb(examples=["bootstrap up prod.yml", "bootstrap up prod.yml --yes --no-wait", "bootstrap up prod.yml --restore"])
@file_argument()
@foreign_options
@disk_options
@option("--roll", is_flag=True, help="Then replace or upgrade the outdated machines, like `bootstrap roll`.")
@_no_wait_option
@option("--no-build", is_flag=True, help="Build no images: services with `build` keep those that they run.")
@option("--restore", is_flag=True, help="Create a new cluster with the data of its backups.")
@option("--at", type=Moment(), help="With --restore: use the last backups up to this time in UTC.")
@option("--keep-going", is_flag=True, help="With --restore: load the rest of a dump after an error, and return 1.")
@option("--inherit-backups", is_flag=True, help="Write to a repository that has the backups of an earlier cluster.")
@click.pass_obj
def command(
    run: Run, file: Path, foreign: str | None, *, use_disks: bool, new_disks: bool, roll: bool, no_wait: bool,
    no_build: bool, restore: bool, at: str | None, keep_going: bool, inherit_backups: bool,
) -> int:  # fmt: skip
    """Create or update the cluster.

    Builds images, shows the plan, asks for confirmation, applies it, and waits until the cluster is healthy and its services run what the files say. After a failure, run it again
    to continue. It never replaces a running machine unless --roll is given.
    """
    if roll and no_wait:
        raise UsageError("--roll needs to wait for each new machine", fix="remove --no-wait")
    if not restore and (name := "--at" if at else "--keep-going" if keep_going else ""):
        raise UsageError(f"{name} is only for --restore", fix=f"add --restore, or remove {name}")
    if restore and (roll or no_wait or use_disks):
        fix = "remove --roll, --no-wait and --use-disks"
        raise UsageError("--restore creates an empty cluster, and waits for it", fix=fix)
    session = run.open(file, foreign, disks=choose_disks(use_disks, new_disks), inherits=inherit_backups)
    run.need_consent()
    run.warn(file)
    run.resume_with("up", file)
    require_possible(session.account_refusals(with_access=not no_wait))
    session = replace(session, again="up --no-build") if no_build else _build(run, session)
    if restore:
        from bootstrap.cli.restoring import up_with_data  # noqa: PLC0415 - not always needed

        return up_with_data(run, session, at, keep_going=keep_going)
    up(run, session, wait=not no_wait, roll=roll)
    return 0


def _build(run: Run, session: Session) -> Session:
    """It runs before the lock is taken, so a failure leaves nothing behind."""
    run.keeps_images = False
    return build_images(session, run.say if run.verbose else lambda _: None)


def up(run: Run, session: Session, *, wait: bool, roll: bool = False) -> None:
    """The sequence of `up`. After a failure or an interruption, a new run makes a new plan and so continues."""
    lock = session.locked("up --roll" if roll else "up", run.lock_timeout, if_needed=not roll)
    with report_leftovers(run, session) as expect_leftovers, lock:
        progress = Progress(run)
        if roll:
            from bootstrap.cli.commands import roll as rolling  # noqa: PLC0415 - not always needed

            renewer = rolling.choose_renewer(session.cluster)
            if session.control() is not None:
                rolling.complete_upgrades(run, session, progress, renewer)
        plan = make_plan(session)
        require_possible([*plan.refusals, *refuse_skipped(plan)])
        confirm_plan(run, plan)
        expect_leftovers(plan)
        applied = apply_stages(run, session, detach_stacks(plan) if wait and not roll else plan, progress, wait=wait)
        require_possible(refuse_skipped(applied))  # the first plan has no stacks if no manager responded
        if roll:
            rolling.renew_outdated(run, session, progress, None, renewer)
        release = session.follow_release(list_deployed(applied)) if wait and session.cluster.stacks else None
        status = wait_until_healthy(run, session, progress, wait=wait, release=release)
        if session.cluster.data_backups and status["nodes"]:
            end_restoring(session)
        if wait and list_new_stacks(applied):
            with progress:
                progress.follow(spread_new_stacks(session, applied))
    report_status(run, status)
    report_versions(run, release)
    warn_of_unapplied(run, plan, applied)
