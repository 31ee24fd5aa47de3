"""When an image volume counts as written, and what the agent does with one that is not."""

import os
import time
from types import SimpleNamespace

import pytest

from bootstrap.agent.base.files import Paths
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.jobs.nodes import _list_data
from bootstrap.agent.reports.written import list_written
from bootstrap.agent.stacks import image_volumes
from bootstrap.agent.stacks.mounts import keeps_data
from bootstrap.agent.swarm.specs import Template
from bootstrap.shared.protocol.homes import format_pin
from bootstrap.shared.protocol.names import COMMAND_PREFIX, SERVICE_LABEL
from bootstrap.shared.protocol.places import IMAGE_VOLUMES
from bootstrap.shared.protocol.text import format_stamp

HOUR = 3600


def find_written(root, *, modified, started, service="app", path="/files", slot="1", created=-2):
    """The volume is two hours old, and its file was copied now. The times are in hours from now."""
    now = time.time()
    file = root / "volumes/files/_data/file"
    file.parent.mkdir(parents=True)
    file.touch()
    os.utime(file, (now, now + modified * HOUR))
    os.utime(root / "volumes/files", (now, now - 2 * HOUR))
    labels = {SERVICE_LABEL: service, IMAGE_VOLUMES: f"/other,{path}"}
    labels |= {"com.docker.swarm.node.id": "N", "com.docker.swarm.task.name": f"{service}.{slot}.T"}
    raw = {
        "Config": {"Labels": labels},
        "Created": format_stamp(now + created * HOUR),
        "State": {"StartedAt": format_stamp(now + started * HOUR)},
        "Mounts": [{"Name": "files", "Driver": "local", "Destination": "/files", "Source": "/volumes/files/_data"}],
    }
    engine = SimpleNamespace(
        labelled=lambda *_, **__: [{"Id": "1", "State": "exited", "Labels": labels}], request=lambda *_: raw
    )
    context = SimpleNamespace(engine=engine, paths=Paths(str(root)), clock=SimpleNamespace(now=lambda: 0.0))
    return list_written(context)["volumes"]


def test_a_file_of_the_image_does_not_count(tmp_path):
    assert find_written(tmp_path, modified=-3, started=1) == {}


@pytest.mark.parametrize("times", [{"modified": -1, "started": 1}, {"modified": -3, "started": -1}], ids=str)
def test_a_file_of_an_earlier_task_or_with_an_old_date_counts(tmp_path, times):
    assert find_written(tmp_path, **times) == {"files": "app"}


def test_a_later_task_does_not_prove_that_a_file_is_the_images(tmp_path):
    assert find_written(tmp_path, modified=-3, created=1, started=1) == {"files": "app"}


@pytest.mark.parametrize("keys", [{"service": f"{COMMAND_PREFIX}1"}, {"path": "/elsewhere"}], ids=str)
def test_jobs_and_other_volumes_are_left_out(tmp_path, keys):
    assert find_written(tmp_path, modified=0, started=-1, **keys) == {}


def test_each_volume_of_a_global_task_is_watched(tmp_path):
    assert find_written(tmp_path, modified=0, started=-1, path="/elsewhere", slot="N") == {"files": "app"}


@pytest.mark.parametrize(("rules", "data"), [([], []), ([format_pin("files")], ["files"])])
def test_only_a_pinned_image_volume_keeps_tasks_and_jobs_on_a_node(rules, data):
    container = {
        "Labels": {IMAGE_VOLUMES: "/files"},
        "Mounts": [{"Type": "volume", "Source": "files", "Target": "/files"}],
    }
    template = Template({"ContainerSpec": container, "Placement": {"Constraints": rules}})

    assert (keeps_data(template), _list_data(template)) == (bool(data), data)


def test_a_node_pulls_only_on_request_and_one_tag_with_its_login(monkeypatch, tmp_path):
    pulled = []

    def pull(image, login, _):
        if image == "gone:1":
            raise EngineError("manifest unknown", status=404)
        pulled.append((image, login))

    def inspect(_, path):
        if not pulled or "gone" in path:
            raise EngineError("no such image", status=404)
        return {"Id": "sha256:1", "Config": {"Volumes": {"/files": {}}}}

    monkeypatch.setattr("bootstrap.agent.stacks.rehearsal.ask_login", lambda _, __, logins: ",".join(logins))
    context = SimpleNamespace(engine=SimpleNamespace(pull=pull, request=inspect), paths=SimpleNamespace(state=tmp_path))
    request = {"images": ["gone:1", "registry.test/own"]}

    assert image_volumes.read_volume_paths(context, request) == {"images": {}}
    answer = image_volumes.read_volume_paths(context, {**request, "logins": {"registry.test": {}, "other.test": {}}})
    assert answer == {"images": {"registry.test/own": ["/files"]}}
    assert pulled == [("registry.test/own:latest", "registry.test")]
    assert (tmp_path / image_volumes.PULLED / "sha256:1").read_text() == "registry.test/own"
