"""All managers are lost: the manual's section about backups, on real engines."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from bootstrap.agent.store import control as rules
from bootstrap.lab import host, power
from bootstrap.lab.records import HostRecord
from bootstrap.providers.local.control import open_store
from bootstrap.providers.local.host import switch_on
from tests.e2e import overlay
from tests.e2e.face import GUARDED, Face, by_role, eventually
from tests.e2e.manual import type_emergency

pytestmark = [pytest.mark.lab, pytest.mark.slow]

NAME = "restored"
LONG = 600  # seconds for two runs of the timer on a busy machine: the leader chooses a manager, which makes the backup
# Instead of every five minutes.
FAST = """\
mkdir -p /etc/systemd/system/bootstrap-rotate.timer.d
printf '[Timer]\\nOnCalendar=\\nOnCalendar=*:*:0/20\\nRandomizedDelaySec=0\\n' >/etc/systemd/system/bootstrap-rotate.timer.d/fast.conf
systemctl daemon-reload && systemctl restart bootstrap-rotate.timer
"""
INVENTORY = f"""\
version: 2
cluster: {NAME}
provider: local
local: {{memory: 512MiB}}
managers: {{count: 3, availability: drain}}
pools:
  web: {{count: 2}}
networks: {{edge: {{attachable: true}}}}
"""


@pytest.fixture
def face(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Face]:
    """Three managers, two workers, and a service on each worker. The parameter is a part of the inventory."""
    file = tmp_path / "cluster.yml"
    file.write_text(INVENTORY + getattr(request, "param", ""))
    face = Face(file)
    try:
        assert face.up()["healthy"]
        overlay.load_everywhere(NAME, overlay.image_tar(tmp_path))
        eventually("the service is created", lambda: overlay.create_service(managers()[0], "edge"))
        eventually("it runs on all workers", serving)
        yield face
    finally:
        face.run("down", str(file), "--yes", "--purge", code=None)


def managers() -> list[HostRecord]:
    return [one for one in overlay.hosts(NAME) if one.role == "manager"]


def serving() -> bool:
    """Whether the swarm knows the service, and it runs on both workers."""
    running = [one for one in overlay.tasks(managers()[0]) if one[1] == "running"]
    return len(running) == 2


def lose(old: list[HostRecord]) -> None:
    """Replace the managers by new machines, which have other addresses."""
    for one in old:
        power.kill(one)
    new = [host.change_address(host.wipe(one)) for one in old]
    with ThreadPoolExecutor(len(new)) as threads:
        list(threads.map(lambda one: switch_on(one, lambda _: None), new))


@pytest.mark.parametrize("face", ["swarm: {autolock: true}\n"], indirect=True)
def test_a_backup_with_an_earlier_unlock_key_is_restored(face: Face) -> None:
    """The keys in the backup are encrypted with the unlock key of that time, which the store still has."""
    restore(face, "rotate-unlock-key")
    look = ("docker", "info", "--format", "{{.Swarm.Cluster.Spec.EncryptionConfig.AutoLockManagers}}")
    assert face.output(face.leader(), *look) == "true\n"


@pytest.mark.parametrize("face", ["backup: {every: 15m, keep: 2}\n"], indirect=True)
def test_a_backup_is_made_when_it_is_due(face: Face) -> None:
    """The managers' timer starts it. Here, a minute is enough instead of 15."""
    before = face.healthy()
    assert before["last_backup"] is None

    def hurry(now: dict[str, Any]) -> dict[str, Any]:
        return {**now, "backup": {**now["backup"], "every": 60}}

    rules.swap(open_store(NAME), hurry, "test")
    for one in managers():
        overlay.on(one, "sh", "-c", FAST)

    first = eventually("the first backup", lambda: face.status()["last_backup"], LONG)
    eventually("the next one", lambda: face.status()["last_backup"] != first, LONG)
    after = face.healthy(400)
    assert [node["id"] for node in after["nodes"]] == [node["id"] for node in before["nodes"]]
    assert serving()


def test_all_workers_and_services_are_back_after_a_total_loss(face: Face) -> None:
    restore(face)


def restore(face: Face, *later: str) -> None:
    """Restore a backup on new machines. `later` are commands that run between the backup and the loss."""
    before = face.healthy()
    made = face.insist("backup", later=GUARDED)
    assert face.status()["last_backup"] == made["created"]
    for command in later:
        face.insist(command)
    lose(managers())

    output = type_emergency("restore", face.file, NAME)

    assert "all managers of the swarm are gone" in output
    after = face.healthy()
    assert [node["reachability"] for node in by_role(after, "manager")] == ["reachable"] * 3
    assert (after["swarm_id"], after["tokens"]["published_is_live"]) == (before["swarm_id"], True)
    workers = [{node["instance"] for node in by_role(document, "worker")} for document in (before, after)]
    assert workers[0] == workers[1], "a worker was replaced"
    eventually("the service runs on all workers", serving, 300)
