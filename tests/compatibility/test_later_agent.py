"""The command line ignores the keys that a later agent adds to its answers and to the control object."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass

import pytest
from click.testing import CliRunner

from bootstrap import inventory
from bootstrap.agent.protocol.control import Control
from bootstrap.agent.protocol.report import Report
from bootstrap.cli.root import root
from bootstrap.cli.run import Run
from bootstrap.remote.agent import AGENT_COMMAND
from bootstrap.remote.runner import Result
from tests.agent.fakes import formed_cluster
from tests.core.backed_up import backed_up
from tests.fakes.agent import AgentRunner
from tests.fakes.agent_provider import AgentProvider, open_on_agents
from tests.fakes.later import UNKNOWN, find_types, with_unknown_keys
from tests.fakes.provider import FakeRunner

pytestmark = pytest.mark.linux

INVENTORY = """\
version: 1
cluster: prod
provider: local
local: {zones: [a]}
single_zone: true
managers: {count: 3}
pools:
  web: {min: 1, max: 3, labels: {tier: web}, autoscale: {tasks: true}}
swarm: {cert_expiry: 200h}
backup: {keep: 3}
networks: {edge: {}}
alerts: {to: [{env: CHAT}]}
"""
COMMANDS = (
    "plan", "up --yes", "plan --detailed-exitcode", "status", "graph", "rotate-tokens", "drain FILE prod-4",
    "undrain FILE prod-4", "up --yes",
)  # fmt: skip


@dataclass(frozen=True)
class LaterRunner:
    inner: AgentRunner

    def run(self, argv, *, stdin="", timeout=60.0):
        result = self.inner.run(argv, stdin=stdin)
        if not result.stdout:
            return result
        words = tuple(argv[3 if tuple(argv[:3]) == AGENT_COMMAND else 4 :])
        answer = with_unknown_keys(json.loads(result.stdout), find_types(words)[1])
        return Result(result.code, json.dumps(answer))


class LaterProvider(AgentProvider):
    def control(self):
        found = with_unknown_keys(super().control(), Control)
        return {**found, "timers": {**found["timers"], UNKNOWN: 1}}

    def runner(self, instance):
        return LaterRunner(super().runner(instance))


def run_commands(file, folder, provider):
    """The exit code and the output of each command, without times and sizes."""
    agents = formed_cluster(folder, managers=3, workers=1)

    def open_session(path, say, **_):
        return open_on_agents(inventory.load(path), agents, provider, say)

    for command in COMMANDS:
        words = command.replace("FILE", str(file)).split() + [str(file)] * ("FILE" not in command)
        result = CliRunner().invoke(root, words, obj=Run(open_session=open_session, terminal=False))
        yield command, result.exit_code, sorted(re.sub(r"[\d.]+ s\b|\d\d:\d\d:\d\d", "", result.output).splitlines())


def test_commands_do_and_print_the_same(tmp_path, monkeypatch):
    monkeypatch.setenv("CHAT", "https://chat.test/hook")
    file = tmp_path / "prod.yml"
    file.write_text(INVENTORY)

    usual = list(run_commands(file, tmp_path / "usual", AgentProvider))

    assert [entry for entry in usual if entry[1]] == []
    assert list(run_commands(file, tmp_path / "later", LaterProvider)) == usual


def test_the_unknown_key_reaches_each_depth_but_no_map(tmp_path):
    context = formed_cluster(tmp_path, managers=3, workers=1).leader.context

    report = json.loads(LaterRunner(AgentRunner(context)).run([*AGENT_COMMAND, "status"]).stdout)

    records = (report, report["swarm"]["options"], report["swarm"]["nodes"][0], report["control"]["pools"]["web"])
    assert [UNKNOWN in record for record in records] == [True] * 4
    assert UNKNOWN not in report["swarm"]["nodes"][0]["labels"]


def test_backups_of_data_have_an_empty_plan_and_the_same_status(monkeypatch):
    session, world, _ = backed_up(monkeypatch)
    world.keys_added = (UNKNOWN,)
    before = session.survey().document
    usual = FakeRunner._do

    def answer(runner, verb, rest, document):
        found = usual(runner, verb, rest, document)
        return with_unknown_keys(found, Report) if verb == "status" else found

    monkeypatch.setattr(FakeRunner, "_do", answer)

    assert not session.plan_up().changes
    assert [session.survey().document[key] for key in ("problems", "notes")] == [before["problems"], before["notes"]]
