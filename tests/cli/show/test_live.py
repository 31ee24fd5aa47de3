from __future__ import annotations

import io
import logging
import re
import threading

import pytest
from rich.console import Console

from bootstrap.cli.run import Run
from bootstrap.cli.show import progress
from bootstrap.cli.show.lines import STOPPING
from bootstrap.cli.show.live import Live
from bootstrap.cli.show.progress import Progress
from bootstrap.core.events import ChangeDone, ChangeFailed, ChangeSkipped, ChangeStarted, Event, NodeProgress, Notice
from bootstrap.errors import BootstrapError
from bootstrap.log_output import set_up_logging
from bootstrap.model.resource import Action, Change
from tests.cli.show.things import Thing


def picture(live: Live) -> str:
    """What the terminal would show now."""
    console = Console(file=io.StringIO(), width=100, force_terminal=False)
    with console.capture() as capture:
        console.print(live._picture())
    return capture.get()


def create_display() -> tuple[Live, Run, io.StringIO, list[float]]:
    """A live display that writes to a string, with a fake clock."""
    now = [0.0]
    screen = io.StringIO()
    run = Run(terminal=False)
    console = Console(file=screen, width=100, force_terminal=False, no_color=True)
    return Live(run, console, lambda: now[0]), run, screen, now


CHANGE = Change(Action.CREATE, Thing("prod-web-1"))


def test_a_warning_of_the_log_is_printed_above_the_display(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logging.getLogger(), "handlers", [])
    live, _, screen, _ = create_display()
    set_up_logging(stream=(stderr := io.StringIO()))

    with live:
        logging.getLogger("bootstrap.clouds").warning("during")
    logging.getLogger("bootstrap.clouds").warning("after")

    assert "during" in screen.getvalue()
    assert [line.split()[-1] for line in stderr.getvalue().splitlines()] == ["after"]


def test_a_running_change_is_shown_with_its_time() -> None:
    """A running change is shown with its time. When it ends, it becomes a line."""
    live, _, screen, now = create_display()
    live.show(ChangeStarted(CHANGE))
    now[0] = 3.5

    assert "host prod-web-1: create (3.5 s)" in picture(live)

    live.show(ChangeDone(CHANGE, 3.5))

    assert "host prod-web-1" not in picture(live)
    assert "ok host prod-web-1: created (3.5 s)" in screen.getvalue()


def test_failed_and_skipped_changes_stay_on_the_screen() -> None:
    live, _, screen, _ = create_display()
    live.show(ChangeFailed(CHANGE, BootstrapError("the cloud said no")))
    live.show(ChangeSkipped(CHANGE, "interrupted"))
    live.show(Notice("node [old] was drained by force"))

    assert "!! host prod-web-1: failed: the cloud said no" in screen.getvalue()
    assert "-- host prod-web-1: skipped: interrupted" in screen.getvalue()
    assert "node [old] was drained by force" in screen.getvalue()


def test_lines_are_the_same_as_without_the_display():
    """They contain no secrets, and their commands can be copied."""
    live, run, screen, _ = create_display()
    run.file = "prod.yml"
    live.show(ChangeFailed(CHANGE, BootstrapError("refused SWMTKN-1-aaaaaaaaaaaa-bbbbbbbbbb")))
    live.show(Notice("run `bootstrap recover`"))

    assert "failed: refused <redacted>" in screen.getvalue()
    assert "run `bootstrap recover prod.yml`" in screen.getvalue()


def test_each_machine_has_a_row_with_its_steps() -> None:
    """Each step has its time. Machines that are not in service come first, and many are counted."""
    live, _, _, _ = create_display()
    for number in range(20):
        live.show(NodeProgress(f"prod-web-{number:02}", "boot", 1.0))
        live.show(NodeProgress(f"prod-web-{number:02}", "engine", 2.1))
    live.show(NodeProgress("prod-web-00", "active", 4.2))
    rows = picture(live).splitlines()

    assert rows[0].split() == ["NODE", "BOOT", "ENGINE", "JOINING", "JOINED", "IN", "SERVICE"]
    assert rows[1].split() == ["prod-web-01", "1.0", "s", "2.1", "s"]
    assert any("and 4 more" in row for row in rows)


def test_an_interruption_is_shown() -> None:
    live, _, _, _ = create_display()
    live.stopping()

    assert STOPPING in picture(live)


def test_messages_are_printed_above_the_display() -> None:
    live, run, screen, _ = create_display()
    with live:
        run.say("an image is being made")
        assert run.writer is not None

    assert vars(run)["writer"] is None
    assert "an image is being made" in screen.getvalue()


CODE = re.compile(r"\x1b\[([?0-9;]*)([A-Za-z])|(.)", re.DOTALL)


def shown(output: str) -> list[str]:
    """What a terminal of unlimited height shows after this output, with scrollback."""
    rows = [""]
    row = 0
    for numbers, code, char in CODE.findall(output):
        if char == "\n":
            row += 1
            rows += [""] * (row + 1 - len(rows))
        elif code == "A":
            row = max(0, row - int(numbers or 1))
        elif code == "K":
            rows[row] = ""
        elif char and char != "\r":
            rows[row] += char
    return [one.rstrip() for one in rows if one.strip()]


def stage(names: range) -> list[Event]:
    """Changes that all start and then all end, with booting machines in between."""
    changes = [Change(Action.CREATE, Thing(f"prod-web-{number}")) for number in names]
    steps = [NodeProgress(f"prod-web-{number}", "boot", 1.0) for number in names]
    return [*map(ChangeStarted, changes), *steps, *(ChangeDone(one, 1.0) for one in changes)]


def on_a_screen(monkeypatch: pytest.MonkeyPatch) -> tuple[Progress, Run, io.StringIO]:
    """Progress on a terminal of 80x40, without the thread that refreshes it."""
    run = Run(terminal=False, clock=lambda: 0.0)
    screen = io.StringIO()
    console = Console(file=screen, width=80, height=40, force_terminal=True, color_system=None)
    monkeypatch.setattr(progress, "_view", lambda _: Live(run, console))
    monkeypatch.setattr(threading.Thread, "start", lambda _: None)
    return Progress(run), run, screen


def test_finished_lines_are_never_erased(monkeypatch: pytest.MonkeyPatch) -> None:
    shows, _, screen = on_a_screen(monkeypatch)
    done = [f"  ok host prod-web-{number}: created (1.0 s)" for number in range(15)]
    with shows:
        for event in stage(range(12)):
            shows._show(event)
    screen.write("a plan\n")
    with shows:
        for event in stage(range(12, 15)):
            shows._show(event)
    with shows:
        shows._show(Notice("waiting: prod-web-1: its engine is down"))

    assert shown(screen.getvalue()) == [*done[:12], "a plan", *done[12:], "waiting: prod-web-1: its engine is down"]


def test_the_same_note_is_shown_once_a_minute(monkeypatch: pytest.MonkeyPatch) -> None:
    shows, run, screen = on_a_screen(monkeypatch)
    with shows:
        for second in range(0, 80, 10):
            monkeypatch.setattr(run, "clock", lambda now=second: float(now))
            shows._show(Notice(f"waiting: {second // 10 % 2}"))

    assert shown(screen.getvalue()) == ["waiting: 0", "waiting: 1", "waiting: 0", "waiting: 1"]


def test_lines_are_printed_under_the_lock_of_the_drawing_thread() -> None:
    """A line is printed under the lock of the drawing thread. Otherwise the display would be misplaced."""
    run = Run(terminal=False)
    drew: list[bool] = []

    def draw() -> None:
        drew.append(live._screen._lock.acquire(blocking=False))
        if drew[-1]:
            live._screen._lock.release()

    class Screen(io.StringIO):
        def write(self, text: str) -> int:
            if "news" in text:
                drawing = threading.Thread(target=draw)
                drawing.start()
                drawing.join(10)
            return super().write(text)

    live = Live(run, Console(file=Screen(), width=80, height=40, force_terminal=True), lambda: 0.0)
    with live:
        live.show(Notice("news"))

    assert drew == [False]
