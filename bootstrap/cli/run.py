"""One run of the command line: global options, output, and confirmation prompts. Each command gets the one `Run` of the
process.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import sys
import time
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import click

from bootstrap import inventory
from bootstrap.cli.signals import Signals
from bootstrap.errors import BootstrapError, UsageError
from bootstrap.log_output import escape_controls, format_json, redact

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path
    from typing import TextIO

    from bootstrap.core.session import Session

# A command without its inventory: `bootstrap status`, `bootstrap up --adopt`, or `bootstrap logs FILE NODE`.
_INCOMPLETE = re.compile(r"(`bootstrap (?:local )?[a-z-]+)(?: FILE\b|(?=(?: --[a-z-]+)*`))")


def _open_session(path: Path, *, say: Callable[[str], None], **how: Any) -> Session:
    from bootstrap.core.session import open_session  # noqa: PLC0415 - it loads the libraries that read the inventory

    return open_session(path, say=say, **how)


@dataclass
class Run:
    """The global options, which are set while the command line is parsed, and the dependencies that tests replace.

    Other modules set some fields: options.py the global options and `given`, root.py `signals`, the live display
    `writer`, and console.py `leftovers` and `keeps_images`.
    """

    output: str = "table"
    quiet: bool = False
    verbose: int = 0
    yes: bool = False
    no_input: bool = False
    parallel: int = 8
    lock_timeout: float = 0.0
    log_format: str = "text"
    writer: Callable[[str], None] | None = None  # set while a live display uses the terminal
    given: Sequence[str] = ()  # the command's own options, to repeat them
    resume: str = ""  # the command that continues this run after an interruption
    leftovers: str = ""  # what a failure of this run leaves in a cloud, and how to delete it
    file: str = ""  # the inventory of this run, quoted for a shell
    keeps_images: bool = False  # the inventory has builds, and this run does not build them
    only: str = ""  # the stack that `--stack` has chosen
    signals: Signals = field(default_factory=Signals)
    open_session: Callable[..., Session] = _open_session
    clock: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
    terminal: bool | None = None  # None: detect it

    @property
    def json(self) -> bool:
        return self.output == "json"

    @property
    def interactive(self) -> bool:
        """Whether the run can ask questions."""
        if self.no_input:
            return False
        if self.terminal is not None:
            return self.terminal
        return sys.stdin.isatty() and sys.stderr.isatty()

    @property
    def _obstacle(self) -> str:
        """Why no question is possible."""
        return "--no-input is set" if self.no_input else "there is no terminal"

    def live(self) -> bool:
        """Return whether stderr can show a live display."""
        plain = self.quiet or self.verbose or self.log_format == "json" or os.environ.get("TERM") == "dumb"
        return not plain and sys.stderr.isatty()

    def colour(self, *, err: bool = False) -> bool:
        """Return whether to use colours on stdout, or with `err` on stderr."""
        stream = sys.stderr if err else sys.stdout
        return not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb" and stream.isatty()

    def open(
        self,
        path: Path,
        foreign: str | None = None,
        name: Path | None = None,
        disks: str | None = None,
        *,
        inherits: bool = False,
        given_up: Sequence[str] = (),
        only: str | None = None,
        is_repair: bool = False,
    ) -> Session:
        """Read the inventory and return a session for its cluster. Nothing is contacted yet.

        Raises InvalidInventory with all problems of the inventory. The arguments come from the command's options:

        - `foreign`: what to do with hosts of another swarm; `disks`: what to do with data disks that were kept.
        - `name`: the inventory's name in messages, if `path` is a draft of it.
        - `inherits` is `--inherit-backups`, `given_up` is `--give-up`, and `only` is `--stack`.
        - `is_repair`: ignore the problems of all stacks.
        """
        how = {
            "foreign": foreign,
            "name": name,
            "disks": disks,
            "inherits": inherits,
            "given_up": given_up,
            "only": only,
            "is_repair": is_repair,
        }
        session = self.open_session(path, say=self.say, **{key: value for key, value in how.items() if value})
        self.file = session.cluster.file
        self.keeps_images = session.cluster.has_builds
        self.only = only or ""
        return session

    def open_for_repair(self, path: Path, given_up: Sequence[str], stack: str = "") -> Session:
        """Like `open`, but succeed even if stacks lack their files or variables.

        In that case, the session is limited to `stack`, if one is given.
        """
        try:
            return self.open(path, given_up=given_up)
        except inventory.InvalidInventory:
            return self.open(path, given_up=given_up, only=stack, is_repair=True)

    def complete_commands(self, text: str) -> str:
        """Return the message with the inventory in its commands, so that they can be copied.

        Messages from the nodes lack the inventory, because the nodes do not know its name. If this run has `--stack`,
        suggested `up` commands get that option too, because a plain `up` would deploy or remove the other stacks.
        """
        text = complete_commands(text, self.file)
        if not self.only:
            return text
        # An `up` that ends here or continues with one of two options, unless the text says "without --stack".
        plain = rf"bootstrap up {re.escape(self.file)}(?= --give-up |(?: --no-build)?(?:`|$))(?!` without --stack)"
        return re.sub(plain, lambda match: f"{match[0]} --stack {self.only}", text, flags=re.MULTILINE)

    def warn(self, path: Path, name: Path | None = None) -> None:
        """Print the warnings and remarks about the inventory on stderr, with the file name `name` if `path` is a draft.

        Raises InvalidInventory if a stack cannot be deployed, or a site would be deployed without its snippet.
        """
        reading = inventory.read(path, only=self.only).for_deployment()
        if reading.errors:
            raise inventory.InvalidInventory(reading.errors, total=reading.total)
        for diagnostic in reading.diagnostics:
            shown = replace(diagnostic, file=str(name)) if name and diagnostic.file == str(path) else diagnostic
            self.say(str(shown), level=shown.severity, **asdict(shown))

    def resume_with(self, *words: object) -> None:
        """Set the command that continues this run after an interruption. The options of this run are added."""
        self.resume = shlex.join(["bootstrap", *map(str, words), *self.given])

    def emit(self, document: Any, text: str | Callable[[], str]) -> None:
        """Print the command's result on stdout: the document with `-o json`, else the text."""
        if self.json:
            self.put(format_json(document))
        else:
            if not isinstance(text, str):
                text = text()
            self.put(self.complete_commands(escape_controls(text)))

    def put(self, text: str | bytes, *, line: bool = True) -> None:
        """Print the text on stdout, with a newline if `line`. If that fails, the error names "stdout" as its file."""
        try:
            click.echo(text, nl=line, color=self.colour())
        except OSError as error:
            error.filename = "stdout"
            raise

    def say(self, text: str, *, level: str = "info", **facts: Any) -> None:
        """Print a message on stderr. `facts` are added to it with `--log-format json`.

        If stderr is closed or its disk is full, the run continues without messages.
        """
        if self.quiet and level in {"info", "remark", "warning"}:
            return
        text = self.line(text, level=level, **facts)
        try:
            if self.writer is not None:
                self.writer(text)
            else:
                click.echo(text, err=True, color=self.colour(err=True))
        except BlockingIOError:
            pass  # the reader is slow, and Python writes the rest with the next message
        except OSError:
            discard(sys.stderr)

    def line(self, text: str, *, level: str = "info", **facts: Any) -> str:
        """Return the text as a line for stderr, redacted, and as JSON with `--log-format json`."""
        text = self.complete_commands(redact(escape_controls(text)))
        if self.log_format != "json":
            return text
        now = datetime.now(UTC).isoformat(timespec="milliseconds")
        return json.dumps({"time": now, "level": level, "message": click.unstyle(text), **facts})

    def need_consent(self) -> None:
        """Raise UsageError if there is neither `--yes` nor a terminal. Called before anything is contacted."""
        if not self.yes and not self.interactive:
            raise UsageError(f"cannot ask for confirmation: {self._obstacle}", fix="add --yes to confirm in advance")

    def need_name(self, name: str, why: str, fix: str = "") -> None:
        """Raise an error if the user must confirm by typing the cluster's name, but cannot. `--yes` is not enough.

        `why` says why the name is needed, and `fix` is appended to the advice to add `--confirm`.
        """
        fix = f"add --confirm {name}{fix}"
        if self.yes:
            raise BootstrapError(f"{why}: --yes is not enough", where=name, fix=fix, code="protected")
        if not self.interactive:
            raise UsageError(f"{why}, and no question is possible: {self._obstacle}", where=name, fix=fix)

    def check_name(self, name: str, confirm: str | None) -> None:
        """Raise UsageError if `--confirm` names another cluster."""
        if confirm is not None and confirm != name:
            what = f"--confirm names '{confirm}', but the inventory describes the cluster '{name}'"
            raise UsageError(what, fix="check that this is the right inventory")

    def confirm(self, question: str, *, kept: str = "nothing was changed") -> None:
        """Ask for confirmation, unless `--yes` is given. "No" raises an error that says `kept`."""
        if self.yes:
            return
        self.need_consent()
        try:
            agreed = click.confirm(question, default=False, err=True)
        except click.Abort:
            self._raise_if_interrupted()
            agreed = False
        if not agreed:
            raise declined_error(kept)

    def confirm_by_name(self, name: str) -> None:
        """Ask the user to type the cluster's name."""
        try:
            typed = click.prompt(
                f"type the cluster's name ({name}) to confirm", default="", show_default=False, err=True
            )
        except click.Abort:
            self._raise_if_interrupted()
            raise declined_error() from None
        if typed != name:
            raise declined_error()

    def _raise_if_interrupted(self) -> None:
        """Raise if Ctrl-C has ended a question. Click reports the end of input alike, which counts as "no"."""
        if self.signals.received is not None:
            raise KeyboardInterrupt


def complete_commands(text: str, file: str) -> str:
    """Return the text with the inventory `file` in the commands that lack one."""
    if not file:
        return text
    return _INCOMPLETE.sub(lambda match: f"{match[1]} {file}", text)


def discard(stream: TextIO) -> None:
    """Discard what is written to the stream from now on, and what Python would write again when it exits."""
    with suppress(OSError):  # a test's stream is not a file
        os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


def declined_error(kept: str = "nothing was changed") -> BootstrapError:
    return BootstrapError(f"declined: {kept}", code="declined")
