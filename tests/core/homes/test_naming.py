"""`up` gives a name to an anonymous volume that has data, and keeps its files."""

import json

import pytest

from bootstrap.errors import BootstrapError
from tests.agent.backups.homes import Volume
from tests.core.homes.shop import WEB_1
from tests.core.homes.test_image_volumes import (  # noqa: F401 - a fixture
    APP,
    _project,
    before_each_call,
    find_host,
    list_mounts,
    project,
)
from tests.core.homes.test_rollback_command import release, shop  # noqa: F401 - a fixture
from tests.fakes.machine_report import machine_state

# ruff: noqa: F811 - the tests take that fixture

WORKERS = {"placement": {"constraints": ["node.role == worker"]}}


def deploy_and_write(shop, unnamed, *, compose=True, hosts=1, **deploy):
    """Return the anonymous volume of the last task that has written, and its host."""
    shop.adapt_stack = lambda file: {"files": [file], "compose": compose}
    release(shop, shop=project(deploy={**WORKERS, **deploy}))
    unnamed.undo()
    shop.world.images[WEB_1] = {image: ["/files"] for image in ("own:1", "own:1@sha256:0")}
    for task in list(shop.swarm.containers.values())[:hosts]:
        task["Anonymous"] = {"/files": Volume(files={"row"}, rows=["row"])}
    return task["Anonymous"]["/files"], shop.swarm.members[task["NodeID"]]["Description"]["Hostname"]


@pytest.fixture(autouse=True)
def _reports(shop, monkeypatch):
    """The manager's status has the nodes' reports of anonymous volumes."""
    read = shop.world.status

    def status(hostname):
        answer = read(hostname)
        for key in shop.swarm.members if answer["swarm"] else ():
            if found := shop.swarm.list_anonymous(key):
                answer["swarm"]["machines"][key] = machine_state(anonymous={name: found[name][0] for name in found})
        return answer

    monkeypatch.setattr(shop.world, "status", status)


@pytest.mark.parametrize("compose", [True, False])
def test_the_service_restarts_on_its_node_with_its_files(shop, unnamed, compose):
    volume, host = deploy_and_write(shop, unnamed, compose=compose)
    assert "gets the files in /files of shop_app" in json.dumps(shop.run("plan"))
    assert list_mounts(shop) == {}

    shop.run("up")
    name = list_mounts(shop)["/files"]
    assert shop.volumes(host)[name] is volume
    assert (find_host(shop), shop.homes, shop.run("plan")["changes"]) == (host, {name: host}, [])


@pytest.mark.parametrize("verb", ["name-volume", "stack-deploy"])
def test_the_next_up_completes_an_interrupted_one(shop, unnamed, verb):
    def fail(_, called, __):
        if called == verb:
            raise BootstrapError("timed out")

    volume, host = deploy_and_write(shop, unnamed)
    with pytest.MonkeyPatch.context() as patch:
        before_each_call(patch, fail)
        assert "error" in shop.attempt("up")

    shop.run("up")
    assert find_host(shop) == host
    assert shop.volumes(host)[list_mounts(shop)["/files"]] is volume


def test_the_only_copy_of_a_global_service_is_kept(shop, unnamed):
    volume, host = deploy_and_write(shop, unnamed, mode="global")
    shop.run("up")

    assert shop.volumes(host)[list_mounts(shop)["/files"]] is volume


@pytest.mark.parametrize("deploy", [{"mode": "global"}, {"replicas": 2}], ids=str)
def test_disposable_files_cause_no_restart(shop, unnamed, deploy):
    deploy_and_write(shop, unnamed, hosts=2, **deploy)

    assert shop.run("plan")["changes"] == []


def test_a_changed_stack_is_refused_because_swarm_could_roll_it_back(shop, unnamed):
    deploy_and_write(shop, unnamed)
    shop.stacks["shop"] = project("2", deploy=WORKERS)

    shop.refuses(["data_guard", f"--give-up {APP}:anonymous"], "up")


def test_files_in_the_named_volume_are_not_replaced(shop, unnamed):
    deploy_and_write(shop, unnamed)
    shop.volumes(WEB_1)["shop_anonymous.app.files"] = Volume(rows=["other"])
    shop.run("up")

    assert list_mounts(shop) == {}


def test_the_files_are_not_moved_to_a_machine_that_the_plan_deletes(shop, unnamed):
    deploy_and_write(shop, unnamed)
    shop.pools = {"other": {"count": 1}}

    shop.refuses(["data_guard"], "up")
