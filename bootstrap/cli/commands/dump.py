"""`bootstrap dump`."""

from __future__ import annotations

import errno
import io
import json
import os
import platform
import tarfile
import time
from base64 import b64decode
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import click
from ruamel.yaml import YAML
from ruamel.yaml.error import YAMLError

from bootstrap import __version__
from bootstrap.agent.protocol.control import stored_form
from bootstrap.agent.protocol.names import AGENT_CONFIG
from bootstrap.agent.protocol.text import format_stamp
from bootstrap.cli.commands.logs import BOOT_LOGS, JOIN_LOGS
from bootstrap.cli.options import file_argument, option, verb
from bootstrap.cli.run import Run
from bootstrap.cli.show import plan as plans
from bootstrap.cli.show.plan import plain
from bootstrap.core.log_output import REDACTED, redact
from bootstrap.core.new_file import new_file
from bootstrap.core.session import Session
from bootstrap.core.trail import read_trail
from bootstrap.errors import BootstrapError, UsageError
from bootstrap.inventory.parse import yaml_reader
from bootstrap.inventory.redaction import SECRET
from bootstrap.inventory.source import Unreadable, read_inventory
from bootstrap.model.cluster import Cluster, Stack
from bootstrap.providers.base import Instance
from bootstrap.remote.agent import AGENT_COMMAND
from bootstrap.remote.background import ask_all

MAX_PART_LENGTH = 256 * 1024  # characters of one text; the end of a log matters most
COMMAND_TIMEOUT = 20.0  # seconds for one command on a node
SOURCES = {
    **JOIN_LOGS,
    **BOOT_LOGS,
    "agent-status": (*AGENT_COMMAND, "status", "--local", "--json"),
    "agent-config": ("cat", AGENT_CONFIG),
    "docker-info": ("docker", "info"),
    "docker-version": ("docker", "version"),
    "services": ("docker", "service", "ls"),
    "units": ("systemctl", "list-units", "--no-pager", "--all", "docker*", "bootstrap*", "containerd*"),
    "addresses": ("ip", "addr"),
    "disk": ("df", "-h"),
    "memory": ("free", "-m"),
    "kernel": ("dmesg", "--level=err,crit,alert,emerg"),
}
# Inventory keys whose values are secret.
PRIVATE_KEYS = frozenset({"env", "password", "secret", "token", "unlock_key", "registries", "proxy"})
PRIVATE_COMMANDS = ("dump", "load")  # of `backup.data`; a pool with such a name is not private
PRIVATE_SUFFIXES = ("password", "secret", "token")  # such as `splunk-token`, an option of a log driver
MIN_SECRET_LENGTH = 5  # characters: a shorter value would also match parts of ordinary words


@verb(examples=["bootstrap dump prod.yml --to report.tar.gz"])
@file_argument()
@option("--to", metavar="x.tar.gz", type=click.Path(path_type=Path, dir_okay=False, readable=False),
        help="Output file. Default: CLUSTER-dump-TIME.tar.gz in the current directory.")  # fmt: skip
@click.pass_obj
def command(run: Run, file: Path, to: Path | None) -> None:
    """Write a redacted archive for a bug report.

    It contains the inventory, plan, status, audit trail, doctor's results and the logs of every node. Tokens, keys and
    private values are removed. Machines that cannot be reached are listed.
    """
    session = run.open(file)
    name = f"{session.cluster.name}-dump-{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}"
    target = to or Path(f"{name}.tar.gz")
    if target.exists():
        raise UsageError("the file already exists", where=str(target), fix="choose another file with --to")
    if not os.access(target.parent, os.W_OK | os.X_OK):  # checked here because the logs of all nodes take a while
        raise _unwritten(target, PermissionError(errno.EACCES, "its directory does not exist or is not writable"))
    archive = Archive(redactor(session.cluster, file))
    archive.collect(session, file, parallel=run.parallel)
    archive.write(target, name)
    if archive.unreachable:
        run.say(f"cannot reach: {names(archive.unreachable, 'node')}", level="warning")
    if archive.missing:
        run.say(f"missing parts: {names(archive.missing, 'part')}", level="warning")
    document = {
        "file": str(target),
        "parts": len(archive.parts),
        "unreachable": archive.unreachable,
        "missing": archive.missing,
    }
    run.emit(document, f"{target}: {len(archive.parts)} files; review them before you send the archive")


@dataclass
class Archive:
    """The parts by their path in the archive, and lists of what is missing. Every text is redacted."""

    redact: Redactor
    parts: dict[str, str] = field(default_factory=dict)
    missing: list[dict[str, str]] = field(default_factory=list)
    unreachable: list[dict[str, str]] = field(default_factory=list)

    def collect(self, session: Session, path: Path, *, parallel: int) -> None:
        self.add("inventory.yml", inventory_text(path))
        self.add("versions.json", _json(versions(session)))
        for name, look in cluster_parts(session).items():
            self._try(name, look)
        try:
            instances, _ = session.known_instances()
        except Exception as error:  # noqa: BLE001 - same reason as in `_try`
            self.missing.append({"part": "nodes", "why": self.redact(_why(error))})
            return
        ask_all(lambda instance: self._node(session, instance), instances, parallel)

    def add(self, name: str, text: str) -> None:
        """Add a part. It is redacted before it is shortened, so the cut cannot leave half of a secret."""
        clean = self.redact(text)
        self.parts[name] = (
            clean if len(clean) <= MAX_PART_LENGTH else f"[the beginning is omitted]\n{clean[-MAX_PART_LENGTH:]}"
        )

    def write(self, target: Path, folder: str) -> None:
        """Write a tar.gz that only its owner can read. BootstrapError if the file exists or cannot be written."""
        self.add(
            "dump.json", _json({"missing": self.missing, "unreachable": self.unreachable, "parts": sorted(self.parts)})
        )
        try:
            with new_file(target) as file, tarfile.open(fileobj=file, mode="w:gz") as archive:
                self._pack(archive, folder)
        except OSError as error:
            raise _unwritten(target, error) from error

    def _pack(self, archive: tarfile.TarFile, folder: str) -> None:
        for name, text in sorted(self.parts.items()):
            data = text.encode(errors="replace")
            entry = tarfile.TarInfo(f"{folder}/{name}")
            entry.size, entry.mtime, entry.mode = len(data), int(time.time()), 0o644
            archive.addfile(entry, io.BytesIO(data))

    def _try(self, name: str, look: Callable[[], Any]) -> None:
        try:
            self.add(name, _json(look()))
        except Exception as error:  # noqa: BLE001 - the bug that is being reported may be in here
            self.missing.append({"part": name, "why": self.redact(_why(error))})

    def _node(self, session: Session, instance: Instance) -> None:
        """Collect every source of one machine until it stops responding."""
        try:
            for title, text in read_sources(session, instance):
                self.add(f"nodes/{instance.hostname}/{title.replace(' ', '-')}.txt", text)
        except Exception as error:  # noqa: BLE001 - same reason as in `_try`
            self.unreachable.append({"node": instance.hostname, "why": self.redact(_why(error))})


def read_sources(session: Session, instance: Instance) -> Iterator[tuple[str, str]]:
    """(title, text) of each source on a machine.

    A source that fails contains its error. BootstrapError if the machine does not run commands.
    """
    runner = session.provider.runner(instance)
    runner.run(["true"], timeout=COMMAND_TIMEOUT)
    for title, argv in SOURCES.items():
        try:
            result = runner.run(argv, timeout=COMMAND_TIMEOUT)
        except BootstrapError as error:
            yield title, f"{error}\n"
            continue
        yield title, result.stdout + (f"\n[exit code {result.code}] {result.stderr}" if result.code else "")


def cluster_parts(session: Session) -> Mapping[str, Callable[[], Any]]:
    return {
        "status.json": session.status,
        "plan.json": lambda: plans.document(session.plan_with_previews()),
        "control.json": lambda: plain((control := session.provider.control()) and stored_form(control)),
        "events.json": lambda: plain(read_trail(session.provider)),
        "instances.json": lambda: plain(session.known_instances()[0]),
        "doctor.json": lambda: {"checks": [finding.as_json() for finding in session.examine()]},
    }


def versions(session: Session) -> dict[str, Any]:
    return {
        "bootstrap": __version__,
        "provider": session.cluster.provider,
        "python": platform.python_version(),
        "machine": f"{os.uname().sysname} {os.uname().release} {os.uname().machine}",
        "time": format_stamp(time.time()),
    }


def _why(error: Exception) -> str:
    return str(error) if isinstance(error, BootstrapError) else f"{type(error).__name__}: {error}"


def _unwritten(target: Path, error: OSError) -> BootstrapError:
    fix = "choose another file with --to"
    return BootstrapError(
        f"cannot write the archive: {error.strerror}", where=str(target), fix=fix, code="cannot_write"
    )


def _json(value: Any) -> str:
    return json.dumps(value, indent=2, ensure_ascii=False) + "\n"


def names(parts: Sequence[Mapping[str, str]], key: str) -> str:
    """`a, b`, for a line on stderr."""
    return ", ".join(sorted(part[key] for part in parts))


class Redactor:
    """Removes the given values, and everything that looks like a secret."""

    def __init__(self, values: Iterable[str]) -> None:
        self._values = sorted({value for value in values if len(value) >= MIN_SECRET_LENGTH}, key=len, reverse=True)

    def __call__(self, text: str) -> str:
        """The text with secrets replaced by REDACTED."""
        for value in self._values:
            text = text.replace(value, REDACTED)
        return SECRET.sub(REDACTED, redact(text))  # in this order: only `redact` finds the end of a private key


def redactor(cluster: Cluster, path: Path) -> Redactor:
    """A Redactor for the secret values of this inventory, both as written and as filled in from the environment."""
    filled = [value for stack in cluster.stacks for value in _filled(stack)]
    return Redactor([*filled, *private_values(_read(path))])


def _filled(stack: Stack) -> Iterator[str]:
    """The values of the stack's variables, env files and secrets."""
    yield from (*stack.env.values(), *stack.derived.values())
    for _, text in stack.beside:
        yield from (line.partition("=")[2] for line in text.reveal().splitlines())
    for file in stack.objects:
        if file.kind == "secrets":
            yield b64decode(file.data.reveal()).decode(errors="replace").strip()


def inventory_text(path: Path) -> str:
    """The inventory without secret values and comments, or the reason why it cannot be read."""
    raw = _read(path)
    if raw is None:
        return "the inventory is not valid YAML\n"
    target = io.StringIO()
    YAML(typ="safe").dump(_hidden(raw), target)
    return target.getvalue()


def private_values(raw: Any) -> Iterator[str]:
    """Every value below a secret key."""
    if isinstance(raw, Mapping):
        for key, value in raw.items():
            yield from _scalars(value) if _is_private(key, raw) else private_values(value)
    elif isinstance(raw, list):
        for item in raw:
            yield from private_values(item)


def _is_private(key: object, parent: Mapping[Any, Any]) -> bool:
    if key in PRIVATE_COMMANDS:
        return all(isinstance(parent.get(command), str) for command in PRIVATE_COMMANDS)
    return key in PRIVATE_KEYS or str(key).lower().endswith(PRIVATE_SUFFIXES)


def _hidden(raw: Any, *, private: bool = False) -> Any:
    if isinstance(raw, Mapping):
        return {key: _hidden(value, private=private or _is_private(key, raw)) for key, value in raw.items()}
    if isinstance(raw, list):
        return [_hidden(item, private=private) for item in raw]
    return REDACTED if private else raw


def _scalars(raw: Any) -> Iterator[str]:
    if isinstance(raw, Mapping):
        raw = list(raw.values())
    if isinstance(raw, list):
        for item in raw:
            yield from _scalars(item)
    elif raw is not None and not isinstance(raw, bool):
        yield str(raw)


def _read(path: Path) -> Any:
    try:
        return yaml_reader().load(read_inventory(path)[0])
    except (Unreadable, YAMLError):
        return None
