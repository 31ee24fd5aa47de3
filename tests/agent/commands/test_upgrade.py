"""Nodes that are taken out of service for an upgrade of their engine."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from bootstrap.agent.base.errors import AgentError
from bootstrap.agent.commands import upgrade
from bootstrap.agent.swarm import nodes
from bootstrap.shared.protocol.control import timer
from bootstrap.shared.protocol.names import LABEL_HOLD
from tests.agent.fakes import Cluster, formed_cluster


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    one = formed_cluster(tmp_path, managers=3, workers=2, seconds=90)
    one.clock.meanwhile = one.speak
    return one


def node_id(cluster: Cluster, instance: str) -> str:
    return cluster.hosts[instance].engine.node_id


def spec(cluster: Cluster, instance: str) -> tuple[str, str | None]:
    """Availability and the label HOLD."""
    found = cluster.nodes()[instance]["Spec"]
    return found["Availability"], found["Labels"].get(LABEL_HOLD)


def after(cluster: Cluster, seconds: float, happens: Callable[[], object]) -> None:
    """Call something once this time has passed."""
    at = cluster.clock.now() + seconds

    def meanwhile() -> None:
        cluster.speak()
        if cluster.clock.now() >= at:
            happens()

    cluster.clock.meanwhile = meanwhile


def swarm(cluster: Cluster) -> Any:
    return cluster.world.swarms[cluster.control["swarm_id"]]


def test_a_node_is_drained_and_returns_to_service(cluster: Cluster) -> None:
    """The leader does not take the drain for one by hand."""
    context = cluster.leader.context
    target = node_id(cluster, "i-04")
    swarm(cluster).tasks.append({"NodeID": target, "Status": {"State": "running"}})
    after(cluster, 20, swarm(cluster).tasks.clear)

    upgrade.suspend(context, target, 60)
    assert cluster.clock.now() >= 20
    cluster.run(30)
    assert spec(cluster, "i-04") == ("drain", "upgrade")

    upgrade.resume(context, target)
    cluster.run(30)
    assert spec(cluster, "i-04") == ("active", None)


@pytest.mark.parametrize("availability", ["pause", "drain"])
def test_an_availability_set_by_hand_is_kept(cluster: Cluster, availability: str) -> None:
    """Also if an interrupted upgrade is repeated."""
    context = cluster.leader.context
    target = node_id(cluster, "i-04")
    nodes.set_availability(context.engine, target, availability, hold=True)

    upgrade.suspend(context, target, 60)
    upgrade.suspend(context, target, 60)
    assert spec(cluster, "i-04") == ("drain", f"upgrade:{availability}")
    upgrade.resume(context, target)
    upgrade.resume(context, target)

    assert spec(cluster, "i-04") == (availability, "by-hand")


def test_an_availability_that_the_leader_has_not_seen_yet_is_kept(cluster: Cluster) -> None:
    """It labels changes of operators within seconds, or not at all while upkeep is paused."""
    context = cluster.leader.context
    target = node_id(cluster, "i-04")
    nodes.set_availability(context.engine, target, "pause")

    upgrade.suspend(context, target, 60)
    assert spec(cluster, "i-04") == ("drain", "upgrade:pause")
    upgrade.resume(context, target)

    assert spec(cluster, "i-04") == ("pause", "by-hand")


def test_a_drain_by_hand_during_the_upgrade_is_kept(cluster: Cluster) -> None:
    context = cluster.leader.context
    target = node_id(cluster, "i-04")
    upgrade.suspend(context, target, 60)
    nodes.set_availability(context.engine, target, "drain", hold=True)

    upgrade.resume(context, target)

    assert spec(cluster, "i-04") == ("drain", "true")


def test_a_manager_waits_until_all_others_are_stable(cluster: Cluster) -> None:
    """One that has just returned may fail again."""
    context = cluster.leader.context
    target = node_id(cluster, "i-02")
    cluster.hosts["i-03"].engine.up = False
    with pytest.raises(AgentError, match="these managers are not stable"):
        upgrade.suspend(context, target, 100)
    began = cluster.clock.now()
    after(cluster, 30, lambda: setattr(cluster.hosts["i-03"].engine, "up", True))

    upgrade.suspend(context, target, 300)

    assert cluster.clock.now() - began >= 30 + timer(cluster.control, "stable") * 5 / 6


def test_no_manager_is_suspended_without_a_quorum(cluster: Cluster) -> None:
    context = cluster.leader.context
    target = node_id(cluster, "i-02")
    for instance in ("i-02", "i-03"):
        cluster.hosts[instance].engine.up = False

    with pytest.raises(AgentError):
        upgrade.suspend(context, target, 100)


def test_the_next_node_waits_until_tasks_have_returned(cluster: Cluster) -> None:
    """Otherwise both replicas of a service could be missing."""
    status = {"RunningTasks": 1, "DesiredTasks": 2}
    service = {"ID": "s", "Spec": {"Name": "web", "Mode": {"Replicated": {}}}, "ServiceStatus": status}
    swarm(cluster).services.append(service)
    context = cluster.leader.context
    target = node_id(cluster, "i-04")
    with pytest.raises(AgentError, match="these services lack tasks: web"):
        upgrade.suspend(context, target, 5)
    assert spec(cluster, "i-04") == ("active", None)
    after(cluster, 10, lambda: status.update(RunningTasks=2))

    upgrade.suspend(context, target, 60)
    status.update(RunningTasks=1)
    upgrade.suspend(context, target, 30)  # as before its reboot: it has no tasks left to lose

    assert spec(cluster, "i-04") == ("drain", "upgrade")


def test_a_service_whose_task_has_ended_does_not_delay_an_upgrade(cluster: Cluster) -> None:
    """Such as a migration: it never gets its task back."""
    status = {"RunningTasks": 0, "DesiredTasks": 1}
    service = {"ID": "s", "Spec": {"Name": "migrate", "Mode": {"Replicated": {}}}, "ServiceStatus": status}
    ended = {"NodeID": "n", "Slot": 1, "Status": {"State": "complete"}, "DesiredState": "shutdown"}
    swarm(cluster).services.append({**service, "UpdatedAt": "1970-01-01T00:00:01Z"})
    swarm(cluster).tasks.append(ended)

    upgrade.suspend(cluster.leader.context, node_id(cluster, "i-04"), 5)

    assert spec(cluster, "i-04") == ("drain", "upgrade")


def test_a_service_that_fails_for_another_reason_does_not_stop_an_upgrade(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    late = [{"name": "web", "running": 0, "desired": 1, "error": "No such image", "ended": False}]
    monkeypatch.setattr("bootstrap.agent.stacks.tasks.waiting", lambda engine, services: late)

    upgrade.suspend(cluster.leader.context, node_id(cluster, "i-04"), 300)

    assert spec(cluster, "i-04") == ("drain", "upgrade")


def test_the_last_tasks_of_a_node_that_is_down_do_not_count(cluster: Cluster) -> None:
    """Its engine may be down because its upgrade was interrupted."""
    target = node_id(cluster, "i-04")
    swarm(cluster).tasks.append({"NodeID": target, "Status": {"State": "running"}})
    cluster.hosts["i-04"].engine.up = False

    assert upgrade.suspend(cluster.leader.context, target, 60, "return")["down"]

    assert spec(cluster, "i-04") == ("drain", "upgrade")
