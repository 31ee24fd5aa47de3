"""The interface for running commands on a node.

Every provider implements `Runner`. The other protocols are optional abilities, which callers detect with `isinstance`.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import IO, Protocol, runtime_checkable

from bootstrap.errors import BootstrapError

SUDO = ("sudo", "-n", "-H", "--")  # runs a command as root without asking for a password
MAX_SHOWN_LENGTH = 120  # characters of a command in a message


class Terminal(Enum):
    """Whether a command on a node gets a terminal there. With `access: ssm`, PREFERRED has the effect of NONE."""

    NONE = auto()
    PREFERRED = auto()
    REQUIRED = auto()


@dataclass(frozen=True)
class Result:
    """Exit code and output of a command."""

    code: int
    stdout: str = ""
    stderr: str = ""


class CommandFailed(BootstrapError):  # noqa: N818 - the name is a statement
    """A command on a node failed. The message contains the last lines of its output."""

    def __init__(self, where: str, command: str, result: Result) -> None:
        tail = "\n".join((result.stderr or result.stdout).strip().splitlines()[-5:])
        super().__init__(f"`{command}` failed with exit code {result.code}: {tail}", where=where, code="command_failed")
        self.result = result
        self.tail = tail


class ConnectionLost(BootstrapError):  # noqa: N818 - the name is a statement
    """A connection that had worked is broken. With `may_have_run`, the command was already sent."""

    def __init__(self, what: str, *, where: str, fix: str, may_have_run: bool) -> None:
        super().__init__(what, where=where, fix=fix, code="unreachable")
        self.may_have_run = may_have_run


def format_command(argv: Sequence[str]) -> str:
    """Format a command for a message. Only the beginning of a long command, such as a script, is shown."""
    text = shlex.join(argv)
    return text if len(text) <= MAX_SHOWN_LENGTH else f"{text[:MAX_SHOWN_LENGTH].splitlines()[0]} …"


class Runner(Protocol):
    """Runs commands on one node. Secrets are passed on `stdin`, never as arguments or in the environment."""

    def run(self, argv: Sequence[str], *, stdin: str = "", timeout: float = 60.0) -> Result:
        """Run a command as root and return its result, whatever its exit code.

        Raises BootstrapError if the node cannot be reached or the command times out.
        """


@dataclass(frozen=True)
class Unreachable:
    """A runner whose commands all fail with this error."""

    error: BootstrapError

    def run(self, argv: Sequence[str], *, stdin: str = "", timeout: float = 60.0) -> Result:  # noqa: ARG002
        raise self.error


@runtime_checkable
class StartsBeforeInput(Protocol):
    """A runner that can start a command before its input is known."""

    def run_early(self, argv: Sequence[str], make_input: Callable[[], str], *, timeout: float = 60.0) -> Result:
        """Start the command, then call `make_input` for its stdin. The time limit begins after that.

        Errors are those of `run` and of `make_input`.
        """


@runtime_checkable
class Streams(Protocol):
    """A runner for input and output that do not fit into memory."""

    def stream(
        self, argv: Sequence[str], *, source: IO[bytes] | None, sink: IO[bytes] | None, timeout: float
    ) -> Result:
        """Like `run`. The command reads the pipe `source`, and writes to the pipe `sink`; the result has no stdout."""


@runtime_checkable
class KeepsHistory(Protocol):
    """A runner whose cloud keeps commands where others can read them."""

    def run_privately(self, argv: Sequence[str], *, stdin: str = "", timeout: float = 60.0) -> Result:
        """Like `run`, but the history gets no readable arguments."""


def run_for_user(runner: Runner, argv: Sequence[str], timeout: float) -> Result:
    """Run a command that the user has typed, whose arguments can contain secrets."""
    run = runner.run_privately if isinstance(runner, KeepsHistory) else runner.run
    return run(argv, timeout=timeout)


@runtime_checkable
class Stoppable(Protocol):
    """A runner whose command can be ended from another thread, even before it starts."""

    def stop(self) -> None:
        """End the command; `run` then returns or raises."""
