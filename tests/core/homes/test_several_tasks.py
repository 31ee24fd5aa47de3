"""The `VOLUME` of an image in a plain stack's service that is global, or scaled by hand."""

from copy import deepcopy

import pytest

from tests.agent.backups.homes import Volume
from tests.core.homes.shop import WEB_1, WEB_2
from tests.core.homes.test_image_volumes import APP, _project, as_plain, find_host, list_mounts, project  # noqa: F401
from tests.core.homes.test_rollback_command import release, shop  # noqa: F401 - a fixture

# ruff: noqa: F811 - the tests take that fixture

WORKERS = {"placement": {"constraints": ["node.role == worker"]}}
GLOBAL = {"mode": "global", **WORKERS}


def write(shop, *hosts):
    """Write to /files on these nodes, in a named or an anonymous volume."""
    name = list_mounts(shop).get("/files")
    for host in hosts:
        if name:
            shop.volumes(host)[name].rows.append("row")
            continue
        for task in shop.swarm.containers.values():
            if task["NodeID"] == shop.world.nodes[host]["id"]:
                task["Anonymous"] = {"/files": Volume(files={"row"})}


@pytest.fixture(params=["named", "anonymous"])
def _global(shop, request):
    shop.adapt_stack = lambda file: {"files": [file]}
    patch = request.getfixturevalue("unnamed") if request.param == "anonymous" else None
    release(shop, shop=project(deploy=GLOBAL))
    if patch:
        patch.undo()


def scale(shop, replicas):
    raw = shop.swarm.find_service(APP)
    shop.swarm._store("services", {**deepcopy(raw["Spec"]), "Mode": {"Replicated": {"Replicas": replicas}}}, raw["ID"])


@pytest.mark.usefixtures("_global")
def test_the_only_copy_of_a_global_service_is_data(shop):
    write(shop, WEB_1)
    shop.swarm.digests["own:1"] = "sha256:new"
    assert "because it has data" in shop.notes()
    shop.refuses(["data_guard"], "replace", WEB_1)

    shop.stacks["shop"] = project(image="own:2", deploy=GLOBAL)
    shop.refuses(["data_guard", f"--give-up {APP}:anonymous"], "up")
    shop.run("up", "--give-up", f"{APP}:anonymous")
    assert list_mounts(shop)["/files"]


@pytest.mark.usefixtures("_global")
def test_roll_replaces_all_nodes_that_had_written_when_it_began(shop):
    write(shop, WEB_1, WEB_2)
    old = {shop.world.machines[host].id for host in (WEB_1, WEB_2)}
    shop.outdate(WEB_1)
    shop.outdate(WEB_2)
    shop.run("roll")

    assert old.isdisjoint(machine.id for machine in shop.world.machines.values())


@pytest.mark.usefixtures("_global")
def test_a_global_service_with_several_copies_follows_its_tag_and_keeps_named_volumes(shop):
    for digest in ("sha256:1", "sha256:2"):
        write(shop, WEB_1, WEB_2)
        shop.swarm.digests["own:1"] = digest
        release(shop, shop=project(deploy=GLOBAL))
        assert shop.swarm.find_service(APP)["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"].endswith(digest)

    assert (bool(list_mounts(shop)["/files"]), shop.run("plan")["changes"]) == (True, [])


@pytest.mark.parametrize(("writers", "is_refused"), [([WEB_1], True), ([WEB_2], False), ([WEB_1, WEB_2], False)])
def test_a_constraint_may_not_exclude_the_only_copy_of_a_global_service(shop, writers, is_refused):
    as_plain(shop, deploy=GLOBAL)
    write(shop, *writers)
    elsewhere = {"constraints": ["node.role == worker", f"node.hostname != {WEB_1}"]}
    shop.stacks["shop"] = project(deploy={**GLOBAL, "placement": elsewhere})

    if is_refused:
        shop.refuses(["data_guard", WEB_1], "up")
    else:
        shop.run("up")
        assert f"node.hostname != {WEB_1}" in str(shop.swarm.find_service(APP)["Spec"])


def test_an_edit_does_not_name_the_volume_of_a_service_that_was_scaled_by_hand(shop, unnamed):
    release(shop, shop=project())
    unnamed.undo()
    scale(shop, 4)
    release(shop, shop=project("2"))

    assert list_mounts(shop) == {}


def test_what_replicas_write_after_scaling_by_hand_is_no_data(shop):
    as_plain(shop, deploy=WORKERS)
    host = find_host(shop)
    scale(shop, 4)
    write(shop, host)
    shop.run("plan")
    shop.run("replace", host)
    release(shop, shop=project(image="own:2", deploy=WORKERS))

    assert (list_mounts(shop), shop.homes) == ({}, {})


def test_a_volume_with_a_home_stays_data_after_scaling_by_hand(shop):
    name = as_plain(shop)
    write(shop, find_host(shop))
    as_plain(shop, code="2")
    scale(shop, 4)
    assert as_plain(shop, code="3") == name

    shop.stacks["shop"] = project(image="own:2")
    shop.refuses(["data_guard", name], "up")


@pytest.mark.parametrize("keys", [{}, {"volumes": ["/other"]}], ids=str)
def test_the_volume_that_a_withdrawn_release_has_named_needs_no_correction(shop, unnamed, keys):
    shop.adapt_stack = lambda file: {"files": [file]}
    release(shop, shop=project(**keys))
    unnamed.undo()
    as_plain(shop, code="bad", **keys)
    shop.run("rollback", "shop")

    assert as_plain(shop, code="fixed", **keys)
