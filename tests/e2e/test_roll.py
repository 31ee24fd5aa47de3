"""`roll` on real engines, while a probe calls a replicated service every second."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from bootstrap.lab import paths
from tests.chaos.replace import Quorum
from tests.e2e import overlay
from tests.e2e.face import Face, by_role, eventually
from tests.e2e.machine import Watcher

pytestmark = [pytest.mark.lab, pytest.mark.slow]

NAME = "rolling"
PORT = 8080
INVENTORY = f"""\
version: 2
cluster: {NAME}
provider: local
local: {{memory: 512MiB}}
managers: {{count: 3}}
upkeep: {{stable: 5s, settle: 5s}}
pools: {{web: {{count: 2}}}}
hooks: {{pre_join: [image.sh]}}
"""
CHANGE = 'os: {sysctl: {net.core.somaxconn: "2048"}}\n'
# Every new machine gets the service's image before it joins, because there is no registry. It has only perl.
IMAGE = """\
#!/bin/sh
set -e
tar -C / -ch usr/bin/perl $(ldd /usr/bin/perl | grep -o '/[^ ]*' | cut -c 2-) usr/lib/*/perl-base | docker import - hello:roll
"""
SERVER = """\
use Socket; $SIG{TERM} = sub { exit };
socket(S, PF_INET, SOCK_STREAM, 0); setsockopt(S, SOL_SOCKET, SO_REUSEADDR, 1);
bind(S, sockaddr_in(8080, INADDR_ANY)); listen(S, 9);
while (accept(C, S)) { sysread C, $_, 999; syswrite C, "HTTP/1.0 200 OK\\r\\n\\r\\nhello"; close C }
"""


class Probe(Watcher):
    """Calls the service every second, like a load balancer that tries the next node if one does not respond."""

    def __init__(self, cluster: str) -> None:
        super().__init__()
        self.calls: list[bool] = []
        self._cluster = cluster

    def look(self) -> None:
        self.calls.append(answers(self._cluster))


def answers(cluster: str) -> bool:
    """Return whether a node responds."""
    tries = " || ".join(f"curl -sf -m 5 http://{one.address}:{PORT}" for one in overlay.hosts(cluster))
    argv = ["ip", "netns", "exec", paths.lan_namespace(cluster), "sh", "-c", tries]
    return subprocess.run(argv, capture_output=True, text=True, check=False, timeout=60).stdout == "hello"


def serve(face: Face, cluster: str) -> None:
    """Create the service and wait until it responds. All nodes have its image."""
    publish = f"mode=host,target={PORT},published={PORT}"
    face.output(
        face.leader(), "docker", "service", "create", "--quiet", "--detach", "--no-resolve-image", "--name", "hello",
        "--replicas", "3", "--endpoint-mode", "dnsrr", "--publish", publish, "hello:roll", "/usr/bin/perl", "-e", SERVER,
    )  # fmt: skip
    eventually("the service responds", lambda: answers(cluster))


@pytest.fixture(scope="module")
def face(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Face]:
    """A cluster with a service of three tasks, each on its own node."""
    folder = tmp_path_factory.mktemp(NAME)
    (folder / "image.sh").write_text(IMAGE)
    face = Face(folder / f"{NAME}.yml")
    face.file.write_text(INVENTORY)
    try:
        assert face.up()["healthy"]
        serve(face, NAME)
        yield face
    finally:
        face.run("down", str(face.file), "--yes", code=None)


def test_a_cluster_is_replaced_without_a_failed_call(face: Face) -> None:
    """All machines are new, one at a time, the leader last of the managers. The quorum is never lost."""
    before = face.status()
    face.file.write_text(INVENTORY + CHANGE)
    assert len(face.plan()["outdated"]) == 5

    with Probe(NAME) as probe, Quorum(face) as quorum:
        done = face.run("roll", str(face.file), "--yes")

    after = face.healthy()
    assert probe.calls.count(False) == 0, probe.calls
    assert len(probe.calls) > 10
    assert quorum.problems == []
    assert not instances(before) & instances(after)
    assert [one["hostname"] for one in after["nodes"]] == [one["hostname"] for one in before["nodes"]]
    assert (after["swarm_id"], after["outdated"], face.plan()["changes"]) == (before["swarm_id"], [], [])
    order = turns(done.stderr, "replacing")
    assert ["managers" in name for name in order] == [False, True, True, True, False]
    assert not any([leads for name, leads in order.items() if "managers" in name][:-1]), order
    assert {one["node"] for one in face.json("events")["events"] if one["what"] == "roll" and one["node"]} == set(order)
    assert len(by_role(after, "manager")) == 3


def turns(output: str, verb: str) -> dict[str, bool]:
    """Return whether each machine was the leader when it was renewed, in their order.

    A manager that is elected during its turn gets another one later.
    """
    found: dict[str, bool] = {}
    for name, leads in re.findall(rf"{verb} (\S+?)( \(leader\))?;", output):
        found.pop(name, None)
        found[name] = bool(leads)
    return found


def instances(document: Any) -> set[str]:
    return {str(one["instance"]) for one in document["nodes"]}
