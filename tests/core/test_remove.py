from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from bootstrap.core.lookup import find_member_or_place
from bootstrap.core.operations.remove import remove
from bootstrap.core.session import Session
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Size
from bootstrap.remote.runner import Result
from tests.core.formed import actions, formed
from tests.fakes.provider import FakeRunner, node


def remove_node(one: Session, word: str) -> None:
    """Removes a node like the command, without its output."""
    list(remove(one, find_member_or_place(one, word), parallel=8))


def test_removing_a_worker_deletes_its_machine_and_shrinks_the_pool() -> None:
    """The group shrinks by one, the other nodes keep their names, and `up` has nothing to do."""
    one, world = formed(web=Size(1, 4, 3))

    remove_node(one, "prod-web-2")

    assert sorted(name for name in world.machines if "web" in name) == ["prod-web-1", "prod-web-3"]
    assert "prod-web-2" not in world.nodes
    assert one.provider.sizes()["web"] == 2
    assert actions(one) == []
    assert one.status()["healthy"]


def test_a_worker_that_the_inventory_needs_can_be_removed() -> None:
    """At the minimum size, the node and its machine are removed and `up` creates a new machine."""
    one, world = formed(web=Size(2, 4, 2))

    remove_node(one, "prod-web-1")

    assert sorted(name for name in world.nodes if "web" in name) == ["prod-web-2"]
    assert one.provider.sizes()["web"] == 2
    assert actions(one) == [("create", "host/prod-web-1")]


def test_removing_a_needed_manager_is_refused() -> None:
    """A working manager that the inventory needs stays."""
    one, world = formed()

    with pytest.raises(BootstrapError, match="the inventory needs 3, and 2 would remain"):
        remove_node(one, "prod-managers-a-1")

    assert len(world.machines) == 3


def test_a_dead_worker_is_removed_and_created_by_up() -> None:
    """If its machine is off, node and machine are removed and `up` creates a new machine."""
    one, world = formed(web=Size.of(2))
    world.machines["prod-web-1"] = replace(world.machines["prod-web-1"], state="stopped")
    world.nodes["prod-web-1"]["state"] = "down"

    remove_node(one, "prod-web-1")

    assert sorted(name for name in world.nodes if "web" in name) == ["prod-web-2"]
    assert actions(one) == [("create", "host/prod-web-1")]


def test_a_dead_manager_is_removed_and_created_by_up() -> None:
    """The guard permits the removal of one dead manager of three, and `up` creates a new one."""
    one, world = formed()
    world.machines["prod-managers-b-1"] = replace(world.machines["prod-managers-b-1"], state="stopped")
    world.nodes["prod-managers-b-1"] |= {"state": "down", "reachability": "unreachable"}

    remove_node(one, "prod-managers-b-1")

    assert sorted(world.nodes) == ["prod-managers-a-1", "prod-managers-c-1"]
    assert actions(one) == [("create", "host/prod-managers-b-1")]


def test_removing_an_orphaned_node_deletes_no_machine() -> None:
    """A node without a machine is removed, and nothing else changes."""
    one, world = formed(web=Size.of(1))
    ghost = {"id": "ghost1", "hostname": "old", "state": "down", "instance": None}
    world.nodes["ghost"] = node(world.machines["prod-web-1"]) | ghost

    remove_node(one, "ghost1")

    assert "ghost" not in world.nodes
    assert ("remove", "ghost1", "--timeout", "900", "--if-silent", "estimate") in world.calls
    assert "prod-web-1" in world.machines


def test_removing_an_orphaned_node_succeeds_if_the_leader_was_faster() -> None:
    """The leader removes such nodes too, for example while the command waits for the confirmation."""
    one, world = formed(web=Size.of(1))
    world.nodes["ghost"] = node(world.machines["prod-web-1"]) | {"id": "ghost1", "state": "down", "instance": None}
    steps = remove(one, find_member_or_place(one, "ghost1"), parallel=8)
    del world.nodes["ghost"]

    assert list(steps) == []


def test_a_refused_removal_restores_the_pool() -> None:
    """If the agent's guard refuses, the group and the machine are as before."""
    one, world = formed(web=Size(1, 4, 3))
    world.refuse = "remove"

    with pytest.raises(BootstrapError, match="quorum could be lost"):
        remove_node(one, "prod-web-2")

    world.refuse = ""
    assert one.provider.sizes()["web"] == 3
    assert {machine.state for machine in one.provider.instances()} == {"running"}
    assert actions(one) == []


def test_an_interrupted_removal_is_completed() -> None:
    """After an interruption, `up` and the same command both complete the removal."""
    one, world = formed(web=Size(1, 4, 3))
    machine = next(machine for machine in one.provider.instances() if machine.hostname == "prod-web-2")

    one.provider.leave(machine, shrink=True)

    assert actions(one) == [("delete", "host/prod-web-2"), ("delete", "node/prod-web-2")]
    remove_node(one, "prod-web-2")
    assert actions(one) == []
    assert sorted(name for name in world.nodes if "web" in name) == ["prod-web-1", "prod-web-3"]


def test_removing_without_a_quorum_is_refused() -> None:
    """The command is refused, and the machine is not marked."""
    one, world = formed(web=Size(1, 4, 3))
    world.quorum = False

    with pytest.raises(BootstrapError, match="no manager responds") as caught:
        remove_node(one, "prod-web-2")

    assert caught.value.code == "no_quorum"
    assert {machine.state for machine in one.provider.instances()} == {"running"}


def test_removing_fails_if_the_quorum_is_lost_meanwhile() -> None:
    """A plan without a manager would not remove the node, so the command fails and can be repeated."""
    one, world = formed(web=Size(1, 4, 3))
    steps = remove(one, find_member_or_place(one, "prod-web-2"), parallel=8)
    world.quorum = False

    with pytest.raises(BootstrapError, match="quorum") as caught:
        list(steps)

    assert caught.value.code == "no_quorum"
    assert "prod-web-2" in world.machines
    world.quorum = True
    remove_node(one, "prod-web-2")
    assert "prod-web-2" not in world.machines
    assert actions(one) == []


def test_remove_deletes_a_partly_deleted_machine() -> None:
    one, world = formed(web=Size(1, 4, 2))
    one.provider.leave(world.machines["prod-web-2"], shrink=True)
    del world.machines["prod-web-2"], world.nodes["prod-web-2"]
    world.halves.add("prod-web-2")

    remove_node(one, "prod-web-2")

    assert world.halves == set()
    assert actions(one) == []


def test_a_failed_removal_leaves_no_node_drained(monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader would treat the drain as one by hand, and the node's successor would be drained too."""
    one, world = formed(web=Size(1, 4, 3))
    run = FakeRunner.run

    def electing(runner: FakeRunner, argv: Sequence[str], **given: Any) -> Result:
        if "remove" not in argv:
            return run(runner, argv, **given)
        world.mark("n-prod-web-2", "drain", {})
        return Result(1, json.dumps({"error": {"code": "engine_no_quorum", "what": "there is no leader"}}))

    monkeypatch.setattr(FakeRunner, "run", electing)
    with pytest.raises(BootstrapError, match="no leader"):
        remove_node(one, "prod-web-2")

    assert world.nodes["prod-web-2"]["availability"] == "active"


def test_a_failed_removal_keeps_a_drain_by_hand() -> None:
    one, world = formed(web=Size(1, 4, 3))
    world.mark("n-prod-web-2", "drain", {})
    world.refuse = "remove"
    with pytest.raises(BootstrapError, match="quorum could be lost"):
        remove_node(one, "prod-web-2")
    assert world.nodes["prod-web-2"]["availability"] == "drain"
