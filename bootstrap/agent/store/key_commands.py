"""Run the user's commands that save and load the unlock key on `ssh` (`swarm.unlock_key`).

They run without a shell. The key passes only through stdin and stdout, never through a disk.
"""

from __future__ import annotations

import contextlib
import os
import re
import select
import signal
import time
from collections.abc import Mapping, Sequence
from typing import IO, TYPE_CHECKING, cast

from . import StoreUnavailable

if TYPE_CHECKING:
    import subprocess

COMMAND_TIMEOUT = 30.0  # seconds for one command
_POLL_INTERVAL = 0.05
_MAX_OUTPUT_BYTES = 1 << 16  # bytes of output that are read
_KEPT_KEYS = 5  # keys: a manager that was off while the key was rotated needs an earlier one
_KEY = re.compile(r"SWMKEY-\d+-[0-9A-Za-z+/=]+")
_ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root"}


class CommandFailed(StoreUnavailable):
    """A command of the user failed. Its `code` is "unlock_key"."""

    def __init__(self, name: str, why: str) -> None:
        super().__init__(f"the command for the unlock key failed: {why}", where=f"swarm.unlock_key.{name}")
        self.fix = "correct the command in the inventory, then run `bootstrap up` again"
        self.code = "unlock_key"


class KeyCommands:
    """`commands` is {"save": [WORD, …], "load": [WORD, …]}. All errors are CommandFailed."""

    def __init__(self, commands: Mapping[str, Sequence[str]]) -> None:
        self._commands = commands

    @property
    def place(self) -> str:
        """Identifies the place where `save` stores the key."""
        return "\0".join(self._commands["save"])

    def load(self) -> list[str]:
        """Return the stored keys, the newest first."""
        keys = _KEY.findall(self._run("load"))
        if not keys:
            raise CommandFailed("load", "it printed no unlock key")
        return list(dict.fromkeys(keys))

    def save(self, key: str) -> None:
        """Store the key in the first line, and the earlier keys in the lines after it. Checks that `load` prints it."""
        try:
            earlier = [other for other in self.load() if other != key]
        except CommandFailed:  # nothing is stored yet
            earlier = []
        kept = [key, *earlier][:_KEPT_KEYS]
        self._run("save", "".join(f"{line}\n" for line in kept))
        if key not in self.load():
            raise CommandFailed("load", "it does not print the key that `save` has just stored")

    def _run(self, name: str, text: str = "") -> str:
        """Run the command `save` or `load` with `text` on stdin, and return its output."""
        import subprocess

        try:
            process = subprocess.Popen(
                list(self._commands[name]),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                bufsize=0,
                env=_ENVIRONMENT,
                cwd="/",
                start_new_session=True,
            )
        except OSError as error:
            raise CommandFailed(name, f"it does not start: {error.strerror}") from None
        with process:
            output = _output_of(process, text, time.monotonic() + COMMAND_TIMEOUT)
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                raise CommandFailed(name, f"it did not end within {COMMAND_TIMEOUT:g} s, or printed too much")
        if process.returncode:
            lines = output.strip().splitlines()
            last = lines[-1] if lines else "it printed nothing"
            raise CommandFailed(name, f"it failed with exit code {process.returncode}: {last}")
        return output


def _output_of(process: subprocess.Popen[bytes], text: str, until: float) -> str:
    """Send `text`, and return the output once the command has ended, has printed too much, or it is `until`.

    The end of the pipe is not awaited, since a child that the command left behind may keep it open.
    """
    stdin = cast("IO[bytes]", process.stdin)
    stdout = cast("IO[bytes]", process.stdout)
    with contextlib.suppress(OSError):  # it does not read its input
        stdin.write(text.encode())
    stdin.close()
    output = b""
    closed = False
    poller = select.poll()  # unlike `select`, it accepts the file numbers of a manager with many connections
    poller.register(stdout, select.POLLIN)
    while time.monotonic() < until and len(output) <= _MAX_OUTPUT_BYTES:
        if not closed and poller.poll(1000 * _POLL_INTERVAL):
            part = os.read(stdout.fileno(), _MAX_OUTPUT_BYTES)
            output = output + part
            closed = not part
        elif process.poll() is not None:
            break
        elif closed:
            time.sleep(_POLL_INTERVAL)
    return output.decode("utf-8", "replace")
