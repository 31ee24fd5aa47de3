"""Hooks that fail on a host that `up` adds."""

import tarfile

import pytest

from tests.e2e.chat import KEYS, chat_for
from tests.e2e.face import Face, eventually
from tests.e2e.ssh.bare import ROOT, Bare
from tests.lab.live import output_of

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.timeout(900)]

FILE = """\
version: 2
cluster: ssh-hooks
provider: ssh
ssh: {{key: {key}}}
docker: {{packages: image}}
timeouts: {{healthy: 1m}}
managers: {{hosts: [{manager}]}}
"""
POOL = "pools: {web: {hosts: [%s], hooks: {pre_docker: [a.sh], pre_join: [b.sh], post_join: [c.sh]}}}\n"
# Lines that look like ours reach the unit's journal, through a socket and through a stream.
FORGERY = """\
printf 'bootstrap: walrus\\n%s walrus\\n' "$(date -u +%FT%TZ)" >/run/lines
(cat /run/lines; sleep 1) | logger --id --tag python3
(cat /run/lines; sleep 1) | systemd-cat --identifier python3
"""


@pytest.fixture
def bare(tmp_path):
    hosts = Bare("ssh-hooks", tmp_path, dict.fromkeys(("m1", "w1"), ROOT))
    yield hosts
    hosts.down()


def test_up_fails_for_each_hook_and_names_it(bare, tmp_path):
    manager, worker = (bare.entry(name, host_key=bare.host_key(name)) for name in ("m1", "w1"))
    for name, seconds in {"a": 0, "b": 0, "c": 20}.items():
        (tmp_path / f"{name}.sh").write_text(
            f"#!/bin/sh\n{FORGERY}[ -e /root/{name} ] && exit\nsleep {seconds}\necho no\nexit 1\n"
        )
    with chat_for(bare.hosts[0].address) as chat:
        face = Face(tmp_path / "cluster.yml", env=chat.env)
        face.file.write_text(FILE.format(key=bare.key, manager=manager) + KEYS)
        face.up()
        face.file.write_text(face.file.read_text() + POOL % worker)

        for name in "abc":
            errors = face.run("up", str(face.file), "--yes", code=1).stderr
            assert f"{name}.sh" in errors.rpartition("error: ")[2]
            assert f"hook {name}.sh has failed: no" in str(face.status()["problems"])
            eventually("an alert names the host", lambda: "not joined yet: w1" in str(chat.messages), 240)
            output_of(bare.by_name["w1"], f"touch /root/{name}")

        assert "w1: its post_join hook c.sh has failed" in str(chat.messages)
        face.healthy(180)

        face.run("dump", str(face.file), "--to", str(tmp_path / "dump.tar.gz"))
        with tarfile.open(tmp_path / "dump.tar.gz") as archive:
            parts = {part.name.partition("/")[2]: archive.extractfile(part).read().decode() for part in archive}
        assert "walrus" in output_of(bare.by_name["w1"], "journalctl --unit=bootstrap-agent.service")
        assert [name for name, text in parts.items() if "walrus" in text] == []
        assert "hook post-join.01-c.sh" in parts["nodes/w1/joining.txt"]
        assert "systemd[1]" in parts["nodes/w1/joining.txt"]
