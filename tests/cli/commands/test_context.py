from __future__ import annotations

from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from bootstrap.cli import docker_context
from bootstrap.cli.commands import context
from bootstrap.cli.docker_context import Contexts, context_name
from tests.cli.conftest import Invoke, document
from tests.cli.fake_docker import FakeDocker
from tests.cli.world import World


@pytest.fixture
def docker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeDocker:
    """Docker's client, the user's home folder, and managers that accept connections."""
    fake = FakeDocker()
    monkeypatch.setattr(docker_context, "home", lambda: tmp_path)
    monkeypatch.setattr(context, "Contexts", partial(Contexts, run=fake))
    monkeypatch.setattr(context, "answers", lambda target: True)
    monkeypatch.setenv("DOCKER_CONFIG", "/config")
    return fake


def test_context_connects_to_the_leader(invoke: Invoke, running: World, file: Path, docker: FakeDocker) -> None:
    """The context has the cluster's name and connects to the leader over ssh."""
    result = invoke("context", file, "-o", "json")

    assert result.exit_code == 0, result.stderr
    found = document(result)
    assert (found["context"], found["host"], found["leader"]) == ("prod", "ssh://root@prod-managers-a-1", True)
    assert docker.contexts["/config"]["prod"][1] == "ssh://root@prod-managers-a-1"
    assert "docker --context prod node ls" in invoke("context", file).stdout


def test_a_login_name_with_special_characters_is_quoted(
    invoke: Invoke, running: World, file: Path, docker: FakeDocker, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Docker reads the address as a URL."""
    found = context._find_targets
    monkeypatch.setattr(
        context,
        "_find_targets",
        lambda *given: {name: replace(target, user="CORP\\jane@x") for name, target in found(*given).items()},
    )

    assert document(invoke("context", file, "-o", "json"))["host"] == "ssh://CORP%5Cjane%40x@prod-managers-a-1"


def test_a_second_run_changes_nothing(invoke: Invoke, running: World, file: Path, docker: FakeDocker) -> None:
    assert document(invoke("context", file, "-o", "json"))["changed"] is True
    assert document(invoke("context", file, "-o", "json"))["changed"] is False
    assert [call[1] for call in docker.calls].count("create") == 1


def test_a_new_run_updates_the_context_after_an_election(
    invoke: Invoke, running: World, file: Path, docker: FakeDocker
) -> None:
    invoke("context", file)
    running.elect("prod-managers-b-1")
    result = invoke("context", file, "-o", "json")

    assert document(result)["host"] == "ssh://root@prod-managers-b-1"
    assert docker.contexts["/config"]["prod"][1] == "ssh://root@prod-managers-b-1"


def test_another_manager_is_used_if_the_leader_is_unreachable(
    invoke: Invoke, running: World, file: Path, docker: FakeDocker, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the leader accepts no connection from here, the next ready manager is used."""
    monkeypatch.setattr(context, "answers", lambda target: not target.host_key.endswith("managers-a-1"))
    found = document(invoke("context", file, "-o", "json"))

    assert (found["node"], found["leader"]) == ("prod-managers-b-1", False)


def test_nothing_is_written_if_no_manager_is_reachable(
    invoke: Invoke, running: World, file: Path, docker: FakeDocker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The exit code is 1, and neither docker's nor ssh's files are changed."""
    monkeypatch.setattr(context, "answers", lambda target: False)
    result = invoke("context", file)

    assert result.exit_code == 1
    assert "no manager can be reached" in result.stderr
    assert docker.contexts == {"/config": {}}
    assert not (tmp_path / ".ssh").exists()


def test_a_context_that_bootstrap_did_not_create_is_kept(
    invoke: Invoke, running: World, file: Path, docker: FakeDocker
) -> None:
    docker.contexts["/config"] = {"prod": ("my own", "tcp://192.0.2.1")}
    result = invoke("context", file, "-o", "json")

    assert result.exit_code == 1
    assert document(result)["error"]["code"] == "not_ours"
    assert docker.contexts["/config"] == {"prod": ("my own", "tcp://192.0.2.1")}


def test_remove_deletes_the_context_and_the_ssh_entries(
    invoke: Invoke, running: World, file: Path, docker: FakeDocker, tmp_path: Path
) -> None:
    """--remove deletes the context and the ssh entries. If the context is in use, docker uses `default` first."""
    invoke("context", file)
    docker.used["/config"] = "prod"

    assert document(invoke("context", file, "--remove", "-o", "json"))["removed"] is True
    assert docker.contexts == {"/config": {}}
    assert docker.used == {"/config": "default"}
    assert not (tmp_path / ".ssh/bootstrap").exists()
    assert document(invoke("context", file, "--remove", "-o", "json"))["removed"] is False


def test_down_removes_the_context(invoke: Invoke, running: World, file: Path, docker: FakeDocker) -> None:
    """`down` removes the context, also if it was created with another DOCKER_CONFIG."""
    invoke("context", file)
    result = invoke("down", file, "--yes", env={"DOCKER_CONFIG": "/other"})

    assert result.exit_code == 0
    assert docker.contexts == {"/config": {}, "/other": {}}
    assert "docker context is removed: prod" in result.stderr


def test_docker_host_and_docker_context_are_ignored(
    invoke: Invoke, running: World, file: Path, docker: FakeDocker
) -> None:
    invoke("context", file, env={"DOCKER_HOST": "tcp://192.0.2.1", "DOCKER_CONTEXT": "x"})

    assert docker.environments
    assert not [one for one in docker.environments if {"DOCKER_HOST", "DOCKER_CONTEXT"} & set(one)]


@pytest.mark.parametrize(("cluster", "name"), [("prod", "prod"), ("p", "p-swarm"), ("default", "default-swarm")])
def test_cluster_names_that_docker_refuses_get_a_suffix(cluster: str, name: str) -> None:
    assert context_name(cluster) == name
