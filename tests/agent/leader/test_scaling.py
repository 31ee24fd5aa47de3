"""The leader changes the size of a pool for its tasks, with a simulated clock, scheduler and cloud.

Each test also runs with a group of the fake Google Cloud project.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from bootstrap.agent.base import checkpoint
from bootstrap.agent.leader.pools import down_nodes, scaling, scaling_decisions, shrinking
from bootstrap.agent.providers.metadata import Machine, MetadataUnavailable
from bootstrap.agent.reports.inbox import Inbox
from bootstrap.shared.protocol.names import LABEL_POOL
from tests.agent.backups.homes import home
from tests.agent.fakes import Cluster, FakeClock, formed_cluster
from tests.agent.interruption import KilledError
from tests.fakes.machine_report import machine_report

GIB = 1 << 30  # the memory of each node
BOOT = 40.0  # seconds from the request until a machine boots
IDLE = 60.0
LIMITS = {"min": 1, "max": 6, "idle": IDLE, "boot": 120.0, "machines": ["small"]}


class Group:
    """A group in memory. `known` is not needed: the cluster's machines are its own."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.size = 1
        self._coming: list[float] = []

    def resize(self, size: int) -> None:
        self.size = max(size, self.size)

    def terminate(self, machine: Machine) -> None:
        self.cluster.take(machine.instance)
        self.size -= 1

    def replace(self, machine: Machine) -> None:
        self.cluster.terminate(machine.instance)

    def pass_time(self, stockout: bool) -> None:
        """Boot machines that are due."""
        now = self.cluster.clock.now()
        present = workers(self.cluster)
        self._coming += [] if stockout else [now + BOOT] * (self.size - len(present) - len(self._coming))
        for _ in [one for one in self._coming if one <= now]:
            self.cluster.boot("worker")
        self._coming = [one for one in self._coming if one > now]


class OnGcp:
    """The same with a group of the fake project, which the leader changes over Google's API."""

    def __init__(self, cluster: Cluster, patched: pytest.MonkeyPatch) -> None:
        from tests.agent.gcp_group import GcpGroup  # here, since the other tests also run on Python 3.9

        self.cluster = cluster
        (first,) = workers(cluster)
        self.group = GcpGroup(cluster.clock.now, BOOT, first, patched)

    @property
    def size(self) -> int:
        return self.group.size

    def resize(self, size: int) -> None:
        self.group.leader.resize("web", size)

    def terminate(self, machine: Machine) -> None:
        self.group.terminate(machine)

    def replace(self, machine: Machine) -> None:
        self.group.replace(machine)
        self.cluster.terminate(machine.instance)

    def pass_time(self, stockout: bool) -> None:
        """Boot machines and take them as the project does."""
        self.group.pass_time(stockout)
        for key in self.group.booted():
            self.group.known[self.cluster.boot("worker").instance] = key
        for one in self.group.leaving():
            if one in self.cluster.machines:
                self.cluster.take(one)
            else:
                self.group.power_off(one)


class Cloud:
    """The group of the pool `web`, and swarm's scheduler for one service, whose tasks reserve half a node each."""

    def __init__(self, cluster: Cluster, group: Group | OnGcp) -> None:
        self.cluster = cluster
        self.group = group
        self.replicas = self.load = 0
        self.sizes_seen: list[int] = []
        self.asked: list[int] = []
        self.answers: list[str] = []  # of the next changes: "lost" after it was done, or "throttled"
        self.inbox = Inbox(cluster.clock.now)
        self.anonymous: dict[str, str] = {}  # as each node reports it
        self.unmanaged = {}  # likewise
        self.stockout = self.busy = self.refuses = False
        managers = [host for host in cluster.hosts.values() if host.context.role == "manager"]
        for host in managers:
            vars(host.metadata).update(
                sizes=lambda: {"web": self.size},
                loads=lambda: {"web": self.load},
                resize=self.resize,
                terminate=lambda machine: self._answer(lambda: self.group.terminate(machine)),
                is_busy=lambda: self.busy,
            )
        cluster.control["pools"]["web"]["scale"] = dict(LIMITS)
        self.swarm.services.append({"ID": "S", "Spec": {"Name": "api", "Mode": {"Replicated": {}}}})
        cluster.clock.meanwhile = self.pass_time

    @property
    def size(self) -> int:
        return self.group.size

    @size.setter
    def size(self, size: int) -> None:
        """An operator adds machines."""
        self.group.resize(size)

    @property
    def swarm(self) -> Any:
        return self.cluster.world.swarms[self.cluster.control["swarm_id"]]

    def workers(self) -> list[str]:
        return workers(self.cluster)

    def resize(self, pool: str, size: int) -> None:
        assert pool == "web"
        self.asked.append(size)
        self._answer(lambda: self.group.resize(size))

    def _answer(self, change: Callable[[], None]) -> None:
        if self.refuses:
            raise MetadataUnavailable("not allowed")
        answer = self.answers.pop(0) if self.answers else ""
        if answer != "throttled":
            change()
        if answer:
            raise MetadataUnavailable(answer)

    def pass_time(self) -> None:
        self.group.pass_time(self.stockout)
        self.sizes_seen.append(self.size)
        self.schedule()
        self.cluster.speak()

    def schedule(self) -> None:
        """Run, move and end tasks, as swarm does. A task never starts twice."""
        able = {
            key: 2 for key, one in self.swarm.nodes.items()
            if one["Spec"]["Availability"] == "active" and self.cluster.world.alive(self.swarm, key)
        }  # fmt: skip
        jobs = [one for one in self.swarm.tasks if one["ServiceID"] != "S"]
        running = [one for one in self.swarm.tasks if one["NodeID"] in able and one not in jobs][: self.replicas]
        free = Counter(able) - Counter(one["NodeID"] for one in running)
        for _ in range(self.replicas - len(running)):
            node = max(free, key=lambda one: free[one], default="") if any(free.values()) else ""
            free[node] -= bool(node)
            running.append(_task(node))
        self.swarm.tasks[:] = running + jobs
        self.swarm.services[0]["Spec"]["Mode"] = {"Replicated": {"Replicas": self.replicas}}
        report = json.dumps(
            machine_report(anonymous=self.anonymous, unmanaged=self.unmanaged, volumes={"api": bool(self.anonymous)})
        )
        for key in able:
            self.inbox.put(key, report.encode())

    def run(self, seconds: float) -> None:
        """Run the leader, and the machines that have not joined yet. Other agents have nothing to do."""
        end = self.cluster.clock.now() + seconds
        hosts = self.cluster.hosts
        while self.cluster.clock.now() < end:
            leader = self.cluster.leader
            for host in [one for one in hosts.values() if one.engine.up and (one is leader or not one.joined)]:
                host.agent.tick()
            self.cluster.end_released()
            self.cluster.clock.sleep(2.5)

    def waiting(self) -> int:
        return sum(not one["NodeID"] for one in self.swarm.tasks)

    def decisions(self) -> list[str]:
        return [f"{one['what']} {one['detail']}" for one in self.cluster.store.audit if one["what"].startswith("scale")]


def _task(node: str) -> dict[str, Any]:
    status = {"State": "running"} if node else {"State": "pending", "Err": "no suitable node (insufficient resources)"}
    return {
        "ServiceID": "S", "NodeID": node, "Status": status,
        "Spec": {"Resources": {"Reservations": {"MemoryBytes": GIB // 2}}},
    }  # fmt: skip


def workers(cluster: Cluster) -> list[str]:
    """The pool's machines that stay."""
    return [one.instance for one in cluster.machines.values() if one.pool == "web" and one.state == "running"]


@pytest.fixture(params=["memory", pytest.param("gcp", marks=pytest.mark.slow)])
def cloud(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cloud]:
    """Three managers that run no tasks, and a pool with one worker."""
    cluster = formed_cluster(tmp_path, managers=3, workers=1)
    cluster.control["pools"]["managers"]["availability"] = "drain"
    cloud = Cloud(cluster, OnGcp(cluster, monkeypatch) if request.param == "gcp" else Group(cluster))
    monkeypatch.setattr(scaling, "INBOX", cloud.inbox)
    cluster.run(15)
    yield cloud
    checkpoint.watch(None)


@pytest.mark.parametrize("places", [{"pgdata": {"container": "pg", "kind": "local"}}, None])
def test_a_node_stays_while_a_container_outside_the_swarm_may_have_data(cloud: Cloud, places) -> None:
    cloud.unmanaged = places
    cloud.replicas = 4
    cloud.run(BOOT + 40)
    cloud.replicas = 1
    cloud.run(2 * IDLE)
    assert cloud.size == 2

    cloud.unmanaged = {}
    cloud.run(2 * IDLE)
    assert cloud.size == 1


def test_a_shortage_leads_to_one_decision(cloud: Cloud) -> None:
    cloud.replicas = 8
    cloud.run(BOOT + 40)

    assert (cloud.waiting(), cloud.size, cloud.asked) == (0, 4, [4])
    assert cloud.decisions() == ["scale web=4 from 1: service api waits for memory"]
    assert cloud.cluster.control["scaled"]["web"]["why"] == "service api waits for memory"


@pytest.mark.parametrize("answers", [["lost"], ["throttled"], ["throttled"] * 5, ["throttled", "lost"]])
def test_a_lost_or_throttled_answer_leads_to_no_second_decision(cloud: Cloud, answers: list[str]) -> None:
    cloud.answers = answers
    cloud.replicas = 8
    cloud.run(BOOT + 90)

    assert (cloud.waiting(), cloud.size, set(cloud.asked)) == (0, 4, {4})
    assert len(cloud.decisions()) == 1


def test_the_reason_is_published_while_a_size_cannot_be_changed(cloud: Cloud, monkeypatch: pytest.MonkeyPatch) -> None:
    """The audit trail has the decision once, although the leader tries again all the time."""
    monkeypatch.setattr(scaling_decisions, "DECISION_TTL", 10.0)
    cloud.refuses = True
    cloud.replicas = 8
    cloud.run(30)
    assert cloud.cluster.control["scaled"]["web"]["failure"] == "not allowed"

    cloud.refuses = False
    cloud.run(BOOT + 90)
    assert (cloud.waiting(), cloud.size, len(cloud.decisions())) == (0, 4, 1)
    assert cloud.cluster.control["scaled"]["web"]["failure"] == ""


def test_a_failure_is_forgotten_when_the_change_is_not_wanted_any_more(cloud: Cloud) -> None:
    """Without its time, `status` does not show the change either, which was never made."""
    cloud.refuses = True
    cloud.replicas = 8
    cloud.run(30)
    cloud.replicas = 1
    cloud.run(30)

    known = cloud.cluster.control["scaled"]["web"]
    assert (known["failure"], known["at"]) == ("", "")


@pytest.mark.parametrize("step", ["scaling.decided", "scaling.resized"])
def test_a_leader_that_dies_during_the_decision(cloud: Cloud, step: str) -> None:
    leader = cloud.cluster.leader

    def kill(name: str) -> None:
        if name == step:
            raise KilledError

    checkpoint.watch(kill)
    cloud.replicas = 8
    with pytest.raises(KilledError):
        cloud.run(60)
    checkpoint.watch(None)
    leader.engine.up = False
    cloud.cluster.run(BOOT + 90)

    assert (cloud.waiting(), cloud.size, set(cloud.asked)) == (0, 4, {4})
    assert len(cloud.decisions()) == 1


def test_a_new_leader_makes_the_same_decision(cloud: Cloud) -> None:
    """For some seconds, it does not know the state of the nodes. They still run their tasks, so they have no more room."""
    cloud.cluster.world.unknown.update(cloud.swarm.nodes)
    cloud.replicas = 8
    cloud.run(15)
    assert cloud.asked == [4]

    cloud.cluster.world.unknown.clear()
    cloud.run(BOOT + 30)
    assert (cloud.waiting(), cloud.size, len(cloud.decisions())) == (0, 4, 1)


@pytest.mark.long
def test_a_leader_that_dies_during_a_removal(cloud: Cloud) -> None:
    leader = cloud.cluster.leader

    def kill(name: str) -> None:
        if name == "scaling.terminated":
            raise KilledError

    checkpoint.watch(kill)
    cloud.replicas = 8
    cloud.run(BOOT + 30)
    cloud.replicas = 0
    with pytest.raises(KilledError):
        cloud.run(2 * IDLE)
    checkpoint.watch(None)
    leader.engine.up = False
    cloud.cluster.run(3 * IDLE)

    assert (cloud.size, len(cloud.workers()), min(cloud.sizes_seen)) == (1, 1, 1)


def test_the_maximum_is_kept_and_the_rest_is_reported(cloud: Cloud) -> None:
    cloud.replicas = 30
    cloud.run(BOOT + 60)

    assert (cloud.size, cloud.waiting()) == (LIMITS["max"], 18)
    assert cloud.cluster.control["stuck"] == {"api": "pool web already has its maximum of 6 machines"}
    cloud.replicas = 0
    cloud.run(15)
    assert cloud.cluster.control["stuck"] == {}


def test_a_pool_whose_nodes_accept_no_tasks_does_not_grow(cloud: Cloud) -> None:
    """For example while its work moves to another pool. New machines would not accept tasks either."""
    cloud.cluster.control["pools"]["web"]["availability"] = "pause"
    cloud.run(15)
    cloud.replicas = 4
    cloud.run(60)

    assert cloud.asked == []
    assert "availability: active" in cloud.cluster.control["stuck"]["api"]


def test_a_property_of_some_nodes_is_not_expected_of_new_ones(cloud: Cloud) -> None:
    """Otherwise the pool would grow to its maximum without any effect."""
    cloud.size = 2
    cloud.run(BOOT + 15)
    first = cloud.cluster.hosts[cloud.workers()[0]].engine.node_id
    cloud.swarm.nodes[first]["Description"]["Engine"]["Labels"]["rack"] = "7"
    needs = {**_task("")["Spec"], "Placement": {"Constraints": ["engine.labels.rack == 7"]}}
    cloud.swarm.services.append({"ID": "J", "Spec": {"Name": "racked", "Mode": {"Replicated": {}}}})
    cloud.swarm.tasks += [{**_task(""), "ServiceID": "J", "Spec": needs}] * 3
    cloud.run(30)

    assert cloud.asked == []
    assert cloud.cluster.control["stuck"] == {"racked": "no pool has machines with engine.labels.rack == 7"}


def test_room_that_is_reserved_for_a_delayed_restart_is_not_free(cloud: Cloud) -> None:
    """Swarm creates the next task at once, but wants it to run only after the delay of its `restart_policy`."""
    (worker,) = (cloud.cluster.hosts[one].engine.node_id for one in cloud.workers())
    cloud.swarm.services.append({"ID": "J", "Spec": {"Name": "hourly", "Mode": {"Replicated": {}}}})
    cloud.swarm.tasks += [{**_task(worker), "ServiceID": "J", "DesiredState": "ready"}] * 2
    cloud.swarm.tasks.append({**_task(""), "ServiceID": "J"})
    cloud.run(15)

    assert cloud.asked == [2]


@pytest.mark.parametrize("nodes", [1, 0])
def test_a_pool_with_new_machine_types_starts_one_to_learn_its_size(cloud: Cloud, nodes: int) -> None:
    """The nodes that it has or had before do not show what a new machine is like."""
    cloud.cluster.control["pools"]["web"]["scale"].update(machines=["small"], min=nodes)
    cloud.run(15 if nodes else 3 * IDLE)
    assert cloud.size == nodes
    large = {"Resources": {"Reservations": {"MemoryBytes": 2 * GIB}}}
    cloud.swarm.services.append({"ID": "J", "Spec": {"Name": "large", "Mode": {"Replicated": {}}}})
    cloud.swarm.tasks.append({**_task(""), "ServiceID": "J", "Spec": large})
    cloud.run(15)
    assert (cloud.asked, list(cloud.cluster.control["stuck"])) == ([], ["large"])

    cloud.cluster.control["pools"]["web"]["scale"]["machines"] = ["large"]
    cloud.run(BOOT - 10)
    assert (cloud.asked, cloud.cluster.control["stuck"]) == ([nodes + 1], {})
    cloud.run(45)  # the fake machines are all alike, so the new one does not help
    assert (cloud.asked, list(cloud.cluster.control["stuck"])) == ([nodes + 1], ["large"])


@pytest.mark.long
def test_machines_that_do_not_start_are_replaced_by_others_after_a_while(cloud: Cloud) -> None:
    """For example if a zone has no capacity. If no machine ever joins, it is reported instead."""
    cloud.stockout = True
    cloud.replicas = 4
    cloud.run(LIMITS["boot"] - 20)
    assert cloud.asked == [2]
    cloud.run(40)
    assert cloud.asked == [2, 3]
    cloud.run(4.5 * LIMITS["boot"])
    assert cloud.asked == [2, 3, 4]
    assert cloud.cluster.control["stuck"] == {"api": "3 machines of pool web have not joined the swarm, or are down"}
    cloud.stockout = False
    cloud.run(BOOT + 30)
    assert (cloud.waiting(), cloud.cluster.control["stuck"]) == (0, {})


def test_machines_that_do_not_join_do_not_count_for_the_minimum(cloud: Cloud) -> None:
    """Otherwise the last worker that runs tasks would be removed."""
    cloud.stockout = True
    cloud.replicas = 4
    cloud.run(LIMITS["boot"] + 20)
    cloud.replicas = 0
    cloud.run(LIMITS["boot"] + 2 * IDLE)

    assert (cloud.size, len(cloud.workers())) == (3, 1)


@pytest.mark.long
def test_a_node_that_is_down_is_replaced_by_others(cloud: Cloud) -> None:
    """Its tasks do not wait as long as a new machine may take to boot. After a reboot, the node returns in time."""
    cloud.cluster.control["pools"]["web"]["scale"]["boot"] = 10_000.0
    cloud.replicas = 8
    cloud.run(BOOT + 30)
    engine = cloud.cluster.hosts[cloud.workers()[0]].engine
    engine.up = False
    cloud.run(down_nodes.REBOOT_TIMEOUT - 20)
    engine.up = True
    cloud.run(30)
    assert (cloud.waiting(), cloud.asked) == (0, [4])

    engine.up = False
    cloud.run(down_nodes.REBOOT_TIMEOUT + BOOT + 40)
    assert (cloud.waiting(), cloud.asked) == (0, [4, 5])


def test_nodes_that_are_down_do_not_count_for_the_minimum(cloud: Cloud) -> None:
    cloud.size = 2
    cloud.run(BOOT + 15)
    cloud.cluster.hosts[cloud.workers()[0]].engine.up = False
    cloud.run(down_nodes.REBOOT_TIMEOUT + 3 * IDLE)

    assert (cloud.size, len(cloud.workers())) == (2, 2)


def boot_broken(cloud: Cloud, size: int) -> None:
    """Let the pool grow to this size by machines whose engines never start."""
    cloud.size = size
    while len(cloud.workers()) < size:
        cloud.cluster.clock.sleep(5)
    for one in cloud.workers()[1:]:
        cloud.cluster.hosts[one].engine.up = False


def test_a_machine_that_never_joins_does_not_count_as_coming_again(cloud: Cloud) -> None:
    """When another one joins, the broken one is still missing. Each shortage would wait for it once more."""
    cloud.cluster.control["pools"]["web"]["scale"]["boot"] = 90.0
    boot_broken(cloud, 2)
    cloud.replicas = 2
    cloud.run(110)
    cloud.replicas = 4
    cloud.run(BOOT + 20)
    assert (cloud.asked, cloud.waiting()) == ([3], 0)
    cloud.replicas = 6
    cloud.run(15)

    assert cloud.asked == [3, 4]


def test_the_pool_returns_to_its_minimum(cloud: Cloud) -> None:
    cloud.replicas = 8
    cloud.run(BOOT + 30)
    cloud.replicas = 2
    for _ in range(20):
        cloud.run(15)
        assert len(cloud.swarm.tasks) == 2
    assert (cloud.size, len(cloud.workers()), cloud.waiting()) == (1, 1, 0)
    assert len(cloud.cluster.leader.engine.nodes()) == 4
    assert {one["Status"]["State"] for one in cloud.cluster.leader.engine.nodes()} == {"ready"}
    assert min(cloud.sizes_seen) == LIMITS["min"]


def test_idle_machines_are_removed_in_groups(cloud: Cloud, monkeypatch: pytest.MonkeyPatch) -> None:
    """A wrong decision costs a few machines, and no round takes long."""
    monkeypatch.setattr(shrinking, "MAX_REMOVALS", 2)
    cloud.size = 5
    cloud.run(BOOT + 2 * IDLE)

    assert cloud.size == LIMITS["min"]
    assert max(before - after for before, after in zip(cloud.sizes_seen, cloud.sizes_seen[1:])) == 2


def test_a_frozen_leader_does_not_remove_a_machine_that_is_used_again(cloud: Cloud) -> None:
    """It continues after its decision, while swarm has placed tasks on the idle node."""
    cloud.size = 2
    cloud.run(BOOT + 15)

    def freeze(name: str) -> None:
        if name == "scaling.decided":
            checkpoint.watch(None)
            cloud.replicas = 4
            cloud.cluster.clock.sleep(100)

    checkpoint.watch(freeze)
    cloud.sizes_seen.clear()
    cloud.run(2 * IDLE)

    assert cloud.decisions(), "it had decided before"
    assert (set(cloud.sizes_seen), cloud.waiting()) == ({2}, 0)


def test_a_machine_that_cannot_be_removed_does_not_keep_the_others(cloud: Cloud) -> None:
    """For example if an operator has detached it from its group."""
    cloud.size = 3
    cloud.run(BOOT + 15)
    detached = cloud.workers()[-1]
    terminate = cloud.cluster.leader.metadata.terminate

    def refuse(machine: Machine) -> None:
        if machine.instance == detached:
            raise MetadataUnavailable("not part of the group")
        terminate(machine)

    vars(cloud.cluster.leader.metadata)["terminate"] = refuse
    cloud.run(2 * IDLE)

    assert (cloud.size, detached in cloud.workers()) == (2, True)
    assert cloud.cluster.control["scaled"]["web"]["failure"] == "not part of the group"


def add_jobs(cloud: Cloud, **limits: float) -> str:
    """Add a pool `jobs` with one machine. Returns its instance."""
    cluster = cloud.cluster
    rules = cluster.control["pools"]
    rules["jobs"] = {**rules["web"], "scale": {**LIMITS, **limits}}
    added = cluster.boot("worker").instance
    cluster.machines[added] = cluster.machines[added]._replace(pool="jobs")
    calls = vars(cluster.leader.metadata)
    terminate = calls["terminate"]
    calls.update(
        sizes=lambda: {"web": cloud.size, "jobs": sum(one.pool == "jobs" for one in cluster.machines.values())},
        terminate=lambda one: cluster.take(one.instance) if one.pool == "jobs" else terminate(one),
    )
    return added


@pytest.mark.long
def test_a_pool_that_cannot_grow_does_not_keep_others_from_shrinking(cloud: Cloud) -> None:
    """If the account's quota is used up, their idle machines may be the reason."""
    spec = {
        "Resources": {"Reservations": {"MemoryBytes": GIB}},
        "Placement": {"Constraints": [f"node.labels.{LABEL_POOL}==web"]},
    }
    cloud.swarm.services.append({"ID": "J", "Spec": {"Name": "large", "Mode": {"Replicated": {}}}})
    cloud.swarm.tasks += [{**_task(""), "ServiceID": "J", "Spec": spec}] * 3
    idle = add_jobs(cloud, min=0, idle=400.0)

    def refuse(pool: str, size: int) -> None:
        raise MetadataUnavailable(f"{size} machines in {pool}: the quota is used up")

    vars(cloud.cluster.leader.metadata)["resize"] = refuse
    cloud.run(500)

    assert "web" in cloud.cluster.control["scaled"]
    assert idle not in cloud.cluster.machines


def test_a_pool_that_grows_does_not_keep_others_from_shrinking(cloud: Cloud) -> None:
    """On a busy day, one pool may grow more often than `idle`. The expensive machines of another one are idle."""
    idle = add_jobs(cloud, min=0)
    for load in range(2, 6):
        cloud.load = load
        cloud.run(0.75 * IDLE)

    assert (cloud.asked, idle in cloud.cluster.machines) == ([2, 3, 4, 5], False)


@pytest.mark.parametrize(("anonymous", "size"), [({}, 0), ({"api": "/data"}, 1)])
def test_tasks_without_files_move_to_an_idle_node_that_stays(
    cloud: Cloud, anonymous: dict[str, str], size: int
) -> None:
    """Its pool has its minimum, so this node will not be removed itself."""
    cloud.anonymous = anonymous
    cloud.cluster.control["pools"]["web"]["scale"]["min"] = 0
    cloud.replicas = 1
    cloud.run(15)
    stays = add_jobs(cloud, min=1)
    cloud.run(4 * IDLE)

    assert (cloud.size, cloud.waiting(), stays in cloud.cluster.machines) == (size, 0, True)


def test_a_machine_is_removed_after_its_idle_time_and_not_before(cloud: Cloud) -> None:
    cloud.replicas = 4
    cloud.run(BOOT + 30)
    cloud.replicas = 1
    cloud.run(IDLE - 10)
    assert cloud.size == 2
    cloud.run(20)
    assert cloud.size == 1


def test_a_former_leader_does_not_count_the_time_in_which_another_one_led(cloud: Cloud) -> None:
    cloud.replicas = 4
    cloud.run(BOOT + 30)
    cloud.replicas = 0
    cloud.run(IDLE - 20)
    cloud.cluster.clock.sleep(IDLE)
    cloud.run(IDLE - 20)
    assert cloud.size == 2
    cloud.run(60)
    assert cloud.size == 1


def refuse_sizes() -> dict[str, int]:
    raise MetadataUnavailable("throttled")


def test_a_node_that_was_used_while_the_cloud_did_not_answer_is_not_idle(cloud: Cloud) -> None:
    cloud.replicas = 4
    cloud.run(BOOT + 30)
    cloud.replicas = 0
    cloud.run(IDLE - 20)
    calls = vars(cloud.cluster.leader.metadata)
    answer = calls["sizes"]
    calls["sizes"] = refuse_sizes
    cloud.replicas = 4
    cloud.run(80)
    calls["sizes"] = answer
    cloud.replicas = 0
    cloud.run(IDLE - 20)
    assert cloud.size == 2
    cloud.run(60)
    assert cloud.size == 1


def test_a_machine_is_removed_although_the_cloud_answers_slowly(cloud: Cloud) -> None:
    """The leader continues its samples in such a long round. After a gap, it would count as a new leader again and again."""
    cloud.replicas = 4
    cloud.run(BOOT + 30)
    cloud.replicas = 1
    metadata = cloud.cluster.leader.metadata
    clock = cloud.cluster.clock
    for name in ("machines", "sizes"):
        vars(metadata)[name] = slowly(getattr(metadata, name), clock, 4.0)
    cloud.run(3 * IDLE)

    assert cloud.size == 1


def slowly(call: Callable[..., Any], clock: FakeClock, seconds: float) -> Callable[..., Any]:
    """A call that answers after so many seconds."""

    def answer(*given: Any) -> Any:
        clock.sleep(seconds)
        return call(*given)

    return answer


@pytest.mark.parametrize("reason", ["command", "surge", "change", "held", "jobs", "container"])
def test_no_machine_is_removed_for_a_reason(cloud: Cloud, reason: str) -> None:
    """While a command runs, a manager is replaced or the membership changes, and not if a person drained the node."""
    cloud.replicas = 4
    cloud.run(BOOT + 30)
    cloud.replicas = 0
    cloud.busy = reason == "command"
    if reason in ("surge", "change"):
        lease = {"id": "1", "instance": "i-01", "node_id": ""}
        cloud.cluster.control[reason] = lease
    if reason == "jobs":  # swarm wants their tasks to complete, not to run
        cloud.swarm.services.append({"ID": "J", "Spec": {"Name": "report", "Mode": {"ReplicatedJob": {}}}})
        cloud.swarm.tasks += [{**_task(key), "ServiceID": "J", "DesiredState": "complete"} for key in cloud.swarm.nodes]
    if reason == "container":  # `docker run` in a network of the swarm
        spec = {"Runtime": "attachment", "NetworkAttachmentSpec": {"ContainerID": "c"}}
        cloud.swarm.tasks += [{**_task(key), "ServiceID": "", "Spec": spec} for key in cloud.swarm.nodes]
    if reason == "held":
        for one in cloud.swarm.nodes.values():
            one["Spec"]["Availability"] = "drain"
    cloud.run(IDLE + 30)

    assert cloud.size == 2


@pytest.mark.long
def test_a_load_that_comes_and_goes_does_not_change_the_size_all_the_time(cloud: Cloud) -> None:
    """Faster than `idle`, the machines stay. Slower, each removal that came too early doubles the time to the next."""
    for _ in range(4):
        cloud.replicas = 4
        cloud.run(BOOT + 30)
        cloud.replicas = 1
        cloud.run(IDLE / 2)
    assert cloud.asked == [2]

    for _ in range(6):
        cloud.replicas = 4
        cloud.run(BOOT + 30)
        cloud.replicas = 1
        cloud.run(IDLE * 1.5)
    assert len(cloud.asked) <= 3


@pytest.mark.long
def test_the_cpu_usage_only_adds_machines(cloud: Cloud) -> None:
    """Where the cloud leaves that to the leader. A machine that the load needs is not idle."""
    cloud.load = 3
    cloud.run(BOOT + 2 * IDLE)
    assert (cloud.size, len(cloud.workers()), cloud.asked) == (3, 3, [3])
    assert cloud.decisions() == ["scale web=3 from 1: the CPU usage is high"]

    cloud.load = 99
    cloud.run(BOOT)
    assert cloud.size == LIMITS["max"]
    cloud.load = 0
    cloud.run(4 * IDLE)
    assert cloud.size == LIMITS["min"]


def test_a_pool_without_the_rule_is_not_changed(cloud: Cloud) -> None:
    del cloud.cluster.control["pools"]["web"]["scale"]
    cloud.replicas = 8
    cloud.run(60)

    assert cloud.asked == []


def test_an_idle_pool_keeps_the_machines_that_are_homes(cloud: Cloud) -> None:
    cloud.size = 3
    cloud.run(BOOT + 10)
    kept = cloud.workers()[::2]
    cloud.cluster.control["homes"] = {key: home(cloud.cluster.hosts[key].engine.node_id, id=key) for key in kept}
    cloud.run(4 * IDLE)

    assert cloud.workers() == kept
