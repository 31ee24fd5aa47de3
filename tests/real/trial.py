"""Runs commands one after the other, and deletes the cluster that they created."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import click

from tests.support.pages import ROOT, blocks, set_up_shell

ATTEMPTS = 4  # to delete everything
GONE = "there is nothing to delete"
CHECKED = ("up", "scale", "rotate-tokens")  # after these commands the cluster must be healthy


@dataclass(frozen=True)
class Step:
    """A command with its output, exit code and duration in seconds."""

    command: str
    output: str
    code: int
    seconds: float


@dataclass
class Trial:
    """Creates and deletes the cluster `name`. `steps` has every command that was run."""

    name: str
    project: str = ""  # which `init` writes, whatever the other settings of the user say
    steps: list[Step] = field(default_factory=list)
    interrupted: bool = False
    deleted: bool = False
    _process: subprocess.Popen[str] | None = None  # the running command

    @property
    def file(self) -> Path:
        """The inventory. It stays if something could not be deleted."""
        return ROOT / f"{self.name}.yml"

    @property
    def succeeded(self) -> bool:
        """Whether every command succeeded and everything is deleted."""
        return self.deleted and not self.interrupted and not any(step.code for step in self.steps)

    def run(self, commands: Sequence[str]) -> None:
        """Run the commands until one fails, then delete everything in any case."""
        try:
            with _handled(self._interrupt):
                for command in _with_checks(commands, self.file.name):
                    if self.interrupted or self._step(command).code:
                        break
        finally:
            with _handled(_keep_deleting):
                self._delete()

    def _interrupt(self, *_: object) -> None:
        """Let the running command end after its current step, and start no other one."""
        self.interrupted = True
        if self._process is not None:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGINT)

    def _delete(self) -> None:
        """Repeat `down` until it finds nothing to delete."""
        self.deleted = not self.file.exists()  # without an inventory, nothing was created
        for _ in range(ATTEMPTS):
            if self.deleted:
                break
            self.deleted = GONE in self._step(f"bootstrap down {self.file.name} --yes --lock-timeout 5m").output
        if self.deleted:
            self.file.unlink(missing_ok=True)
        else:
            show(
                f"\nNOT EVERYTHING WAS DELETED. Run `bootstrap down {self.file.name}`, and check your account's console.\n"
            )

    def _step(self, command: str) -> Step:
        """Run one command and show its output. Ctrl-C does not reach it directly, since it has its own session."""
        show(f"\n$ {command}\n")
        began = time.monotonic()
        lines = []
        with subprocess.Popen(
            ["bash", "-eu", "-c", f"exec 2>&1\n{set_up_shell()}{command}"], cwd=ROOT, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, text=True, start_new_session=True,
            env={**os.environ, "CLOUDSDK_CORE_PROJECT": self.project} if self.project else None,
        ) as self._process:  # fmt: skip
            for line in self._process.stdout or ():
                lines.append(line)
                show(line)
        code = self._process.returncode
        self._process = None
        self.steps.append(Step(command, "".join(lines), code, time.monotonic() - began))
        return self.steps[-1]


def show(text: str) -> None:
    """Print the text, unless the terminal was closed: then the deletion continues without it."""
    with suppress(OSError):
        click.echo(text, nl=False)


def read_commands(page: Path, provider: str, name: str) -> list[str]:
    """The page's tested commands, for a cluster with this name."""
    commands = [
        command for block in blocks(page, "sh") if block.mark == f"test: {provider}" for command in block.commands
    ]
    return [command.replace("prod.yml", f"{name}.yml") for command in commands]


def _with_checks(commands: Sequence[str], file: str) -> Iterator[str]:
    """The commands, and a check of the cluster after those that change it. The audit trail is read before its deletion."""
    for command in commands:
        if command.startswith("bootstrap down"):
            yield f"bootstrap events {file}"  # with the times of each machine's boot
        yield command
        if re.match(rf"bootstrap ({'|'.join(CHECKED)})\b(?!.*--no-wait)", command):
            yield f"bootstrap status {file} --wait 10m"


@contextmanager
def _handled(handler: Callable[[int, Any], None]) -> Iterator[None]:
    """Use the handler for Ctrl-C, for SIGTERM, and if the terminal is closed."""
    before = {one: signal.signal(one, handler) for one in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)}
    try:
        yield
    finally:
        for one, previous in before.items():
            signal.signal(one, previous)


def _keep_deleting(*_: object) -> None:
    show("still deleting what was created; please wait\n")
