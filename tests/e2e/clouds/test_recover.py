"""Two of three managers are terminated at the same time, so their groups create machines that no manager admits."""

from __future__ import annotations

import pytest

from tests.e2e.clouds.simulated import Simulated
from tests.e2e.face import by_role

pytestmark = [pytest.mark.lab, pytest.mark.slow]


def test_new_machines_join_the_recovered_swarm(cloud: Simulated) -> None:
    face = cloud.face()
    before = face.up()
    survivor, *lost = by_role(before, "manager")
    for one in lost:
        cloud.terminate(one["hostname"])

    document = face.json("recover", "--confirm", "prod")

    assert (document["swarm_id"], document["epoch"]) == (before["swarm_id"], before["epoch"] + 1)
    after = by_role(face.healthy(400), "manager")
    assert [one["reachability"] for one in after] == ["reachable"] * 3
    assert {one["id"] for one in after} & {one["id"] for one in before["nodes"]} == {survivor["id"]}
    face.json("down", "--yes")
    assert cloud.machines() == []
