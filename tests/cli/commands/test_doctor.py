from __future__ import annotations

from pathlib import Path

import click
import pytest

from bootstrap.cli.commands.doctor import MAX_HINTS, as_text
from bootstrap.model.finding import fail, ok, warn
from tests.cli.conftest import Invoke, document
from tests.cli.world import World


@pytest.fixture
def findings(monkeypatch: pytest.MonkeyPatch) -> list:
    """The results of the checks, which tests/core/test_doctor.py tests."""
    found = []
    monkeypatch.setattr("bootstrap.core.session.examine", lambda *_: iter(found))
    return found


def test_a_failed_check_gives_exit_code_3(invoke: Invoke, findings: list, file: Path) -> None:
    findings += (ok("root", "running as root"), fail("engine", "it does not answer", "start it", "prod-web-1"))
    result = invoke("doctor", file, "-o", "json")

    assert result.exit_code == 3
    assert document(result) == {
        "checks": [
            {"id": "root", "node": None, "result": "ok", "what": "running as root", "fix": ""},
            {"id": "engine", "node": "prod-web-1", "result": "fail", "what": "it does not answer", "fix": "start it"},
        ]
    }


def test_a_warning_is_shown_with_its_fix_and_gives_exit_code_0(invoke: Invoke, findings: list, file: Path) -> None:
    findings += (warn("clock", "no time server", "start chrony"),)
    result = invoke("doctor", file)

    assert result.exit_code == 0
    assert "warn clock" in result.stdout
    assert "start chrony" in result.stdout
    assert "1 checks: 0 failed, 1 warnings" in result.stdout


def test_the_commands_of_fixes_name_the_inventory(invoke: Invoke, findings: list, file: Path) -> None:
    findings += (warn("reach", "no answer", "run `bootstrap doctor` again"),)
    (check,) = document(invoke("doctor", file, "-o", "json"))["checks"]

    assert check["fix"] == f"run `bootstrap doctor {file}` again"


def test_passed_checks_are_one_line(invoke: Invoke, findings: list, file: Path) -> None:
    """Passed checks of thirty nodes are one line; the failed node is named."""
    nodes = [f"prod-web-{number}" for number in range(30)]
    findings += (
        *(ok("engine", "engine 26.1.5", name) for name in nodes),
        fail("engine", "off", "on", "prod-web-99"),
    )
    lines = invoke("doctor", file).stdout.splitlines()

    assert lines[0].split() == ["fail", "engine", "prod-web-99:", "off"]
    assert lines[2] == "ok   engine         30 nodes: engine 26.1.5"
    assert len(lines) == 5


def test_doctor_takes_no_lock_and_changes_nothing(invoke: Invoke, world: World, file: Path) -> None:
    assert "running as root" in invoke("doctor", file).stdout
    assert set(world.log) == {"look"}


def test_equal_problems_are_one_sentence_with_a_fix_for_each_node() -> None:
    """Equal problems are one sentence, but each node has its own command."""
    found = [fail("machine", "its machine is paused", f"bootstrap local resume FILE {name}", name) for name in "ab"]
    lines = click.unstyle(as_text(found, 80)).splitlines()

    assert lines[0] == "fail machine        a, b: its machine is paused"
    assert [line.strip() for line in lines[1:3]] == [f"bootstrap local resume FILE {name}" for name in "ab"]


def test_a_long_id_is_separated_from_its_sentence() -> None:
    assert "engine-settings a: wrong" in click.unstyle(as_text([fail("engine-settings", "wrong", "", "a")], 80))


def test_only_the_first_fixes_are_shown() -> None:
    found = [fail("machine", "its machine is off", f"start {number}", f"n{number}") for number in range(MAX_HINTS + 3)]
    shown = as_text(found, 80)

    assert shown.count("start ") == MAX_HINTS
    assert "and 3 more of these" in shown


def test_equal_fixes_are_shown_once() -> None:
    assert (
        as_text([fail("machine", "it is off", "bootstrap up FILE", name) for name in "abc"], 80).count("up FILE") == 1
    )
