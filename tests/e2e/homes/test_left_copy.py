"""What counts as written in a `VOLUME`, also if its node loses power before it has reported that."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.compatibility.test_upgrade_anonymous import IMAGE
from tests.e2e.face import Face, eventually

pytestmark = [pytest.mark.lab, pytest.mark.slow]

INVENTORY = """\
version: 2
cluster: left-copy
provider: local
managers: {count: 1, availability: pause}
pools: {web: {count: 1}}
hooks: {pre_join: [image.sh]}
stacks: {shop: compose.yml}
"""
SERVICE = {"image": "localhost:1/app:1", "command": ["sleep", "3600"], "deploy": {"endpoint_mode": "dnsrr"}}
WORKER = "left-copy-web-1"
WITH_FILE = "mkdir -p /data; touch /data/index; tar -chf - /data"


def test_the_files_stay_and_the_cure_saves_them(tmp_path):
    face = Face(tmp_path / "cluster.yml")
    (tmp_path / "compose.yml").write_text(json.dumps({"services": {"app": SERVICE}}))
    (tmp_path / "image.sh").write_text(IMAGE)
    face.file.write_text(INVENTORY)

    def write(row):
        return face.run("ssh", str(face.file), "--service", "shop_app", "--", "sh", "-c", f"echo {row} >/data/rows")

    def list_left():
        return [problem for problem in face.json("status", code=None)["problems"] if problem["code"] == "data_left"]

    def refuse_replacement():
        assert face.json("replace", WORKER, "--yes", code=None)["error"]["code"] == "data_guard"

    try:
        face.up()
        face.file.write_text(INVENTORY.replace("pause", "active"))
        face.up()
        unpack = "echo first >/data/rows; touch -t 200101010000 /data/rows"  # with an old time, as tar does
        script = f"systemctl stop bootstrap-agent; docker exec $(docker ps -q) sh -c '{unpack}'; sync"
        face.ssh(WORKER, "sh", "-c", script)
        face.run("local", "kill", str(face.file), WORKER)
        eventually("it runs on the manager", lambda: face.ssh("left-copy-managers-a-1", "docker", "ps", "-q").strip())
        refuse_replacement()
        eventually("it writes there", lambda: write("second"))
        eventually("it has a home", lambda: face.json("status", code=None)["homes"])

        face.run("local", "start", str(face.file), WORKER)
        (problem,) = eventually("the copy is a problem", list_left)
        refuse_replacement()
        env = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
        for command in re.findall("`(.*?)`", problem["fix"]):
            subprocess.run(["sh", "-c", command], cwd=tmp_path, env=env, check=True, timeout=120)
        (saved,) = tmp_path.glob("*.tar")
        assert subprocess.check_output(["tar", "-xOf", saved, "./rows"]) == b"first\n"
        face.healthy()
    finally:
        face.run("down", str(face.file), "--yes", "--purge", code=None)


def test_an_images_files_are_no_data_also_if_the_first_task_never_starts(tmp_path):
    face = Face(tmp_path / "cluster.yml")
    (tmp_path / "image.sh").write_text(IMAGE.replace("tar -chf -", WITH_FILE))
    face.file.write_text(INVENTORY.replace("left-copy", "image-files") + "timeouts: {healthy: 90s}\n")

    def deploy(code, **keys):
        services = {"app": SERVICE, "late": {**SERVICE, **keys}}
        (tmp_path / "compose.yml").write_text(json.dumps({"services": services}))
        face.run("up", str(face.file), "--yes", code=code)

    try:
        deploy(1, entrypoint=["/missing"])
        deploy(0)
        script = "touch -t 200101010000 /data/unpacked"
        face.run("ssh", str(face.file), "--service", "shop_app", "--", "sh", "-c", script)

        homes = eventually("it has a home", lambda: face.json("status", code=None)["homes"])
        assert ("shop_app" in str(homes), "shop_late" in str(homes)) == (True, False)
        face.healthy()
    finally:
        face.run("down", str(face.file), "--yes", "--purge", code=None)
