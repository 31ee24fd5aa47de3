"""`bootstrap logs --service` and the notes of `status`, with the agent's own readers on a fake node."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from bootstrap.agent.logs import containers, volume
from bootstrap.cli.root import root
from bootstrap.cli.run import Run
from bootstrap.core.health.logs import log_notes
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Role
from bootstrap.model.logs import Logs
from bootstrap.providers.base import Instance
from bootstrap.remote.runner import Result
from tests.fakes.cluster import cluster

LOGS = Logs("syslog+tls://127.0.0.1:6514", volume="data")
LABELS = {"com.docker.swarm.service.name": "web", "com.docker.swarm.task.name": "web.1.0123456789abcdef"}


class World:
    """A session with two machines, of which the first does not respond, and the engine of the second."""

    provider = None

    def __init__(self, folder):
        self.cluster, self.folder, self.output, self.pauses = replace(cluster(), logs=LOGS), folder, b"", []
        self.context = SimpleNamespace(
            docker_root=str(folder), config={"cluster": "prod"}, engine=self, clock=SimpleNamespace(wall=lambda: 2e9)
        )

    def known_instances(self):
        return [Instance(name, name, Role.WORKER, "app", "a", name, "running", 9) for name in ("gone", "store")], ()

    def runner(self, machine):
        def run(argv, stdin, timeout):
            if machine.id == "gone":
                raise BootstrapError("timed out")
            wish = json.loads(stdin)
            return Result(0, json.dumps((volume if wish.get("volume") else containers).read(self.context, wish)))

        return SimpleNamespace(run=run)

    def labelled(self, kind, label, **_):
        return [{"Id": "c", "Labels": LABELS}] if label.endswith("=web") else []

    def read(self, path, **_):
        return self.output

    def store(self, time, key, message, cluster="prod"):
        file = Path(self.folder, "volumes", "data", "_data", "web", f"{time[:13]}.log")
        file.parent.mkdir(parents=True, exist_ok=True)
        names = f'cluster="{cluster}" stack="" service="web" task="web.1.t" node="n" stream="stdout" id="{key}"'
        with file.open("a") as opened:
            opened.write(f"{time}:00.000000Z [swarm@32473 {names}] {json.dumps(message)}\ndamaged\n")

    def logs(self, *argv):
        run = Run(open_session=lambda path, say: self, sleep=lambda _: self.pauses.pop(0)())
        return CliRunner().invoke(root, ["logs", "prod.yml", *argv], obj=run)


@pytest.fixture
def world(tmp_path):
    return World(tmp_path)


def messages(result):
    return [line.partition(" | ")[2] for line in result.stdout.splitlines()]


def test_lines_are_sorted_and_printed_once_across_pages(world, monkeypatch):
    monkeypatch.setattr(volume, "PAGE_BYTES", 200)
    for minute, key, message in (
        (30, "c", "third\n  more"),
        (10, "b", "second"),
        (10, "a", "first"),
        (10, "b", "second"),
    ):
        world.store(f"2020-01-01T01:{minute}", key, message)
    world.store("2999-01-01T00:00", "d", "last")
    world.store("2999-01-01T00:00", "e", "foreign", cluster="other")

    assert messages(world.logs("--service", "web")) == ["first", "second", "third", "  more", "last"]
    assert messages(world.logs("--service", "web", "--grep", "mo.e|^f")) == ["first", "third", "  more"]
    assert messages(world.logs("--service", "web", "--since", "2d")) == ["last"]
    assert "no lines of shop were found" in world.logs("--service", "shop").stderr


def test_follow_prints_new_and_late_lines(world):
    def interrupt():
        raise KeyboardInterrupt

    world.store("2020-01-01T02:00", "a", "first")
    arrivals = (("2020-01-01T02:01", "b", "new"), ("2020-01-01T02:00", "a", "first"), ("2020-01-01T01:00", "c", "late"))
    world.pauses = [*(lambda one=one: world.store(*one) for one in arrivals), interrupt]

    assert messages(world.logs("--service", "web", "--follow", "--since", "7000d")) == ["first", "new", "late"]


def test_follow_begins_with_recent_lines_and_says_so(world):
    def interrupt():
        raise KeyboardInterrupt

    world.store("2020-01-01T02:00", "a", "old")
    world.store("2999-01-01T02:00", "b", "new")
    world.pauses = [interrupt]

    result = world.logs("--service", "web", "--follow")

    assert messages(result) == ["new"]
    assert "last 10 minutes" in result.stderr


def test_reading_ends_although_the_service_keeps_writing(world, monkeypatch):
    read, numbers = volume.read, iter(range(20))

    def write_and_read(context, wish):
        world.store("2020-01-01T02:00", next(numbers), "line")
        return read(context, wish)

    monkeypatch.setattr(volume, "read", write_and_read)

    assert messages(world.logs("--service", "web")) == ["line", "line"]


def test_a_missing_store_is_an_error(world):
    result = world.logs("--service", "web", "-o", "json")

    assert (result.exit_code, json.loads(result.stdout)["error"]["code"]) == (1, "no_log_store")


@pytest.mark.parametrize("terminal", [False, True])
def test_without_logs_the_nodes_are_read_and_it_says_so(world, terminal):
    world.cluster = cluster()
    records = [b"2020-01-01T00:00:00.123456789Z same\n"] * 2
    world.output = b"".join(one if terminal else b"\2\0\0\0" + len(one).to_bytes(4) + one for one in records)

    result = world.logs("--service", "web")

    assert messages(result) == ["same", "same"]
    assert result.stdout.startswith("2020-01-01T00:00:00.123456Z web.1.0123456789ab@")
    assert "the inventory has no `logs`" in result.stderr
    assert "do not respond: gone" in result.stderr


@pytest.mark.parametrize(
    "options",
    ["--service ../x", "--service web --grep (", "--service web n", "--service web --boot", "n --follow",
     "--service web -f -o json"],
)  # fmt: skip
def test_wrong_options_are_refused(world, options):
    assert world.logs(*options.split()).exit_code == 2


def test_notes_name_lasting_failures_and_recent_losses():
    well = {"running": True, "error": "", "failing_s": 0, "waiting_bytes": 0, "lost": None}
    reports = {
        "brief": {**well, "error": "refused", "failing_s": 3, "lost": {"lines": 1, "ago_s": 90_000}},
        "full": {
            **well,
            "error": "refused",
            "failing_s": 70,
            "waiting_bytes": 1 << 20,
            "lost": {"lines": 9, "ago_s": 61},
        },
        "off": {**well, "running": False},
    }

    assert [(one.node, one.message) for one in log_notes(cluster(), reports)] == [
        (None, "no logs are collected on off"),
        (None, "cannot send the logs of full for 70 s (refused); up to 1.0 MiB wait on a node"),
        ("full", "9 log lines were dropped, the last ones 1 min ago"),
    ]
