"""On real engines, each fault gives one message and one all-clear, and planned work gives none."""

import json
import time
from contextlib import contextmanager

import pytest

from tests.e2e.chat import KEYS, TOKEN, chat_for
from tests.e2e.face import Face, by_role, eventually
from tests.e2e.manual import missing, quick_start, typed
from tests.e2e.test_causes import IMAGE, service

pytestmark = [pytest.mark.lab, pytest.mark.slow]

INVENTORY = """\
version: 2
cluster: {}
provider: local
hooks: {{pre_join: [image.sh]}}
stacks: {{app: app.yml}}
"""
QUIET = 30  # seconds in which a problem would be sent


def write(face, **services):
    face.file.with_name("app.yml").write_text(json.dumps({"services": services}))


@contextmanager
def watched(folder, name, machines, **services):
    """A cluster that gets its alerts with a second `up`."""
    face = Face(folder / "cluster.yml")
    face.file.write_text(INVENTORY.format(name) + machines)
    face.file.with_name("image.sh").write_text(IMAGE)
    write(face, **services)
    try:
        with chat_for(face.up()["nodes"][0]["address"]) as chat:
            face.env = chat.env
            face.file.write_text(face.file.read_text() + KEYS)
            face.up()
            eventually("a heartbeat", lambda: chat.beats)
            yield face, chat
        assert not [text for text in face.printed if TOKEN in text]
    finally:
        face.run("down", str(face.file), "--yes", "--purge", code=None)


def strike(face, verb, node):
    face.run("local", verb, str(face.file), node)


@contextmanager
def announced(face, chat, code, node=None):
    """Expect a message that `status` agrees with before the block, which has the cure, and the all-clear after it."""
    message = chat.next("problem")
    first = message["problems"][0]
    assert (first["code"], first["node"]) == (code, node), message
    status = eventually("a status", lambda: (document := face.json("status"))["problems"] and document)
    assert code in {entry["code"] for entry in (*status["problems"], *status["notes"])}
    yield message
    assert chat.next("resolved")["resolved"]


def test_faults_of_a_worker(tmp_path):
    worker = "alerted-web-1"
    with watched(tmp_path, "alerted", "managers: {count: 1}\npools: {web: {count: 1}}\n", idle=service()) as (
        face,
        chat,
    ):
        assert [delivery["error"] for delivery in face.json("alerts", "test")["deliveries"]] == [None, None]
        chat.next("test")

        strike(face, "fill", worker)
        with announced(face, chat, "disk_full", worker):
            strike(face, "heal", worker)
        face.ssh(worker, "sysctl", "-w", "net.ipv4.ip_forward=0")
        with announced(face, chat, "forwarding_off", worker):
            face.ssh(worker, "sysctl", "-w", "net.ipv4.ip_forward=1")

        chat.status = 503
        strike(face, "kill", worker)
        eventually("the failure", lambda: "HTTP status 503" in json.dumps(face.status()["problems"]))
        chat.status = 200
        with announced(face, chat, "machine_stopped", worker) as message:
            eventually("no failure", lambda: "alerts_failing" not in json.dumps(face.status()))
            assert "bootstrap up cluster.yml" in message["text"]
            strike(face, "start", worker)

        chat.assert_silent(0)
        assert (
            face.ssh(worker, "sh", "-c", f"grep -rlsF {TOKEN[:-1]} /etc /var/lib/bootstrap /run/bootstrap", code=None)
            == ""
        )
        assert TOKEN not in face.ssh("alerted-managers-a-1", "journalctl")
        face.env = {}
        assert face.plan()["changes"] == []


def test_faults_of_services_and_of_a_data_disk(tmp_path):
    machines = "managers: {count: 1}\npools: {db: {count: 1, data: 1GiB}}\n"
    worker = "sick-db-1"
    with watched(tmp_path, "sick", machines, idle=service()) as (face, chat):
        write(face, idle=service(), quitter=service("sleep 2; exit 3"))
        face.run("up", str(face.file), "--yes", "--no-wait")
        assert "app_quitter" in chat.next("problem")["text"]
        write(face, idle=service())
        face.up()
        chat.next("resolved")

        write(
            face,
            idle=service(),
            huge=service(memory=None)
            | {"deploy": {"endpoint_mode": "dnsrr", "resources": {"reservations": {"cpus": "999"}}}},
        )
        face.run("up", str(face.file), "--yes", "--no-wait")
        with announced(face, chat, "stack_failing"):
            write(face, idle=service())
            face.up()

        face.ssh(worker, "ip", "link", "set", "docker_gwbridge", "down")
        with announced(face, chat, "bridge_down", worker):
            face.ssh(worker, "ip", "link", "set", "docker_gwbridge", "up")

        face.run("alerts", str(face.file), "mute", "1h")
        fill = "cd /var/lib/docker/volumes && fallocate -l $(($(df -B1 --output=avail . | tail -1) - 9000000)) full"
        face.ssh(worker, "sh", "-c", fill)
        chat.assert_silent(QUIET)
        assert "alerts_muted" in {note["code"] for note in face.status()["notes"]}
        face.run("alerts", str(face.file), "unmute")
        with announced(face, chat, "disk_full", worker):
            face.ssh(worker, "rm", "/var/lib/docker/volumes/full")

        face.file.write_text(face.file.read_text().replace(KEYS, ""))
        face.up()
        assert "alerts" not in face.ssh("sick-managers-a-1", "docker", "config", "ls")
        eventually(
            "no copy", lambda: "alerts.json" not in face.ssh("sick-managers-a-1", "ls", "/var/lib/bootstrap/agent")
        )


def test_faults_of_managers(tmp_path):
    with watched(
        tmp_path,
        "leaderless",
        "managers: {count: 3}\nupkeep: {dead: 20m}\n",
        idle=service() | {"deploy": {"endpoint_mode": "dnsrr"}},
    ) as (face, chat):
        first = face.leader()
        strike(face, "kill", first)
        with announced(face, chat, "machine_stopped", first):
            strike(face, "start", first)
        face.healthy()

        leader = face.leader()
        face.ssh(leader, "sysctl", "-w", "net.ipv4.ip_forward=0")
        with announced(face, chat, "forwarding_off", leader):
            face.ssh(leader, "sh", "-c", "kill -STOP $(cat /run/docker.pid)")
            eventually("another leader", lambda: face.leader() != leader)
            face.ssh(leader, "sh", "-c", "kill -CONT $(cat /run/docker.pid)")
            chat.assert_silent(QUIET)
            face.ssh(leader, "sysctl", "-w", "net.ipv4.ip_forward=1")

        *lost, last = sorted(
            (node["hostname"] for node in by_role(face.healthy(), "manager")), key=face.leader().__ne__
        )
        for name in lost:
            strike(face, "kill", name)
        with announced(face, chat, "no_quorum") as message:
            assert last in message["text"]
            for name in lost:
                strike(face, "start", name)
        face.healthy()
        chat.assert_silent(QUIET)

        for name in (*lost, last):
            strike(face, "kill", name)
        beats = len(chat.beats)
        time.sleep(70)
        assert len(chat.beats) == beats > 2


@pytest.mark.prerelease
def test_planned_work_sends_nothing(tmp_path):
    machines = "managers: {count: 3}\npools: {web: {min: 1, max: 3, autoscale: {tasks: true}}}\n"
    with watched(tmp_path, "unalarmed", machines, idle=service()) as (face, chat):
        spread = service("sleep 9998", replicas=2)
        spread["deploy"]["placement"] = {**spread["deploy"]["placement"], "max_replicas_per_node": 1}
        write(face, idle=spread)
        assert len(by_role(face.up(), "worker")) == 2

        face.file.write_text(face.file.read_text() + "os: {sysctl: {kernel.domainname: rolled}}\n")
        face.up()
        before = {node["instance"] for node in face.status()["nodes"]}
        face.insist("roll", "--yes")
        assert not before & {node["instance"] for node in face.healthy()["nodes"]}

        chat.assert_silent(QUIET)
        eventually("a heartbeat of the new leader", lambda: time.monotonic() - chat.beats[-1] < 5, 90)


def test_the_page_runs_as_written(tmp_path):
    block = "".join(quick_start("alerts"))
    try:
        printed = typed(f"cd {tmp_path}\n{block}", {}, local=True)
    finally:
        Face(tmp_path / "watch.yml").run("down", str(tmp_path / "watch.yml"), "--yes", code=None)

    assert missing("alerts", printed) == []
