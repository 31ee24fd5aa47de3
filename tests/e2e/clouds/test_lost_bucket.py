"""The bucket of a running cluster is deleted."""

from __future__ import annotations

from contextlib import suppress
from urllib.error import HTTPError

import pytest
from botocore.exceptions import ClientError

from tests.e2e.clouds.simulated import Simulated, ready
from tests.e2e.face import eventually

pytestmark = [pytest.mark.lab, pytest.mark.slow]


def test_a_new_machine_joins_after_the_bucket_is_recovered(cloud: Simulated) -> None:
    def delete_bucket() -> bool:
        with suppress(ClientError, HTTPError):
            cloud.delete_bucket()
            return True
        return False

    face = cloud.face(managers=1, others="pools: {web: {min: 0, max: 1, desired: 0}}")
    before = face.up()
    eventually("the bucket is deleted", delete_bucket)
    (problem,) = face.status()["problems"]
    assert "`bootstrap recover " in problem["fix"]

    face.json("recover", "--confirm", "prod")

    assert face.plan()["changes"] == []
    cloud.resize("prod-pool-web", 1)
    after = face.healthy(400)
    assert (after["swarm_id"], after["epoch"], len(ready(after, "web"))) == (before["swarm_id"], before["epoch"], 1)
    eventually("the bucket is deleted", delete_bucket)
    face.json("down", "--yes")
    assert cloud.machines() == []
