from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.conftest import Invoke, document
from tests.cli.world import World


@pytest.fixture
def protected(file: Path) -> Path:
    file.write_text(file.read_text() + "protect: true\n")
    return file


def test_resources_are_listed_before_they_are_deleted(invoke: Invoke, running: World, file: Path) -> None:
    """Everything is listed on stderr before it is deleted, and the lock is held meanwhile."""
    result = invoke("down", file, "--yes")

    assert result.exit_code == 0
    assert running.machines == {}
    assert "prod: 6 to delete" in result.stderr
    assert result.stdout == "prod: 6 resources deleted\n"
    assert (running.log[0], running.log[-1]) == ("lock down 0", "unlock")


def test_json_names_the_deleted_resources(invoke: Invoke, running: World, file: Path) -> None:
    found = document(invoke("down", file, "--yes", "--purge", "-o", "json"))

    assert found["cluster"] == "prod"
    assert {"kind": "host", "name": "prod-web-1"} in found["deleted"]


def test_down_without_a_cluster_succeeds_without_a_question(invoke: Invoke, world: World, file: Path) -> None:
    result = invoke("down", file, terminal=True)

    assert result.exit_code == 0
    assert result.stdout == "prod: there is nothing to delete\n"
    assert "no changes" not in result.stderr


def test_down_requires_confirmation(invoke: Invoke, running: World, file: Path) -> None:
    """After "no" the exit code is 1. Without a terminal it is 2, and the message names --yes."""
    assert invoke("down", file, terminal=True, answer="n\n").exit_code == 1
    refused = invoke("down", file)
    assert refused.exit_code == 2
    assert "--yes" in refused.stderr
    assert len(running.machines) == 6
    assert invoke("down", file, terminal=True, answer="y\n").exit_code == 0
    assert running.machines == {}


@pytest.mark.parametrize("terminal", [True, False])
def test_yes_is_not_enough_for_a_protected_cluster(
    invoke: Invoke, running: World, protected: Path, terminal: bool
) -> None:
    """--yes is not enough: exit code 1, the message names --confirm, and nothing is contacted."""
    result = invoke("down", protected, "--yes", terminal=terminal)

    assert result.exit_code == 1
    assert "--confirm prod" in result.stderr
    assert running.log == []


def test_a_protected_cluster_is_kept_without_a_terminal(invoke: Invoke, running: World, protected: Path) -> None:
    """Without an option the exit code is 2, the message names --confirm, and nothing is contacted."""
    result = invoke("down", protected, "-o", "json")

    assert result.exit_code == 2
    assert document(result)["error"]["code"] == "E090"
    assert "--confirm prod" in document(result)["error"]["fix"]
    assert "--yes" not in result.stderr
    assert running.log == []


def test_confirm_by_name(invoke: Invoke, running: World, protected: Path) -> None:
    """The right name is enough without --yes; a wrong one gives exit code 2."""
    wrong = invoke("down", protected, "--confirm", "prod-eu", "--yes")
    assert wrong.exit_code == 2
    assert "'prod-eu'" in wrong.stderr
    assert running.log == []

    assert invoke("down", protected, "--confirm", "prod").exit_code == 0
    assert running.machines == {}


def test_the_name_of_a_protected_cluster_must_be_typed(invoke: Invoke, running: World, protected: Path) -> None:
    """The name must be typed; anything else is declined."""
    assert invoke("down", protected, terminal=True, answer="y\n").exit_code == 1
    assert len(running.machines) == 6
    assert invoke("down", protected, terminal=True, answer="prod\n").exit_code == 0
    assert running.machines == {}


def test_a_second_down_deletes_the_rest(invoke: Invoke, running: World, file: Path) -> None:
    """A failed deletion is reported, and the next `down` deletes only the rest."""
    running.fails = frozenset({"delete host/prod-web-1"})
    assert invoke("down", file, "--yes").exit_code == 1
    assert "prod-web-1" in running.machines

    running.fails = frozenset()
    assert invoke("down", file, "--yes").exit_code == 0
    assert running.machines == {}
