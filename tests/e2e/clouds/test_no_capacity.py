"""The cloud refuses a pool's machines. The leader finds that out with the permissions of its own machine."""

from __future__ import annotations

import pytest

from tests.e2e.clouds.simulated import nightly_on
from tests.e2e.face import eventually
from tests.e2e.test_autoscaling import IMAGE, running

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.timeout(1200), nightly_on("aws")]

TYPES = {"aws": ("t3.micro", "t3.medium"), "gcp": ("e2-micro", "e2-medium")}
POOLS = """\
hooks: {{pre_join: [image.sh]}}
pools:
  first: {{machine: {}, min: 1, max: 4, spot: true, autoscale: {{tasks: true}}}}
  second: {{machine: {}, min: 0, max: 4, autoscale: {{tasks: true}}}}
"""
SERVICE = "docker service create -d --name web --replicas 2 --reserve-memory 600M debian:13-slim sleep infinity"
LIMIT = 400.0  # less than half of `timeouts.boot`


def test_the_next_pool_takes_the_tasks_and_the_request_is_withdrawn(cloud):
    (cloud.folder / "image.sh").write_text(IMAGE)
    face = cloud.face(managers=1, others=POOLS.format(*TYPES[cloud.provider]))
    before = {one["id"] for one in face.up()["nodes"]}
    manager = face.leader()
    cloud.exhaust_pool("prod-pool-first", TYPES[cloud.provider][0])

    face.output(manager, *SERVICE.split())

    eventually("all tasks run", lambda: running(face, manager) == 2, LIMIT)
    decisions = lambda: [one["what"] for one in face.json("events")["events"] if one["what"].startswith("scale")]  # noqa: E731
    eventually("the request is withdrawn", lambda: len(decisions()) >= 3, LIMIT)
    assert decisions() == ["scale first=2", "scale second=1", "scale first=1"]
    assert before < {one["id"] for one in face.healthy()["nodes"]}
    face.run("down", str(face.file), "--yes")
