"""Machines of each cloud that are replaced while tokens are rotated. The tests depend on their order."""

from __future__ import annotations

import pytest

from tests.e2e.clouds.simulated import Simulated, ready
from tests.e2e.face import GUARDED, Face, by_role

pytestmark = [pytest.mark.lab, pytest.mark.slow]


@pytest.fixture(scope="module")
def face(cloud: Simulated) -> Face:
    """Three managers and a worker, which are healthy."""
    face = cloud.face(others="pools: {web: {min: 1, max: 2, desired: 1}}")
    face.up()
    return face


def test_a_manager_that_its_group_replaces_is_demoted_first(face: Face, cloud: Simulated) -> None:
    """The new manager takes its seat."""
    lost = next(one for one in by_role(face.status(), "manager") if one["leader"])
    cloud.replace(lost["hostname"])
    face.gone(lost)
    document = face.healthy(300)

    assert len(by_role(document, "manager")) == 3
    assert document["quorum"]["can_lose"] == 1


def test_new_machines_join_with_rotated_tokens(face: Face) -> None:
    rotated = face.insist("rotate-tokens")
    assert set(rotated["rotated"]) == {"worker", "manager"}

    face.insist("scale", "web=2")
    assert len(ready(face.healthy(300), "web")) == 2


def test_replace_adds_the_new_manager_first(face: Face) -> None:
    """It also replaces a worker."""
    for node in (by_role(face.status(), "manager")[0], ready(face.status(), "web")[0]):
        face.insist("replace", node["hostname"], "--yes", later=GUARDED)
        machines = {one["instance"] for one in face.healthy(300)["nodes"]}
        assert node["instance"] not in machines  # on GCP, the new machine can have the name of the old one
        assert len(machines) == 5
