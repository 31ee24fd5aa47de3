"""The written image volumes that tasks have left on a node."""

import os
import shutil
import time
from types import SimpleNamespace

import pytest

from bootstrap.agent.base.files import Paths
from bootstrap.agent.reports.copies import MOVED, Birth, is_unwritten, note_copy
from bootstrap.agent.reports.left import LeftVolumes
from bootstrap.agent.reports.written import WriteWatch, note_unstarted
from bootstrap.shared.protocol.homes import RETIRED, name_mark
from bootstrap.shared.protocol.places import IMAGE_VOLUMES

FILES = "shop_anonymous.app.files"
BORN = "2020-01-01T00:00:00Z"


@pytest.fixture
def node(tmp_path):
    clock = SimpleNamespace(now=lambda: 0.0, wall=lambda: time.time() + 1)
    return SimpleNamespace(paths=Paths(str(tmp_path)), docker_root="/docker", clock=clock)


def add_volume(root, name, *files):
    folder = root / "docker/volumes" / name / "_data"
    folder.mkdir(parents=True)
    for file in files:
        (folder / file).write_text(FILES)
    return folder


def add_old_file(root, name):
    folder = add_volume(root, name, "index")
    os.utime(folder / "index", (1000, 1000))
    return str(folder)


@pytest.mark.parametrize(
    ("starts", "is_images"), [([], False), ([1], True), ([-1], False), ([1, -1, 1], False)], ids=str
)
def test_an_old_file_is_the_images_only_if_it_came_before_the_first_start(tmp_path, starts, is_images):
    folder = add_old_file(tmp_path, FILES)
    for seconds in starts:
        note_copy(folder, Birth(0, time.time() + seconds))

    assert is_unwritten(folder) is is_images


def test_a_container_that_never_starts_leaves_an_unwritten_volume(node, tmp_path):
    add_old_file(tmp_path, FILES)
    mounts = [{"Name": FILES, "Destination": "/files", "Source": f"/docker/volumes/{FILES}/_data"}]
    raw = {"Config": {"Labels": {IMAGE_VOLUMES: "/files"}}, "Mounts": mounts, "Created": BORN}
    assert LeftVolumes(node).list_left([]) == [FILES]

    note_unstarted(node, {**raw, "State": {"StartedAt": "0001-01-01T00:00:00Z"}})
    assert LeftVolumes(node).list_left([]) == []


def test_only_a_written_image_volume_without_a_running_task_is_left(node, tmp_path):
    written = add_volume(tmp_path, FILES, "rows")
    os.utime(written.parent, (1000, 1000))
    add_volume(tmp_path, "shop_named", "rows")
    add_volume(tmp_path, "shop_anonymous.app.empty")
    add_volume(tmp_path, "shop_anonymous.app.moved", "rows", name_mark(RETIRED))
    note_copy(add_old_file(tmp_path, "shop_anonymous.app.image"), Birth(0, time.time() + 1))
    left = LeftVolumes(node)

    assert [left.list_left(mounted) for mounted in ([], [FILES], [])] == [[FILES], [], [FILES]]
    shutil.rmtree(written.parent)
    assert left.list_left([]) == []


def test_a_task_that_writes_while_its_anonymous_volume_gets_a_name_has_written_to_that(node, tmp_path):
    anonymous = "a" * 64
    add_volume(tmp_path, anonymous, MOVED)
    folder = add_volume(tmp_path, FILES)
    mounts = [{"Name": anonymous, "Destination": "/files", "Source": f"/docker/volumes/{anonymous}/_data"}]
    raw = {"Config": {"Labels": {}}, "Mounts": mounts, "Created": BORN, "State": {"StartedAt": BORN}}
    assert WriteWatch(node, raw).list_written() == []

    (folder / "rows").touch()
    assert WriteWatch(node, raw).list_written() == [FILES]
