from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import pytest

from bootstrap.core.events import Event, Note
from tests.cli.conftest import Invoke, document
from tests.cli.fake_session import FakeSession, Overlay, Thing, World

HOSTS = ["prod-dmz-1", "prod-dmz-2", "prod-managers-1", "prod-managers-2", "prod-managers-3", "prod-web-1"]


def test_up_runs_all_stages_in_order(invoke: Invoke, world: World, file: Path) -> None:
    """The stages in their order: lock, plan, apply, form, plan inside the swarm, wait until healthy, unlock."""
    world.networks = ("edge",)
    world.healthy_after = 1
    result = invoke("up", file, "--yes")

    assert result.exit_code == 0
    assert sorted(one.name for one in world.things.values()) == ["edge", *HOSTS]
    steps = [line for line in world.log if line != "look"]
    assert steps[0] == "lock up 0"
    assert steps[-4:] == ["wait formed 900", "create network/edge", "wait healthy 600", "unlock"]


def test_networks_are_created_also_after_an_election(invoke: Invoke, world: World, file: Path) -> None:
    """If the managers elect a leader after the first response, the run waits for it and creates the network."""
    world.networks = ("edge",)
    waits: list[bool] = []

    def elect() -> None:
        waits.append(world.formed)
        if len(waits) == 2:  # now one leads for good
            world.on.clear()

    def lose() -> None:
        if len(waits) == 1:
            world.formed = False

    world.on = {"wait formed 900": elect, "look": lose}
    assert invoke("up", file, "--yes").exit_code == 0
    assert "network/edge" in world.things
    assert len(waits) == 2


def test_a_failed_host_is_not_created_again_in_the_same_run(
    invoke: Invoke, world: World, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other hosts form the swarm, and the failure is raised at the end."""
    monkeypatch.setattr(Thing, "alone", True)
    world.networks, world.fails = ("edge",), frozenset({"create host/prod-web-1"})
    result = invoke("up", file, "--yes")

    assert result.exit_code == 1
    assert "the cloud said no" in result.stderr
    assert world.log.count("create host/prod-web-1") == 1
    assert sorted(one.name for one in world.things.values()) == ["edge", *HOSTS[:-1]]


def test_nothing_waits_for_a_swarm_if_every_machine_failed(
    invoke: Invoke, world: World, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Thing, "alone", True)
    world.fails = frozenset(f"create host/{name}" for name in HOSTS)
    result = invoke("up", file, "--yes")

    assert result.exit_code == 1
    assert "the cloud said no" in result.stderr
    assert not [one for one in world.log if one.startswith("wait formed")]


def test_nothing_waits_for_a_swarm_if_its_founder_failed(
    invoke: Invoke, world: World, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other hosts cannot create it."""
    monkeypatch.setattr(Thing, "alone", True)
    control = {"phase": "EMPTY", "founder": "m", "machines": {"m": {"hostname": HOSTS[2]}}}
    monkeypatch.setattr(FakeSession, "control", lambda _: control)
    world.fails = frozenset({f"create host/{HOSTS[2]}"})

    assert "the cloud said no" in invoke("up", file, "--yes").stderr
    assert not [one for one in world.log if one.startswith("wait formed")]


def test_up_times_out_if_no_manager_stays_leader(
    invoke: Invoke, world: World, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If managers respond at each wait but at no plan, the run ends after the boot timeout."""
    waits: list[float] = []

    def flap(self: FakeSession, timeout: float) -> Iterator[Event]:
        waits.append(timeout)
        assert len(waits) < 1000, "this never ends"
        return iter(())

    monkeypatch.setattr(FakeSession, "wait_formed", flap)
    result = invoke("up", file, "--yes")

    assert result.exit_code == 1
    assert "error: prod: no manager responds with a quorum any more" in result.stderr
    assert min(waits) > 0


def test_stdout_has_only_the_status(invoke: Invoke, world: World, file: Path) -> None:
    """Stdout has only the status; plan and progress are on stderr."""
    result = invoke("up", file, "--yes")

    assert result.stdout.startswith("NODE")
    assert "prod: healthy: 3 managers, can lose 1; 3 workers" in result.stdout
    assert "prod: 6 to create" in result.stderr
    assert "host prod-web-1: created (0.0 s)" in result.stderr
    assert "prod-web-1: engine (" in result.stderr
    assert "\x1b[" not in result.output


def test_json_of_up_is_the_status(invoke: Invoke, world: World, file: Path) -> None:
    found = document(invoke("up", file, "--yes", "-o", "json"))

    assert found["healthy"] is True
    assert [node["hostname"] for node in found["nodes"]] == HOSTS


def test_up_prints_the_status_that_ended_the_wait(
    invoke: Invoke, world: World, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    wait = FakeSession.wait_healthy

    def flap(self: FakeSession, timeout: float, *arguments: Any) -> Iterator[Event]:
        yield from wait(self, timeout, *arguments)
        world.problem = "the leader changed"

    monkeypatch.setattr(FakeSession, "wait_healthy", flap)
    world.healthy_after = 1
    found = document(invoke("up", file, "--yes", "-o", "json"))

    assert world.problem
    assert found["healthy"] is True


def test_a_second_up_changes_nothing(invoke: Invoke, running: World, file: Path) -> None:
    """An empty plan needs no confirmation and no wait, and the status is still printed."""
    result = invoke("up", file, "--yes")

    assert result.exit_code == 0
    assert result.stderr == "prod: no changes\n"
    assert result.stdout.startswith("NODE")
    assert [line for line in running.log if line != "look"] == ["lock up 0", "unlock"]


def test_quiet_leaves_stderr_empty(invoke: Invoke, world: World, file: Path) -> None:
    assert invoke("up", file, "--yes", "-q").stderr == ""


def test_up_continues_if_stderr_is_closed(
    invoke: Invoke, world: World, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As with `2>&1 | head -1`. Otherwise the lock would be released while steps are still running."""
    echo = click.echo

    def refuse(*args: Any, err: bool = False, **options: Any) -> None:
        if err:
            raise BrokenPipeError
        echo(*args, **options)

    monkeypatch.setattr(click, "echo", refuse)

    assert document(invoke("up", file, "--yes", "-o", "json"))["healthy"]
    assert world.log[-1] == "unlock"


def test_up_without_a_terminal_needs_yes(invoke: Invoke, world: World, file: Path) -> None:
    """The exit code is 2, the message names --yes, and nothing is contacted."""
    result = invoke("up", file)

    assert result.exit_code == 2
    assert "--yes" in result.stderr
    assert world.log == []


def test_no_input_never_asks(invoke: Invoke, world: World, file: Path) -> None:
    """--no-input on a terminal is the same as no terminal."""
    result = invoke("up", file, "--no-input", terminal=True, answer="y\n")

    assert result.exit_code == 2
    assert "--no-input is set" in result.stderr
    assert world.things == {}


def test_yes_and_the_file_can_be_variables(invoke: Invoke, world: World, file: Path) -> None:
    """BOOTSTRAP_YES and BOOTSTRAP_FILE are enough."""
    result = invoke("up", env={"BOOTSTRAP_YES": "1", "BOOTSTRAP_FILE": str(file)})

    assert result.exit_code == 0
    assert world.formed


def test_the_default_file_is_bootstrap_yml(
    invoke: Invoke, world: World, file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without FILE and without a variable it is ./bootstrap.yml."""
    monkeypatch.chdir(tmp_path)
    file.rename(tmp_path / "bootstrap.yml")

    assert document(invoke("plan", "-o", "json"))["cluster"] == "prod"


@pytest.mark.parametrize(("answer", "code"), [("y\n", 0), ("n\n", 1), ("\n", 1), ("", 1)])
def test_up_asks_on_a_terminal(invoke: Invoke, world: World, file: Path, answer: str, code: int) -> None:
    """An empty answer and the end of input count as "no": exit code 1, nothing is changed."""
    result = invoke("up", file, terminal=True, answer=answer)

    assert result.exit_code == code
    assert len(world.things) == (0 if code else 6)
    assert "apply this plan?" in result.stderr
    assert code == 0 or "declined: nothing was changed" in result.stderr


def test_quiet_does_not_hide_a_plan_that_must_be_confirmed(invoke: Invoke, world: World, file: Path) -> None:
    assert "prod: 6 to create" in invoke("up", file, "-q", terminal=True, answer="n\n").stderr


def test_both_plans_are_confirmed_once(invoke: Invoke, world: World, file: Path) -> None:
    world.networks = ("edge",)
    result = invoke("up", file, terminal=True, answer="y\n")

    assert result.exit_code == 0
    assert result.stderr.count("apply this plan?") == 1
    assert "network/edge" in world.things


def test_the_second_plan_is_confirmed_if_the_first_was_empty(invoke: Invoke, running: World, file: Path) -> None:
    """After an interruption the first plan can be empty. Then the second one is confirmed."""
    running.formed, running.networks = False, ("edge",)
    result = invoke("up", file, terminal=True, answer="n\n")

    assert result.exit_code == 1
    assert "network/edge" not in running.things


def test_no_wait_does_not_wait_for_health(invoke: Invoke, world: World, file: Path) -> None:
    """--no-wait forms the swarm but does not wait for health."""
    world.healthy_after = 5
    result = invoke("up", file, "--yes", "--no-wait")

    assert result.exit_code == 0
    assert "wait formed 900" in world.log
    assert "wait healthy 600" not in world.log


def test_no_wait_ends_when_the_cloud_accepted_the_changes(
    invoke: Invoke, world: World, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The machines form the swarm by themselves, so the command ends when the provider has accepted the changes."""
    opened, world.networks = world.open, ("edge",)

    def in_a_cloud(path: Path, **given: Any) -> FakeSession:
        session = opened(path, **given)
        managers = replace(session.cluster.managers, machines=("t3.small",))
        session.cluster = replace(session.cluster, managers=managers)
        return session

    monkeypatch.setattr(world, "open", in_a_cloud)
    result = invoke("up", file, "--yes", "--no-wait")

    assert (result.exit_code, "create host/prod-web-1" in world.log) == (0, True)
    assert [one for one in world.log if one.startswith("wait")] == []
    assert f"`bootstrap up {file}` then creates its networks and stacks" in result.stderr

    world.formed = True
    assert invoke("up", file, "--yes", "--no-wait").exit_code == 0
    assert "network/edge" in world.things


def test_an_unhealthy_cluster_gives_exit_code_1(invoke: Invoke, world: World, file: Path) -> None:
    """The exit code is 1. Stdout has the status, stderr the reason."""
    world.problem = "its engine is down"
    result = invoke("up", file, "--yes")

    assert result.exit_code == 1
    assert "not healthy within 600 s" in result.stderr
    assert "its engine is down" in result.stdout


def test_json_of_an_unhealthy_up_is_the_error(invoke: Invoke, world: World, file: Path) -> None:
    """Scripts get one document: the error."""
    world.problem = "its engine is down"

    assert document(invoke("up", file, "--yes", "-o", "json"))["error"]["code"] == "unhealthy"


def test_roll_cannot_be_combined_with_no_wait(invoke: Invoke, world: World, file: Path) -> None:
    """Each machine has to be in service before the next one is replaced."""
    result = invoke("up", file, "--roll", "--no-wait", "--yes")

    assert result.exit_code == 2
    assert "remove --no-wait" in result.stderr
    assert world.log == []


@pytest.mark.parametrize(("answers", "code"), [("y\nn\n", 1), ("y\ny\n", 0)])
def test_deletions_inside_the_swarm_are_confirmed_separately(
    invoke: Invoke, world: World, file: Path, answers: str, code: int
) -> None:
    world.hidden = (Overlay("old", world=world),)
    result = invoke("up", file, terminal=True, answer=answers)

    assert result.exit_code == code
    assert result.stderr.count("apply this plan?") == 2
    assert ("network/old" in world.things) is bool(code)
    assert ("declined: nothing more was changed" in result.stderr) is bool(code)


def test_replacements_inside_the_swarm_are_confirmed_separately(invoke: Invoke, world: World, file: Path) -> None:
    """So are replacements; with --yes there is no question."""
    world.networks = ("edge",)
    world.hidden = (Overlay("edge", image="other", world=world),)

    assert invoke("up", file, terminal=True, answer="y\nn\n").exit_code == 1
    assert world.things["network/edge"].image == "other"

    world.formed = False

    assert invoke("up", file, "--yes").exit_code == 0
    assert world.things["network/edge"].image != "other"


@pytest.mark.parametrize("words", [("up", "--yes"), ("plan",)])
def test_warnings_about_the_inventory_are_printed_once(
    invoke: Invoke, world: World, file: Path, words: tuple[str, ...]
) -> None:
    """Each warning is printed once on stderr with its position."""
    file.write_text(file.read_text().replace("count: 3 ", "count: 1 "))
    result = invoke(words[0], file, *words[1:], "-o", "json")

    assert result.exit_code == 0
    assert result.stderr.count("warning[W031]") == 1
    assert result.stderr.startswith(f"{file}:")
    assert document(result)["cluster"] == "prod"


def test_a_stack_that_needs_a_variable_is_a_warning_in_its_file(invoke: Invoke, world: World, file: Path) -> None:
    """It may be deployed already, from a shell that had the variable."""
    (file.parent / "web.yml").write_text("services:\n  a:\n    image: x:$NO_SUCH_TAG\n")
    file.write_text("version: 1\ncluster: prod\nprovider: local\nmanagers: {count: 3}\nstacks: {web: web.yml}\n")

    assert invoke("validate", file).exit_code == 2
    assert f"{file.parent}/web.yml:3:12: warning[E067]" in invoke("plan", file).stderr


def test_a_note_of_the_engine_is_printed(
    invoke: Invoke, world: World, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A note of the engine is printed as text and as JSON."""

    def forming(session: FakeSession, timeout: float) -> Iterator[Event]:
        world.formed = True
        yield Note("node prod-web-1 [old] was not empty after 900 s: removed all the same")

    monkeypatch.setattr(FakeSession, "wait_formed", forming)
    plain = invoke("up", file, "--yes").stderr
    world.formed = False
    lines = [json.loads(line) for line in invoke("up", file, "--yes", "--log-format", "json").stderr.splitlines()]

    assert "node prod-web-1 [old] was not empty after 900 s: removed all the same\n" in plain
    assert [one["message"] for one in lines if one.get("event") == "note"] == [
        "node prod-web-1 [old] was not empty after 900 s: removed all the same"
    ]
