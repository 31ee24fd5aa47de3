"""Containers outside the swarm during a restart of the engine."""

from types import SimpleNamespace

import pytest

from bootstrap.agent.base.errors import AgentError, Refused
from bootstrap.agent.base.files import Paths
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.member.other_containers import keeping_containers, note_containers, start_containers
from bootstrap.shared.protocol.names import TASK_LABEL


class Engine:
    """The container `task` belongs to the swarm, `brief` has `--rm`, and `broken` does not start."""

    def __init__(self, *running):
        self.running = set(running)
        self.existing = {*running, "stopped"}

    def request(self, method, path):
        if path == "/containers/json":
            return [{"Id": name, "Labels": {TASK_LABEL: "1"} if name == "task" else {}} for name in self.running]
        name = path.split("/")[2]
        if name not in self.existing:
            raise EngineError("no such container", status=404)
        if method == "GET":
            return {"Name": f"/{name}", "HostConfig": {"AutoRemove": name == "brief"}}
        if name == "broken":
            raise EngineError("the port is in use", status=500)
        return self.running.add(name)


def node_with(tmp_path, *running):
    return SimpleNamespace(engine=Engine(*running), paths=Paths(str(tmp_path)))


def test_only_the_containers_that_ran_are_started_and_only_once(tmp_path):
    node = node_with(tmp_path, "legacy", "deleted", "task")
    with keeping_containers(node):
        node.engine.running.clear()
        node.engine.existing.remove("deleted")
    assert node.engine.running == {"legacy"}

    node.engine.running.clear()
    start_containers(node)
    assert node.engine.running == set()


def test_an_interrupted_restart_forgets_no_container(tmp_path):
    node = node_with(tmp_path, "legacy", "always")
    note_containers(node)
    node.engine.running = {"always"}
    with keeping_containers(node):
        node.engine.running.clear()

    assert node.engine.running == {"legacy", "always"}


def test_a_container_with_rm_is_not_deleted(tmp_path):
    with pytest.raises(Refused, match="`--rm`: brief"), keeping_containers(node_with(tmp_path, "legacy", "brief")):
        pytest.fail("the engine was restarted")


def test_a_container_that_does_not_start_is_an_error_after_the_others_have_started(tmp_path):
    node = node_with(tmp_path, "broken", "legacy")
    with pytest.raises(AgentError, match="broken: the port is in use"), keeping_containers(node):
        node.engine.running.clear()

    assert node.engine.running == {"legacy"}
