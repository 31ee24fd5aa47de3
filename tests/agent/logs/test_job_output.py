"""The output of a job counts as complete only if no line is missing."""

import base64
from types import SimpleNamespace

import pytest

from bootstrap.agent.jobs import watch
from bootstrap.agent.logs.containers import Line
from bootstrap.agent.swarm.tasks import Task

ENDED = {"ended": True, "code": 0, "error": "", "node": "m1"}
JOB = SimpleNamespace(id="job", template=SimpleNamespace(raw={"LogDriver": {"Name": "local"}}))


class Log:
    """A node's log. It sends only the first `sent` lines of each answer."""

    def __init__(self, monkeypatch):
        self.lines = []
        self.count = 0
        self.sent = None
        self.is_lost = False
        self.cursor = {}
        monkeypatch.setattr(watch, "_MAX_BYTES", 2)
        monkeypatch.setattr(watch, "read_task_log", self._answer)
        monkeypatch.setattr(watch.runner, "find_task", lambda *_: Task(container_id="c"))
        monkeypatch.setattr(watch.runner, "is_lost", lambda *_: self.is_lost)

    def write(self, letters, stream="stdout"):
        for letter in letters:
            self.count += 1
            self.lines.append(Line(f"2026-01-01T00:00:00.{self.count:09}Z", stream, [letter.encode()]))

    def _answer(self, engine, task, tail=0, **query):
        return [line for line in self.lines[-tail:] if line.stream in query][: self.sent]

    def read(self):
        """Return the new output, and whether it is the last, `incomplete`, or followed by `more`."""
        state = watch._add_output(None, JOB, ENDED, dict(self.cursor))
        self.cursor = state.get("cursor", self.cursor)
        text = "".join(base64.b64decode(data).decode() for _, data in state.get("output", ()))
        return text, "incomplete" if state["incomplete"] else "last" if state["ended"] else "more"


@pytest.fixture
def log(monkeypatch):
    return Log(monkeypatch)


def test_an_answer_that_ends_early_is_continued(log):
    log.write("abcd")
    log.sent = 1
    assert log.read() == ("a", "incomplete")

    log.sent = None
    assert [log.read(), log.read()] == [("bc", "more"), ("d", "last")]


@pytest.mark.parametrize(("is_lost", "outcome"), [(False, "last"), (True, "incomplete")])
def test_no_output_is_complete_unless_the_node_has_failed(log, is_lost, outcome):
    log.is_lost = is_lost
    assert log.read() == ("", outcome)


@pytest.mark.parametrize("first", ["ab", "abc"])
def test_unread_lines_that_were_rotated_away_are_missed(log, first):
    log.write(first)
    log.read()
    log.write("xyz")
    del log.lines[:-2]

    assert log.read() == ("", "incomplete")


def test_lines_that_were_read_may_be_rotated_away(log):
    log.write("a", "stderr")
    log.write("b")
    log.read()
    log.write("c")
    del log.lines[0]

    assert log.read() == ("c", "last")


@pytest.mark.parametrize(("letters", "outcome"), [("a", ("ax", "last")), ("ab", ("", "incomplete"))])
def test_a_log_that_is_full_at_its_first_read_can_lack_its_beginning(log, monkeypatch, letters, outcome):
    monkeypatch.setattr(watch.runner, "KEPT_LOG_BYTES", 100)
    log.write(letters)
    log.write("x", "stderr")

    assert log.read() == outcome
