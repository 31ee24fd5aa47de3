"""The leader changes the size of a group for its tasks, with the permissions of its machine."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.e2e.clouds.simulated import Simulated, nightly_on
from tests.e2e.face import Face, by_role, eventually
from tests.e2e.test_autoscaling import IMAGE, running

pytestmark = [pytest.mark.lab, pytest.mark.slow, nightly_on("aws")]

POOLS = """\
hooks: {pre_join: [image.sh]}
pools:
  web: {min: 1, max: 4, autoscale: {cpu: 60, tasks: true, idle: 30s}}
"""
SERVICE = "docker service create -d --name web --replicas 6 --reserve-memory 400M debian:13-slim sleep infinity"
LIMIT = 900.0


@pytest.fixture(scope="module")
def face(cloud: Simulated) -> Iterator[Face]:
    """One manager and one worker. Each worker has room for two tasks."""
    (cloud.folder / "image.sh").write_text(IMAGE)
    face = cloud.face(managers=1, others=POOLS)
    face.up()
    yield face
    face.run("down", str(face.file), "--yes")


def test_a_group_grows_for_its_tasks_and_shrinks_again(face: Face, cloud: Simulated) -> None:
    manager = face.leader()
    face.output(manager, *SERVICE.split())
    eventually("all tasks run", lambda: running(face, manager) == 6, LIMIT)
    assert cloud.size("prod-pool-web") == 3
    eventually("nothing is planned", lambda: face.plan()["changes"] == [], LIMIT)

    face.output(manager, "docker", "service", "scale", "-d", "web=1")
    eventually("one worker is left", lambda: len(by_role(face.status(), "worker")) == 1, LIMIT)
    assert cloud.size("prod-pool-web") == 1
    eventually("its task runs", lambda: running(face, manager) == 1, LIMIT)

    changes = [one["what"] for one in face.json("events")["events"] if one["what"].startswith("scale ")]
    assert changes[0] == "scale web=3"
    assert changes[-1] == "scale web=1"
