"""Short runs of the random tests, and mutants that prove that they can fail; see also machines.py."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.agent import machines, mutants
from tests.agent.machine import Machine
from tests.agent.scenarios import CAUGHT, Scenario
from tests.chaos import results

pytestmark = [pytest.mark.timeout(1200), pytest.mark.usefixtures("only_tasks")]

EXAMPLES = {"election": 1000, "split": 400, "rotation": 1000, "guard": 1000, "departure": 500}
SHARE = 200  # of them each change runs one in so many
PARTS = dict.fromkeys(machines.MACHINES, 1) | {"guard": 4, "departure": 4}  # else they time out beside others
EACH_MUTANT = pytest.mark.parametrize("mutant", CAUGHT)


@pytest.mark.long
@pytest.mark.parametrize("name", machines.MACHINES)
def test_short_run_finds_nothing(name: str) -> None:
    machines.run(name, EXAMPLES[name] // SHARE, 1)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "seed"), [(name, seed + 1) for name in PARTS for seed in range(PARTS[name])])
def test_long_run_finds_nothing(name: str, seed: int) -> None:
    """With as many examples as the mutants need."""
    machines.run(name, EXAMPLES[name] // PARTS[name], seed)


@EACH_MUTANT
def test_the_steps_that_catch_a_mutant_pass_without_it(mutant: str) -> None:
    """So each run of the tests fails if one of these protections is removed from the agent."""
    CAUGHT[mutant].play()


@EACH_MUTANT
def test_every_mutant_is_caught_by_its_steps(mutant: str, monkeypatch: pytest.MonkeyPatch) -> None:
    getattr(mutants, mutant)(monkeypatch)
    with pytest.raises(AssertionError, match=CAUGHT[mutant].reason):
        CAUGHT[mutant].play()


@pytest.mark.slow
@EACH_MUTANT
def test_every_mutant_is_caught_by_random_steps(mutant: str, monkeypatch: pytest.MonkeyPatch) -> None:
    name = CAUGHT[mutant].machine
    getattr(mutants, mutant)(monkeypatch)
    with pytest.raises(AssertionError) as caught:
        machines.run(name, EXAMPLES[name], 1, shrink=False)
    assert re.search(CAUGHT[mutant].reason, str(caught.value)), caught.value


def test_a_label_that_is_overtaken_by_a_promotion_demotes_nobody() -> None:
    Scenario("departure", "", ("formed", 3, 1), ("overtaken", 0, 3, 0), ("shrink", 0, True)).play()


def test_a_promoted_leader_resigns_although_its_node_never_got_its_labels() -> None:
    Scenario("departure", "", ("formed", 3, 0), ("cut", 0, "cloud"), ("promote", 0, True, True)).play()


FEW = pytest.mark.parametrize("examples", [5, pytest.param(100, marks=pytest.mark.slow)])


@FEW
def test_releasing_foreign_claims_never_creates_two_swarms(monkeypatch: pytest.MonkeyPatch, examples: int) -> None:
    mutants.release_others_lock(monkeypatch)
    monkeypatch.setattr("tests.agent.oracle.AFTER", mutants.AFTER_RELEASE)
    monkeypatch.setattr(Machine, "ends_well", lambda self: self.oracle.check())
    machines.run("election", examples, 1)


@FEW
def test_a_blind_publication_is_corrected_by_the_leader(monkeypatch: pytest.MonkeyPatch, examples: int) -> None:
    mutants.pub_blind(monkeypatch)
    machines.run("rotation", examples, 1)


def test_a_programming_error_that_the_agent_survives_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bootstrap.agent.leader.upkeep.Upkeep.report_health", lambda self, turn: turn.missing)
    with pytest.raises(AssertionError, match=r"programming error: .*AttributeError"):
        machines.run("election", 5, 1, shrink=False)


@pytest.fixture(autouse=True)
def _no_git(monkeypatch: pytest.MonkeyPatch) -> None:
    """No process is started here."""
    monkeypatch.setattr(results, "_git", lambda *_: "")


def test_each_piece_has_its_own_seed() -> None:
    found = list(machines.pieces(["guard", "election"], 2500, 7))

    assert found[:2] == [("guard", 1000, 7), ("election", 1000, 7)]
    assert found[-1] == ("election", 500, 9)


def test_successful_pieces_are_not_repeated(tmp_path: Path) -> None:
    file = tmp_path / "machines.jsonl"
    wanted = list(machines.pieces(["guard"], 3000, 1))
    assert machines.missing(wanted, file) == wanted
    for seed, examples, failures in ((1, 1000, []), (2, 1000, ["I4"]), (3, 10, [])):
        results.add(file, {"machine": "guard", "seed": seed, "examples": examples, "failures": failures})

    assert machines.missing(wanted, file) == [("guard", 1000, 2), ("guard", 1000, 3)]


def test_a_failed_piece_has_its_steps_and_does_not_stop_the_others(monkeypatch: pytest.MonkeyPatch) -> None:

    def fails(*_: object) -> None:
        raise AssertionError("I4: two swarms")

    monkeypatch.setattr(machines, "run", fails)

    outcome = machines.tried(("guard", 5, 3))

    assert outcome["failures"] == ["AssertionError: I4: two swarms"]
    assert "Traceback" in outcome["trace"]
    assert (outcome["machine"], outcome["seed"], outcome["examples"]) == ("guard", 3, 5)
