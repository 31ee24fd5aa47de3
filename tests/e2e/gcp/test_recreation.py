"""Machines that their group recreates, with real hosts. Google can give them a new ID, or the ID that they had."""

import pytest

from tests.e2e.clouds.gcp import Gcp
from tests.e2e.clouds.simulated import ready, remains
from tests.e2e.face import eventually
from tests.simulators.gcp.faults import Fault
from tests.simulators.gcp.lab import LabGcp

pytestmark = [pytest.mark.lab, pytest.mark.slow]

BOOT = 330  # seconds for a successor. The leader waits two minutes before it counts an old ID as gone.


@pytest.fixture
def cloud(tmp_path_factory):
    with LabGcp(tmp_path_factory.mktemp("gcp-again"), "gcp-again") as lab:
        yield Gcp(lab, tmp_path_factory.mktemp("gcp-again-user"))
        assert lab.violations() == []
    assert remains(lab) == set()


def recreate_with(cloud, kept):
    if kept != "new-id":
        cloud.lab.break_with(Fault(kept))


def wait_for_successor(face, old):
    """The node of the new machine, as soon as it is in service and the old one is removed."""

    def look():
        document = face.status()
        new = [one for one in ready(document, old["pool"]) if one["hostname"] == old["hostname"]]
        return old["id"] not in {one["id"] for one in document["nodes"]} and next(iter(new), None)

    return eventually("the successor has taken its place", look, BOOT)


@pytest.mark.parametrize("kept", [pytest.param("new-id", marks=pytest.mark.prerelease), "kept-id"])
def test_a_stopped_spot_machine_leaves_and_its_successor_joins(cloud, kept):
    recreate_with(cloud, kept)
    face = cloud.face(managers=1, others="pools: {web: {count: 1, spot: true}}")
    face.up()
    (old,) = ready(face.status(), "web")

    cloud.reclaim(old["hostname"])

    assert (wait_for_successor(face, old)["instance"] == old["instance"]) == (kept != "new-id")
    face.healthy()
    assert face.plan()["changes"] == []


@pytest.mark.parametrize("kept", ["new-id", pytest.param("kept-id", marks=pytest.mark.prerelease), "kept-marks"])
def test_replace_and_roll_wait_for_the_successor(cloud, kept):
    """The machine keeps the availability that a person has set."""
    recreate_with(cloud, kept)
    face = cloud.face(managers=1, others="pools: {web: {count: 1}}")
    face.up()
    (first,) = ready(face.status(), "web")

    result = face.insist("replace", first["hostname"], "--yes")

    (second,) = ready(face.healthy(), "web")
    assert (result["id"], second["id"] != first["id"]) == (second["id"], True)
    assert (result["instance"] == result["replaced"]) == (kept != "new-id")

    face.insist("drain", second["hostname"])
    face = cloud.face(managers=1, others="pools: {web: {count: 1, disk: {size: 30GiB}}}")
    assert [one["name"] for one in face.up()["outdated"]] == [second["hostname"]]

    (rolled,) = face.insist("roll", "--yes")["replaced"]

    (third,) = (one for one in face.status()["nodes"] if one["pool"] == "web")
    assert (rolled["id"], third["id"] != second["id"], third["availability"]) == (third["id"], True, "drain")
    assert (face.plan()["changes"], face.plan()["outdated"]) == ([], [])


def test_a_failed_manager_is_succeeded_by_a_machine_with_its_id(cloud):
    """Its seat has this ID, and names a node whose data the new machine lacks."""
    recreate_with(cloud, "kept-id")
    face = cloud.face(managers=3)
    face.up()
    old = next(one for one in face.status()["nodes"] if not one["leader"])

    cloud.lab.crash(old["hostname"])

    def look():
        nodes = [one for one in face.status()["nodes"] if one["instance"] == old["instance"]]
        return [(one["id"] != old["id"], one["reachability"]) for one in nodes] == [(True, "reachable")]

    eventually("the successor is a manager", look, BOOT)
    assert len(face.healthy()["nodes"]) == 3
