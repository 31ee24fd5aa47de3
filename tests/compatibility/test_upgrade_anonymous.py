"""Version 0.6 has deployed services that write to a `VOLUME`. After one `up`, a crash no longer empties it."""

import json

import pytest

from tests.compatibility.releases import extract_release
from tests.e2e.face import Face, eventually

pytestmark = [pytest.mark.lab, pytest.mark.slow]

IMAGE = """\
#!/bin/sh
programs=$(which sh sleep cat touch)
tar -chf - $programs $(ldd $programs | sed '/:$/d' | grep -o '/[^ :]*lib[^ ]*' | sort -u) | docker import -c 'VOLUME /data' - localhost:1/app:1
"""
INVENTORY = """\
version: {version}
cluster: older-anonymous
provider: local
managers: {{count: 1, availability: active}}
pools: {{web: {{count: 1}}}}
hooks: {{pre_join: [image.sh]}}
stacks: {{plain: compose.yml, project: {{files: [compose.yml], compose: true}}, more: more.yml}}
"""
# Each task writes `start`, then rows for as long as it runs, and `end` when it is stopped.
SCRIPT = "trap 'echo end >>/data/rows; exit' TERM; echo start >>/data/rows; while :; do echo row >>/data/rows; sleep 0.2; done"
SERVICE = {"image": "localhost:1/app:1", "command": ["sh", "-c", SCRIPT], "deploy": {"endpoint_mode": "dnsrr"}}
MORE = {
    "late": {**SERVICE, "command": ["sleep", "3600"], "stop_grace_period": "1s"},  # it writes only after the upgrade
    "port": {
        **SERVICE,
        "ports": [{"target": 80, "published": 8080, "mode": "host"}],
        "deploy": {**SERVICE["deploy"], "update_config": {"order": "start-first"}},
    },
}
WRITERS = ("plain_app", "project_app", "more_port")


@pytest.mark.parametrize("version", [1, 2])
def test_the_files_of_an_anonymous_volume_get_a_name(tmp_path, version):
    face = Face(tmp_path / "cluster.yml")
    (tmp_path / "release").mkdir()
    released = extract_release("0.6", tmp_path / "release")
    (tmp_path / "compose.yml").write_text(json.dumps({"services": {"app": SERVICE}}))
    (tmp_path / "more.yml").write_text(json.dumps({"services": MORE}))
    (tmp_path / "image.sh").write_text(IMAGE)
    face.file.write_text(INVENTORY.format(version=version))

    def read_events(service):
        rows = face.run("ssh", str(face.file), "--service", service, "--", "cat", "/data/rows", code=None).stdout
        return [row for row in rows.split() if row != "row"]

    def read_hostnames():
        words = ("--", "cat", "/etc/hostname")
        return [
            face.run("ssh", str(face.file), "--service", f"{own}_app", *words).stdout for own in ("plain", "project")
        ]

    try:
        face.run("up", str(face.file), "--yes", env=released)
        eventually("the nodes report the files", lambda: json.dumps(face.plan()).count("gets the files") == 3)
        hostnames = read_hostnames()
        face.up()
        assert read_hostnames() == hostnames  # RabbitMQ finds its files by it
        assert list(map(read_events, WRITERS)) == [["start", "end", "start"]] * 3
        assert face.plan()["changes"] == []

        assert len(face.status()["homes"]) == 3
        face.run("ssh", str(face.file), "--service", "more_late", "--", "sh", "-c", "echo late >/data/rows")
        eventually("the late writer has a home", lambda: len(face.status()["homes"]) == 4)

        for node in {home["node"] for home in face.status()["homes"]}:  # this deletes anonymous volumes, as swarm does
            face.ssh(node, "sh", "-c", "docker rm -f -v $(docker ps -a -q -f name=_app -f name=more_)")
        eventually("the late writer restarts", lambda: read_events("more_late") == ["late"])
        for service in WRITERS:
            eventually("it restarts", lambda own=service: read_events(own) == ["start", "end", "start", "start"])
    finally:
        face.run("down", str(face.file), "--yes", "--purge", code=None)
