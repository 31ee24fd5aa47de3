"""A spot worker leaves the swarm before its cloud terminates it."""

from __future__ import annotations

import pytest

from tests.e2e.clouds.simulated import Simulated, ready
from tests.e2e.face import eventually

pytestmark = [pytest.mark.lab, pytest.mark.slow]

POOLS = "pools: {web: {count: 1, spot: true}}"
NOTICE = 120.0  # seconds in which the machine still runs


def test_a_spot_worker_leaves_before_it_is_terminated(cloud: Simulated) -> None:
    face = cloud.face(managers=1, others=POOLS)
    face.up()
    (worker,) = ready(face.status(), "web")

    cloud.reclaim(worker["hostname"])

    eventually(
        "it has left", lambda: worker["id"] not in {one["id"] for one in ready(face.status(), "web")}, NOTICE - 10
    )
    face.run("down", str(face.file), "--yes")
    assert cloud.machines() == []
