"""`bootstrap dump`."""

from __future__ import annotations

import errno
import io
import json
import os
import platform
import tarfile
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import click

from bootstrap import __version__
from bootstrap.cli.commands.logs import BOOT_LOGS, JOIN_LOGS, SCRIPT_OUTPUTS
from bootstrap.cli.options import file_argument, option, verb
from bootstrap.cli.run import Run
from bootstrap.cli.show import plan as plans
from bootstrap.cli.show.plan import plain
from bootstrap.core.dump_hooks import LIST_HOOKS, avoid_hook_output, drop_hook_failure
from bootstrap.core.dump_secrets import Redactor, hide_node_secrets, inventory_text, redactor
from bootstrap.core.new_file import new_file
from bootstrap.core.session import Session
from bootstrap.core.trail import read_trail
from bootstrap.errors import BootstrapError, UsageError
from bootstrap.providers.base import Instance
from bootstrap.remote.agent import AGENT_COMMAND
from bootstrap.remote.background import ask_all
from bootstrap.remote.script_output import hide_secrets
from bootstrap.shared.protocol.control import stored_form
from bootstrap.shared.protocol.names import AGENT_CONFIG
from bootstrap.shared.protocol.text import format_stamp

MAX_PART_LENGTH = 256 * 1024  # characters of one text; the end of a log matters most
COMMAND_TIMEOUT = 20.0  # seconds for one command on a node
MAX_PARALLEL_SOURCES = 4  # on one node
SOURCES = {
    **JOIN_LOGS,
    **BOOT_LOGS,
    "hooks": LIST_HOOKS,  # in place of their output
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


@verb(examples=["bootstrap dump prod.yml --to report.tar.gz"])
@file_argument()
@option(
    "--to",
    metavar="x.tar.gz",
    type=click.Path(path_type=Path, dir_okay=False, readable=False),
    help="Output file. Default: CLUSTER-dump-TIME.tar.gz in the current directory.",
)
@click.pass_obj
def command(run: Run, file: Path, to: Path | None) -> None:
    """Write a redacted archive for a bug report.

    It contains the inventory, plan, status, audit trail, doctor's results and the logs of every node. Tokens, keys and
    private values are removed. Machines that cannot be reached are listed.
    """
    session = replace(run.open(file), quotes_steps=False)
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
        """Add the parts about the cluster, and then those of each machine."""
        self.add("inventory.yml", inventory_text(path))
        self.add("versions.json", _json(versions(session)))
        for name, read in cluster_parts(session).items():
            self._try(name, read)
        try:
            instances, _ = session.known_instances()
        except Exception as error:  # noqa: BLE001 - same reason as in `_try`
            self.missing.append({"part": "nodes", "why": self.redact(_why(error))})
            return
        ask_all(lambda instance: self._node(session, instance), instances, parallel)

    def add(self, name: str, text: str) -> None:
        """Add a part. It is redacted before it is shortened, so the cut cannot leave half of a secret."""
        clean = self.redact(text)
        if len(clean) > MAX_PART_LENGTH:
            clean = f"[the beginning is omitted]\n{clean[-MAX_PART_LENGTH:]}"
        self.parts[name] = clean

    def write(self, target: Path, folder: str) -> None:
        """Write a tar.gz that only its owner can read. BootstrapError if the file exists or cannot be written."""
        index = {"missing": self.missing, "unreachable": self.unreachable, "parts": sorted(self.parts)}
        self.add("dump.json", _json(index))
        try:
            with new_file(target) as file, tarfile.open(fileobj=file, mode="w:gz") as archive:
                self._pack(archive, folder)
        except OSError as error:
            raise _unwritten(target, error) from error

    def _pack(self, archive: tarfile.TarFile, folder: str) -> None:
        for name, text in sorted(self.parts.items()):
            data = text.encode(errors="replace")
            entry = tarfile.TarInfo(f"{folder}/{name}")
            entry.size = len(data)
            entry.mtime = int(time.time())
            entry.mode = 0o644
            archive.addfile(entry, io.BytesIO(data))

    def _try(self, name: str, read: Callable[[], Any]) -> None:
        """Add the result of `read` as JSON, or record why it is missing."""
        try:
            self.add(name, _json(read()))
        except Exception as error:  # noqa: BLE001 - the bug that is being reported may be in here
            self.missing.append({"part": name, "why": self.redact(_why(error))})

    def _node(self, session: Session, instance: Instance) -> None:
        """Collect every source of one machine, or record that it does not respond."""
        sources: dict[str, str] = {}
        try:
            sources = read_sources(session, instance)
        except Exception as error:  # noqa: BLE001 - same reason as in `_try`
            self.unreachable.append({"node": instance.hostname, "why": self.redact(_why(error))})
        sources = drop_hook_failure(sources)
        for title in sources.keys() & SCRIPT_OUTPUTS:
            sources[title] = hide_secrets(sources[title], session.cluster)
        pool = session.cluster.pool(instance.pool)
        wanted = pool.docker_of(instance.hostname).daemon if pool else {}
        for title, text in hide_node_secrets(sources, wanted).items():
            self.add(f"nodes/{instance.hostname}/{title.replace(' ', '-')}.txt", text)


def read_sources(session: Session, instance: Instance) -> dict[str, str]:
    """Return the text of each source on a machine, by its title.

    A source that fails contains its error. BootstrapError if the machine does not run commands.
    """
    runner = session.provider.runner(instance)
    runner.run(["true"], timeout=COMMAND_TIMEOUT)

    def read(argv: Sequence[str]) -> str:
        try:
            result = runner.run(argv, timeout=COMMAND_TIMEOUT)
        except Exception as error:  # noqa: BLE001 - the bug that is being reported may be in here
            return f"{_why(error)}\n"
        if result.code:
            return f"{result.stdout}\n[exit code {result.code}] {result.stderr}"
        return result.stdout

    def read_all(sources: Mapping[str, Sequence[str]]) -> dict[str, str]:
        return dict(zip(sources, ask_all(read, sources.values(), MAX_PARALLEL_SOURCES), strict=True))

    # The others depend on these two, so they must not wait for a session behind commands that hang.
    texts = read_all({title: SOURCES[title] for title in ("agent-config", "hooks")})
    others = {title: argv for title, argv in SOURCES.items() if title not in texts}
    return texts | read_all(avoid_hook_output(others) if texts["hooks"] else others)


def cluster_parts(session: Session) -> Mapping[str, Callable[[], Any]]:
    """Return the function that reads each part about the whole cluster, by its file name."""

    def read_control() -> Any:
        control = session.provider.control()
        return plain(stored_form(control)) if control else None

    return {
        "status.json": session.status,
        "plan.json": lambda: plans.document(session.plan_with_previews(pulls=False)),
        "control.json": read_control,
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
    """Return the `key` of each part as a list such as `a, b`, for a line on stderr."""
    return ", ".join(sorted(part[key] for part in parts))
