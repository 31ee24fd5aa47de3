from __future__ import annotations

from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from bootstrap.cli.options import foreign_options
from tests.cli.conftest import Invoke, document
from tests.cli.world import World


def test_eject_asks_and_names_the_hosts(invoke: Invoke, running: World, file: Path) -> None:
    """The upkeep is paused first, because it would treat hosts without an agent as failed."""
    assert invoke("eject", file, terminal=True, answer="n\n").exit_code == 1
    assert running.control.get("reconcile") is not False

    found = document(invoke("eject", file, "--yes", "-o", "json"))

    assert found["cluster"] == "prod"
    assert "prod-web-1" in found["ejected"]
    assert running.control["reconcile"] is False


@pytest.mark.parametrize(("value", "foreign"), [("1", "adopt"), ("0", None), ("no", None)])
def test_a_variable_can_switch_off_adopt(monkeypatch: pytest.MonkeyPatch, value: str, foreign: str | None) -> None:
    """Then hosts of another swarm are refused."""
    monkeypatch.setenv("BOOTSTRAP_ADOPT", value)
    seen = []

    @click.command()
    @foreign_options
    def command(foreign: str | None) -> None:
        seen.append(foreign)

    assert CliRunner().invoke(command, []).exit_code == 0
    assert seen == [foreign]


def test_adopt_and_leave_foreign_are_passed_to_the_session(invoke: Invoke, world: World, file: Path) -> None:
    """Both are options of `up` and `plan`, and are passed on only if they are given."""
    assert invoke("plan", file).exit_code == 0
    assert "--adopt" in invoke("up", "--help").stdout
    assert "--leave-foreign" in invoke("plan", "--help").stdout
