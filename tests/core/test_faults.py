"""What `status` makes of the faults that nodes report."""

import pytest

from bootstrap.model.cluster import Size
from bootstrap.shared.health.faults import SETUP_CODES
from bootstrap.shared.protocol.names import HOLD_FOR_UPGRADE, LABEL_HOLD
from tests.core.formed import change, formed
from tests.fakes.machine_report import GIB, machine_state


@pytest.fixture
def cluster():
    session, world = formed(web=Size(1, 1, 1))
    return session, world, next(name for name in world.nodes if "web" in name)


@pytest.mark.parametrize("fault", sorted({*SETUP_CODES, "disk_full"} - {"route_hidden"}))
def test_a_fault_is_a_problem_with_a_command_and_blocks_no_wait(cluster, fault):
    session, world, worker = cluster
    world.reports[worker] = machine_state(faults=[fault, "of_a_newer_agent"])
    status = session.survey().document
    (problem,) = status["problems"]
    assert (status["healthy"], problem["code"], problem["node"]) == (False, fault, worker)
    assert f"`bootstrap ssh {session.cluster.file} {worker} -- " in problem["fix"]
    assert session.status()["healthy"]


def test_containers_that_are_cut_off_are_a_problem(cluster):
    session, world, worker = cluster
    world.reports[worker] = machine_state(faults=["network_blocked"])
    status = session.survey().document
    assert [entry["node"] for entry in status["problems"] if entry["code"] == "network_blocked"] == [worker]
    assert not status["healthy"]


def test_a_container_that_a_restart_has_left_stopped_blocks_a_wait_unless_an_upgrade_is_under_way(cluster):
    session, world, worker = cluster
    world.reports[worker] = machine_state(stopped=["legacy", "a; b"])
    (problem,) = session.status()["problems"]
    assert (problem["code"], problem["node"], problem["needs_action"]) == ("containers_stopped", worker, True)
    assert f"{worker} -- docker start -- legacy 'a; b'`" in problem["fix"]

    world.nodes[worker]["labels"][LABEL_HOLD] = HOLD_FOR_UPGRADE
    assert "containers_stopped" not in {problem["code"] for problem in session.status()["problems"]}


def test_a_node_has_its_usage_only_if_it_reports(cluster):
    session, world, worker = cluster
    world.reports[worker] = machine_state(
        faults=["disk_full"], usage={"disk_bytes": {"used": 99 * GIB, "total": 100 * GIB}}
    )
    status = session.survey().document
    assert [node["hostname"] for node in status["nodes"] if node["usage"]] == [worker]
    assert status["problems"][0]["message"] == "its disk is 99 % full (1024 MiB free)"


def test_the_engine_of_a_manager_is_not_restarted_if_the_quorum_needs_it(cluster):
    session, world, _ = cluster
    first, second, *_ = (name for name in world.nodes if "managers" in name)
    world.reports[first] = machine_state(faults=["firewall_missing"])
    assert "one manager at a time" in session.survey().document["problems"][0]["fix"]
    world.nodes[second]["reachability"] = "unreachable"
    assert "repair the other managers" in session.survey().document["problems"][0]["fix"]


def test_a_killed_process_of_a_running_task_is_a_note(cluster):
    session, world, worker = cluster
    world.reports[worker] = machine_state(killed_in=["shop_web"])
    status = session.survey().document
    (note,) = (note for note in status["notes"] if note["code"] == "process_killed")
    assert (status["healthy"], "shop_web" in note["message"], worker in note["message"]) == (True, True, True)


@pytest.mark.parametrize(
    ("faults", "key", "code"), [(["disk_full"], "problems", "disk_full"), ([], "notes", "disk_filling")]
)
def test_a_disk_that_stays_full_has_its_large_parts_with_their_cures(cluster, faults, key, code):
    session, world, worker = cluster
    sizes = {"volumes": 5 * GIB, "of_a_newer_agent": GIB, "unused_images": GIB // 2, "build_cache": 1 << 20}
    parts = [{"kind": kind, "bytes": size, "largest": "db" * (kind == "volumes")} for kind, size in sizes.items()]
    world.reports[worker] = machine_state(faults=faults, disk_contents=parts)
    status = session.survey().document
    (entry,) = (entry for entry in (*status["problems"], *status["notes"]) if entry["node"] == worker)
    assert (entry["code"], entry in status[key]) == (code, True)
    assert entry["message"].endswith("free): 5 GiB volumes (most in db), 512 MiB unused images")
    assert f"{worker} -- docker image prune -af`" in entry["fix"]


FAILING = {"name": "cleanup", "state": "failing", "seconds": 400, "error": "KeyError at agent/base/files.py:1"}


@pytest.mark.parametrize(("changed", "message"), [
    ({}, "its agent's cleanup loop, which frees disk space, has been failing for 6 min: KeyError at agent/base/files.py:1"),
    ({"name": "newer", "state": "hung"}, "a loop of its agent has made no progress for 6 min"),
    ({"name": "report", "state": "silent"}, "its agent stopped reporting to the managers 6 min ago"),
])  # fmt: skip
def test_a_stalled_loop_is_a_problem_that_blocks_no_wait(cluster, changed, message):
    session, world, worker = cluster
    world.loops[worker] = [{**FAILING, **changed}]
    change(world, worker, age=3600.0)
    (problem,) = session.survey().document["problems"]
    assert (problem["code"], problem["node"], problem["message"]) == ("agent_stalled", worker, message)
    assert problem["fix"].startswith(f"run `bootstrap logs {session.cluster.file} {worker}`")
    assert session.status()["healthy"]


def test_a_node_that_is_down_has_no_second_problem_for_its_loops(cluster):
    session, world, worker = cluster
    world.loops[worker] = [FAILING]
    world.nodes[worker]["state"] = "down"
    assert "agent_stalled" not in {problem["code"] for problem in session.survey().document["problems"]}


def test_a_machine_that_has_just_started_again_is_not_called_silent(cluster):
    session, world, worker = cluster
    world.loops[worker] = [{**FAILING, "name": "report", "state": "silent"}]
    change(world, worker, age=30.0)
    assert session.survey().document["healthy"]


def test_a_hidden_route_is_a_problem_only_on_the_bridge_of_services(cluster):
    session, world, worker = cluster
    hidden = [
        {"bridge": "docker_gwbridge", "subnet": "172.18.0.0/16", "route": "172.18.5.0/24"},
        {"bridge": "docker0", "subnet": "172.17.0.0/16", "route": "172.17.3.0/24"},
    ]
    world.reports[worker] = machine_state(hidden_routes=hidden)
    status = session.survey().document
    (problem,) = status["problems"]
    (note,) = [note for note in status["notes"] if note["code"] == "route_hidden"]
    assert (problem["code"], problem["node"], problem["code"] in SETUP_CODES) == ("route_hidden", worker, True)
    assert "172.18.5.0/24" in problem["message"]
    assert f"bootstrap replace {session.cluster.file} {worker}" in problem["fix"]
    assert ("172.17.3.0/24" in note["message"], "`bip`" in note["fix"]) == (True, True)
    assert (session.status()["healthy"], session.plan_up().changes) == (True, ())


def test_the_hidden_part_of_a_wide_route_is_a_note(cluster):
    session, world, worker = cluster
    hidden = {"bridge": "docker_gwbridge", "subnet": "172.18.0.0/16", "route": "172.16.0.0/12"}
    world.reports[worker] = machine_state(hidden_routes=[hidden])

    status = session.survey().document

    (note,) = (note for note in status["notes"] if note["code"] == "route_hidden")
    assert ("172.18.0.0/16 of its route 172.16.0.0/12" in note["message"], status["problems"]) == (True, [])


def test_a_node_without_credentials_is_not_healthy(cluster):
    session, world, worker = cluster
    world.reports[worker] = machine_state(faults=["no_credentials"])
    (problem,) = session.survey().document["problems"]
    assert (problem["code"], problem["node"], "bootstrap doctor" in problem["fix"]) == ("no_credentials", worker, True)
