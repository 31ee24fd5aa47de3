"""Nodes that are drained, demoted and removed."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from bootstrap.agent.base.errors import AgentError, Refused
from bootstrap.agent.engine.api import Engine, EngineError
from bootstrap.agent.leader.nodes import removal
from bootstrap.agent.leader.tasks import draining, running
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.lease import Lease
from bootstrap.agent.swarm.watch import History, Watch
from bootstrap.shared.protocol.control import NO_CONTROL
from tests.agent import mutants
from tests.agent.fakes import Cluster, formed_cluster


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    one = formed_cluster(tmp_path, managers=3, workers=2, seconds=90)
    one.clock.meanwhile = one.speak
    return one


def node_id(cluster: Cluster, instance: str) -> str:
    return cluster.hosts[instance].engine.node_id


def test_drain_waits_until_no_task_runs(cluster: Cluster) -> None:
    swarm = cluster.world.swarms[cluster.control["swarm_id"]]
    target = node_id(cluster, "i-04")
    swarm.tasks.append({"NodeID": target, "Status": {"State": "running"}})
    with pytest.raises(AgentError) as caught:
        draining.drain(cluster.leader.context, target, 5)
    assert caught.value.code == "drain_timeout"
    swarm.tasks[0]["Status"]["State"] = "shutdown"
    draining.drain(cluster.leader.context, target, 5, hold=True)
    spec = cluster.nodes()["i-04"]["Spec"]
    assert (spec["Availability"], spec["Labels"]["bootstrap.hold"]) == ("drain", "true")
    nodes.set_availability(cluster.leader.engine, target, "active", hold=False)
    spec = cluster.nodes()["i-04"]["Spec"]
    assert (spec["Availability"], "bootstrap.hold" in spec["Labels"]) == ("active", False)


def test_removing_a_worker_twice_succeeds(cluster: Cluster) -> None:
    target = node_id(cluster, "i-05")
    context = cluster.leader.context
    assert removal.remove(context, target, 60) == {"removed": True, "emptied": True, "unconfirmed": True}
    assert removal.remove(context, target, 60) == {"removed": False, "emptied": True}
    assert target in cluster.control["removed"]


def test_no_node_is_removed_without_a_control_object(cluster: Cluster) -> None:
    target = node_id(cluster, "i-05")
    context = cluster.leader.context
    cluster.store.control = NO_CONTROL

    with pytest.raises(Refused, match="no control object"):
        removal.remove(context, target, 60)

    assert nodes.find(nodes.read(context.engine), target).availability == "active"


def test_parallel_removals_do_not_fail_each_other(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each writes to the same manager's node, so each may be refused many times."""
    engine = cluster.leader.engine
    met = list[str]()
    real = engine.request

    def request(method: str, path: str, body: Any = None, **query: Any) -> Any:
        if path == f"/nodes/{engine.node_id}/update" and len(met) < 12:
            met.append(path)
            raise EngineError("rpc error: code = Unknown desc = update out of sequence")
        return real(method, path, body, **query)

    monkeypatch.setattr(engine, "request", request)

    assert removal.remove(cluster.leader.context, node_id(cluster, "i-05"), 60)["removed"] is True
    assert len(met) == 12


def test_no_manager_is_removed_below_the_target(cluster: Cluster) -> None:
    with pytest.raises(Refused, match="3 managers are wanted"):
        removal.remove(cluster.leader.context, node_id(cluster, "i-02"), 60)
    assert len(cluster.world.swarms[cluster.control["swarm_id"]].raft) == 3
    assert cluster.nodes()["i-02"]["Spec"]["Availability"] == "active"


def test_three_managers_shrink_to_one(cluster: Cluster) -> None:
    cluster.store.control["managers_target"] = 1
    context = cluster.leader.context
    for instance in ("i-02", "i-03"):
        assert removal.remove(context, node_id(cluster, instance), 60)["removed"]
        cluster.say(instance, "terminating")
        cluster.run(30)
    assert set(cluster.control["seats"]) == {"i-01"}
    assert cluster.control["change"] is None
    assert [one["instance"] for one in cluster.control["managers"]] == ["i-01"]


def test_a_working_manager_is_not_deleted_while_it_has_its_seat(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Swarm itself would delete it as soon as its role is that of a worker."""
    cluster.store.control["managers_target"] = 1
    swarm = cluster.world.swarms[cluster.control["swarm_id"]]
    target = node_id(cluster, "i-02")
    read = nodes.read

    def read_before_the_demotion_ends(engine: Engine) -> list[nodes.Node]:
        swarm.demoting.clear()
        return read(engine)

    monkeypatch.setattr(nodes, "read", read_before_the_demotion_ends)
    with pytest.raises(AgentError) as caught:
        removal.remove(cluster.leader.context, target, 60)

    assert caught.value.code == "demote_timeout"
    assert target in swarm.nodes


def test_the_leader_can_be_demoted(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """During the election that follows, its role is unknown."""
    cluster.store.control["managers_target"] = 1
    context = cluster.leader.context
    questions = list[str]()
    read = nodes.read

    def electing(engine: Engine) -> list[nodes.Node]:
        if any(deed == "demote" for deed, *_ in cluster.world.log) and not questions:
            questions.append("no leader")
            raise EngineError("rpc error: The swarm does not have a leader")
        return read(engine)

    monkeypatch.setattr(nodes, "read", electing)
    assert removal.remove(context, node_id(cluster, "i-02"), 60)["removed"]
    assert questions


@pytest.mark.parametrize("moment", [3, 15])
def test_a_leader_that_dies_during_its_removal_is_removed_after_the_election(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, moment: int
) -> None:
    cluster.store.control["managers_target"] = 1
    leader = cluster.leader
    target = leader.engine.node_id
    death = cluster.clock.now() + moment
    read = nodes.read

    def read_unless_electing(engine: Engine) -> list[nodes.Node]:
        if cluster.clock.now() >= death:
            leader.engine.up = False
        if death <= cluster.clock.now() < death + 10:
            raise EngineError("rpc error: code = DeadlineExceeded desc = context deadline exceeded")
        return read(engine)

    monkeypatch.setattr(nodes, "read", read_unless_electing)

    assert removal.remove(cluster.hosts["i-02"].context, target, 60)["removed"]
    assert not leader.engine.up
    assert target in cluster.control["removed"]


def test_a_removal_that_ends_at_an_election_is_caught(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    mutants.ends_at_election(monkeypatch)
    with pytest.raises(EngineError, match="DeadlineExceeded"):
        test_a_leader_that_dies_during_its_removal_is_removed_after_the_election(cluster, monkeypatch, 3)


def test_a_node_cannot_remove_itself(cluster: Cluster) -> None:
    with pytest.raises(Refused, match="cannot remove itself"):
        removal.remove(cluster.leader.context, cluster.leader.engine.node_id, 60)


def test_no_healthy_manager_is_removed_while_another_is_unhealthy(cluster: Cluster) -> None:
    cluster.store.control["managers_target"] = 1
    cluster.hosts["i-03"].engine.up = False
    with pytest.raises(Refused, match="not stable"):
        removal.remove(cluster.leader.context, node_id(cluster, "i-02"), 60)
    assert removal.remove(cluster.leader.context, node_id(cluster, "i-03"), 60)["removed"]


def test_the_lease_of_another_manager_is_respected(cluster: Cluster) -> None:
    cluster.store.control["managers_target"] = 1
    lease = {"id": "theirs", "instance": "i-03", "node_id": "n"}
    rules.swap(cluster.store, lambda now: rules.begin_change(now, lease), "test")
    with pytest.raises(Refused, match="in progress"):
        removal.remove(cluster.leader.context, node_id(cluster, "i-02"), 60)
    cluster.run(140)
    assert cluster.control["change"] is None


def test_a_promotion_that_does_not_end_is_named(cluster: Cluster) -> None:
    """For example of a manager's machine that the others cannot reach. Until it has ended, no manager is removed."""
    cluster.store.control["managers_target"] = 1
    swarm = cluster.world.swarms[cluster.control["swarm_id"]]
    spec = swarm.nodes[node_id(cluster, "i-05")]["Spec"]
    spec["Role"] = "manager"
    spec["Labels"]["bootstrap.pool"] = "managers"
    with pytest.raises(Refused, match="in progress: prod-5 is being promoted"):
        removal.remove(cluster.leader.context, node_id(cluster, "i-02"), 60)


def test_a_manager_without_a_quorum_removes_nothing(cluster: Cluster) -> None:
    context = cluster.leader.context
    cluster.leader.engine.linked = False
    with pytest.raises(AgentError) as caught:
        removal.remove(context, node_id(cluster, "i-05"), 60)
    assert caught.value.code == "engine_no_quorum"


def test_a_manager_can_be_removed_after_a_long_drain(cluster: Cluster) -> None:
    cluster.store.control["managers_target"] = 1
    swarm = cluster.world.swarms[cluster.control["swarm_id"]]
    target = node_id(cluster, "i-02")
    swarm.tasks.append({"NodeID": target, "Status": {"State": "running"}})
    assert removal.remove(cluster.leader.context, target, 100) == {"removed": True, "emptied": False}


def test_a_gap_resets_the_samples() -> None:
    seen = nodes.parse({"ID": "a", "Spec": {"Role": "manager"}, "Status": {"State": "down"},
                        "ManagerStatus": {"Reachability": "unreachable", "Leader": True}})  # fmt: skip
    history = History(60)
    for now in (0, 10, 20):
        history.add(now, [seen])
    assert (history.bad_for("a", 20), history.leader_age(20)) == (20, 20)
    history.add(400, [seen])
    assert (history.bad_for("a", 400), history.leader_age(400), history.stable(400)) == (0, 0, frozenset())


@pytest.fixture
def three(tmp_path: Path) -> Cluster:
    one = formed_cluster(tmp_path, managers=3, workers=0, seconds=90)
    one.clock.meanwhile = one.speak
    return one


def remove_from(three: Cluster, instance: str) -> None:
    """Call the leader's agent."""
    removal.remove(three.leader.context, three.hosts[instance].engine.node_id, 60)


def test_a_node_gets_its_availability_back_if_the_target_rises(three: Cluster) -> None:
    three.store.control["managers_target"] = 1
    task = {"NodeID": three.hosts["i-02"].engine.node_id, "Status": {"State": "running"}}
    three.world.swarms[three.control["swarm_id"]].tasks.append(task)
    drained = []

    def meanwhile() -> None:
        if three.nodes()["i-02"]["Spec"]["Availability"] == "drain":
            drained.append(True)
            task["Status"] = {"State": "shutdown"}
            three.store.control["managers_target"] = 3
            three.leader.agent.tick()  # the leader does not know the reason for the drain
            assert three.nodes()["i-02"]["Spec"]["Labels"]["bootstrap.hold"] == "by-hand"
        three.speak()

    three.clock.meanwhile = meanwhile
    with pytest.raises(Refused, match="3 managers are wanted"):
        remove_from(three, "i-02")

    assert drained
    spec = three.nodes()["i-02"]["Spec"]
    assert (spec["Availability"], "bootstrap.hold" in spec["Labels"]) == ("active", False)
    assert len(three.world.swarms[three.control["swarm_id"]].raft) == 3


def test_the_additional_seat_of_a_replacement_does_not_count(tmp_path: Path) -> None:
    four = Cluster(tmp_path, managers=4, workers=0)
    four.store.control["managers_target"] = 4
    four.run(90)
    four.clock.meanwhile = four.speak
    four.store.control["surge"] = {"instance": "i-02", "hostname": "m2", "zone": "a", "since": "now"}

    remove_from(four, "i-02")
    four.say("i-02", "terminating")
    four.run(30)

    assert len(four.world.swarms[four.control["swarm_id"]].raft) == 3
    with pytest.raises(Refused, match="3 managers are wanted"):
        remove_from(four, "i-03")


def test_a_node_gets_its_availability_back_if_it_keeps_changing(
    three: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    three.store.control["managers_target"] = 1
    monkeypatch.setattr(Lease, "demote", lambda *_: False)

    with pytest.raises(Refused, match="keeps changing the node"):
        remove_from(three, "i-02")

    assert three.nodes()["i-02"]["Spec"]["Availability"] == "active"
    assert three.control["change"] is None


def test_a_node_gets_its_availability_back_if_the_swarm_refuses(three: Cluster, monkeypatch) -> None:
    """Swarm also protects the quorum, by its own rules."""
    three.store.control["managers_target"] = 1

    def refuse(*_: Any) -> None:
        raise EngineError("can't remove member from the raft: this would result in a loss of quorum")

    monkeypatch.setattr(Lease, "demote", refuse)
    with pytest.raises(EngineError):
        remove_from(three, "i-02")

    assert three.nodes()["i-02"]["Spec"]["Availability"] == "active"


def test_a_drain_does_not_wait_for_a_node_that_is_down(cluster: Cluster) -> None:
    swarm = cluster.world.swarms[cluster.control["swarm_id"]]
    target = node_id(cluster, "i-04")
    swarm.tasks.append({"ID": "t1", "NodeID": target, "Status": {"State": "running"}})
    cluster.hosts["i-04"].engine.up = False

    answer = draining.drain(cluster.leader.context, target, 5, if_silent="return")

    assert answer == {"unconfirmed": True, "down": True}


@pytest.mark.parametrize("instance", ["i-04", "i-02"])
def test_a_node_that_is_down_stays_drained_until_its_tasks_are_stopped(cluster, instance):
    def template(seconds):
        return {"ContainerSpec": {"StopGracePeriod": seconds * 10**9}}

    swarm = cluster.world.swarms[cluster.control["swarm_id"]]
    target = node_id(cluster, instance)
    swarm.tasks.append(
        {"ID": "t1", "ServiceID": "s1", "NodeID": target, "Spec": template(40), "Status": {"State": "running"}}
    )
    swarm.tasks.append({"ID": "t2", "NodeID": target, "Status": {"State": "running"}})
    spec, previous = ({"Name": "db", "TaskTemplate": template(seconds)} for seconds in (1, 90))
    swarm.services.append({"ID": "s1", "Spec": spec, "PreviousSpec": previous})
    cluster.hosts[instance].engine.up = False

    answer = removal.remove(cluster.leader.context, target, 5, if_silent="return")

    assert answer == {"removed": False, "down": True, "unconfirmed": True}
    assert running.read_grace_periods(cluster.leader.context) == {"t1": 40, "t2": None, "s1": 90}
    assert cluster.nodes()[instance]["Spec"]["Availability"] == "drain"
    assert removal.remove(cluster.leader.context, target, 5, if_silent="continue")["removed"]
    assert instance not in cluster.nodes()
    assert removal.remove(cluster.leader.context, target, 5, if_silent="return") == answer


def test_a_node_that_is_removed_during_its_drain_may_still_run_tasks(cluster, monkeypatch):
    context = cluster.leader.context
    target = node_id(cluster, "i-04")
    monkeypatch.setattr(
        removal.nodes, "set_availability", lambda engine, *_, **__: engine.delete("nodes", target, force="1")
    )

    assert draining.drain(context, target, 5, if_silent="return") == {"unconfirmed": True, "down": True}


def test_a_node_that_is_removed_before_its_drain_is_left_to_a_caller_that_stops_its_tasks(cluster):
    context = cluster.leader.context
    target = node_id(cluster, "i-04")
    context.engine.delete("nodes", target, force="1")

    assert draining.drain(context, target, 5, if_silent="return") == {**removal.DOWN, "drained": False}
    with pytest.raises(EngineError, match="not found"):
        draining.drain(context, target, 5)


def test_a_drain_continues_after_an_election(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    count = running.read_node_tasks
    asked = list[str]()

    def electing(engine: Engine, node: str) -> list[Any]:
        asked.append(node)
        if len(asked) < 4:
            raise EngineError("rpc error: The swarm does not have a leader")
        return count(engine, node)

    monkeypatch.setattr(running, "read_node_tasks", electing)
    draining.drain(cluster.leader.context, node_id(cluster, "i-04"), 5)

    assert len(asked) == 4


def test_a_drain_waits_for_a_node_that_returns(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    swarm = cluster.world.swarms[cluster.control["swarm_id"]]
    target = node_id(cluster, "i-04")
    swarm.tasks.append({"NodeID": target, "Status": {"State": "running"}})
    cluster.hosts["i-04"].engine.up = False
    count = running.read_node_tasks
    asked = list[str]()

    def counted(engine: Engine, node: str) -> list[Any]:
        asked.append(node)
        if len(asked) == 3:
            cluster.hosts["i-04"].engine.up = True
        if len(asked) == 5:
            swarm.tasks.clear()
        return count(engine, node)

    monkeypatch.setattr(running, "read_node_tasks", counted)
    draining.drain(cluster.leader.context, target, 30)
    assert len(asked) == 5


def test_a_drain_ends_if_the_node_is_removed_meanwhile(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader removes nodes whose machine its group terminates."""
    target = node_id(cluster, "i-04")

    def gone(_engine: Engine, _node: str) -> list[Any]:
        raise EngineError("node not found", status=404)

    monkeypatch.setattr(running, "read_node_tasks", gone)
    draining.drain(cluster.leader.context, target, 5)


@pytest.mark.parametrize("upkeep", [True, False])
def test_the_removal_of_a_manager_that_is_off_waits_until_it_is_dead(cluster: Cluster, upkeep: bool) -> None:
    """With the upkeep, the leader removes it at the same time."""
    cluster.store.control["timers"]["dead"] = 300
    target = node_id(cluster, "i-03")
    begun = cluster.clock.now()
    cluster.hosts["i-03"].engine.up = False
    context = cluster.hosts["i-02"].context

    def tick() -> None:
        cluster.clock.meanwhile = cluster.speak  # the leader sleeps too
        cluster.speak()
        cluster.leader.agent.tick()
        cluster.clock.meanwhile = tick

    cluster.clock.meanwhile = tick if upkeep else cluster.speak
    removal.remove(context, target, 60)

    assert 300 <= cluster.clock.now() - begun < 360
    assert [entry for entry in cluster.world.log if target in entry] == [("demote", target), ("rm", target)]


def test_the_removal_of_a_manager_that_is_off_does_not_wait_in_vain(cluster: Cluster) -> None:
    cluster.store.control["timers"]["dead"] = 300
    begun = cluster.clock.now()
    cluster.hosts["i-03"].engine.up = False
    cluster.world.grey.add(node_id(cluster, "i-02"))

    with pytest.raises(Refused, match="2 of 3 managers are not stable"):
        removal.remove(cluster.leader.context, node_id(cluster, "i-03"), 60)

    assert cluster.clock.now() - begun < 60


def form_one_manager_too_many(folder):
    """Return the cluster, and the ID of a manager that may be removed."""
    cluster = Cluster(folder, managers=4, workers=0)
    cluster.store.control["managers_target"] = 4
    cluster.run(90)
    cluster.clock.meanwhile = cluster.speak
    cluster.store.control["managers_target"] = 3
    return cluster, next(host.engine.node_id for host in cluster.hosts.values() if host is not cluster.leader)


def test_a_removal_waits_again_if_the_samples_became_old_while_it_took_the_lease(tmp_path, monkeypatch):
    cluster, target = form_one_manager_too_many(tmp_path)
    take = Lease.take
    delays = [60]

    def take_slowly(lease):
        cluster.clock.sleep(delays.pop() if delays else 0)
        return take(lease)

    monkeypatch.setattr(Lease, "take", take_slowly)
    assert removal.remove(cluster.leader.context, target, 60)["removed"]
    assert delays == []


def test_a_removal_gets_enough_samples_from_a_slow_store(tmp_path, monkeypatch):
    cluster, target = form_one_manager_too_many(tmp_path)
    cluster.slow_down_samples(monkeypatch)

    assert removal.remove(cluster.leader.context, target, 60)["removed"]


def test_a_manager_that_becomes_stable_while_its_death_is_awaited_is_removed(tmp_path, monkeypatch):
    cluster, target = form_one_manager_too_many(tmp_path)
    cluster.store.control["timers"]["dead"] = 300
    cluster.world.grey.update((target, node_id(cluster, "i-04")))
    judge = Watch.refusal_once_dead

    def recover_first(watch, *arguments):
        cluster.world.grey.clear()
        for _ in range(7):
            cluster.clock.sleep(watch.history.pause)
            watch.sample()
        return judge(watch, *arguments)

    monkeypatch.setattr(Watch, "refusal_once_dead", recover_first)

    assert removal.remove(cluster.leader.context, target, 60)["removed"]
    assert not cluster.world.grey
