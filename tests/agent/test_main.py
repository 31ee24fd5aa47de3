"""The agent's command line and its zipapp."""

from __future__ import annotations

import ast
import io
import json
import subprocess
import sys
import threading
import zipfile
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from bootstrap.agent import __main__ as cli
from bootstrap.agent import loop_runner as loops
from bootstrap.agent import this_node
from bootstrap.agent.base.errors import AgentError, Refused
from bootstrap.agent.commands import handlers, resident, verbs
from bootstrap.agent.engine.api import Engine, EngineError
from bootstrap.agent.leader.tokens import rotation as tokens
from bootstrap.agent.recovery import schedule
from bootstrap.userdata.agent_zip import agent_version, agent_zipapp
from bootstrap.userdata.script import MAX_SCRIPT_BYTES
from tests.agent.fakes import Cluster, formed_cluster
from tests.userdata.cases import full, script


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    one = formed_cluster(tmp_path, managers=3, workers=1)
    one.clock.meanwhile = one.speak
    monkeypatch.setattr(cli, "open_context", lambda root, agent, **_: one.leader.context._replace(agent=agent))
    return one


def run(capsys: pytest.CaptureFixture[str], *argv: str) -> tuple[int, Any]:
    code = cli.main([*argv, "--json"], version="v")
    return code, json.loads(capsys.readouterr().out)


def test_status_is_one_json_document(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    code, document = run(capsys, "status")
    assert (code, document["agent"], document["leader"]) == (0, "v", True)


def test_the_agent_maintains_its_node_even_if_it_cannot_take_commands(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def fail(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(resident, "listen", fail)
    monkeypatch.setattr(loops, "LOOPS", {})
    monkeypatch.setattr(loops.Loop, "run", lambda self, tick: None)
    monkeypatch.setattr(loops.Loop, "start", lambda *_: None)  # they would go on in other tests
    before = set(threading.enumerate())

    assert run(capsys, "reconcile") == (0, {"ended": True})
    for thread in set(threading.enumerate()) - before:
        thread.join(10)
        assert not thread.is_alive(), thread.name


class Woken:
    """An event that is set in each pause."""

    def __init__(self) -> None:
        self.pauses: list[float] = []

    def wait(self, seconds: float) -> bool:
        self.pauses.append(seconds)
        return True

    def clear(self) -> None: ...


def test_a_new_worker_rests_after_it_has_joined_unless_it_has_hooks(cluster: Cluster) -> None:
    """Meanwhile other hosts join, which may share its CPU."""
    context = cluster.hosts["i-04"].context
    joined = Woken()
    hooked = Woken()
    cli._wait_for_invitation(context, joined)
    script = Path(context.paths.hooks) / "post-join/10-mount"
    script.parent.mkdir(parents=True)
    script.touch()
    cli._wait_for_invitation(context, hooked)

    assert (joined.pauses, hooked.pauses) == ([30.0, 15.0], [30.0])


@pytest.mark.parametrize("argv", [["boot"], ["join"], ["reconcile"], ["admit", "--json"], ["--json", "admit"]])
def test_verbs_that_need_no_parser_get_the_same_arguments(argv: list[str]) -> None:
    assert vars(cli._parse(argv)).items() >= vars(verbs.parse(argv)).items()


def test_a_wrong_verb_is_answered_with_all_verbs(capsys: pytest.CaptureFixture[str]) -> None:
    for argv in (["dance"], [], ["--help", "status"]):
        with pytest.raises(SystemExit):
            cli.main(argv)
    output = capsys.readouterr()
    assert "admit" in output.err
    assert "print what this node knows" in output.out


def test_a_refusal_has_exit_code_1_and_a_fix(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    code, document = run(capsys, "remove", cluster.hosts["i-02"].engine.node_id, "--timeout", "5")
    assert (code, document["error"]["code"]) == (1, "guard")
    assert set(document["error"]) == {"code", "what", "where", "fix"}
    assert "3 managers are wanted" in document["error"]["what"]


def test_a_node_without_a_machine_is_refused(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    code, document = run(capsys, "record-machine", cluster.hosts["i-04"].engine.node_id)
    assert (code, document["error"]["code"]) == (1, "usage")


def test_drain_and_activate(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    node_id = cluster.hosts["i-04"].engine.node_id
    assert run(capsys, "drain", node_id, "--hold") == (0, {"drained": True, "unconfirmed": True})
    cluster.run(30)
    assert cluster.nodes()["i-04"]["Spec"]["Availability"] == "drain"
    capsys.readouterr()
    assert run(capsys, "activate", node_id) == (0, {"activated": True})
    assert "bootstrap.hold" not in cluster.nodes()["i-04"]["Spec"]["Labels"]
    assert cluster.nodes()["i-04"]["Spec"]["Availability"] == "active"
    cluster.store.control["pools"]["web"]["availability"] = "pause"
    assert run(capsys, "activate", node_id) == (0, {"activated": True})
    assert cluster.nodes()["i-04"]["Spec"]["Availability"] == "pause"


def test_a_failed_rotation_does_not_prevent_the_scheduled_backup(
    cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise AgentError("the token cannot be stored")

    done: list[object] = []
    monkeypatch.setattr(tokens, "rotate", fail)
    monkeypatch.setattr(schedule, "run_scheduled", done.append)

    code, document = run(capsys, "rotate", "--if-due")

    assert (code, document["error"]["what"]) == (1, "the token cannot be stored")
    assert len(done) == 1


def test_a_node_is_drained_for_an_upgrade(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    node_id = cluster.hosts["i-04"].engine.node_id
    assert run(capsys, "drain", node_id, "--upgrade") == (0, {"drained": True, "unconfirmed": True})
    assert cluster.nodes()["i-04"]["Spec"]["Labels"]["bootstrap.hold"] == "upgrade"
    assert run(capsys, "activate", node_id, "--upgrade") == (0, {"activated": True})
    assert cluster.nodes()["i-04"]["Spec"]["Availability"] == "active"


def test_a_manager_leaves_only_with_force(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    code, document = run(capsys, "leave")
    assert (code, document["error"]["code"]) == (1, "is_manager")


def test_a_manager_that_is_forced_to_leave_is_demoted_first(
    cluster: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(capsys, "leave", "--force") == (0, {"left": True})

    left = [node["Spec"]["Role"] for node in cluster.hosts["i-02"].engine.nodes() if node["Status"]["State"] != "ready"]
    assert left == ["worker"]


def test_an_engine_that_cannot_leave_its_swarm_is_restarted() -> None:
    done: list[str] = []

    class StuckEngine(Engine):
        def request(self, method, path, *_, **__):
            if path == "/swarm/leave":
                done.append("leave")
                if "restart" not in done:
                    raise EngineError("context deadline exceeded", status=500)

    service: Any = SimpleNamespace(restart=lambda: done.append("restart"))
    handlers._leave_swarm(SimpleNamespace(engine=StuckEngine(), service=service))  # type: ignore[arg-type]
    assert done == ["leave", "restart", "leave"]


def test_network_from_stdin(
    cluster: Cluster, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "stdin", io.StringIO(json.dumps({"name": "edge", "subnet": None})))
    assert run(capsys, "network-create") == (0, {"created": True})
    monkeypatch.setattr(sys, "stdin", io.StringIO("nonsense"))
    assert run(capsys, "network-create")[1]["error"]["code"] == "usage"
    assert run(capsys, "network-remove", "edge") == (0, {"removed": True})


def test_a_missing_configuration_is_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    code = cli.main(["--json", "--root", str(tmp_path), "status"])
    document = json.loads(capsys.readouterr().out)
    assert (code, document["error"]["code"]) == (1, "config")
    assert document["error"]["where"].endswith("/etc/bootstrap/agent.json")


def test_errors_contain_no_secrets() -> None:
    for error in (AgentError("x SWMTKN-1-a-b", where="SWMTKN-1-a-b"), Refused("SWMKEY-1-x")):
        assert "SWM" not in str(error) + error.what + error.where + repr(error)


def test_the_zipapp_is_reproducible() -> None:
    first = agent_zipapp()
    agent_zipapp.cache_clear()
    assert agent_zipapp() == first
    names = zipfile.ZipFile(io.BytesIO(first)).namelist()
    assert names == sorted(names)
    assert {"__main__.py", "bootstrap/__init__.py", "bootstrap/agent/__main__.py"} <= set(names)
    assert {name.split("/")[1] for name in names if "/" in name} == {"__init__.py", "agent", "shared"}


def test_the_zipapp_fits_where_it_is_sent() -> None:
    """On `ssh` and `local`, the boot script has it in base64, and half of the script's limit is left for hooks."""
    assert len(script("ssh", full("manager", "docker-ce"), agent=agent_zipapp())) < MAX_SCRIPT_BYTES // 2


@pytest.mark.long
def test_the_packed_sources_only_lack_docstrings() -> None:
    """Errors show the same line numbers."""
    archive = zipfile.ZipFile(io.BytesIO(agent_zipapp()))
    root = Path(cli.__file__).parents[2]
    for path in [*root.glob("bootstrap/agent/**/*.py"), *root.glob("bootstrap/shared/**/*.py")]:
        packed = archive.read(str(path.relative_to(root))).decode()
        assert without_docstrings(packed) == without_docstrings(path.read_text()), path


def without_docstrings(source: str) -> str:
    """The parsed source with its line numbers."""
    tree = ast.parse(source)
    for node in ast.walk(tree):
        if isinstance(node, ast.Module | ast.FunctionDef | ast.ClassDef) and node.body:
            node.end_lineno = node.end_col_offset = None  # it may end with a docstring
            if ast.get_docstring(node) or isinstance(node.body[0], ast.Pass):
                del node.body[0]
    return ast.dump(tree, include_attributes=True)


@pytest.mark.process
def test_the_zipapp_runs_alone(tmp_path: Path) -> None:
    (tmp_path / "agent.pyz").write_bytes(agent_zipapp())
    (tmp_path / "etc/bootstrap").mkdir(parents=True)
    config = {
        "cluster": "prod", "role": "worker", "socket": str(tmp_path / "none.sock"),
        "store": {"kind": "directory", "path": str(tmp_path)},
        "metadata": {"kind": "local", "url": "http://127.0.0.1:9"},
    }  # fmt: skip
    (tmp_path / "etc/bootstrap/agent.json").write_text(json.dumps(config))
    argv = [sys.executable, "-I", str(tmp_path / "agent.pyz"), "--root", str(tmp_path), "status", "--json"]
    done = subprocess.run(argv, capture_output=True, text=True, check=False, cwd="/", timeout=30)
    document = json.loads(done.stdout)
    assert (done.returncode, done.stderr) == (0, "")
    assert (document["agent"], document["state"]) == (agent_version(), "error")
    assert {one["code"] for one in document["problems"]} == {"engine_down", "unavailable"}


def test_the_version_of_an_agent_is_recorded_after_an_election(
    cluster: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    """The earlier version stays behind it."""
    leader = cluster.leader
    node_id = cluster.hosts["i-04"].engine.node_id
    assert run(capsys, "record-agent", "1-a", node_id) == (0, {"recorded": True})
    leader.engine.up = False

    def elected() -> None:
        leader.engine.up = True

    cluster.clock.meanwhile = elected
    assert run(capsys, "record-agent", "1-b", node_id) == (0, {"recorded": True})

    document = run(capsys, "status")[1]
    assert {one["id"]: one["agents"] for one in document["swarm"]["nodes"]}[node_id] == ["1-b", "1-a"]
    assert cluster.nodes()["i-04"]["Spec"]["Labels"]["tier"] == "web"


def test_a_new_worker_writes_to_its_disk_before_it_rests(cluster):
    host = cluster.hosts["i-04"]
    this_node.remember(host.context, hooked=None)
    cli._wait_for_invitation(host.context, Woken())
    assert this_node.recall(host.context)["hooked"] == host.engine.node_id
