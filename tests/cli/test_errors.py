from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from bootstrap.cli.errors import lines
from bootstrap.core.session import Session
from bootstrap.errors import BootstrapError, FailedTogether
from bootstrap.providers.base import LockInfo
from tests.cli.conftest import Invoke, document, list_steps
from tests.cli.world import World

INVALID = "version: 2\ncluster: prod\nprovider: local\nmanagers: {count: 3}\nprotekt: true\nnetwrks: {}\n"
VERBS = [["plan"], ["up", "--yes"], ["status"], ["render"], ["down", "--yes"]]


@pytest.mark.parametrize("verb", VERBS)
def test_all_problems_of_an_invalid_inventory_are_printed(
    invoke: Invoke, world: World, tmp_path: Path, verb: list[str]
) -> None:
    """Each problem has a line with its position. The exit code is 2, and nothing is contacted."""
    path = tmp_path / "bad.yml"
    path.write_text(INVALID, encoding="utf-8")
    result = invoke(*verb, path)

    assert result.exit_code == 2
    assert [line.split(": ")[:3] for line in result.stderr.splitlines()] == [
        [f"{path}:5:1", "error[E021]", "protekt"],
        [f"{path}:6:1", "error[E021]", "netwrks"],
    ]
    assert result.stdout == ""
    assert world.log == []


def test_json_of_an_invalid_inventory_has_its_problems(invoke: Invoke, tmp_path: Path) -> None:
    path = tmp_path / "bad.yml"
    path.write_text(INVALID, encoding="utf-8")
    found = document(invoke("status", path, "-o", "json"))

    assert set(found["error"]) == {"code", "what", "where", "fix"}
    assert found["error"]["code"] == "E021"
    assert [one["code"] for one in found["problems"]] == ["E021", "E021"]
    assert set(found["problems"][0]) == {"file", "line", "col", "code", "severity", "where", "what", "hint"}


@pytest.mark.parametrize("verb", [["up", "--yes"], ["down", "--yes"], ["scale", "web=2"]])
def test_a_held_lock_gives_exit_code_4(invoke: Invoke, running: World, file: Path, verb: list[str]) -> None:
    """The message says who holds the lock, what for and since when, with its ID."""
    running.lock = LockInfo("ann@laptop", "up", "2026-01-01T10:00:00Z", "abc123")
    result = invoke(verb[0], file, *verb[1:], "-o", "json", "--lock-timeout", "90s")

    assert result.exit_code == 4
    for word in ("ann@laptop", "up", "2026-01-01T10:00:00Z", "abc123"):
        assert word in document(result)["error"]["what"]
        assert word in result.stderr
    assert list_steps(running) == [f"lock {verb[0]} 0", f"lock {verb[0]} 90"]


@pytest.mark.parametrize("verb", [["plan"], ["up", "--yes"], ["status"], ["down", "--yes"], ["exec", "--", "true"]])
def test_an_error_of_the_provider_gives_exit_code_1(invoke: Invoke, world: World, file: Path, verb: list[str]) -> None:
    world.fails = frozenset({"look"})
    result = invoke(verb[0], file, *verb[1:])

    assert result.exit_code == 1
    assert "the cloud said no" in result.stderr


def test_failures_of_parallel_steps_are_all_printed(invoke: Invoke, world: World, file: Path) -> None:
    world.fails = frozenset({"create host/prod-web-1", "create host/prod-dmz-1"})
    result = invoke("up", file, "--yes", "--parallel", "16")

    assert result.exit_code == 1
    (line,) = (line for line in result.stderr.splitlines() if line.startswith("error: "))
    places = line.removeprefix("error: ").removesuffix(": the cloud said no")
    assert sorted(places.split(", ")) == ["create host/prod-dmz-1", "create host/prod-web-1"]
    assert "hint: run the same command again to continue" in result.stderr

    world.fails = frozenset()

    assert invoke("up", file, "--yes").exit_code == 0


def test_log_format_json_prints_one_object_per_line(invoke: Invoke, world: World, file: Path) -> None:
    """With `--log-format json`, each line on stderr is an object with time, level and message."""
    import json

    result = invoke("up", file, "--yes", "--log-format", "json")
    lines = [json.loads(line) for line in result.stderr.splitlines()]

    assert all({"time", "level", "message"} <= set(line) for line in lines)
    steps = [(line["node"], line["step"]) for line in lines if line.get("event") == "node"]
    assert ("prod-web-1", "engine") in steps


def test_a_token_in_an_error_message_is_redacted(invoke: Invoke, world: World, file: Path) -> None:
    token = "SWMTKN-1-0123456789abcdefghijklmnop-0123456789"

    def leak(*_: object, **__: object) -> None:
        raise RuntimeError(f"bad token {token}")

    world.open = leak  # type: ignore[method-assign,assignment]
    result = invoke("status", file, "-o", "json", "-v")

    assert token not in result.stdout + result.stderr


@pytest.mark.parametrize("number", [errno.EACCES, errno.EPERM])
def test_a_missing_permission_is_not_reported_as_a_bug(invoke: Invoke, world: World, file: Path, number: int) -> None:
    def barred(*_: object, **__: object) -> None:
        raise OSError(number, os.strerror(number), "/var/lib/bootstrap/local/prod/fabric.json")

    world.open = barred  # type: ignore[method-assign,assignment]
    error = document(invoke("status", file, "-o", "json"))["error"]

    assert (error["code"], error["where"]) == ("no_access", "/var/lib/bootstrap/local/prod/fabric.json")
    assert os.strerror(number) in error["what"]
    assert "sudo" in error["fix"]
    assert "report" not in error["fix"]


@pytest.mark.parametrize(
    ("hint", "printed"),
    [
        ("see `bootstrap status`", "see `bootstrap status {file}`"),
        ("run `bootstrap up --adopt`", "run `bootstrap up {file} --adopt`"),
        ("run `bootstrap local heal FILE` or `bootstrap logs FILE NODE`",
         "run `bootstrap local heal {file}` or `bootstrap logs {file} NODE`"),
        ("run `bootstrap up --roll prod.yml --adopt`", "run `bootstrap up --roll prod.yml --adopt`"),
        ("run `bootstrap replace other.yml m1`, then `docker info`", "run `bootstrap replace other.yml m1`, then `docker info`"),
    ],
)  # fmt: skip
def test_commands_in_hints_name_the_inventory(
    invoke: Invoke, running: World, file: Path, monkeypatch: pytest.MonkeyPatch, hint: str, printed: str
) -> None:
    """They can be copied, also if they come from an agent, which does not know the file."""

    def refuse(_: object) -> None:
        raise BootstrapError("refused", fix=hint)

    monkeypatch.setattr(Session, "survey", refuse)

    assert f"hint: {printed.format(file=file)}\n" in invoke("status", file).stderr
    assert document(invoke("status", file, "-o", "json"))["error"]["fix"] == printed.format(file=file)


def test_one_cause_is_said_once() -> None:
    renew = "log in, then run the same command again to continue"
    expired = [BootstrapError(f"expired ({name})", where=name, fix=renew, code="E120") for name in ("ec2", "ec2", "s3")]
    full = [BootstrapError("no space", where=name, fix="free some") for name in ("m1", "m2")]

    assert list(lines(FailedTogether(tuple(expired)))) == ["error: ec2: expired (ec2)", f"hint: {renew}"]
    assert list(lines(FailedTogether((*full, BootstrapError("no inodes", where="m3", fix="free some"))))) == [
        "error: m1, m2: no space",
        "error: m3: no inodes",
        "hint: free some",
        "hint: run the same command again to continue",
    ]
