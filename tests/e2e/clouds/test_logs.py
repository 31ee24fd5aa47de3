"""`logs: true` on each cloud: no line is lost while tasks move, a machine is replaced and the store refuses calls."""

import pytest

from tests.e2e.clouds.simulated import nightly_on, ready
from tests.e2e.face import eventually
from tests.e2e.logs import COUNTER, HOOK, HOOKS, IMAGES, by_task
from tests.simulators.aws.cloud import Fault as AwsFault
from tests.simulators.gcp.faults import Fault as GcpFault

pytestmark = [pytest.mark.lab, pytest.mark.slow, nightly_on("gcp")]

SETTINGS = f"logs: true\npools: {{app: {{count: 1, {HOOKS}}}}}\nstacks: {{shop: count.yml}}"
FAULTS = {  # the first stores a batch and loses the answer, so that it is sent again
    "aws": (AwsFault("lost", "logs:PutLogEvents", 3), AwsFault("error", "logs:*", hosts=True)),
    "gcp": (GcpFault("lost", "logging.entries.write", 3), GcpFault("error", "logging.entries.write")),
}


def test_every_line_is_there_once_and_stays_until_purge(cloud):
    (cloud.folder / HOOK).write_text(IMAGES)
    (cloud.folder / "count.yml").write_text(COUNTER)
    face = cloud.face(managers=1, others=SETTINGS)
    if cloud.provider == "aws":
        printed = face.json("iam")
        both = {**printed["operator"], "Statement": printed["operator"]["Statement"] + printed["logs"]["Statement"]}
        face.env = {**face.env, **cloud.lab.person("anna", both)}

    def read():
        return face.json("logs", "--service", "shop_count")["lines"]

    def all_ended():
        tasks = by_task(read())
        return tasks if [one[-1] for one in tasks.values()] == ["end"] * 6 else None

    def waiting():
        return "logs_waiting" in {one["code"] for one in face.status()["notes"]}

    (old,) = ready(face.up(), "app")
    lost, refused = FAULTS[cloud.provider]
    cloud.lab.break_with(lost)
    eventually("the first lines", read)
    assert face.plan()["changes"] == []
    cloud.lab.break_with(refused)
    face.ssh(face.leader(), "docker", "service", "update", "--force", "--detach=false", "shop_count")
    eventually("a note", waiting)
    cloud.heal()
    face.insist("replace", old["hostname"], "--yes")
    face.healthy()
    face.ssh(face.leader(), "docker", "service", "rm", "shop_count")
    tasks = eventually("the last lines", all_ended)

    face.json("down", "--yes")
    assert by_task(read()) == tasks
    assert "the logs of all services are deleted: " in face.run("down", str(face.file), "--yes", "--purge").stderr
    assert face.run("logs", str(face.file), "--service", "shop_count", code=None).stdout == ""
    assert face.json("down", "--yes", "--purge")["deleted"] == []
