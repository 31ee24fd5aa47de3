"""Run commands as root on a machine over ssh.

Input and long arguments are sent on stdin, so that they appear in no process list or log of sudo.
"""

from __future__ import annotations

import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import IO, TYPE_CHECKING

from bootstrap.errors import BootstrapError
from bootstrap.model.secret import Secret
from bootstrap.remote.connections import Connections
from bootstrap.remote.runner import CommandFailed, ConnectionLost, Result, format_command
from bootstrap.remote.shell import ANSWER_END, OUTPUT_START, command_line, encode_arguments
from bootstrap.remote.target import STEP_TIMEOUT, SshTarget

if TYPE_CHECKING:
    from bootstrap.remote.session import Outcome, Session

SUDO_RS_NEEDS_PASSWORD = "interactive authentication is required"  # noqa: S105 - a message
LINE_HANDLED = ord(".")  # the answer of a script that keeps running to a line that it has handled
ANSWER_TIMEOUT = 60.0  # seconds to wait for one of its answers
# Characters of arguments. Longer ones can be scripts or settings, and sudo logs its command line.
MAX_COMMAND_LINE = 200
KILL_DELAY = 10  # seconds after our own timeout at which the machine ends the command if the connection is lost
_UNLIMITED = ("", "")  # no input and no time limit for the script: the command then reads the channel itself


class RunningScript:
    """A script that keeps running on a machine, started by `SshRunner.hold`.

    `answer` is what it printed at its start. After that, it answers each line that it is sent with one byte:
    LINE_HANDLED, or any other byte if it could not handle the line.
    """

    def __init__(self, session: Session, answer: str) -> None:
        self.answer = answer
        self._session = session
        self._channel = session.channel
        # A machine that does not answer one thread must not stop another one from sending.
        self._sending = threading.Lock()
        self._receiving = threading.Lock()
        self._sent = deque[str]()  # the lines that have no answer yet
        self._refused = list[str]()  # the lines that the script could not handle

    @property
    def ended(self) -> bool:
        """Whether the script or the connection has ended, as far as this is known without sending anything."""
        return bool(self._channel.closed)

    def send(self, line: str = "") -> None:
        """Send a line without waiting. Raises OSError or EOFError if the script or the connection has ended."""
        with self._sending:
            self._sent.append(line)
            self._channel.sendall(f"{line}\n".encode())

    def wait(self, timeout: float = ANSWER_TIMEOUT) -> None:
        """Wait for the answers to all lines, each at most `timeout` seconds. Raises OSError or EOFError like `send`."""
        if not self._receiving.acquire(timeout=timeout):
            raise TimeoutError
        try:
            self._channel.settimeout(timeout)
            while self._sent:
                self._receive()
        finally:
            self._receiving.release()

    def take_refused(self) -> list[str]:
        """Return the lines that the script could not handle, as far as it has answered, and forget them."""
        if self._receiving.acquire(blocking=False):  # else another thread receives the answers
            try:
                while self._sent and self._channel.recv_ready():
                    self._receive()
            finally:
                self._receiving.release()
        return [self._refused.pop(0) for _ in range(len(self._refused))]

    def close(self) -> None:
        """Close the script's stdin, which ends it. This does not wait."""
        with suppress(OSError, EOFError):
            self._channel.shutdown_write()
        self._session.close()

    def _receive(self) -> None:
        """Read the next answers, and record the lines that they refuse."""
        if not (answers := self._channel.recv(len(self._sent))):
            raise EOFError
        lines = [self._sent.popleft() for _ in answers]
        self._refused += [line for line, answer in zip(lines, answers, strict=True) if answer != LINE_HANDLED]


class SudoPasswordError(BootstrapError):
    """The user's password for sudo is missing or wrong."""


class SshRunner:
    """Runs commands as root on one machine.

    `find` returns the machine's target when it is needed, and may raise BootstrapError. `sudo` says whether the login
    user needs sudo; None means unless the user is root. `password` is the user's password for sudo.
    """

    def __init__(
        self,
        connections: Connections,
        find: Callable[[], SshTarget],
        *,
        sudo: bool | None = None,
        password: Secret | None = None,
    ) -> None:
        self._password = password
        self._connections = connections
        self._find = find
        self._sudo = sudo
        self._session: Session | None = None
        self._stopped = False

    def stop(self) -> None:
        """End the running command, or the next one before it starts. Call this from another thread."""
        self._stopped = True
        if self._session is not None:
            self._session.close()

    def run(self, argv: Sequence[str], *, stdin: str = "", timeout: float = 60.0) -> Result:
        """Run a command as root and return its result, whatever its exit code. `stdin` must not contain NUL.

        Raises BootstrapError if the machine cannot be reached or the command times out.
        """
        target = self._find()
        arguments = [stdin, f"{timeout + KILL_DELAY:g}", *argv]
        on_stdin = bool(stdin) or sum(map(len, argv)) > MAX_COMMAND_LINE
        command = self._command_line(target, () if on_stdin else arguments)
        with self._connections.command_slot(target):
            session = self._open_stoppable(target, argv)
            until = time.monotonic() + timeout
            outcome = session.run(command, encode_arguments(arguments) if on_stdin else b"", timeout)
        return self._result(argv, target, outcome, _describe_timeout(timeout, until))

    def run_early(self, argv: Sequence[str], make_input: Callable[[], str], *, timeout: float = 60.0) -> Result:
        """Like `run`, but start the command before `make_input` returns its stdin.

        If the connection is lost, the command's input ends, and the command has to end by itself.
        """
        if self._password is not None:  # sudo would take the input for the password
            return self.run(argv, stdin=make_input(), timeout=timeout)
        target = self._find()
        with self._connections.command_slot(target), closing(self._open_stoppable(target, argv)) as session:
            starting = session.start(self._command_line(target, [*_UNLIMITED, *argv]), STEP_TIMEOUT)
            stdin = make_input()
            if starting.result().code == 0 and not session.channel.closed:
                until = time.monotonic() + timeout
                return self._result(
                    argv, target, session.finish(stdin.encode(), timeout), _describe_timeout(timeout, until)
                )
        return self.run(argv, stdin=stdin, timeout=timeout)  # the connection was lost before that

    def run_with_stdio(self, argv: Sequence[str]) -> int:
        """Run a command as root with this process's streams and without a time limit, as `ssh` does. Returns its exit code."""
        target = self._find()
        with closing(self._open_stoppable(target, argv)) as session:
            outcome = session.start(self._command_line(target, [*_UNLIMITED, *argv]), STEP_TIMEOUT).result()
            if outcome.code == 0:
                outcome = session.relay()
            result = self._result(argv, target, outcome, late="")
        sys.stderr.write(result.stderr)
        return result.code

    def stream(
        self, argv: Sequence[str], *, source: IO[bytes] | None, sink: IO[bytes] | None, timeout: float
    ) -> Result:
        """Like `run`, but the command reads the pipe `source` and writes to the pipe `sink`.

        If the connection is lost, the command's pipes are closed, and it has to end by itself.
        """
        target = self._find()
        with self._connections.command_slot(target), closing(self._open_stoppable(target, argv)) as session:
            outcome = session.start(self._command_line(target, [*_UNLIMITED, *argv]), STEP_TIMEOUT).result()
            until = time.monotonic() + timeout
            if outcome.code == 0:
                outcome = session.stream(source, sink, timeout)
        return self._result(argv, target, outcome, _describe_timeout(timeout, until))

    def hold(self, script: str, *arguments: str, timeout: float = STEP_TIMEOUT) -> RunningScript:
        """Start a shell script as root that keeps running, and return it after its first answer.

        The script ends that answer with ANSWER_END, and must end when its stdin is closed.
        """
        target = self._find()
        command = self._command_line(target, [*_UNLIMITED, "/bin/sh", "-c", script, "sh", *arguments])
        session = self._open_session(target)
        until = time.monotonic() + timeout
        outcome = session.run_until_answer(command, timeout)
        answer = outcome.stdout.partition(OUTPUT_START)[2]
        if answer.endswith(ANSWER_END):
            return RunningScript(session, answer.removesuffix(ANSWER_END).decode(errors="replace"))
        session.close()
        result = self._result([script], target, outcome, _describe_timeout(timeout, until))
        raise CommandFailed(str(target), format_command([script]), Result(result.code, "", result.stderr))

    def _needs_sudo(self, target: SshTarget) -> bool:
        return target.user != "root" if self._sudo is None else self._sudo

    def _command_line(self, target: SshTarget, arguments: Sequence[str]) -> str:
        return command_line(arguments, sudo=self._needs_sudo(target), password=bool(self._password))

    def _open_session(self, target: SshTarget) -> Session:
        return self._connections.open_session(target, self._password if self._needs_sudo(target) else None)

    def _open_stoppable(self, target: SshTarget, argv: Sequence[str]) -> Session:
        """Return a session that `stop` can end. Raises BootstrapError if it was already called."""
        session = self._open_session(target)
        self._session = session
        if self._stopped:
            session.close()
            raise self._interruption(argv, target)
        return session

    def _result(self, argv: Sequence[str], target: SshTarget, outcome: Outcome, late: str) -> Result:
        """Return the result, or raise the reason why there is none. `late` is from `_describe_timeout`."""
        if outcome.code < 0 or self._stopped:
            raise self._interruption(argv, target, late)
        greeting, started, stdout = outcome.stdout.partition(OUTPUT_START)
        stderr = outcome.stderr.decode(errors="replace")
        if not started:
            raise _sudo_error(target, stderr, greeting.decode(errors="replace"))
        return Result(outcome.code, stdout.decode(errors="replace"), stderr)

    def _interruption(self, argv: Sequence[str], target: SshTarget, late: str = "") -> BootstrapError:
        """Return the error for a command without an exit code."""
        command = f"`{format_command(argv)}`"
        fix = "check the machine with `bootstrap status`, then run the same command again"
        if self._stopped:
            return BootstrapError(f"{command} was stopped", where=str(target), fix=fix, code="stopped")
        if late:
            return BootstrapError(f"{command} {late}", where=str(target), fix=fix, code="timeout")
        what = f"{command} was interrupted: the ssh connection was lost"
        return ConnectionLost(what, where=str(target), fix=fix, may_have_run=True)


def _describe_timeout(timeout: float, until: float) -> str:
    """Return the text for a timeout if the monotonic time `until` has come; else ""."""
    return f"timed out after {timeout:g} s" if time.monotonic() >= until else ""


def _sudo_error(target: SshTarget, errors: str, output: str) -> BootstrapError:
    """Return the error for a login user that could not start a shell as root.

    The reason is the last line of stderr (`errors`), or else of stdout: cloud images print the right login name there
    if the user logs in as root.
    """
    lines = errors.strip().splitlines() or output.strip().splitlines() or ["the shell printed nothing"]
    reason = lines[-1].replace(SUDO_RS_NEEDS_PASSWORD, "a password is required")
    fix = f"allow '{target.user}' to use sudo without a terminal, or log in as root"
    if output.strip() and not errors.strip():
        fix = "set the right login name as `ssh.user` in the inventory"
    if "password" in reason or "authentication" in reason:
        fix = (
            "set `ssh.become.password` in the inventory (provider ssh), "
            f"or allow '{target.user}' to use sudo without a password"
        )
    if reason.startswith("Password change required"):  # sshd
        fix = f"log in once with `ssh {target.user}@{target.address}`, and change the password"
    if reason.startswith("Unmatched"):  # csh
        fix = f"give '{target.user}' another login shell on the host, for example with `chsh -s /bin/sh`"
    kind = SudoPasswordError if "password" in reason else BootstrapError
    return kind(f"'{target.user}' cannot become root: {reason}", where=str(target), fix=fix, code="not_root")
