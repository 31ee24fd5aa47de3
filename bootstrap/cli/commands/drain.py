"""`bootstrap drain`."""

from __future__ import annotations

import click

from bootstrap.cli.nodes import find_node, refuse_unknown
from bootstrap.cli.options import file_and, verb, words_argument
from bootstrap.cli.run import Run
from bootstrap.core.operations.tasks import list_interruptions
from bootstrap.errors import BootstrapError
from bootstrap.swarm.moves import Absence
from bootstrap.swarm.volumes import Fate


@verb(examples=["bootstrap drain prod.yml prod-web-1"])
@words_argument("NODE")
@click.pass_obj
def command(run: Run, words: tuple[str, ...]) -> None:
    """Move all tasks off a node and keep it drained.

    Each task is replaced as in an update of its service. The command waits until no task is left, for at most the pool's
    `timeouts.drain`. The node stays drained until `bootstrap undrain`. NODE is a hostname, an instance ID, or a node ID or its first characters.
    """
    file, word = file_and(words, "NODE")
    session = run.open(file)
    run.resume_with("drain", file, word)
    refuse_unknown(session, word)
    with session.locked(f"drain {word}", run.lock_timeout, word):
        node = find_node(session, word)
        pool = session.cluster.pool(str(node["pool"])) or session.cluster.managers
        undrain = f"`bootstrap undrain {session.cluster.file} {node['hostname']}`"
        for line in (*session.describe_volumes([node], Fate.STAYS), *list_interruptions(session, [Absence([node])])):
            run.say(line, level="warning")
        try:
            session.drain(node["id"], pool.timeouts.drain)
        except BootstrapError as error:
            if error.code in {"drain_timeout", "unconfirmed", "unreached"}:
                error.fix = f"{error.fix}; it stays drained until {undrain}"
            raise
    document = {"node": node["hostname"], "id": node["id"], "availability": "drain", "hold": True}
    run.emit(document, f"{node['hostname']}: drained, until {undrain}")
