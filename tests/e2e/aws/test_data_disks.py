"""Data disks on AWS, while a service writes to one. The user has only the permissions that `bootstrap iam` prints."""

from pathlib import Path

import pytest

from bootstrap.agent.member.data_disk import MOUNT
from bootstrap.lab import power, state
from tests.e2e import rows
from tests.e2e.clouds.aws import Aws
from tests.e2e.face import eventually
from tests.simulators.aws.cloud import Fault
from tests.simulators.aws.hotplug import image_of

pytestmark = [pytest.mark.lab, pytest.mark.slow]

POOLS = "pools: {db: {count: 1, data: {size: 1GiB, snapshots: {every: 1h}}}}\n"
ATTACH = "ec2:AttachVolume"


@pytest.fixture(scope="module")
def user(cloud, tmp_path_factory):
    """The command line. The tests share its cluster, and may delete it."""
    folder = tmp_path_factory.mktemp("user")
    face = Aws(cloud, folder).face(managers=1, others=rows.SETTINGS + POOLS)
    rows.write_stack(folder)
    printed = face.json("iam")
    both = {**printed["operator"], "Statement": printed["operator"]["Statement"] + printed["disks"]["Statement"]}
    face.env = {**face.env, **cloud.person("anna", both)}
    return face


@pytest.fixture
def face(cloud, user, request):
    """A healthy cluster with at least as many managers as the parameter says."""
    edit(user, "managers: {count: 1}", f"managers: {{count: {getattr(request, 'param', 1)}}}")
    user.up("--use-disks")
    yield user
    cloud.heal()


def edit(face, old, new):
    face.file.write_text(face.file.read_text().replace(old, new))


def has_disk(cloud, instance):
    """Whether the host has the data disk mounted. A frozen host cannot be asked."""
    return MOUNT in Path(f"/proc/{state.init_pid(cloud.host(instance))}/mounts").read_text()


def attempts(cloud, first):
    """The calls to attach a volume, from that call of the region on."""
    return [one for one in cloud.calls(first) if one["call"] == ATTACH]


def test_rows_survive_replace_roll_and_termination(cloud, face):
    with rows.kept(face) as old:
        face.insist("replace", old["hostname"], "--yes")
    with rows.kept(face) as new:
        edit(face, "pools:", 'os: {sysctl: {net.core.somaxconn: "2048"}}\npools:')
        assert [one["node"] for one in face.json("roll", "--pool", "db", "--yes")["replaced"]] == [new["hostname"]]
    with rows.kept(face) as last:
        cloud.terminate(last["instance"])

    assert len({one["instance"] for one in (old, new, last, rows.node_of(face))}) == 4


@pytest.mark.prerelease
def test_the_successor_of_a_hanging_machine_waits_for_the_disk(cloud, face):
    with rows.kept(face) as old:
        first = len(cloud.calls())
        power.pause(cloud.host(old["instance"]))
        cloud.break_with(Fault("stuck", old["instance"]))
        cloud.terminate(old["instance"])

        def waiting():
            found = [one for one in face.status()["problems"] if one["code"] == "disk_waiting"]
            return found if len(found) == 2 and attempts(cloud, first) else None

        of_disk, of_machine = eventually("the successor waits for the disk", waiting, rows.LONG)
        assert f"still attached to {old['instance']}, which is terminating" in of_disk["message"]
        assert {one["error"] for one in attempts(cloud, first)} == {"VolumeInUse"}
        assert [has_disk(cloud, one) for one in (old["instance"], of_machine["node"])] == [True, False]
        assert face.ssh(of_machine["node"], "sh", "-c", "pgrep dockerd; ls -A /var/lib/docker/volumes; true") == ""
        cloud.heal()

    assert cloud.host(old["instance"]) is None
    assert rows.node_of(face)["instance"] == of_machine["node"]


@pytest.mark.prerelease
def test_down_keeps_disks_and_snapshots_until_purge(cloud, face):
    ec2 = cloud.client("ec2")
    with rows.kept(face):
        face.json("scale", "db=2", "--write", "--yes")
        second = rows.node_of(face, "db-2")["instance"]
        disks = face.json("scale", "db=1", "--write", "--yes")["disks"]
        assert [(one["name"], one["kept"]) for one in disks] == [("db-1", False), ("db-2", True)]
        assert f"drain {second}" in face.ssh(face.leader(), "journalctl", "--no-pager", "--grep", "drain")
        eventually("a snapshot", lambda: rows.disk_of(face.status())["last_snapshot"])

        assert [one["name"] for one in face.json("down", "--yes")["kept_disks"]] == ["db-1", "db-2"]
        assert face.json("up", "--yes", code=1)["error"]["code"] == "kept_disks"
        assert rows.disk_of(face.up("--use-disks"))["last_snapshot"]
    assert face.plan()["changes"] == []

    face.json("down", "--yes", "--purge")
    ours = [{"Name": "tag:bootstrap:cluster", "Values": ["prod"]}]
    assert ec2.describe_volumes(Filters=ours)["Volumes"] == ec2.describe_snapshots(Filters=ours)["Snapshots"] == []
    assert cloud.client("dlm").get_lifecycle_policies()["Policies"] == []
    eventually("the content is deleted", lambda: not image_of(cloud.cluster, disks[0]["id"]).exists())


@pytest.mark.parametrize("face", [3], indirect=True)
def test_a_new_leader_completes_an_attachment(cloud, face):
    """The leader is lost between its attempts, and its successor gets no answer to the call that succeeds."""
    with rows.kept(face) as old:
        first = len(cloud.calls())
        cloud.break_with(Fault("error", ATTACH))
        cloud.terminate(old["instance"])
        eventually("the leader tries to attach the disk", lambda: attempts(cloud, first), rows.LONG)
        leader = face.leader()
        power.kill(cloud.host(leader))
        cloud.heal()
        cloud.break_with(Fault("lost", ATTACH, times=1))

    (done,) = [one for one in attempts(cloud, first) if not one["error"]]
    assert not done["principal"].endswith(leader)


@pytest.mark.prerelease
def test_status_says_why_a_disk_cannot_be_attached(cloud, face):
    with rows.kept(face) as old:
        cloud.break_with(Fault("revoked-key"))
        cloud.terminate(old["instance"])
        (found,) = eventually(
            "a problem", lambda: [one for one in face.status()["problems"] if one["code"] == "disk_unusable"], rows.LONG
        )
        assert found["message"] == "the cloud refuses to attach disk db-1: CustomerKeyHasBeenRevoked"
        cloud.heal()
