"""Containers outside the swarm during a restart of the engine."""

import json
import os
import shutil
import time
from types import SimpleNamespace

import pytest

from bootstrap.agent.base.errors import AgentError, Refused
from bootstrap.agent.base.files import Paths, replace_file
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.member.other_containers import (
    check_containers,
    keeping_containers,
    list_stopped,
    note_containers,
    start_abandoned,
    start_containers,
)
from bootstrap.shared.protocol.names import TASK_LABEL
from bootstrap.shared.protocol.text import format_stamp


class Engine:
    """The container `task` belongs to the swarm, `brief` has `--rm`, and those in `broken` do not start."""

    def __init__(self, paths, *running):
        self.paths = paths
        self.pids = {name: pid for pid, name in enumerate([*running, "stopped"], 100)}
        self.running = set()
        self.broken = set()
        self.is_hanging = False
        self.later = -10  # seconds that the node's clock is ahead of the files' times
        for name in self.pids:
            self._record(name, started="0001-01-01T00:00:00Z")
            self._write(name, "hostconfig.json", {"AutoRemove": name == "brief"})
        for name in running:
            self.start(name)
        self.later = 0

    def _write(self, name, file, content):
        replace_file(self.paths.at(f"/var/lib/docker/containers/{name}/{file}"), json.dumps(content))

    def _record(self, name, started):
        config = {"Labels": {TASK_LABEL: "1"} if name == "task" else None}
        state = {"Pid": self.pids[name], "StartedAt": started}
        self._write(name, "config.v2.json", {"Name": f"/{name}", "State": state, "Config": config})

    def remove(self, name):
        del self.pids[name]
        shutil.rmtree(self.paths.at(f"/var/lib/docker/containers/{name}"))

    def start(self, name):
        self._record(name, started=format_stamp(self.wall()))
        self.running.add(name)
        replace_file(self.paths.at(f"/proc/{self.pids[name]}/cgroup"), f"0::/system.slice/docker-{name}.scope\n")

    def stop(self, name):
        """Another process gets its PID, and the engine's files are not updated."""
        self.running.remove(name)
        replace_file(self.paths.at(f"/proc/{self.pids[name]}/cgroup"), "0::/system.slice/cron.service\n")

    def restart(self, after=1):
        for name in list(self.running):
            self.stop(name)
        self.later += after
        replace_file(self.paths.at("/run/docker.pid"), "1")
        os.utime(self.paths.at("/run/docker.pid"), (self.wall(), self.wall()))

    def wall(self):
        return time.time() + self.later

    def request(self, method, path):
        if self.is_hanging:
            raise EngineError("no answer from the engine", kind="down")
        name = path.split("/")[2]
        assert (method, path) == ("POST", f"/containers/{name}/start")
        if name not in self.pids:
            raise EngineError("no such container", status=404)
        if name in self.broken:
            raise EngineError("the port is in use", status=500)
        self.start(name)


def node_with(tmp_path, *running):
    paths = Paths(str(tmp_path))
    engine = Engine(paths, *running)
    return SimpleNamespace(engine=engine, clock=engine, paths=paths, docker_root=paths.at("/var/lib/docker"))


def tick(node, after):
    node.engine.later += after
    start_abandoned(node)
    return node.engine.running


def test_only_the_containers_that_ran_are_started_and_only_once(tmp_path):
    node = node_with(tmp_path, "legacy", "deleted", "task")
    with keeping_containers(node):
        node.engine.restart()
        node.engine.remove("deleted")
    assert node.engine.running == {"legacy"}

    node.engine.restart()
    start_containers(node)
    assert tick(node, after=90) == set()


def test_an_interrupted_restart_forgets_no_container(tmp_path):
    node = node_with(tmp_path, "legacy", "always")
    note_containers(node)
    node.engine.stop("legacy")
    with keeping_containers(node):
        node.engine.restart()

    assert node.engine.running == {"legacy", "always"}


@pytest.mark.parametrize("is_hanging", [False, True])
def test_a_container_with_rm_is_not_deleted(tmp_path, is_hanging):
    node = node_with(tmp_path, "legacy", "brief")
    node.engine.is_hanging = is_hanging
    with pytest.raises(Refused, match="`--rm`: brief") as refusal, keeping_containers(node):
        pytest.fail("the engine was restarted")
    assert "`kill -9 101`" in refusal.value.fix

    node.engine.stop("brief")
    check_containers(node)


def test_a_container_that_does_not_start_is_an_error_after_the_others_have_started(tmp_path):
    node = node_with(tmp_path, "faulty", "legacy")
    node.engine.broken.add("faulty")
    with pytest.raises(AgentError, match="faulty: the port is in use"), keeping_containers(node):
        node.engine.restart()

    assert node.engine.running == {"legacy"}
    assert list_stopped(node) == {"faulty": "faulty"}


def test_the_agent_starts_the_containers_of_an_interrupted_command_once_the_engine_has_settled(tmp_path):
    node = node_with(tmp_path, "legacy")
    note_containers(node)
    tick(node, after=600)  # the installation takes long
    node.engine.restart()

    assert tick(node, after=30) == set()
    assert tick(node, after=31) == {"legacy"}
    node.engine.stop("legacy")
    assert tick(node, after=15) == set()


def test_a_container_that_the_agent_cannot_start_is_left_to_the_next_command(tmp_path):
    node = node_with(tmp_path, "attached", "legacy")
    node.engine.broken.add("attached")
    note_containers(node)
    node.engine.restart()
    assert tick(node, after=61) == {"legacy"}

    node.engine.broken.clear()
    start_containers(node)
    assert node.engine.running == {"attached", "legacy"}


def test_a_stopped_container_is_reported_until_it_has_run_or_is_removed(tmp_path):
    node = node_with(tmp_path, "legacy", "repaired", "unwanted")
    node.engine.broken = {"repaired", "unwanted"}
    note_containers(node)
    assert list_stopped(node) == {}
    node.engine.restart()
    assert set(list_stopped(node)) == {"legacy", "repaired", "unwanted"}

    tick(node, after=61)
    node.engine.restart(after=86400)
    assert set(list_stopped(node)) == {"repaired", "unwanted"}

    node.engine.start("repaired")
    node.engine.stop("repaired")
    node.engine.remove("unwanted")
    assert list_stopped(node) == {}
    start_containers(node)
    assert node.engine.running == set()


def test_notes_for_a_reboot_that_never_comes_hide_no_stopped_container(tmp_path):
    node = node_with(tmp_path, "legacy")
    note_containers(node)
    os.utime(f"{node.paths.state}/other-containers.json", (time.time() - 5, time.time() - 5))
    node.engine.restart(after=-2)
    note_containers(node)

    assert list_stopped(node) == {"legacy": "legacy"}


def test_a_restart_long_after_the_command_starts_nothing(tmp_path):
    node = node_with(tmp_path, "migration")
    note_containers(node)
    node.engine.restart(after=86400)

    assert tick(node, after=61) == set()
