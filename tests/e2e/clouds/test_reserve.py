"""A group stops a prepared machine, and starts it when the pool grows."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.e2e.clouds.simulated import Simulated, nightly_on
from tests.e2e.face import Face, by_role, eventually

pytestmark = [pytest.mark.lab, pytest.mark.slow, nightly_on("gcp")]

HOOK = '#!/bin/sh\necho "$BOOTSTRAP_INSTANCE" >>/var/lib/prepared\n'
# The simulated Google is ten times as fast, so it stops a new machine for the reserve after two minutes.
POOLS = """\
hooks: {pre_join: [prepare.sh]}
timeouts: {boot: 20m}
pools: {web: {min: 1, max: 3, warm: 1}}
"""
LIMIT = 900.0


@pytest.fixture(scope="module")
def face(cloud: Simulated) -> Iterator[Face]:
    """One manager, one worker, and one machine in reserve."""
    (cloud.folder / "prepare.sh").write_text(HOOK)
    face = cloud.face(managers=1, others=POOLS)
    face.up()
    yield face
    face.run("down", str(face.file), "--yes")
    assert (cloud.machines(), cloud.stopped()) == ([], [])


def test_a_machine_in_reserve_joins_when_the_pool_grows(face: Face, cloud: Simulated) -> None:
    eventually("a machine is in reserve", lambda: face.status()["reserve"]["web"]["ready"] == 1, LIMIT)
    (kept,) = cloud.stopped()
    document = face.healthy()
    assert (len(document["nodes"]), document["unjoined"], document["outdated"]) == (2, [], [])
    assert face.plan()["changes"] == []

    face.json("scale", "web=2", "--yes")
    new = next(one for one in by_role(face.status(), "worker") if one["hostname"] == kept)
    assert (new["state"], new["availability"]) == ("ready", "active")
    assert face.output(kept, "wc", "-l", "/var/lib/prepared").split()[0] == "2", "prepared once, joined once"
    eventually("another machine is in reserve", lambda: face.status()["reserve"]["web"]["ready"] == 1, LIMIT)
