"""`bootstrap up`."""

from __future__ import annotations

from pathlib import Path

import click

from bootstrap.cli.options import choose_disks, disk_options, file_argument, foreign_options, option, verb
from bootstrap.cli.run import Run
from bootstrap.cli.show.progress import Progress
from bootstrap.cli.stages import (
    apply_stages,
    confirm_plan,
    make_plan,
    report_status,
    wait_until_healthy,
    warn_of_unapplied,
)
from bootstrap.core.operations.tasks import list_new_stacks, spread_new_stacks
from bootstrap.errors import UsageError


@verb(examples=["bootstrap up prod.yml", "bootstrap up prod.yml --yes --no-wait"])
@file_argument()
@foreign_options
@disk_options
@option("--roll", is_flag=True, help="Then replace or upgrade the outdated machines, like `bootstrap roll`.")
@option("--no-wait", is_flag=True, help="Do not wait until the cluster is healthy.")
@click.pass_obj
def command(
    run: Run, file: Path, foreign: str | None, *, use_disks: bool, new_disks: bool, roll: bool, no_wait: bool
) -> None:
    """Create or update the cluster.

    Shows the plan, asks for confirmation, applies it, and waits until the cluster is healthy. After a failure, run it again
    to continue. It never replaces a running machine unless --roll is given.
    """
    if roll and no_wait:
        raise UsageError("--roll needs to wait for each new machine", fix="remove --no-wait")
    up(run, file, foreign, wait=not no_wait, roll=roll, disks=choose_disks(use_disks, new_disks))


def up(run: Run, file: Path, foreign: str | None, *, wait: bool, roll: bool = False, disks: str | None = None) -> None:
    """The sequence of `up`. After a failure or an interruption, a new run makes a new plan and so continues."""
    session = run.open(file, foreign, disks=disks)  # reads and checks the inventory
    run.need_consent()
    run.warn(file)
    run.resume_with("up", file, *([f"--{disks}-disks"] if disks else []))
    with session.locked("up --roll" if roll else "up", run.lock_timeout, if_needed=not roll):
        progress = Progress(run)
        if roll:
            from bootstrap.cli.commands import roll as rolling  # noqa: PLC0415 - not always needed

            renewer = rolling.choose_renewer(session.cluster)
            if session.control() is not None:
                rolling.complete_upgrades(run, session, progress, renewer)
        plan = make_plan(session)
        confirm_plan(run, plan)
        applied = apply_stages(run, session, plan, progress, wait=wait)
        if roll:
            rolling.renew_outdated(run, session, progress, None, renewer)
        status = wait_until_healthy(run, session, progress, wait=wait)
        if wait and list_new_stacks(applied):
            with progress:
                progress.follow(spread_new_stacks(session, applied))
    report_status(run, status)
    warn_of_unapplied(run, plan, applied)
