"""The live display of a run: each change with its time, and the steps of each machine's first boot."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from types import TracebackType
from typing import Self

from rich.console import Console, Group, RenderableType
from rich.live import Live as Display
from rich.spinner import Spinner
from rich.table import Table
from rich.text import Text

from bootstrap.cli.run import Run
from bootstrap.cli.show.lines import STOPPING, as_line, resource_name
from bootstrap.core.events import ChangeDone, ChangeFailed, ChangeSkipped, ChangeStarted, NodeProgress, Shown
from bootstrap.log_output import redirect_log
from bootstrap.model.resource import Change

STEPS = ("boot", "engine", "joining", "joined")
IN_SERVICE = frozenset({"active", "pause", "drain"})  # availability of a node that is in service
MAX_ROWS = 16  # rows of each part; the others are counted
REFRESH_INTERVAL = 0.125  # seconds
MARKS = {ChangeDone: ("  ok ", "green"), ChangeFailed: ("  !! ", "red"), ChangeSkipped: ("  -- ", "yellow")}


@dataclass
class Machine:
    """The steps that a machine reached, each with seconds since the run started."""

    steps: dict[str, float] = field(default_factory=dict)

    @property
    def in_service(self) -> bool:
        return bool(IN_SERVICE & self.steps.keys())


class _Screen:
    """A live display with lines printed above it.

    Drawing and printing share a lock. Otherwise the display could be drawn between measuring and erasing the old one, and
    finished lines would be erased. rich's own thread has no public lock, so this class has another thread.
    """

    def __init__(self, console: Console, picture: Callable[[], RenderableType]) -> None:
        self._display = Display(
            console=console,
            get_renderable=picture,
            auto_refresh=False,
            transient=True,
            redirect_stdout=False,  # stdout is for results
            redirect_stderr=False,
        )
        self._lock = threading.RLock()
        self._stopped = threading.Event()

    def start(self) -> None:
        self._display.start()
        threading.Thread(target=self._draw, daemon=True).start()

    def stop(self) -> None:
        with self._lock:
            self._stopped.set()
            self._display.stop()

    def above(self, line: RenderableType) -> None:
        """Print the line above the display and draw the display again."""
        with self._lock:
            self._display.console.print(line)

    def _draw(self) -> None:
        while not self._stopped.wait(REFRESH_INTERVAL):
            with self._lock:
                if not self._stopped.is_set():
                    self._display.refresh()


class Live:
    """Shows events on a terminal. Finished changes scroll up; running ones stay at the bottom with their time."""

    def __init__(self, run: Run, console: Console | None = None, clock: Callable[[], float] | None = None) -> None:
        self._clock = clock or run.clock
        colour = run.colour(err=True)
        self._console = console or Console(stderr=True, no_color=not colour, highlight=False, file=sys.stderr)
        self._run = run
        self._began = self._clock()
        self._running: dict[str, tuple[Change, float]] = {}
        self._machines: dict[str, Machine] = {}
        self._stopping = False
        self._spinner = Spinner("line")
        self._screen = self._new_screen()

    def _new_screen(self) -> _Screen:
        """Return a new display for each time this is entered. A used one would first erase its last lines again."""
        return _Screen(self._console, self._picture)

    def __enter__(self) -> Self:
        self._screen = self._new_screen()
        self._run.writer = self._write
        redirect_log(self._write)
        self._screen.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._screen.stop()
        self._run.writer = None
        redirect_log(None)
        if error is not None:
            self.finish()

    def finish(self) -> None:
        if self._machines:
            self._console.print(self._nodes())

    def show(self, event: Shown) -> None:
        """Add the event to the display. Finished changes are printed above it."""
        match event:
            case ChangeStarted():
                self._running[event.change.resource.key] = (event.change, self._clock())
            case ChangeDone() | ChangeFailed() | ChangeSkipped():
                self._running.pop(event.change.resource.key, None)
                mark, colour = MARKS[type(event)]
                self._screen.above(Text(mark, style=colour) + Text(self._line(event), style="default"))
            case NodeProgress():
                self._machines.setdefault(event.hostname, Machine()).steps[event.step] = event.elapsed
            case _:
                self._screen.above(Text(self._line(event)))  # as Text, so that brackets are not markup

    def _line(self, event: Shown) -> str:
        """Return the same line as without the live display: redacted, and with complete commands."""
        return self._run.line(as_line(event))

    def stopping(self) -> None:
        """Show the message at the next refresh."""
        self._stopping = True

    def _write(self, text: str) -> None:
        self._screen.above(Text.from_ansi(text))

    def _picture(self) -> RenderableType:
        """Return the display of everything that is still running. A separate thread draws it, so it reads copies."""
        parts: list[RenderableType] = [*self._changes()]
        if self._machines:
            parts.append(self._nodes())
        self._spinner.update(text=Text(f"{self._clock() - self._began:.0f} s"))
        if self._stopping:
            parts.append(Text(STOPPING, style="yellow"))
        parts.append(self._spinner)  # the last line, because a second signal clears it
        return Group(*parts)

    def _changes(self) -> Iterator[Text]:
        running = list(self._running.values())
        for change, since in running[:MAX_ROWS]:
            yield Text(f"  {resource_name(change)}: {change.action.value} ({self._clock() - since:.1f} s)")
        if len(running) > MAX_ROWS:
            yield Text(f"  and {len(running) - MAX_ROWS} more")

    def _nodes(self) -> Table:
        """Return a table with a row for each machine; those that are not in service come first."""
        machines = sorted(dict(self._machines).items(), key=lambda item: (item[1].in_service, item[0]))
        hidden = len(machines) - MAX_ROWS
        table = Table(box=None, padding=(0, 1), header_style="bold")
        for title in ("NODE", *(step.upper() for step in STEPS), "IN SERVICE"):
            table.add_column(title, justify="left" if title == "NODE" else "right", no_wrap=True)
        for hostname, machine in machines[:MAX_ROWS]:
            table.add_row(hostname, *(_time(machine, {step}) for step in STEPS), _time(machine, IN_SERVICE))
        if hidden > 0:
            table.add_row(f"and {hidden} more")
        return table


def _time(machine: Machine, steps: frozenset[str] | set[str]) -> str:
    """Return when the machine first reached one of the steps, as `2.1 s`; "" if it has not."""
    times = [machine.steps[step] for step in steps & machine.steps.keys()]
    return f"{min(times):.1f} s" if times else ""
