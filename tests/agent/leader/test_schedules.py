"""The leader applies the schedule of a pool, with the simulated clock, scheduler and cloud of test_scaling.py."""

import time

import pytest

from bootstrap.agent.leader.nodes import broken_workers
from bootstrap.shared.protocol.schedule import DAYS
from tests.agent.backups.homes import home
from tests.agent.leader.test_scaling import BOOT, GIB, IDLE, cloud  # noqa: F401 - a fixture

# ruff: noqa: F811 - the fixture is a parameter


def add_window(cloud, least, most, minutes=4, zone="UTC"):
    """Give the pool other limits from now on. They end within the last of these minutes."""
    now = cloud.cluster.clock.wall()
    start, end = (time.strftime("%H:%M", time.gmtime(moment)) for moment in (now, now + 60 * minutes))
    window = {"days": list(DAYS), "from": start, "until": end, "zone": zone, "min": least, "max": most}
    cloud.cluster.control["pools"]["web"]["schedule"] = {"min": 1, "max": 6, "windows": [window]}


def without_tasks(cloud):
    del cloud.cluster.control["pools"]["web"]["scale"]


@pytest.mark.parametrize("follows_tasks", [True, False])
def test_a_pool_has_the_minimum_of_a_window_until_it_ends(cloud, follows_tasks):
    if not follows_tasks:
        without_tasks(cloud)
    add_window(cloud, 3, 6)
    cloud.run(170)
    assert (len(cloud.workers()), cloud.asked) == (3, [3])
    assert cloud.decisions() == ["scale web=3 from 1: its schedule now allows 3 to 6 machines"]

    cloud.run(70 + IDLE + 45)
    assert len(cloud.workers()) == cloud.size == 1


@pytest.mark.parametrize("follows_tasks", [True, False])
def test_a_maximum_of_0_stops_tasks_until_the_window_ends(cloud, follows_tasks):
    if not follows_tasks:
        without_tasks(cloud)
    cloud.replicas = 2
    add_window(cloud, 0, 0)
    cloud.run(170)
    assert (cloud.size, cloud.waiting(), cloud.asked) == (0, 2, [])

    cloud.run(70 + BOOT + 45)
    assert (cloud.size, cloud.waiting()) == (1, 0)


def test_spare_room_yields_to_the_maximum_of_a_window_and_returns_after_it(cloud):
    cloud.cluster.control["pools"]["web"]["scale"]["spare"] = "1"
    cloud.swarm.services[0]["Spec"]["TaskTemplate"] = {"Resources": {"Reservations": {"MemoryBytes": GIB // 2}}}
    cloud.replicas = 2
    cloud.run(BOOT + 30)
    assert (cloud.size, cloud.asked) == (2, [2])

    add_window(cloud, 0, 0)
    cloud.run(170)
    assert (cloud.size, cloud.waiting(), cloud.asked) == (0, 2, [2])

    cloud.run(70 + 2 * BOOT + 45)
    assert (len(cloud.workers()), cloud.size, cloud.waiting()) == (2, 2, 0)


def test_a_task_without_reservations_keeps_no_node(cloud):
    (node,) = (key for key, node in cloud.swarm.nodes.items() if node["Spec"]["Role"] == "worker")
    cloud.swarm.services.append({"ID": "U", "Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 2}}}})
    cloud.swarm.tasks += [{"ServiceID": "U", "NodeID": node, "Status": {"State": "running"}, "Spec": {}}] * 2
    add_window(cloud, 0, 0)
    cloud.run(170)

    assert cloud.size == 0


@pytest.mark.parametrize("kind", ["home", "anonymous", "mount", "job"])
def test_a_node_with_data_or_a_job_stays_above_the_maximum(cloud, kind):
    (instance,) = cloud.workers()
    (node,) = (key for key, node in cloud.swarm.nodes.items() if node["Spec"]["Role"] == "worker")
    mounts = [{"Type": "volume", "Source": "rows", "Target": "/rows"}] if kind == "mount" else []
    if kind == "home":
        cloud.cluster.control["homes"] = {"rows": home(node, id=instance)}
    elif kind == "anonymous":
        cloud.replicas = 1
        cloud.anonymous = {"api": "/var/lib/postgresql/data"}
    else:
        mode = {"ReplicatedJob": {}} if kind == "job" else {"Replicated": {"Replicas": 2}}
        spec = {"ContainerSpec": {"Mounts": mounts}}
        cloud.swarm.services.append({"ID": "D", "Spec": {"Name": "db", "Mode": mode}})
        cloud.swarm.tasks += [{"ServiceID": "D", "NodeID": node, "Status": {"State": "running"}, "Spec": spec}] * 2
    cloud.size = 2
    cloud.run(BOOT + 10)
    add_window(cloud, 0, 0)
    cloud.run(170)

    assert cloud.workers() == [instance]


def test_a_node_stays_for_the_data_of_a_container_outside_the_swarm(cloud):
    cloud.unmanaged = {"pgdata": {"container": "pg", "kind": "local"}}
    add_window(cloud, 0, 0, minutes=10)
    cloud.run(170)
    assert cloud.size == 1


def test_no_machine_leaves_while_a_command_runs(cloud):
    cloud.busy = True
    add_window(cloud, 0, 0, minutes=10)
    cloud.run(170)
    assert cloud.size == 1

    cloud.busy = False
    cloud.run(30)
    assert cloud.size == 0


def test_a_size_that_a_person_has_set_lasts_until_the_limits_change(cloud):
    without_tasks(cloud)
    add_window(cloud, 2, 6, minutes=6)
    cloud.run(20)
    cloud.size = 4
    cloud.run(250)
    assert (cloud.size, cloud.cluster.control["scheduled"]) == (4, {"web": [2, 6]})

    cloud.run(150)
    assert cloud.size == 1


def test_a_new_leader_completes_the_change_that_an_earlier_one_has_missed(cloud):
    without_tasks(cloud)
    cloud.size = 3
    add_window(cloud, 1, 5, minutes=10)
    cloud.cluster.control["scheduled"] = {"web": [3, 6]}
    cloud.run(200)

    assert (cloud.size, cloud.cluster.control["scheduled"]) == (1, {"web": [1, 5]})


def test_an_unknown_zone_changes_nothing(cloud):
    add_window(cloud, 0, 0, zone="Mars/Olympus")
    cloud.run(170)

    assert cloud.size == 1


def test_a_pool_follows_its_tasks_beside_one_that_has_only_a_schedule(cloud):
    cluster = cloud.cluster
    other = cluster.boot("worker").instance
    cluster.machines[other] = cluster.machines[other]._replace(pool="office")
    cluster.control["pools"]["office"] = {"availability": "drain", "schedule": {"min": 1, "max": 2, "windows": []}}
    vars(cluster.leader.metadata)["sizes"] = lambda: {"web": cloud.size, "office": 1}
    cloud.size = 3
    cloud.run(BOOT + 2 * IDLE + 60)

    assert cloud.size == 1
    assert other in cluster.machines


def test_the_last_copy_of_a_global_services_files_stays(cloud):
    cloud.size = 3
    cloud.run(BOOT + 10)
    cloud.anonymous = {"index": "/var/lib/index"}
    cloud.swarm.services.append({"ID": "G", "Spec": {"Name": "index", "Mode": {"Global": {}}}})
    for key, node in cloud.swarm.nodes.items():
        if node["Spec"]["Role"] == "worker":
            cloud.swarm.tasks.append({"ServiceID": "G", "NodeID": key, "Status": {"State": "running"}, "Spec": {}})
    add_window(cloud, 0, 0)
    cloud.run(170)

    assert cloud.size == 1


def test_no_more_nodes_leave_together_than_can_be_emptied_in_time(cloud):
    without_tasks(cloud)
    cloud.cluster.control["pools"]["web"]["drain"] = 60
    cloud.size = 4
    cloud.replicas = 8
    cloud.run(BOOT + 10)
    add_window(cloud, 1, 1, minutes=30)
    leaving = []
    for _ in range(120):
        for task in cloud.swarm.tasks:
            task["DesiredState"] = "running"
        cloud.run(2)
        leaving.append(sum(bool(machine.taken_by) for machine in cloud.cluster.machines.values()))

    assert (max(leaving), cloud.size) == (1, 1)


@pytest.mark.parametrize(("most", "left"), [(3, 3), (0, 0)])
def test_a_worker_that_hangs_in_a_window_is_repaired_once(cloud, monkeypatch, most, left):
    cluster = cloud.cluster
    replaced = []

    def replace(machine):
        replaced.append(machine.instance)
        cloud.group.replace(machine)

    without_tasks(cloud)
    monkeypatch.setattr(broken_workers, "INBOX", cloud.inbox)
    cluster.control["pools"]["web"]["repair"] = {"after": 60, "boot": 120}
    vars(cluster.leader.metadata)["replace"] = replace
    cloud.size = 3
    cloud.run(BOOT + 10)
    hung = cloud.workers()[0]
    cluster.hosts[hung].engine.up = False
    cloud.run(30)
    add_window(cloud, most, most, minutes=30)
    cloud.run(240)

    assert (replaced, len(cloud.workers()), cloud.size, cloud.asked) == ([hung], left, left, [])
