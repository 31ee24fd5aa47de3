"""What a node removes when its disk fills up."""

import json
import os
from pathlib import Path

import pytest

from bootstrap.agent.base.files import replace_file
from bootstrap.agent.cleanup import cleaner, contents, disks
from bootstrap.agent.cleanup.history import PULLED_AHEAD, Container, Image, parse_image, record, split_reference
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.logs.state import report_file
from bootstrap.agent.loops import cleanup as cleanup_loop
from bootstrap.agent.reports.copies import Birth, note_copy
from bootstrap.agent.stacks.image_volumes import PULLED
from bootstrap.shared.protocol.places import mark_image
from tests.agent.cleanup.node import Node

OTHER = [{"kind": "other", "bytes": 1, "largest": ""}]


@pytest.fixture
def node(tmp_path, monkeypatch):
    node = Node(tmp_path)
    monkeypatch.setattr(disks, "percent_used", node.percent)
    monkeypatch.setattr(cleanup_loop, "Engine", lambda *_: node)
    monkeypatch.setattr(contents, "measure", lambda _: OTHER)
    node.keeper = cleanup_loop.Housekeeper(node)
    node.keeper.tick()
    return node


def deploy(node, service, *versions, **more):
    for version in versions:
        node.deploy(service, version, **more)
        node.keeper.tick()


def fill(node, percent=200):
    """Return the images that are left."""
    node.other, node.time = percent - 10 * len(node.images), node.time + 100
    node.keeper.tick()
    return "".join(sorted(node.images))


def test_it_starts_above_the_first_limit_and_stops_at_the_second(node):
    deploy(node, "web", *"abcde")
    assert fill(node, 80) == "abcde"
    assert fill(node, 81) == "cde"
    assert node.keeper.contents == []


@pytest.mark.parametrize(("has_run", "left"), [(False, ""), (True, "sha256:a")])
def test_an_image_that_was_pulled_in_advance_may_go_until_a_task_has_used_it(node, has_run, left):
    reference = "shop:a@sha256:of-a-"
    node.services = {"web": reference}
    node.images["sha256:a"] = {"Id": "sha256:a", "RepoDigests": ["shop@sha256:of-a-"]}
    replace_file(str(Path(node.paths.state, PULLED_AHEAD, "sha256:a")), reference)
    if has_run:
        deploy(node, "web", "sha256:a", reference=reference)
        node.end("web")

    assert fill(node) == left


@pytest.mark.parametrize("reference", ["shop:a", "shop:a@sha256:of-a-"])
def test_an_image_that_a_plan_has_pulled_is_removed_like_that_of_a_task(node, reference):
    node.pull("a", tags=[] if "@" in reference else [reference])
    node.images = {"sha256:a": {**node.images["a"], "Id": "sha256:a"}}
    note = Path(node.paths.state, PULLED, "sha256:a")
    replace_file(str(note), reference)

    assert (fill(node), note.exists()) == ("", False)


def add_volume(node, name, *, is_written=False):
    file = Path(node.paths.at(f"/volumes/{name}/_data/file"))
    file.parent.mkdir(parents=True)
    file.touch()
    os.utime(file, (0, 0))
    note_copy(str(file.parent), Birth(0, file.stat().st_ctime + (-1 if is_written else 1)))
    node.volumes[name] = {"Name": name, "Driver": "local", "Mountpoint": f"/volumes/{name}/_data"}


def test_only_the_unwritten_volumes_of_former_images_are_removed(node):
    former, written, present = (f"shop_anonymous.web.files{mark_image(image)}" for image in "abc")
    for name in (former, written, present, "shop_anonymous.web.files"):
        add_volume(node, name, is_written=name == written)
    before = set(node.volumes)
    deploy(node, "web", "a")
    assert node.volumes.keys() == before  # no manager has answered

    node.services = {"web": "shop:c"}
    node.mounts = [{"Type": "volume", "Source": present}]
    deploy(node, "web", "c")
    assert node.volumes.keys() == before - {former}


@pytest.mark.parametrize(("task", "is_removed"), [("web.node7.x", True), ("web.1.x", False)])
def test_a_written_volume_goes_only_if_a_global_service_runs_with_its_successor(node, task, is_removed):
    former, present = (f"shop_anonymous.web.files{mark_image(image)}" for image in "ab")
    other = f"shop_anonymous.api.files{mark_image('a')}"
    for name in (former, other):
        add_volume(node, name, is_written=True)
    node.services = {"web": "shop:b"}
    node.deploy("web", "b", Mounts=[{"Name": present}, {"Type": "bind"}])
    for container in node.containers.values():
        container["Labels"] |= {"com.docker.swarm.node.id": "node7", "com.docker.swarm.task.name": task}
    node.keeper.tick()

    assert node.volumes.keys() == ({other} if is_removed else {other, former})


def test_the_longest_unused_image_goes_first_and_previous_versions_last(node):
    deploy(node, "rare", *"ab")
    deploy(node, "removed", *"cd")
    node.containers = {name: container for name, container in node.containers.items() if "removed" not in name}
    deploy(node, "web", *"efegh")
    node.configure(cleanup={"above": 90, "until": 89})
    order = [(set(node.images) - set(fill(node, 95))).pop() for _ in range(6)]
    assert "".join(order) == "fecdag"
    assert (fill(node), node.keeper.contents) == ("bh", OTHER)


def test_a_previous_version_waits_for_an_old_image_whose_task_has_just_ended(node):
    deploy(node, "rare", *"ab")
    deploy(node, "web", *"cde")
    for container in node.containers.values():
        container.update({"ended": node.time + 99} if container["ImageID"] == "c" else {})
    node.configure(cleanup={"above": 90, "until": 89})
    assert fill(node, 95) == "abcde"
    assert fill(node, 90) == "abde"


def test_the_history_survives_a_restart_and_has_only_existing_images(node):
    deploy(node, "web", *"abc")
    node.containers.clear()
    node.keeper = cleanup_loop.Housekeeper(node)
    deploy(node, "web", "d")
    assert fill(node) == "d"
    deploy(node, "web", "d")
    assert json.loads(Path(node.paths.state, "images.json").read_text()).keys() == {"d"}


def test_a_disk_without_room_for_the_history_is_cleaned(node, monkeypatch):
    monkeypatch.setattr(cleaner, "replace_file", lambda *_: Path("/missing/file").read_text())
    deploy(node, "web", *"ab")
    assert fill(node) == "b"


def test_what_is_not_only_of_tasks_stays(node):
    deploy(node, "web", *"abcd")
    node.pull("p")
    node.images["a"]["RepoTags"] = ["mine:1"]
    node.containers["plain"] = {
        **next(iter(node.containers.values())),
        "Id": "plain",
        "ImageID": "b",
        "Names": ["/plain"],
    }
    assert fill(node) == "abdp"
    assert len(node.containers) == 2


def test_a_container_that_waits_or_has_an_anonymous_volume_stays(node):
    deploy(node, "db", "a", Mounts=[{"Type": "volume", "Name": "0f" * 32}])
    deploy(node, "db", "b", Mounts=[{"Type": "volume", "Name": "data"}])
    deploy(node, "db", "c", State="created")
    assert (fill(node), len(node.containers)) == ("ac", 2)


@pytest.mark.parametrize(("age", "error", "left"), [(1, "", "b"), (20, "", "ab"), (1, "No space left on device", "ab")])
def test_containers_stay_unless_their_logs_are_collected(node, age, error, left):
    node.configure(logs={"to": "server"})
    deploy(node, "web", *"ab")
    replace_file(report_file(node), json.dumps({"at": node.time + 100 - age, "collect_error": error}))
    assert fill(node) == left


@pytest.mark.parametrize(
    ("status", "message", "left"),
    [
        (404, "manifest unknown", "ac"),
        (500, "dial tcp 10.0.0.1:443: connect: permission denied", "abc"),
        (500, 'Get "https://r/v2/": Forbidden', "abc"),
        (429, "toomanyrequests", "abc"),
        (403, "denied: requested access to the resource is denied", "c"),
        (500, 'Get "http://r/v2/shop/manifests/1": no basic auth credentials', "c"),
    ],
)
def test_an_image_stays_if_its_registry_lacks_it_or_fails(node, status, message, left):
    deploy(node, "web", *"abc")
    node.refusals["shop@sha256:of-a-"] = EngineError(message, status=status)
    assert fill(node) == left


def test_a_registry_is_not_asked_each_minute_for_a_missing_image(node):
    deploy(node, "web", *"ab")
    node.refusals["shop@sha256:of-a-"] = EngineError("manifest unknown", status=404)
    assert fill(node) == fill(node) == "ab"
    assert sum("distribution" in path for path in node.requests) == 1


@pytest.mark.parametrize(("digests", "left"), [([], "ab"), (["shop@a"], "ab"), (["shop@sha256:1"], "b")])
def test_an_image_that_a_task_names_by_tag_must_be_known_to_come_from_a_private_registry(node, digests, left):
    """Imported with overlay2, any image with containerd's store, and pulled with overlay2."""
    node.images["a"] = {"Id": "a", "RepoTags": ["shop:1"], "RepoDigests": digests}
    node.refusals = {name: EngineError("denied", status=403) for name in digests}
    deploy(node, "web", "a", reference="docker.io/library/shop:1")
    deploy(node, "web", *"cb")
    assert fill(node) == left


def test_a_node_of_an_earlier_release_removes_the_untagged_images_of_its_repositories(node):
    Path(node.paths.state, "images.json").unlink()
    node.pull("a")
    node.pull("b", ["shop:b"])
    node.images["c"] = {"Id": "c", "RepoTags": ["<none>:<none>"], "RepoDigests": ["tool@sha256:1"]}
    node.keeper = cleanup_loop.Housekeeper(node)
    deploy(node, "web", "d")
    assert fill(node) == "bcd"


def test_the_two_newest_images_of_a_job_stay_if_their_registry_needs_a_login(node):
    deploy(node, "job", *"abc")
    node.end("job")
    node.refusals = {f"shop@sha256:of-{version}-": EngineError("unauthorized", status=401) for version in "abc"}
    assert fill(node) == "bc"


def test_newer_images_of_another_service_do_not_replace_the_private_image_of_a_job(node):
    deploy(node, "job", "a")
    node.end("job")
    deploy(node, "web", *"bc")
    node.refusals = {f"shop@sha256:of-{version}-": EngineError("unauthorized", status=401) for version in "abc"}
    assert fill(node) == "abc"
    node.time += 3600  # the job's container is gone now
    assert fill(node) == "abc"


def require_login(node):
    node.refusals = {image["RepoDigests"][0]: EngineError("unauthorized", status=401) for image in node.images.values()}


def scale_to_zero(node, service):
    """Swarm deletes the containers, as it does for a service that is removed."""
    node.containers = {name: task for name, task in node.containers.items() if not name.startswith(f"{service}.")}


def test_without_a_manager_a_worker_keeps_the_private_image_of_a_job_that_another_service_has_used(node):
    deploy(node, "nightly", "a")
    scale_to_zero(node, "nightly")
    deploy(node, "web", *"abcd")
    require_login(node)
    assert fill(node) == "acd"


def test_without_a_manager_a_worker_keeps_the_private_images_of_any_number_of_services_without_tasks(node):
    for version in "abcd":
        deploy(node, f"job-{version}", version)
        scale_to_zero(node, f"job-{version}")
    require_login(node)
    assert fill(node) == "abcd"


@pytest.mark.parametrize(("services", "left"), [(None, "ab"), ({}, "b")], ids=["worker", "manager"])
def test_a_private_image_from_before_the_history_is_removed_only_if_the_services_are_known(node, services, left):
    Path(node.paths.state, "images.json").unlink()
    node.pull("a")
    node.keeper = cleanup_loop.Housekeeper(node)
    node.services = services
    deploy(node, "web", "b")
    require_login(node)
    assert fill(node) == left


@pytest.mark.parametrize("reference", ["shop:1@sha256:of-a-", "docker.io/library/shop:1"])
def test_a_manager_keeps_the_image_of_a_service_that_has_not_run_yet(node, reference):
    node.pull("a", ["shop:1"])
    deploy(node, "web", "a", reference="shop:1")
    deploy(node, "web", *"bcd")
    node.services = {"nightly": reference, "plugin": ""}
    assert fill(node) == "ad"


def test_a_manager_keeps_the_previous_private_image_of_a_service_without_tasks(node):
    for service, versions in {"nightly": "ab", "removed": "cd", "removed-later": "ef"}.items():
        deploy(node, service, *versions)
        scale_to_zero(node, service)
    node.services = {"nightly": "shop@sha256:of-b-"}
    require_login(node)
    assert fill(node) == "abef"


@pytest.mark.parametrize("jobs", [False, True])
def test_images_of_a_private_registry_do_not_pile_up(node, jobs):
    """On a manager, also if each deployment runs a job with a name of its own and removes it."""
    node.other = 65
    node.services = {"web": "shop"} if jobs else None
    node.refusals = {f"shop@sha256:of-{version}-": EngineError("unauthorized", status=401) for version in "abcdefg"}
    for version in "abcdefg":
        deploy(node, "web", version)
        deploy(node, f"migrate-{version}", *version * jobs)
        scale_to_zero(node, f"migrate-{version}")
        node.time += 100
        node.keeper.tick()
    assert fill(node, 85) == "fg"


@pytest.mark.parametrize(("seconds", "percent"), [(3600, 85), (0, 96)])
def test_the_last_failed_task_of_a_service_stays_for_an_hour_if_there_is_room(node, seconds, percent):
    deploy(node, "web", *"aa", code=1)
    deploy(node, "web", *"aa")
    assert (fill(node, 85), len(node.containers)) == ("a", 2)
    node.time += seconds
    assert (fill(node, percent), len(node.containers)) == ("a", 1)


@pytest.mark.parametrize(("settings", "wait"), [({"cleanup": {"above": 75}}, 0), ({}, 3600)])
def test_an_upgraded_node_waits_for_the_settings_of_the_inventory(node, settings, wait):
    deploy(node, "web", *"abcdefgh")
    Path(node.paths.state, "images.json").unlink()
    node.keeper = cleanup_loop.Housekeeper(node)
    assert fill(node) == "abcdefgh"
    node.keeper = cleanup_loop.Housekeeper(node)
    assert fill(node) == "abcdefgh"
    node.configure(**settings)
    node.time += wait
    assert fill(node) == "h"


def test_a_disk_that_cannot_be_measured_is_still_reported(node, monkeypatch):
    monkeypatch.setattr(contents, "measure", lambda _: node.images["missing"])
    with pytest.raises(KeyError):
        fill(node)
    assert [part["kind"] for part in node.keeper.contents] == ["unknown"]


def test_while_it_is_off_a_node_only_reports_and_remembers(node):
    node.configure(cleanup={"enabled": False})
    deploy(node, "web", *"ab")
    assert (fill(node), node.keeper.contents) == ("ab", OTHER)
    node.configure()
    assert fill(node, 81) == "b"


def test_an_idle_node_asks_its_engine_nothing(node):
    deploy(node, "web", "a")
    node.requests.clear()
    fill(node, 50)
    assert node.requests == []


def test_jobs_with_new_names_do_not_enlarge_the_history():
    jobs = [Container(str(number), "a", "shop@1", f"job{number}", number, ended=True) for number in range(500)]
    assert len(record({}, jobs, {"a": Image("a")}, 999)["a"]["services"]) == 50


@pytest.mark.parametrize(
    ("reference", "parts"),
    [
        ("nginx", ("nginx", "latest", "")),
        ("docker.io/library/nginx:1@sha256:a", ("nginx", "1", "sha256:a")),
        ("host:5000/library/app", ("host:5000/library/app", "latest", "")),
    ],
)
def test_a_reference_is_split_as_the_engine_lists_it(reference, parts):
    assert split_reference(reference) == parts


def test_a_name_with_a_digest_is_no_tag():
    assert parse_image({"Id": "a", "RepoTags": ["shop@sha256:a"], "RepoDigests": None}) == Image("a", [], [])


def test_the_usage_of_the_engine_is_divided_into_parts():
    usage = {
        "LayersSize": 100,
        "Images": [{"Id": "a", "Size": 60, "SharedSize": 10}, {"Id": "b", "Size": 50, "SharedSize": 10}],
        "Containers": [{"ImageID": "a", "SizeRw": 7, "Names": ["/plain"], "Labels": None}],
        "Volumes": [{"Name": "db", "UsageData": {"Size": 30}}, {"Name": "nfs", "UsageData": {"Size": -1}}],
        "BuildCache": None,
    }
    assert [tuple(part.values()) for part in contents.divide(usage)] == [
        ("unused_images", 40, ""), ("images", 60, ""), ("containers", 7, "plain"), ("volumes", 30, "db"), ("build_cache", 0, ""),
    ]  # fmt: skip
