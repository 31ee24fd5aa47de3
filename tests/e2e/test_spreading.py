"""Spreading on real engines, and moves that are interrupted at each of their steps."""

from __future__ import annotations

import json
import time

import pytest

from tests.e2e import moves, overlay
from tests.e2e.face import eventually
from tests.e2e.https import rig

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.timeout(900)]

CLUSTER = "spreading"
MACHINES = """\
managers: {count: 3, availability: pause}
pools:
  app: {min: 1, max: 3, spread: true}
stacks: {shop: shop.yml}
"""
CHECKPOINT = "/run/bootstrap/checkpoint"


def write_stack(folder, version="1"):
    """Services with many settings, since none of them may change on the way through the Engine API and back."""
    common = {
        "image": rig.IMAGE, "command": moves.SLEEP, "environment": {"VERSION": version}, "init": False, "dns": ["127.0.0.1"],
        "configs": ["note"], "ulimits": {"nofile": 1024}, "cap_drop": ["NET_RAW"], "extra_hosts": ["db:127.0.0.2"],
        "volumes": [{"type": "tmpfs", "target": "/tmp"}], "logging": {"driver": "json-file", "options": {"max-size": "1m"}},
    }  # fmt: skip
    deploy = {
        "endpoint_mode": "dnsrr",
        "resources": {"reservations": {"memory": "10M"}},
        "restart_policy": {"delay": "1s"},
    }
    first = {"update_config": {"order": "start-first", "failure_action": "rollback"}}
    services = {
        "six": {**common, "deploy": {**deploy, "replicas": 6}},
        "web": {**common, "deploy": {**deploy, "replicas": 3, **first}},
    }
    (folder / "shop.yml").write_text(json.dumps({"services": services, "configs": {"note": {"content": version}}}))


class Cluster:
    def __init__(self, sites):
        self.sites = sites
        self.face = sites.face
        self.swarm = moves.Swarm(self.managers)

    def managers(self):
        return [one for one in overlay.hosts(CLUSTER) if one.pool == "managers"]

    def specs(self):
        return {name: self.swarm.service(name)["Spec"] for name in ("shop_six", "shop_web")}

    def is_spread(self):
        shares = [self.swarm.shares(name) for name in ("shop_six", "shop_web")]
        return shares == [[2, 2, 2], [1, 1, 1]] and self.swarm.is_calm()

    def grow(self):
        self.face.json("scale", "app=3")
        eventually("the tasks are spread", self.is_spread, 300)

    def moves(self):
        return [one for one in self.face.json("events")["events"] if one["what"].startswith("move ")]

    def ask(self, wish):
        """Let the agents of the managers stop at a checkpoint, or at none."""
        for host in self.managers():
            overlay.on(host, "sh", "-c", f"rm -f {CHECKPOINT}*; [ -z '{wish}' ] || echo '{wish}' >{CHECKPOINT}")
            if wish:  # an agent counts the steps since its start
                overlay.on(host, "systemctl", "restart", "bootstrap-agent")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp(CLUSTER)
    write_stack(folder)
    with rig.local_sites(folder, CLUSTER, MACHINES) as sites:
        yield Cluster(sites)


@pytest.mark.parametrize(
    "rest", [pytest.param(10, marks=pytest.mark.slow), pytest.param(600, marks=pytest.mark.prerelease)]
)
def test_a_pool_that_grows_gets_two_of_six_tasks_on_each_machine(cluster, rest):
    cluster.face.json("scale", "app=1")
    cluster.face.healthy()
    specs = cluster.specs()
    before = cluster.swarm.running("shop_six")

    with cluster.swarm.counting("shop_six", "shop_web") as seen:
        cluster.face.json("scale", "app=3")
        eventually("the tasks are spread", cluster.is_spread, 180)
    after = cluster.swarm.running("shop_six")
    moved = cluster.moves()
    time.sleep(rest)

    assert len(before.keys() - after.keys()) == 4
    assert (cluster.swarm.running("shop_six"), cluster.moves()) == (after, moved)
    assert (min(seen["shop_six"]), min(seen["shop_web"])) == (6, 3)
    assert (cluster.specs(), cluster.face.plan()["changes"]) == (specs, [])


def test_a_drain_keeps_the_other_tasks_and_the_previous_version(cluster):
    cluster.grow()
    write_stack(cluster.sites.folder, "2")
    cluster.face.up()
    specs = cluster.specs()
    before = cluster.swarm.running("shop_six")

    cluster.face.json("drain", "spreading-app-3")

    assert {key for key, (node, _) in before.items() if node != "spreading-app-3"} < cluster.swarm.running(
        "shop_six"
    ).keys()
    assert (cluster.specs(), cluster.face.plan()["changes"]) == (specs, [])
    cluster.sites.docker("service", "rollback", "--detach", "shop_web")
    eventually(
        "version 1", lambda: cluster.specs()["shop_web"]["TaskTemplate"]["ContainerSpec"]["Env"] == ["VERSION=1"]
    )
    eventually(
        "the problem", lambda: [one["code"] for one in cluster.face.status()["problems"]] == ["stack_rolled_back"]
    )
    cluster.face.json("undrain", "spreading-app-3")
    cluster.sites.docker("stack", "rm", "shop")  # an updated service would not be spread for ten minutes
    cluster.face.up()


@pytest.mark.parametrize("step", ["move.begin", "move.begun", "move.stepped", "move.end", "move.ended"])
def test_the_leader_is_killed_while_it_spreads(cluster, step):
    cluster.face.json("scale", "app=1")
    cluster.face.healthy()
    specs = cluster.specs()
    leader = cluster.sites.host(cluster.face.leader())
    cluster.ask(f"{step}=hold")
    cluster.face.json("scale", "app=3")
    reached = rig.inside(leader, f"{CHECKPOINT}.reached")
    eventually(step, lambda: reached.exists() and step in reached.read_text().split())

    cluster.face.run("local", "kill", str(cluster.face.file), leader.hostname, "--yes")
    cluster.face.up()
    cluster.ask("")

    eventually("the tasks are spread", cluster.is_spread, 300)
    assert (cluster.specs(), cluster.face.plan()["changes"]) == (specs, [])


@pytest.mark.parametrize("step", ["move.paused", "move.begin", "move.begun", "move.emptied"])
def test_a_drain_is_killed(cluster, step):
    cluster.grow()
    specs = cluster.specs()
    cluster.ask(f"{step}=kill")

    with cluster.swarm.counting("shop_six", "shop_web") as seen:
        cluster.face.run("drain", str(cluster.face.file), "spreading-app-2", code=1)
        cluster.ask("")
        eventually("the moves have ended", cluster.swarm.is_calm)

    assert (min(seen["shop_six"]) >= 5, min(seen["shop_web"])) == (True, 3)
    assert (cluster.specs(), cluster.face.plan()["changes"]) == (specs, [])
    assert not any(node["hold"] for node in cluster.face.healthy()["nodes"])


@pytest.mark.parametrize("number", [4, 5])
def test_a_number_that_a_person_sets_during_a_move_stays(cluster, number):
    cluster.face.json("scale", "app=1")
    cluster.face.healthy()
    cluster.ask("move.stepped:2=hold")
    cluster.face.json("scale", "app=3")
    eventually("a move", lambda: cluster.specs()["shop_web"]["Mode"]["Replicated"]["Replicas"] == 4)

    cluster.sites.docker("service", "scale", "--detach", f"shop_web={number}")
    cluster.ask("")

    eventually("the end", lambda: cluster.swarm.is_calm() and cluster.swarm.shares("shop_six") == [2, 2, 2], 300)
    assert cluster.specs()["shop_web"]["Mode"]["Replicated"]["Replicas"] == number
    cluster.sites.docker("service", "scale", "--detach", "shop_web=3")
