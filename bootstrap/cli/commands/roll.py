"""`bootstrap roll`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click

from bootstrap.cli.nodes import find_pool
from bootstrap.cli.options import file_argument, option, verb
from bootstrap.cli.run import Run
from bootstrap.cli.show.progress import Progress
from bootstrap.cli.stages import apply_stages, confirm_plan, make_plan, wait_until_healthy
from bootstrap.core.operations.in_place import InPlace
from bootstrap.core.operations.roll import (
    NEW_MACHINES,
    Renewer,
    Step,
    find_successors,
    plan_roll,
    require_cluster,
    roll,
)
from bootstrap.core.operations.successors import describe_absence
from bootstrap.core.operations.tasks import list_closed_ports, list_interruptions, spread_after
from bootstrap.core.session import Session
from bootstrap.errors import UsageError
from bootstrap.model.cluster import Cluster
from bootstrap.providers.base import Instance
from bootstrap.swarm.moves import Absence
from bootstrap.swarm.volumes import Fate


@verb(
    examples=[
        "bootstrap roll prod.yml --dry-run",
        "bootstrap roll prod.yml",
        "bootstrap roll racks.yml --in-place --reboot",
    ]
)
@file_argument()
@option("--pool", metavar="POOL", help="Renew only the machines of this pool, or `managers`.")
@option("--in-place", is_flag=True, help="Upgrade Docker on the running machines instead of replacing them.")
@option(
    "--reboot",
    is_flag=True,
    help="Also reboot the machines that are upgraded in place, and those that wait for a reboot.",
)
@option("--dry-run", is_flag=True, help="Print the outdated machines in their order, and change nothing.")
@click.pass_obj
def command(run: Run, file: Path, *, pool: str | None, in_place: bool, reboot: bool, dry_run: bool) -> None:
    """Replace or upgrade outdated machines, so that the quorum and the services are kept.

    The command first applies the inventory, like `up`. Then it renews one worker as a test, the managers one at a time with the
    leader last, and the other workers in batches (`max_unavailable` of the pool). The tasks of each node are moved first, and
    spread at the end. Before each step the cluster must be healthy, otherwise the command stops. Run it again to continue.

    New machines replace the old ones. Hosts that the inventory lists (provider ssh) are always upgraded in place. There,
    --in-place also upgrades engines that bootstrap did not install.
    """
    session = run.open(file)  # reads and checks the inventory
    if pool is not None:
        find_pool(session.cluster, pool)  # raises if there is none
    renewer = choose_renewer(session.cluster, in_place=in_place, reboot=reboot)
    if dry_run:
        require_cluster(session)
        steps = plan_roll(session, pool, renewer)
        name_kept_engines(run, renewer)
        for line in _consequences(session, steps, renewer):
            run.say(line)
        run.emit(document(session, steps, [], renewer), describe(steps))
    else:
        roll_cluster(run, session, file, pool, renewer)


def choose_renewer(cluster: Cluster, *, in_place: bool = False, reboot: bool = False) -> Renewer:
    """In place if the user wants it, and always for hosts that the inventory lists, because they cannot be replaced."""
    if in_place or cluster.by_hosts:
        return InPlace(explicit=in_place, reboot=reboot)
    if reboot:
        raise UsageError("--reboot needs --in-place: new machines have just booted", fix="add --in-place")
    return NEW_MACHINES


def roll_cluster(run: Run, session: Session, file: Path, pool: str | None, renewer: Renewer) -> None:
    """The sequence of `roll`. After a failure or an interruption, a new run renews the other machines."""
    run.need_consent()
    run.warn(file)
    run.resume_with("roll", file)
    with session.locked(f"roll {pool or ''}".strip(), run.lock_timeout):
        require_cluster(session)
        progress = Progress(run)
        complete_upgrades(run, session, progress, renewer)
        plan = make_plan(session)
        confirm_plan(run, plan)
        apply_stages(run, session, plan, progress, wait=True)
        steps, before = renew_outdated(run, session, progress, pool, renewer)
        status = wait_until_healthy(run, session, progress, wait=True)
        in_place = isinstance(renewer, InPlace)  # machines that an autoscaler has added meanwhile are no successors
        replaced = [] if in_place else find_successors(steps, before, status["nodes"], session.instances())
    result = document(session, steps, replaced, renewer)
    lines = [f"{entry['node']}: {entry['replaced']} was replaced by {entry['instance']}" for entry in replaced]
    lines += [f"{entry['node']}: upgraded {_versions(entry)}" for entry in result["upgraded"]]
    run.emit(result, "\n".join(lines) or describe(steps))


def _versions(upgraded: dict[str, str]) -> str:
    """The change of the engine. There is none if only other packages were newer, or the host was only rebooted."""
    old, new = upgraded["from"], upgraded["to"]
    return f"with engine {new}" if old == new else f"from engine {old} to {new}"


def complete_upgrades(run: Run, session: Session, progress: Progress, renewer: Renewer) -> None:
    """Complete the upgrades that an interrupted run has begun. The user has confirmed them then."""
    if isinstance(renewer, InPlace):
        with progress:
            progress.follow(renewer.complete(session, run.parallel), finish=True)


def name_kept_engines(run: Run, renewer: Renewer) -> None:
    """Say which engines stay as they are, because bootstrap did not install them."""
    if isinstance(renewer, InPlace) and renewer.kept:
        fix = "add --in-place or set `docker.version` to upgrade them"
        run.say(f"{', '.join(renewer.kept)}: these engines were there before bootstrap and stay as they are; {fix}")


def renew_outdated(
    run: Run, session: Session, progress: Progress, pool: str | None, renewer: Renewer
) -> tuple[list[Step], Sequence[Instance]]:
    """Show the steps, ask for confirmation, and renew the machines. Returns the steps and the machines before them."""
    steps, before = plan_roll(session, pool, renewer), session.instances()
    name_kept_engines(run, renewer)
    if not steps:
        return steps, before
    run.say(
        "\n".join([describe(steps), *_consequences(session, steps, renewer)]), level="info" if run.yes else "question"
    )
    if renewer is NEW_MACHINES:
        run.confirm("replace these machines? Their disks are deleted", kept="no machine was replaced")
    else:
        run.confirm(
            "upgrade these machines? Containers outside the swarm stop meanwhile", kept="no engine was upgraded"
        )
    with progress:
        progress.follow(roll(session, pool, parallel=run.parallel, renewer=renewer), finish=True)
        progress.follow(spread_after(session, "`roll`", pools={member.pool for step in steps for member in step}))
    return steps, before


def _consequences(session: Session, steps: Sequence[Step], renewer: Renewer) -> list[str]:
    """What happens to the data on the machines of the steps, and which services are interrupted."""
    names = {member.name for step in steps for member in step}
    nodes = [node for node in session.nodes() if node["hostname"] in names] if names else []
    volumes = session.describe_volumes(nodes, Fate.DELETED if renewer is NEW_MACHINES else Fate.STAYS)
    absences = [describe_absence(session, step) for step in steps]
    if renewer is not NEW_MACHINES:
        absences = [Absence(absence.nodes) for absence in absences]
    closed = list_closed_ports(session, [] if renewer is NEW_MACHINES else [node["hostname"] for node in nodes])
    return [*volumes, *list_interruptions(session, absences), *closed]


def document(
    session: Session, steps: Sequence[Step], replaced: Sequence[dict[str, Any]], renewer: Renewer
) -> dict[str, Any]:
    names = [[{"name": member.name, "why": member.why} for member in step] for step in steps]
    upgraded = renewer.upgraded if isinstance(renewer, InPlace) else []
    return {"cluster": session.cluster.name, "steps": names, "replaced": list(replaced), "upgraded": upgraded}


def describe(steps: Sequence[Step]) -> str:
    """One line for each step."""
    lines = (
        f"step {number}: {', '.join(map(str, step))}: {'; '.join(dict.fromkeys(member.why for member in step))}"
        for number, step in enumerate(steps, 1)
    )
    return "\n".join(lines) or "no machine is outdated"
