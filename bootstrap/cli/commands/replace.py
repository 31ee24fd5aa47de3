"""`bootstrap replace`."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Any

import click

from bootstrap.cli.nodes import find_member_to_change, refuse_unknown
from bootstrap.cli.options import file_and, verb, words_argument
from bootstrap.cli.run import Run
from bootstrap.cli.show.progress import Progress
from bootstrap.core.operations.remove import Member, describe_removal
from bootstrap.core.operations.replace import replace
from bootstrap.core.operations.roll import keep_availability
from bootstrap.core.operations.successors import describe_absence, needs_successors
from bootstrap.core.operations.tasks import list_interruptions, spread_after
from bootstrap.core.session import Session


@verb(examples=["bootstrap replace prod.yml prod-web-1"])
@words_argument("NODE")
@click.pass_obj
def command(run: Run, words: tuple[str, ...]) -> None:
    """Replace a node with a new machine.

    Its tasks are moved, it leaves the swarm, and its machine is deleted. Before a working manager or a worker with tasks
    leaves, another machine joins. The command returns when the services run again, and spreads their tasks. An interrupted
    run prints the command that completes it.
    A host that the inventory lists (provider ssh) leaves the swarm and joins again.
    """
    file, word = file_and(words, "NODE")
    replace_member(run, file, word)


def replace_member(run: Run, file: Path, word: str) -> None:
    """The sequence of `replace`. After an interruption, a new run completes the replacement."""
    session = run.open(file)  # reads and checks the inventory
    run.need_consent()
    run.resume_with("replace", file, word)
    refuse_unknown(session, word)
    with session.locked(f"replace {word}", run.lock_timeout, word):
        member = find_member_to_change(session, word)
        events = replace(session, member, parallel=run.parallel)  # raises here if the node cannot be replaced now
        lines = [_consequence(session, member), *describe_removal(session, member)]
        enlarges, known = needs_successors(session, [member]), {machine.id for machine in session.instances()}
        absence = describe_absence(session, [member])
        lines += list_interruptions(session, [absence if member.manager else absence._replace(successors=enlarges)])
        run.say("\n".join(lines), level="info" if run.yes else "question")
        run.confirm("replace it?")
        if member.instance is not None:  # its IDs do not exist any more when it is deleted
            in_group = not session.provider.places and not (member.manager or enlarges)  # the group completes it
            run.resume_with(*(["up", file] if in_group else ["replace", file, member.name]))
        if not enlarges:  # else the successor takes the tasks before the node leaves
            keep_availability(session, (member,))
        with Progress(run) as progress:
            progress.follow(events, finish=True)
            progress.follow(spread_after(session, "`replace`", pools=[member.instance.pool] if member.instance else []))
        document = _document(session, member, known)
    successor = f", now {document['instance']}" if document["instance"] else ""
    run.emit(document, f"{member.name}: replaced{successor}")


def _consequence(session: Session, member: Member) -> str:
    if session.cluster.by_hosts:
        return f"{member.name}: leaves the swarm and joins it again; its engine and other data stay"
    if member.instance is None:
        return f"{member.name}: its machine is gone; a new machine replaces it"
    return f"{member.name}: its machine {member.instance.id} is deleted {member.disk_fate}; a new machine replaces it"


def _document(session: Session, member: Member, known: Collection[str]) -> dict[str, Any]:
    """`known` are the IDs of the machines before. One from the reserve is new, but not young."""
    machines = [machine for machine in session.instances() if machine.state != "terminating"]
    pool = member.instance.pool if member.instance else ""
    same_name = (machine for machine in machines if machine.hostname == member.name)
    own = (machine for machine in machines if machine.pool == pool)
    youngest = min(own, key=lambda machine: (machine.id in known, machine.age), default=None)
    new = next(same_name, youngest)  # a group gives its new machine another hostname
    instance = new.id if new else None
    nodes = session.status()["nodes"]
    return {
        "node": member.name,
        "id": next((node["id"] for node in nodes if node["instance"] == instance), None),
        "instance": instance,
        "replaced": member.instance.id if member.instance else None,
    }
