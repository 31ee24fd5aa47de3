"""What happens to the containers that are still on a node when its engine restarts."""

import json
import re
import shlex

import pytest

from bootstrap.agent.base import checkpoint
from bootstrap.shared.protocol.names import AGENT_PROGRAM
from tests.compatibility.test_upgrade_anonymous import IMAGE
from tests.e2e.face import Face, eventually

pytestmark = [pytest.mark.lab, pytest.mark.slow]

INVENTORY = """\
version: 2
cluster: restarted
provider: local
managers: {count: 1, availability: active}
pools: {web: {count: 1, docker: {daemon: {max-concurrent-downloads: %d}}}}
hooks: {pre_join: [image.sh]}
stacks: {shop: compose.yml}
"""
NODES = {"manager": "restarted-managers-a-1", "worker": "restarted-web-1"}
RUN = ("docker", "run", "--detach")
SLEEP = ("localhost:1/app:1", "sleep", "3600")
SAVE_SLOWLY = "trap 'echo stop >>/data/log; sleep 20; echo saved >>/data/log; exit 1' TERM; sleep 3600 & wait"


def describe_service(role):
    return {
        "image": "localhost:1/app:1",
        "command": ["sh", "-c", SAVE_SLOWLY],
        "stop_grace_period": "60s",
        "volumes": [f"{role}:/data"],
        "deploy": {"endpoint_mode": "dnsrr", "placement": {"constraints": [f"node.role == {role}"]}},
    }


def test_new_settings_and_a_backup_of_the_swarm_lose_no_data_and_no_container(tmp_path):
    face = Face(tmp_path / "cluster.yml")
    stack = {"services": {role: describe_service(role) for role in NODES}, "volumes": dict.fromkeys(NODES)}
    (tmp_path / "compose.yml").write_text(json.dumps(stack))
    (tmp_path / "image.sh").write_text(IMAGE)
    face.file.write_text(INVENTORY % 4)

    def read_log(role):
        return face.ssh(NODES[role], "cat", f"/var/lib/docker/volumes/shop_{role}/_data/log").split()

    try:
        face.up()
        for node in NODES.values():
            face.ssh(node, *RUN, "--name=legacy", *SLEEP)
            face.ssh(node, *RUN, "--name=brief", "--rm", *SLEEP)
        face.file.write_text(INVENTORY % 5)

        for role, verb in (("worker", "up"), ("manager", "backup")):
            error = face.json(verb, "--yes", code=None)["error"]
            assert (error["code"], error["what"].rpartition(": ")[2]) == ("data_guard", "brief")
            face.ssh(NODES[role], "docker", "cp", "brief:/data", "/root/saved")
            face.ssh(NODES[role], "docker", "stop", "--time=0", "brief")

            face.run(verb, str(face.file), "--yes")
            assert read_log(role) == ["stop", "saved"]
            assert "legacy" in face.ssh(NODES[role], "docker", "ps", "--format={{.Names}}").split()
        face.healthy()
    finally:
        face.run("down", str(face.file), "--yes", "--purge", code=None)


def test_neither_a_hanging_engine_nor_an_interruption_loses_a_container(tmp_path):
    face = Face(tmp_path / "cluster.yml")
    inventory = INVENTORY.replace("stacks: {shop: compose.yml}\n", "")
    (tmp_path / "image.sh").write_text(IMAGE)
    face.file.write_text(inventory % 4)

    def run(script, code=0):
        return face.ssh(NODES["worker"], "sh", "-c", script, code=code)

    try:
        face.up()
        face.ssh(NODES["worker"], *RUN, "--name=legacy", *SLEEP)
        run("touch /root/settings")
        face.ssh(NODES["worker"], *RUN, "--name=faulty", "--mount=type=bind,src=/root/settings,dst=/settings", *SLEEP)
        run("mv /root/settings /root/mislaid")
        face.ssh(NODES["worker"], *RUN, "--name=brief", "--rm", *SLEEP)
        run("docker exec brief sh -c 'echo kept >/result'; kill -STOP $(cat /run/docker.pid)")

        check = f"python3 -IS {AGENT_PROGRAM} containers check --json"  # the first step of `roll` on this host
        (pid,) = re.findall(r"`kill -9 (\d+)`", run(check, code=None))
        assert run(f"cat /proc/{pid}/root/result; kill -9 {pid}").strip() == "kept"
        eventually("the check passes", lambda: "--rm" not in run(check, code=None))
        run(f"kill -CONT $(cat /run/docker.pid); echo configure.restarted=kill >{checkpoint.FILE}")
        face.healthy()

        face.file.write_text(inventory % 5)
        assert face.json("up", "--yes", code=None)["error"]
        assert run("docker ps --quiet") == ""
        eventually("legacy runs", lambda: run("docker ps --format={{.Names}}").split() == ["legacy"], 120)

        def find_stopped():
            problems = face.json("status", code=None)["problems"]
            return [problem for problem in problems if problem["message"].endswith("restarted: faulty")]

        eventually("faulty is reported", find_stopped)
        face.file.write_text(inventory % 5 + "timeouts: {healthy: 30s}\n")
        assert "restarted: faulty" in face.json("up", "--yes", code=None)["error"]["what"]
        run("mv /root/mislaid /root/settings")
        cure = find_stopped()[0]["fix"].split("`")[1]
        face.run(*shlex.split(cure)[1:])
        face.up()
        face.healthy()
    finally:
        face.run("down", str(face.file), "--yes", "--purge", code=None)
