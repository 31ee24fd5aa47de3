"""A node that is down stops its own tasks."""

import fcntl
import json
import threading
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from bootstrap.agent.base.errors import Refused
from bootstrap.agent.context import Paths, membership_lock
from bootstrap.agent.engine.api import Engine, EngineError
from bootstrap.agent.member.stop_tasks import UNKNOWN_GRACE, StopBeforeLeaving, stop_slow_tasks, stop_tasks
from bootstrap.agent.this_node import remember

START = 10_000
ENGINE_DEFAULT = 120


class Node(Engine):
    """An engine with its clock. Each container `needs` some seconds after its first signal."""

    def __init__(self, **needs):
        super().__init__("/nowhere")
        self.needs = needs
        self.time = [START]
        self.threads = set(threading.enumerate())
        self.signals = []
        self.ends = {}
        self.errors = {}
        self.config = {}

    def now(self):
        return self.time[0]

    wall = now

    def sleep(self, seconds):
        for thread in set(threading.enumerate()) - self.threads:
            thread.join(0 if thread.name == "stay" else 5)
        self.time[0] += seconds

    def labelled(self, *_):
        names = (name for name in self.needs if self.now() < self.ends.get(name, float("inf")))
        kinds = ("task", "service")
        return [
            {"Id": name, "Labels": {f"com.docker.swarm.{kind}.id": f"{kind}-{name}" for kind in kinds}}
            for name in names
        ]

    def read(self, *_, **__):
        actors = (({"ID": name, "Attributes": {"signal": "15"}}, at) for name, at in self.signals)
        return "\n".join(json.dumps({"Actor": actor, "time": START + at}) for actor, at in actors).encode()

    def request(self, method, path, t=None, signal=None):
        if method == "GET":
            return {"Config": self.config}
        if signal:
            assert signal == self.config.get("StopSignal", "TERM")
            return self._stop(path.split("/")[2], float("inf"))
        return self._stop(path.split("/")[2], ENGINE_DEFAULT if t is None else t)

    def _stop(self, name, t):
        self.signals.append((name, self.now() - START))
        self.ends.setdefault(name, self.now() + min(t, self.needs[name]))
        if name in self.errors:
            raise self.errors[name]

    def stop(self, periods, timeout=900, uid="ours"):
        context = SimpleNamespace(engine=self, clock=self, paths=self.paths, metadata=SimpleNamespace(rejoins=True))
        return stop_tasks(context, uid, periods, timeout)["stopped"]


@pytest.fixture(autouse=True)
def _member(tmp_path, monkeypatch):
    monkeypatch.setattr(Node, "paths", Paths(str(tmp_path)), raising=False)
    remember(Node, uid="ours")
    yield
    await_release()


def await_release():
    """With this clock, a stop can end before its thread has taken the lock."""
    for thread in threading.enumerate():
        if thread.name == "stay":
            thread.join(5)


def test_the_tasks_of_another_swarm_keep_running():
    node = Node(db=5)

    with pytest.raises(Refused, match="another swarm"):
        node.stop({}, uid="other")
    assert node.signals == []


@pytest.mark.process
def test_the_node_cannot_leave_while_its_tasks_stop():
    node = Node(db=0)
    seen = []

    def await_lock(seconds):
        for _ in range(500):
            with Path(node.paths.run, "lock").open() as file:
                try:
                    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    seen.append("locked")
                    break
            time.sleep(0.01)
        Node.sleep(node, seconds)

    with membership_lock(node):  # an agent that hangs
        assert Node(db=5).stop({})
    await_release()
    node.sleep = await_lock

    assert (node.stop({}), seen) == (True, ["locked"])


def test_a_command_continues_the_stop_of_a_node_that_wants_to_leave():
    node = Node(db=100, broken=0)
    node.errors["broken"] = EngineError("cannot kill container", status=500)

    for _ in ("the resident agent", "an invitation"):
        assert not StopBeforeLeaving(SimpleNamespace(engine=node, clock=node)).is_over()

    assert node.stop({"task-db": 120})
    assert (sorted(node.signals), node.ends["db"]) == ([("broken", 0), ("db", 0)], START + 100)


def test_all_tasks_stop_at_once_with_their_own_grace_periods():
    node = Node(known=999, forgotten=999, removed=999, quick=3, unset=999)

    assert node.stop({"task-known": 40, "service-known": 1, "service-forgotten": 90, "task-unset": None})

    ends = {name: end - START for name, end in node.ends.items()}
    assert ends == {"known": 40, "forgotten": 90, "removed": UNKNOWN_GRACE, "quick": 3, "unset": ENGINE_DEFAULT}


def test_a_second_call_after_a_timeout_sends_no_second_signal():
    node = Node(db=50)

    assert [node.stop({"task-db": 60}, timeout=30) for _ in range(2)] == [False, True]
    assert node.signals == [("db", 0)]


@pytest.mark.parametrize(
    ("earlier", "own", "expected"), [(-20, "", 40), (-20, "15", 40), (-3600, "", 0), (-20, "SIGINT", 0)]
)
def test_a_container_that_survives_an_earlier_signal_is_stopped(earlier, own, expected):
    node = Node(db=5)
    node.signals.append(("db", earlier))
    node.config["StopSignal"] = own

    assert node.stop({"task-db": 60})
    assert node.signals[1:] == [("db", expected)]


def test_a_failed_stop_is_an_error_unless_the_container_is_gone():
    gone = Node(web=0, db=5)
    stuck = Node(db=999)
    gone.errors["web"] = EngineError("No such container", status=404)
    stuck.errors["db"] = EngineError("cannot stop container", status=500)

    assert gone.stop({})
    with pytest.raises(EngineError, match="cannot stop"):
        stuck.stop({})


def test_before_a_restart_only_tasks_with_a_long_period_are_stopped_and_awaited():
    node = Node(db=25, hanging=500, usual=500, unknown=500)
    periods = {"service-db": 60, "service-hanging": 20, "task-hanging": 40, "service-usual": None}

    def replace_the_database():
        if node.now() >= START + 30:
            node.needs["successor"] = 500

    stop_slow_tasks(
        SimpleNamespace(engine=node, clock=node), {**periods, "service-successor": 60}, replace_the_database
    )

    assert sorted(name for name, _ in node.signals) == ["db", "hanging", "successor"]
    assert (node.ends["db"], node.ends["hanging"], node.now()) == (START + 25, START + 40, START + 40)
