"""Faults that a node and the leader repair without a person."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from bootstrap.agent.base.errors import AgentError, Refused
from bootstrap.agent.engine import dockerd
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.logs import shipper
from bootstrap.agent.member.configure import configure, configure_logs
from bootstrap.agent.member.steps import next_step
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm import nodes
from bootstrap.agent.this_node import observe
from tests.agent.fake_service import with_service
from tests.agent.fakes import Cluster, Host, formed_cluster

WORKER = "i-04"


@pytest.fixture
def with_health_reports(cluster: Cluster) -> Cluster:
    """Let the other managers report their health while a verb runs."""
    cluster.clock.meanwhile = cluster.speak
    return cluster


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    """Three managers and a worker that joined."""
    cluster = formed_cluster(tmp_path, managers=3, workers=1)
    assert all(host.joined for host in cluster.hosts.values())
    return cluster


def follower(cluster: Cluster) -> Host:
    """A manager that is not the leader."""
    return next(
        host for host in cluster.hosts.values() if host.context.role == "manager" and host is not cluster.leader
    )


def move(cluster: Cluster, host: Host, address: str = "10.91.0.99") -> str:
    """Give the machine another address, as after a reboot. Returns its previous node ID."""
    cluster.machines[host.instance] = cluster.machines[host.instance]._replace(address=address)
    host.engine.address = address
    if host.context.role == "manager":
        host.engine.state = "error"
        host.engine.error = "failed to listen on remote API address"
    return host.engine.node_id


def seats(cluster: Cluster) -> int:
    """The number of raft seats."""
    return len(cluster.world.swarms[cluster.control["swarm_id"]].raft)


def test_a_worker_with_a_new_address_joins_again(cluster: Cluster) -> None:
    """Otherwise its overlay networks would use the old address."""
    host = cluster.hosts[WORKER]
    before = move(cluster, host)
    cluster.run(20)
    assert host.joined
    assert host.engine.node_id != before
    assert host.engine.advertised == "10.91.0.99"


def test_a_manager_with_a_new_address_joins_again(cluster: Cluster) -> None:
    """The leader first removes its old node."""
    host = follower(cluster)
    before = move(cluster, host)
    cluster.run(30)
    assert host.joined
    assert host.engine.node_id != before
    assert before in cluster.control["removed"]
    assert seats(cluster) == 3


def test_if_all_managers_have_new_addresses_none_leaves(cluster: Cluster) -> None:
    """Their raft logs are the only copies of the swarm."""
    for host in list(cluster.hosts.values())[:3]:
        host.engine.address = host.engine.address + "9"
        cluster.machines[host.instance] = cluster.machines[host.instance]._replace(address=host.engine.address)
        host.engine.state = "error"
        host.engine.error = "failed to listen on remote API address"
    left = [entry for entry in cluster.world.log if entry[0] == "leave"]
    cluster.run(600)
    assert [entry for entry in cluster.world.log if entry[0] == "leave"] == left
    assert seats(cluster) == 3


def test_the_only_manager_with_a_new_address_says_what_to_do(tmp_path: Path) -> None:
    cluster = formed_cluster(tmp_path, managers=1, seconds=30)
    host = cluster.hosts["i-01"]
    move(cluster, host)
    cluster.run(60)
    step = next_step(cluster.control, observe(host.context), cluster.machines["i-01"])
    assert "only manager" in step.why
    assert "10.91.0.1 back" in step.fix
    assert not any(seat.get("lost") for seat in cluster.control["seats"].values())


@pytest.mark.parametrize("role", ["worker", "manager"])
def test_a_node_in_a_foreign_swarm_comes_back(cluster: Cluster, role: str) -> None:
    host = cluster.hosts[WORKER] if role == "worker" else follower(cluster)
    host.engine.leave()
    body = {"Spec": {}, "DefaultAddrPool": ["10.0.0.0/8"], "SubnetSize": 24, "DataPathPort": 4789}
    host.engine.request("POST", "/swarm/init", {**body, "Availability": "active"})
    cluster.run(60)
    assert host.joined
    assert host.engine.home is cluster.world.swarms[cluster.control["swarm_id"]]
    assert seats(cluster) == 3


@pytest.mark.parametrize("state", ["pending", "active"])
@pytest.mark.parametrize("role", ["worker", "manager"])
def test_an_engine_that_responds_but_cannot_leave_is_restarted(cluster: Cluster, role: str, state: str) -> None:
    host = cluster.hosts[WORKER] if role == "worker" else follower(cluster)
    service = with_service(host)
    leave = host.engine.leave
    leave()
    body = {"Spec": {}, "DefaultAddrPool": ["10.0.0.0/8"], "SubnetSize": 24, "DataPathPort": 4789}
    host.engine.request("POST", "/swarm/init", {**body, "Availability": "active"})

    def leave_after_a_restart() -> None:
        if not service.log:
            raise EngineError("no answer from the engine within 25 s", kind="down", code="engine_slow")
        leave()

    host.engine.state = state
    vars(host.engine)["leave"] = leave_after_a_restart
    cluster.run(200)

    assert (host.joined, service.log.count("restart"), seats(cluster)) == (True, 1, 3)
    assert host.engine.home is cluster.world.swarms[cluster.control["swarm_id"]]


def test_a_node_removed_by_hand_joins_again(cluster: Cluster) -> None:
    """Swarm does not inform it, so the leader publishes its ID."""
    host = cluster.hosts[WORKER]
    before = host.engine.node_id
    cluster.leader.engine.delete("nodes", before, force="1")
    cluster.run(20)
    assert host.joined
    assert host.engine.node_id != before
    assert before in cluster.control["removed"]


@pytest.mark.parametrize(("state", "seconds"), [("shutdown", 5), ("running", 40)])
def test_a_removed_node_gives_its_tasks_a_minute_before_it_leaves(cluster, state, seconds):
    engine = cluster.hosts[WORKER].engine
    task = {"ID": "t1", "ServiceID": "db", "Slot": 1, "NodeID": engine.node_id, "Status": {"State": "running"}}
    cluster.leader.engine.delete("nodes", engine.node_id, force="1")
    engine.home.tasks.append(task)

    cluster.run(50)
    assert ("leave", WORKER) not in cluster.world.log
    task["Status"]["State"] = state
    cluster.run(seconds)

    assert (cluster.world.log.count(("SIGINT", "db.1.t1")), ("leave", WORKER) in cluster.world.log) == (1, True)


@pytest.mark.parametrize("removed", [True, False])
def test_a_worker_that_was_removed_while_it_was_off_leaves(cluster: Cluster, removed: bool) -> None:
    """On ssh, it cannot read the control object. Without the managers' answers, it waits for them."""
    host = cluster.hosts[WORKER]
    with_service(host)
    old = cluster.control
    host.context = host.context._replace(store=SimpleNamespace(read_as_worker=lambda: (old, "copy")))
    host.restart()
    host.engine.state = "pending"  # as after a boot
    if removed:
        cluster.leader.engine.delete("nodes", host.engine.node_id, force="1")
    left = ("leave", WORKER)

    cluster.run(30)
    assert left not in cluster.world.log
    cluster.run(60)
    assert (left in cluster.world.log) is removed


def test_a_node_removed_during_an_election_joins_again(cluster: Cluster) -> None:
    """Each manager remembers the nodes that it has seen, also after its agent restarted."""
    host = cluster.hosts[WORKER]
    old = cluster.leader
    before = host.engine.node_id
    old.engine.delete("nodes", before, force="1")
    old.engine.linked = False
    for one in cluster.hosts.values():
        one.restart()
    cluster.run(30, skip=(old.instance,))
    assert before in cluster.control["removed"]
    assert host.joined
    assert host.engine.node_id != before


def test_a_leader_without_a_quorum_publishes_no_removals(cluster: Cluster) -> None:
    before = cluster.control["removed"]
    cluster.leader.engine.linked = False
    cluster.run(30, skip=tuple(name for name in cluster.hosts if name != "i-01"))
    assert cluster.control["removed"] == before


def test_an_engine_with_a_broken_raft_log_starts_without_it(cluster: Cluster) -> None:
    """But only after the others have removed the node."""
    host = follower(cluster)
    service = with_service(host)
    before = host.engine.node_id
    host.engine.up = False
    service.word = "failed"
    for _ in range(40):
        cluster.run(1.5)
        host.agent.tick()
    assert host.joined
    assert host.engine.node_id != before
    assert service.log == ["restart", "reload"]
    assert seats(cluster) == 3


def silent(cluster: Cluster, host: Host, seconds: float) -> None:
    """Let the engine not respond for some seconds while the agents run."""
    end = cluster.clock.now() + seconds
    while cluster.clock.now() < end:
        host.agent.tick()
        cluster.clock.sleep(1.5)


def test_a_hanging_engine_is_restarted_rarely(cluster: Cluster) -> None:
    host = cluster.hosts[WORKER]
    service = with_service(host)
    host.engine.up = False
    silent(cluster, host, 50)
    assert service.log == []
    silent(cluster, host, 30)
    assert service.log == ["restart"]
    host.engine.up = False
    silent(cluster, host, 1500)
    assert service.log == ["restart"]
    silent(cluster, host, 600)
    assert service.log == ["restart", "restart"]


def test_an_engine_stopped_by_hand_stays_off(cluster: Cluster) -> None:
    host = cluster.hosts[WORKER]
    service = with_service(host)
    host.engine.up = False
    service.word = "inactive"
    silent(cluster, host, 900)
    assert service.log == []


def test_only_one_manager_is_restarted_at_a_time(cluster: Cluster) -> None:
    host = follower(cluster)
    service = with_service(host)
    lease = {"id": "other", "instance": "i-09", "node_id": ""}
    rules.swap(cluster.store, lambda now: rules.begin_change(now, lease), "test")
    host.engine.up = False
    silent(cluster, host, 120)
    assert service.log == []
    rules.swap(cluster.store, lambda now: rules.end_change(now, "other"), "test")
    silent(cluster, host, 60)
    assert service.log == ["restart"]
    assert cluster.control["change"] is None


def test_an_engine_is_unlocked_with_an_older_key(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    host = follower(cluster)
    tried: list[str] = []
    for key in ("SWMKEY-1-old", "SWMKEY-1-new"):
        version = cluster.store.write_secret("manager", "unlock-key", key)
    cluster.store.control["secrets"]["unlock"] = {"version": version, "fp": "x"}

    def unlock(body: dict[str, str]) -> None:
        tried.append(body["UnlockKey"])
        if body["UnlockKey"] != "SWMKEY-1-old":
            raise EngineError("swarm could not be unlocked: invalid key provided")
        host.engine.state = "active"

    host.engine.state = "locked"
    real = host.engine.request

    def request(method: str, path: str, body: Any = None, **query: Any) -> Any:
        return unlock(body) if path == "/swarm/unlock" else real(method, path, body, **query)

    monkeypatch.setattr(host.engine, "request", request)
    host.agent.tick()
    assert tried == ["SWMKEY-1-new", "SWMKEY-1-old"]
    assert host.joined


def test_daemon_json_is_restored_after_an_edit_by_hand(cluster: Cluster) -> None:
    """Only the inventory's settings and the labels, without a restart."""
    host = cluster.hosts[WORKER]
    service = with_service(host)
    assert configure(host.context, {"daemon": {"log-driver": "local"}}, 60) == {"restarted": True}
    service.log.clear()
    path = Path(host.context.paths.daemon)
    labels = service.settings()["labels"]

    path.write_text('{"debug": true, "log-driver": "journald"}')
    cluster.run(20)

    assert service.settings() == {"debug": True, "log-driver": "local", "labels": labels}
    assert service.log == ["reload"]
    path.write_text('{"insecure-registries": ["10.0.0.9:5000"]}')
    service.restart()
    assert service.settings() == {"insecure-registries": ["10.0.0.9:5000"], "log-driver": "local", "labels": labels}


@pytest.mark.parametrize("role", ["worker", "manager"])
def test_configure_restarts_the_engine_once(with_health_reports: Cluster, role: str) -> None:
    cluster = with_health_reports
    host = cluster.hosts[WORKER] if role == "worker" else follower(cluster)
    service = with_service(host)
    document = {"daemon": {"log-driver": "local"}}
    assert configure(host.context, document, 60) == {"restarted": True}
    assert configure(host.context, document, 60) == {"restarted": False}
    assert service.log == ["restart"]
    assert 'bootstrap.daemon={"log-driver":"local"}' in host.engine.labels
    assert json.loads(Path(host.context.paths.config).read_text())["daemon"] == {"log-driver": "local"}
    cluster.run(20)
    assert service.log == ["restart"]
    assert cluster.control["change"] is None


@pytest.mark.parametrize(("checks", "restarts"), [(True, 0), (False, 2)])
def test_configure_reverts_refused_settings(with_health_reports: Cluster, checks: bool, restarts: int) -> None:
    cluster = with_health_reports
    host = follower(cluster)
    service = with_service(host)
    service.refuses = {"colour"}
    service.checks = checks
    before = {path: Path(path).read_text() for path in (host.context.paths.config, host.context.paths.daemon)}
    with pytest.raises(AgentError) as caught:
        configure(host.context, {"daemon": {"colour": "red"}}, 60)
    assert caught.value.code == "daemon_refused"
    assert {path: Path(path).read_text() for path in before} == before
    assert len(service.log) == restarts
    assert host.joined
    assert cluster.control["change"] is None


def test_logs_are_changed_without_a_restart(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shipper, "start", lambda _: None)
    host = cluster.hosts[WORKER]
    service = with_service(host)
    configure(host.context, {"daemon": {"logs": {"to": "a"}}}, 60)
    service.log.clear()

    configure_logs(host.context, {"daemon": {"logs": {"to": "b"}}})
    with pytest.raises(Refused):
        configure_logs(host.context, {"daemon": {"logs": {"to": "c"}, "debug": True}})

    assert service.log == ["reload"]
    assert shipper.read_settings(host.context)["to"] == "b"
    assert 'bootstrap.daemon={"logs":{"to":"b"}}' in service.settings()["labels"]


def test_configure_waits_until_the_other_managers_are_stable(with_health_reports: Cluster) -> None:
    cluster = with_health_reports
    sick = follower(cluster)
    host = cluster.leader
    service = with_service(host)
    sick.engine.linked = False
    with pytest.raises(Refused) as caught:
        configure(host.context, {"daemon": {"log-driver": "local"}}, 60)
    assert sick.metadata.identity().hostname in caught.value.what
    assert service.log == []
    assert configure_label(host) == "{}"


def test_a_restart_gets_enough_samples_from_a_slow_store(with_health_reports, monkeypatch):
    cluster = with_health_reports
    with_service(cluster.leader)
    cluster.slow_down_samples(monkeypatch)

    assert configure(cluster.leader.context, {"daemon": {"log-driver": "local"}}, 120) == {"restarted": True}


def test_the_node_list_has_each_engine_s_settings() -> None:
    raw = {"ID": "n1", "Description": {"Engine": {"Labels": {dockerd.SETTINGS: '{"log-driver":"local"}'}}}}
    assert nodes.parse(raw).daemon == '{"log-driver":"local"}'
    assert nodes.parse({"ID": "n2"}).daemon is None


def configure_label(host: Host) -> str:
    """The settings in the engine's label."""
    return next(one for one in host.engine.labels if one.startswith(dockerd.SETTINGS)).partition("=")[2]


@pytest.mark.parametrize("command", ["leave", "rm"])
@pytest.mark.parametrize("role", ["worker", "manager"])
def test_a_drained_node_that_joins_again_stays_drained(cluster: Cluster, role: str, command: str) -> None:
    """Until `undrain`, also if its former node was removed before."""
    host = cluster.hosts[WORKER] if role == "worker" else follower(cluster)
    before = host.engine.node_id
    nodes.change(cluster.leader.engine, before, lambda spec: spec.update(Availability="drain"))
    cluster.run(30)
    if command == "leave":
        host.engine.leave()
    else:
        nodes.change(cluster.leader.engine, before, lambda spec: spec.update(Role="worker"))
        cluster.leader.engine.nodes()  # the demotion ends
        cluster.leader.engine.delete("nodes", before, force="1")
    cluster.run(60)
    spec = cluster.nodes()[host.instance]["Spec"]
    assert host.engine.node_id != before
    assert (spec["Role"], spec["Availability"], "bootstrap.hold" in spec["Labels"]) == (role, "drain", True)
    assert not cluster.control.get("held")

    nodes.set_availability(cluster.leader.engine, host.engine.node_id, "active", hold=False)
    host.engine.leave()
    cluster.run(60)
    assert cluster.nodes()[host.instance]["Spec"]["Availability"] == "active"
