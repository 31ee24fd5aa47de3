"""`bootstrap render`."""

from __future__ import annotations

from pathlib import Path

import click

from bootstrap.cli.options import file_argument, option, verb
from bootstrap.cli.run import Run
from bootstrap.core.lookup import find_pool
from bootstrap.core.operations.scripts import render_scripts
from bootstrap.inventory.providers import provider_named
from bootstrap.model.cluster import MANAGERS
from bootstrap.userdata import sent


@verb(examples=["bootstrap render prod.yml --pool web"])
@file_argument()
@option("--pool", metavar="NAME", default=MANAGERS, show_default=True, help="The pool whose user-data is printed.")
@option("--raw", is_flag=True, help="Print the bytes as sent to the cloud (compressed on aws).")
@click.pass_obj
def command(run: Run, file: Path, pool: str, raw: bool) -> None:
    """Print the user-data that machines boot with.

    The output is the managers' script, or the script of the pool that --pool names. It contains no secret. If the inventory
    sets no `docker.version`, the command asks the cluster which version it was created with.
    """
    session = run.open(file)
    find_pool(session.cluster, pool)  # raises if there is none
    scripts = render_scripts(session.cluster, session.provider, session.say)
    if run.json:
        run.emit({"cluster": session.cluster.name, "pool": pool, "user_data": scripts[pool]}, "")
    elif raw:
        run.put(sent(scripts[pool], provider_named(session.cluster.provider)), line=False)
    else:
        run.put(scripts[pool], line=not scripts[pool].endswith("\n"))
