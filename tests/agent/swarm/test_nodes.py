"""Which machine a node is, also if swarm shows another node's description."""

from __future__ import annotations

import copy
from pathlib import Path
from typing import Any

import pytest

from bootstrap.agent.commands.status import report
from bootstrap.agent.leader import duties
from bootstrap.agent.providers.metadata import Machine
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.identity import identify, is_foreign, machine_of, proven_gone
from bootstrap.agent.swarm.nodes import Node, parse
from tests.agent.fake_service import with_service
from tests.agent.fakes import Cluster, Host, formed_cluster

WORKER = "i-05"


@pytest.fixture
def formed(tmp_path: Path) -> Cluster:
    return formed_cluster(tmp_path, managers=3, workers=2)


def misdescribe(cluster: Cluster, host: Host, other: str = WORKER) -> None:
    """Let the new leader take over another node's session, as a real engine does."""
    records = cluster.world.swarms[cluster.control["swarm_id"]].nodes
    theirs = records[cluster.hosts[other].engine.node_id]["Description"]
    records[host.engine.node_id]["Description"] = copy.deepcopy(theirs)


def node(node_id: str, address: str, claim: str = "", label: str = "", born: int = 1) -> Node:
    labels = {"bootstrap.instance": label} if label else {}
    described = {"Hostname": claim, "Engine": {"Labels": {"bootstrap.instance": claim}}} if claim else {}
    raw: dict[str, Any] = {"ID": node_id, "Spec": {"Labels": labels}, "Description": described,
                           "Status": {"State": "down", "Addr": address}, "CreatedAt": str(born)}  # fmt: skip
    return parse(raw)


def machines(**addresses: str) -> dict[str, Machine]:
    return {key: Machine(key, f"host-{key}", "worker", "web", "a", to, "running") for key, to in addresses.items()}


def control(**seats: tuple[str | None, str]) -> dict[str, Any]:
    return {"seats": {key: {"node_id": one, "address": to} for key, (one, to) in seats.items()}}


def test_a_misdescribed_leader_keeps_its_seat(formed: Cluster) -> None:
    leader = formed.leader
    misdescribe(formed, leader)
    formed.run(10)
    assert WORKER not in formed.control["seats"]
    gone = next(name for name in ("i-02", "i-03") if name != leader.instance)
    formed.terminate(gone)
    fresh = formed.boot("manager")
    formed.run(120)
    assert fresh.joined
    assert {*formed.control["seats"]} == {
        one.instance for one in formed.hosts.values() if one.context.role == "manager"
    }
    assert leader.joined
    assert len(formed.world.swarms[formed.control["swarm_id"]].nodes) == 5


def test_a_misdescribed_manager_still_reports_its_health(formed: Cluster) -> None:
    leader = formed.leader
    misdescribe(formed, leader)
    formed.run(20)
    assert leader.agent.upkeep._watch is not None
    assert leader.agent.upkeep._watch.ailing == {}
    shown = next(one for one in report(leader.context, "abc")["swarm"]["nodes"] if one["leader"])
    assert (shown["instance"], shown["described_as"], shown["daemon"]) == (leader.instance, WORKER, None)
    assert shown["hostname"] == formed.machines[leader.instance].hostname
    assert shown["labels"]["bootstrap.instance"] == leader.instance


def test_a_misdescribed_manager_survives_the_other_machine(formed: Cluster) -> None:
    follower = next(one for one in formed.hosts.values() if one is not formed.leader and one.context.role == "manager")
    misdescribe(formed, follower)
    formed.terminate(WORKER)
    follower.engine.linked = False
    formed.run(9)
    assert follower.engine.node_id in formed.world.swarms[formed.control["swarm_id"]].raft
    follower.engine.linked = True
    formed.run(120)
    swarm = formed.world.swarms[formed.control["swarm_id"]]
    assert follower.engine.node_id in swarm.raft
    assert len(swarm.nodes) == 4


def test_the_engine_sends_its_description_again(formed: Cluster) -> None:
    """Once, and without a restart."""
    leader = formed.leader
    service = with_service(leader)
    misdescribe(formed, leader)
    formed.run(20)
    assert service.log == []
    formed.run(40)
    assert service.log == ["reload"]
    record = formed.world.swarms[formed.control["swarm_id"]].nodes[leader.engine.node_id]
    assert record["Description"]["Hostname"] == leader.instance
    assert "bootstrap.told=1" in leader.engine.labels
    formed.run(60)
    assert service.log == ["reload"]


def test_of_two_seats_with_one_node_the_one_with_the_right_address_counts(formed: Cluster) -> None:
    leader = formed.leader
    wrong = dict(formed.store.control["seats"][leader.instance])
    formed.store.control["seats"] = {WORKER: wrong, **formed.store.control["seats"]}
    formed.run(10)
    assert {*formed.control["seats"]} == {"i-01", "i-02", "i-03"}


def test_one_label_alone_is_not_certain() -> None:
    cloud = machines(a="10.0.0.1")
    for one in (node("n1", "10.0.0.1", claim="b"), node("n1", "10.0.0.1", label="b")):
        (known,) = identify(control(), [one], cloud)
        assert proven_gone(control(), [known], cloud) == set()
    (known,) = identify(control(), [node("n1", "10.0.0.1", claim="b", label="b")], cloud)
    assert proven_gone(control(), [known], cloud) == {"n1"}
    (known,) = identify(control(), [node("n1", "10.0.0.9", claim="b", label="c")], cloud)
    assert (known.instance, known.sure) == (None, False)
    assert proven_gone(control(), [known], cloud) == set()


def test_the_seat_decides_for_managers() -> None:
    seats = control(a=("n1", "10.0.0.1"))
    (known,) = identify(seats, [node("n1", "10.0.0.1", claim="b", label="a")], machines(a="10.0.0.1", b="10.0.0.2"))
    assert (known.instance, known.hostname, is_foreign(known)) == ("a", "host-a", True)
    cloud = machines(b="10.0.0.2")
    found = identify(seats, [node("n1", "10.0.0.1", claim="b")], cloud)
    assert proven_gone(seats, found, cloud) == {"n1"}


def test_the_old_node_of_a_machine_that_moved_is_gone() -> None:
    cloud = machines(a="10.0.0.2")
    old = node("n1", "10.0.0.1", claim="a", label="a")
    new = node("n2", "10.0.0.2", claim="a", born=2)
    assert proven_gone(control(), identify(control(), [old, new], cloud), cloud) == {"n1"}
    assert proven_gone(control(), identify(control(), [old, new]), None) == set()
    earlier = node("n2", "10.0.0.2", claim="a", born=0)
    assert proven_gone(control(), identify(control(), [old, earlier], cloud), cloud) == set()


def test_a_misdescribed_manager_is_not_replaced_by_a_newer_worker() -> None:
    cloud = machines(a="10.0.0.1", b="10.0.0.2")
    found = identify(
        control(), [node("n1", "10.0.0.1", claim="b"), node("n2", "10.0.0.2", claim="b", label="b", born=2)], cloud
    )
    assert proven_gone(control(), found, cloud) == set()
    assert machine_of(found[0], cloud) is None


def test_an_unlabelled_node_is_replaced_by_the_next_one_at_its_address() -> None:
    cloud = machines(b="10.0.0.1")
    found = identify(control(), [node("n1", "10.0.0.1", claim="a"), node("n2", "10.0.0.1", claim="b", born=2)], cloud)
    assert proven_gone(control(), found, cloud) == {"n1"}


def test_without_the_provider_s_list_both_seats_stay() -> None:
    seats = control(a=("n1", "10.0.0.1"), b=("n1", "10.0.0.1"))
    found = [node("n1", "10.0.0.1")]
    assert duties.stale_seats(seats, found, None) == {}
    assert duties.stale_seats(seats, found, machines(a="10.0.0.2", b="10.0.0.1")) == {"a": "n1"}


def test_a_worker_may_connect_from_a_second_address() -> None:
    cloud = machines(a="10.0.0.1", b="10.0.0.2")
    cloud["a"] = cloud["a"]._replace(others="10.0.0.101 203.0.113.7")
    for address in ("10.0.0.101", "203.0.113.7"):
        (known,) = identify(control(), [node("n1", address, claim="a")], cloud)
        assert machine_of(known, cloud) == cloud["a"]
    (liar,) = identify(control(), [node("n2", "10.0.0.2", claim="a")], cloud)
    assert machine_of(liar, cloud) is None


def test_behind_nat_only_the_leader_s_label_counts() -> None:
    cloud = machines(a="192.168.1.5", b="10.0.0.2")
    for router in ("203.0.113.7", "10.0.0.2"):  # a machine of its own, and one that is a node itself
        (claimed,) = identify(control(), [node("n1", router, claim="a")], cloud)
        assert machine_of(claimed, cloud) is None
        (known,) = identify(control(), [node("n1", router, claim="a", label="a")], cloud)
        assert machine_of(known, cloud) == cloud["a"]


def test_nodes_behind_one_router_do_not_replace_each_other() -> None:
    cloud = machines(a="192.168.1.5", b="192.168.1.6", c="10.0.0.2")
    old = node("n1", "10.0.0.2", claim="a", label="a")
    new = node("n2", "10.0.0.2", claim="a", label="a", born=4)
    other = node("n3", "10.0.0.2", claim="b", label="b", born=2)
    router = node("n4", "10.0.0.2", claim="c", label="c", born=3)
    found = identify(control(), [old, new, other, router], cloud)
    assert proven_gone(control(), found, cloud) == {"n1"}


def test_a_worker_with_an_unknown_address_is_activated_after_it_was_recorded(formed: Cluster) -> None:
    late = formed.boot("worker")
    late.engine.source = "203.0.113.7"
    formed.run(60)
    assert formed.nodes()[late.instance]["Spec"]["Availability"] == "drain"
    nodes.record_machine(formed.leader.engine, late.engine.node_id, late.instance)
    formed.run(20)
    spec = formed.nodes()[late.instance]["Spec"]
    assert (spec["Availability"], spec["Labels"]["tier"]) == ("active", "web")
