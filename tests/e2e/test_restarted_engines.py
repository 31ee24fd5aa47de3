"""What happens to the containers that are still on a node when its engine restarts."""

import json

import pytest

from tests.compatibility.test_upgrade_anonymous import IMAGE
from tests.e2e.face import Face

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
