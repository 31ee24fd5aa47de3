"""Run one command in a channel of an ssh connection.

Commands without input run through fabric. All others use paramiko's channel directly, because fabric would send their
input one byte at a time.
"""

from __future__ import annotations

import os
import re
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import closing, suppress
from functools import partial
from typing import IO, NamedTuple, TextIO

import fabric
import paramiko
from invoke.exceptions import ThreadException

from bootstrap.model.secret import Secret
from bootstrap.remote.background import in_background
from bootstrap.remote.shell import ANSWER_END, OUTPUT_START

CONNECTION_ERRORS = (paramiko.SSHException, OSError, EOFError)
READ_SIZE = 1 << 16  # bytes
CLOSED_CHECK_INTERVAL = 1.0  # seconds
# Our prompt for sudo's password is the byte \x05.
# sudo-rs prints its name before our prompt, and PAM's prompt and a line end after it: `[sudo: \x05] Password: \n`.
OUR_PROMPT = re.compile(rb"(?:\[sudo[^\]\n]*)?\x05(?:\][^\n:]*: ?\n?)?")
# PAM modules of directory services have prompts of their own: `Password for jane@CORP.EXAMPLE: `.
ANY_PROMPT = re.compile(rb"\x05|^[^\n]*pass(?:word|phrase|code)[^\n]*: ?\Z", re.IGNORECASE | re.MULTILINE)


class Outcome(NamedTuple):
    """How a command ended. The code is negative if it was interrupted.

    `stdout` begins with the login shell's greeting, and then has OUTPUT_START if sudo has succeeded.
    """

    code: int = -1
    stdout: bytes = b""
    stderr: bytes = b""


class Session:
    """A channel for one command. With a `password`, sudo's prompt is answered. Timeouts are in seconds.

    It is used once: with `run`, with `run_until_answer`, or with `start` followed by `finish`, `relay` or `stream`. A
    timeout or a lost connection raises nothing: the `Outcome` then has the code -1.
    """

    def __init__(self, connection: fabric.Connection, channel: paramiko.Channel, password: Secret | None) -> None:
        self.channel = channel
        self._connection = connection
        self._password = password

    def run(self, command: str, stdin: bytes, timeout: float) -> Outcome:
        """Run a command and close the session. The command's stdin stays open until then."""

        def run_with_input() -> Outcome:
            _execute(self.channel, command)
            return self._communicate(stdin, close_stdin=False)

        with closing(self):
            if stdin or self._password:
                return self._run_with_timeout(timeout, run_with_input)
            return self._run_with_timeout(timeout, partial(self._run_with_fabric, command))

    def start(self, command: str, timeout: float) -> Future[Outcome]:
        """Start a command for `finish` in the background. The code is 0 once the machine has accepted it."""

        def execute() -> Outcome:
            _execute(self.channel, command)
            return Outcome(0)

        return in_background(partial(self._run_with_timeout, timeout, execute), "ssh-start")

    def finish(self, stdin: bytes, timeout: float) -> Outcome:
        """Send the whole input of the started command, and wait for its end."""
        return self._run_with_timeout(timeout, partial(self._communicate, stdin, close_stdin=True))

    def relay(self) -> Outcome:
        """Connect the started command to this process's streams until it ends.

        The outcome has only what was not printed, such as the greeting. With a password, stderr is printed too.
        """
        started = threading.Event()
        stderr = in_background(partial(self._read_stderr, started, partial(_print, sys.stderr)), "ssh-errors")
        greeting, mark, first = self._read_until(OUTPUT_START).partition(OUTPUT_START)
        started.set()
        if mark:
            in_background(self._send_stdin, "ssh-input")
        _print(sys.stdout, first)
        while part := self.channel.recv(READ_SIZE):
            _print(sys.stdout, part)
        return Outcome(self.channel.recv_exit_status(), greeting + mark, stderr.result())

    def stream(self, source: IO[bytes] | None, sink: IO[bytes] | None, timeout: float) -> Outcome:
        """Connect the started command to these pipes until it ends."""
        return self._run_with_timeout(timeout, partial(self._stream, source, sink))

    def _stream(self, source: IO[bytes] | None, sink: IO[bytes] | None) -> Outcome:
        started = threading.Event()
        stderr = in_background(partial(self._read_stderr, started), "ssh-errors")
        greeting, mark, first = self._read_until(OUTPUT_START).partition(OUTPUT_START)
        started.set()
        sending = in_background(partial(self._send_all, source if mark else None), "ssh-input")
        if sink:
            sink.write(first)
        while part := self.channel.recv(READ_SIZE):
            if sink:
                sink.write(part)
        outcome = Outcome(self.channel.recv_exit_status(), greeting + mark, stderr.result())
        self.close()
        wait([sending], CLOSED_CHECK_INTERVAL)  # the caller closes `source` next
        return outcome

    def _send_all(self, source: IO[bytes] | None) -> None:
        """Copy `source` to the command, then close the command's stdin."""
        with suppress(*CONNECTION_ERRORS, ValueError):  # the command has ended, and `source` may be closed
            while source and (part := source.read(READ_SIZE)):
                self.channel.sendall(part)
        self._send(b"", close_stdin=True)

    def run_until_answer(self, command: str, timeout: float) -> Outcome:
        """Run a script until it has printed ANSWER_END, or has ended."""
        return self._run_with_timeout(timeout, partial(self._read_answer, command))

    def close(self) -> None:
        """Close the channel, which interrupts the command. Any thread may call this."""
        close_channel(self.channel)

    def _run_with_timeout(self, timeout: float, step: Callable[[], Outcome]) -> Outcome:
        """Return the outcome of a step. The session is closed if the step fails or times out."""
        expired = threading.Event()

        def expire() -> None:
            expired.set()
            self.close()

        timer = threading.Timer(timeout, expire)
        timer.daemon = True  # fabric's own timer would delay the end of the process
        timer.start()
        try:
            outcome = step()
        except BaseException as error:
            self.close()
            if isinstance(error, (*CONNECTION_ERRORS, ThreadException)):
                return Outcome()
            raise
        finally:
            timer.cancel()
        return Outcome() if expired.is_set() else outcome

    def _run_with_fabric(self, command: str) -> Outcome:
        # fabric decodes each read by itself, which would break characters of UTF-8. Latin-1 keeps the bytes.
        runner = _ChannelRunner(self._connection, self.channel)
        result = runner.run(command, in_stream=False, hide=True, warn=True, encoding="latin-1")
        return Outcome(result.exited, result.stdout.encode("latin-1"), result.stderr.encode("latin-1"))

    def _communicate(self, stdin: bytes, *, close_stdin: bool) -> Outcome:
        """Send the input, and return the outcome of the started command.

        Input, output and errors are handled in parallel, because one full pipe would block the command.
        """
        started = threading.Event()
        stderr = in_background(partial(self._read_stderr, started), "ssh-errors")
        stdout = self._read_until(OUTPUT_START) if self._password else b""  # else sudo could read input as the password
        started.set()
        in_background(partial(self._send, stdin, close_stdin=close_stdin), "ssh-input")
        stdout += self.channel.makefile("rb").read()
        return Outcome(self.channel.recv_exit_status(), stdout, stderr.result())

    def _read_answer(self, command: str) -> Outcome:
        """Start a script and read up to ANSWER_END. The code is 0 if it has answered, and else its exit code."""
        _execute(self.channel, command)
        started = threading.Event()
        stderr = in_background(partial(self._read_stderr, started), "ssh-errors")
        stdout = self._read_until(OUTPUT_START)
        started.set()
        if ANSWER_END not in stdout.partition(OUTPUT_START)[2]:
            stdout += self._read_until(ANSWER_END)
        if stdout.endswith(ANSWER_END):
            return Outcome(0, stdout)
        return Outcome(self.channel.recv_exit_status(), stdout, stderr.result())

    def _read_until(self, mark: bytes) -> bytes:
        """Read stdout until it contains `mark` or ends."""
        stdout = b""
        while mark not in stdout and (part := self.channel.recv(READ_SIZE)):
            stdout += part
        return stdout

    def _read_stderr(self, started: threading.Event, show: Callable[[bytes], None] | None = None) -> bytes:
        """Read stderr to its end, answer sudo's password prompt, and return the text without the prompts.

        sudo gets the password once. If it asks again, the password was wrong, and its input is closed. The caller sets
        `started` when the command itself runs; from then on, no output is taken for a prompt. If the session has a
        password, that later output goes to `show`, if given, instead of being returned.
        """
        if self._password is None:
            return bytes(self.channel.makefile_stderr("rb").read())
        stderr = b""
        answered = 0  # the length of stderr at the last answer
        while part := self.channel.recv_stderr(READ_SIZE):
            stderr += part
            if not started.is_set() and ANY_PROMPT.search(stderr, answered):
                if answered:
                    self._send(b"", close_stdin=True)
                else:
                    self._send(f"{self._password.reveal()}\n".encode(), close_stdin=False)
                answered = len(stderr)
            elif show and started.is_set():
                with suppress(OSError):  # the command would block if its stderr were not read
                    show(OUR_PROMPT.sub(b"", stderr))
                stderr = b""
        return OUR_PROMPT.sub(b"", stderr)

    def _send_stdin(self) -> None:
        """Copy this process's stdin to the command.

        It reads the descriptor: a thread that waits in `sys.stdin` would abort Python's exit.
        """
        with suppress(OSError):  # the command has ended, or --no-input has replaced stdin
            while sys.stdin and (part := os.read(sys.stdin.fileno(), READ_SIZE)):
                self.channel.sendall(part)
        self._send(b"", close_stdin=True)

    def _send(self, data: bytes, *, close_stdin: bool) -> None:
        with suppress(OSError):  # the command has ended without reading its input
            self.channel.sendall(data)
            if close_stdin:
                self.channel.shutdown_write()


class _ChannelRunner(fabric.Remote):  # type: ignore[misc] # it has no types
    """fabric's runner in a channel that is already open, so that another thread can close it at any time."""

    read_chunk_size = READ_SIZE

    def __init__(self, connection: fabric.Connection, channel: paramiko.Channel) -> None:
        super().__init__(connection)
        self.channel = channel

    def start(self, command: str, *_: object) -> None:
        _execute(self.channel, command)

    def wait(self) -> None:
        """End the command at Ctrl-C. Otherwise fabric would wait for the end of its output."""
        try:
            self.channel.recv_exit_status()
        except BaseException:
            self.stop()
            raise

    def respond(self, _: list[str]) -> None:
        """Answer no prompts. fabric would copy the whole output after each read, which takes minutes for a backup."""

    def stop(self) -> None:
        close_channel(self.channel)


def _print(stream: TextIO, data: bytes) -> None:
    stream.buffer.write(data)
    stream.buffer.flush()


def _execute(channel: paramiko.Channel, command: str) -> None:
    """Start a command. paramiko would wait for ever if the connection is lost just before it sends the request."""
    started = in_background(partial(channel.exec_command, command), "ssh-exec")
    while not wait([started], CLOSED_CHECK_INTERVAL).done:
        if channel.closed and not wait([started], CLOSED_CHECK_INTERVAL).done:
            raise EOFError
    started.result()


def close_channel(channel: paramiko.Channel) -> None:
    """Close a channel, also if its connection is lost or is being closed by another thread."""
    with suppress(*CONNECTION_ERRORS):
        channel.close()
