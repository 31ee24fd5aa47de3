"""A steady load for ten minutes, in which the leader is lost."""

import time

import pytest

from tests.e2e.face import Face, eventually
from tests.e2e.https.rig import build_image, importing, traffic
from tests.e2e.replicas import rig

pytestmark = [pytest.mark.lab, pytest.mark.sweep]

MACHINES = """\
version: 1
cluster: steady
provider: local
local: {memory: 8GiB}
managers: {count: 3}
pools: {edge: {count: 1}, web: {count: 1}}
"""


def test_a_steady_load_changes_the_number_at_most_once_and_a_new_leader_does_not(tmp_path):
    face = Face(tmp_path / "cluster.yml")
    face.file.write_text(MACHINES + rig.KEYS)
    rig.write_files(tmp_path, "5m")
    try:
        with importing("steady", build_image(tmp_path)):
            face.up()
        with traffic(*rig.await_site(face), rate=30) as visits:
            eventually("more replicas", lambda: rig.list_changes(face))
            time.sleep(45)
            end, before, leader = time.monotonic() + 600, rig.list_changes(face), face.leader()
            face.run("local", "kill", str(face.file), leader)
            eventually("another leader", lambda: face.leader() != leader)
            face.run("local", "start", str(face.file), leader)
            time.sleep(max(0, end - time.monotonic()))
        print(rig.list_changes(face), len(visits))  # noqa: T201 - shown if the test fails
        assert len(rig.list_changes(face)) <= len(before) + 1
        assert {visit.outcome for visit in visits} == {200}
        assert face.plan()["changes"] == []
    finally:
        face.run("down", str(face.file), "--yes", code=None)
