"""`bootstrap backup`."""

from __future__ import annotations

import os
from pathlib import Path

import click

from bootstrap.agent.guard import survives_stop
from bootstrap.cli.new_file import new_file
from bootstrap.cli.options import file_argument, option, verb
from bootstrap.cli.run import Run
from bootstrap.cli.show.progress import Progress
from bootstrap.core.operations.backup import back_up, choose_manager, record_kept
from bootstrap.core.operations.tasks import list_interruptions, spread_after
from bootstrap.core.session import Session
from bootstrap.errors import BootstrapError, UsageError
from bootstrap.swarm.moves import Absence


@verb(examples=["bootstrap backup prod.yml", "bootstrap backup prod.yml --to /backups/"])
@file_argument()
@option("--to", metavar="PATH", type=click.Path(readable=False),
        help="Also write the backup to this file, or to a new file in this directory.")  # fmt: skip
@click.pass_obj
def command(run: Run, file: Path, to: str | None) -> None:
    """Save the swarm's state outside the cluster.

    One manager makes the backup. Its engine restarts, because Docker requires it to be off while the state is copied. The
    command chooses a manager that is not the leader, with the fewest tasks, and moves them first. With one or two managers, the swarm cannot change
    meanwhile, so the command asks first. A backup contains the keys and secrets of the swarm.
    """
    run.resume_with("backup", file)
    session = run.open(file)
    target = _find_target(session, to)
    if not survives_stop(session.cluster.managers.size.desired):
        run.need_consent()
    with session.lock("backup", run.lock_timeout):  # `roll` may be stopping another engine
        place = choose_manager(session)
        absence = Absence([{"id": place.node_id, "hostname": place.manager.hostname}], restart=True)
        lines = [place.effect, *list_interruptions(session, [absence] if place.tasks else [])]
        run.say("\n".join(lines), level="question" if place.downtime and not run.yes else "info")
        if place.downtime:
            run.confirm("make the backup?")
        with session.noted("backup", place.manager.hostname):
            backup, content = back_up(session, place, read=target is not None)
            path = target / f"{backup['name']}.tar" if target and target.is_dir() else target
            if path is not None:
                _write(path, content)
                if session.cluster.by_hosts and not session.cluster.backup.folder:
                    record_kept(session, backup, len(content))
        if place.tasks:
            _spread_again(run, session)
    document = {key: backup[key] for key in ("name", "created", "node", "engine", "epoch")}
    where = f", and written to {path}" if path else ""
    run.emit({**document, "file": str(path) if path else None}, f"backup {backup['name']} is saved{where}")


def _spread_again(run: Run, session: Session) -> None:
    """The backup is saved, so a failure here is only a warning."""
    try:
        with Progress(run) as progress:
            progress.follow(spread_after(session, "`backup`", pools=[session.cluster.managers.name]))
    except BootstrapError as error:
        run.say(f"the tasks were not spread again: {error.what}", level="warning")


def _find_target(session: Session, to: str | None) -> Path | None:
    """The file or directory for the backup. UsageError if it cannot be written. Called before anything is contacted."""
    if not to:
        if session.cluster.by_hosts and not session.cluster.backup.folder:
            fix = "add `--to PATH`, or set `backup.folder` in the inventory"
            raise UsageError("there is no place for the backup", where=session.cluster.name, fix=fix)
        return None
    target = Path(to)
    folder = target if target.is_dir() or to.endswith("/") else target.parent  # `/backups/` may not be mounted
    if target.is_file():
        raise UsageError("the file already exists", where=to, fix="choose another file with --to")
    if not os.access(folder, os.W_OK | os.X_OK):
        raise UsageError("cannot write to this directory", where=str(folder), fix="choose another one with --to")
    return target


def _write(path: Path, content: bytes) -> None:
    """Write the backup to a new file. BootstrapError if that fails."""
    try:
        with new_file(path) as file:
            file.write(content)
    except OSError as error:
        what = f"the backup cannot be written to this file: {error.strerror}"
        raise BootstrapError(what, where=str(path), fix="run the command again with another `--to`") from error
