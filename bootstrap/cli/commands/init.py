"""`bootstrap init`."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import click

from bootstrap import inventory
from bootstrap.cli.options import FILE_DEFAULT, file_argument, option, verb
from bootstrap.cli.run import Run
from bootstrap.errors import BootstrapError, UsageError
from bootstrap.inventory.providers import NAMES
from bootstrap.inventory.values import parse_scalar, yaml_1_1_type

CLUSTER_NAME = re.compile(r"[a-z]([a-z0-9-]{0,30}[a-z0-9])?")  # the same rule as in the inventory


@verb(examples=["bootstrap init --provider aws prod.yml"])
@file_argument()
@option(
    "--provider", type=click.Choice(NAMES), default="local", show_default=True, help="The provider of the machines."
)
@click.pass_obj
def command(run: Run, file: Path, provider: str) -> None:
    """Write a starter inventory.

    The file is valid as written, and its comments show further settings. The cluster is named after the file: `prod.yml`
    describes the cluster `prod`. An existing file is never overwritten.
    """
    if str(file) == "-":
        raise UsageError("cannot write the inventory to stdout", where="-", fix="give a file name, such as prod.yml")
    text = _named(inventory.starter(provider), file.stem)
    try:
        _write(file, text)
    except FileExistsError:
        fix = "choose another name, or move the file"
        raise BootstrapError("the file already exists", where=str(file), fix=fix, code="exists") from None
    except OSError as error:
        reason = error.strerror or str(error)
        raise BootstrapError(f"cannot write: {reason}", where=str(file), fix="check the path", code="E001") from None
    run.emit(
        {"file": str(file), "provider": provider},
        f"wrote {file}; check its settings; next: bootstrap up {shlex.quote(str(file))}",
    )


def _write(file: Path, text: str) -> None:
    """Write a new file. If the disk is full, no incomplete one is left that would block the next attempt."""
    with file.open("x", encoding="utf-8") as new:
        try:
            new.write(text)
            new.flush()
        except OSError:
            file.unlink()
            raise


def _named(text: str, name: str) -> str:
    """The starter inventory with this cluster name, if it is a valid one. Otherwise two people could share a cluster by
    accident.
    """
    if not CLUSTER_NAME.fullmatch(name) or name == FILE_DEFAULT.removesuffix(".yml"):
        return text
    is_text = parse_scalar(name) == name and yaml_1_1_type(name) is None  # YAML reads `no` as a boolean
    written = name if is_text else f'"{name}"'
    return re.sub(r"^cluster: \S+", f"cluster: {written}", text, count=1, flags=re.MULTILINE)
