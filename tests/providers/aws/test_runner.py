"""Commands through Systems Manager: arguments, input and output, and what is left afterwards."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path

import pytest

from bootstrap.agent.aws import fetch
from bootstrap.agent.aws.stores import read_handed
from bootstrap.agent.store import StoreUnavailable
from bootstrap.clouds.aws import Aws
from bootstrap.errors import BootstrapError
from bootstrap.inventory.providers.aws import AwsSettings
from bootstrap.model.cluster import Role
from bootstrap.providers.aws.machines.access import SsmAccess
from bootstrap.providers.aws.runner import SsmRunner, open_terminal, run_with_stdio
from bootstrap.providers.base import Instance
from tests.agent.aws.wire import BUCKET, Premises, Wire
from tests.fakes.clock import FakeClock
from tests.fakes.cluster import cluster
from tests.simulators.aws.overlay import Cloud, Fault, Imagined, install
from tests.simulators.aws.sketch import REGION

pytestmark = [pytest.mark.linux, pytest.mark.process]

CANARY = '{"password": "CANARY"}'
HANDED = re.compile(r"python3 -IS \S+agent.pyz handed (\S+)")


@dataclass
class World:
    """One machine, with a folder as its `/run`. Its agent uses the same fake cloud."""

    cloud: Cloud
    run: Path
    runner: SsmRunner

    def run_script(self, instance: str, script: str) -> tuple[int, str, str]:
        """Run a script as the SSM agent does."""
        if found := HANDED.search(script):
            script = script.replace(found[0], self._agent(found[1]))
        script = re.sub(r"(?<![\w.])/run\b", str(self.run), script)  # not inside the path of this checkout
        done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)
        return done.returncode, done.stdout, done.stderr

    def _agent(self, name: str) -> str:
        """A shell command that prints what the agent's command `handed` would."""
        try:
            content = read_handed({"cluster": "prod", "region": REGION}, name, self.cloud.sleep)
        except StoreUnavailable:
            return "false"
        return f"printf %s {shlex.quote(content.decode())}"

    def versions(self) -> list[str]:
        """All versions of objects in the bucket."""
        found = self.runner.aws.call("s3", "list_object_versions", Bucket=BUCKET)
        return [one["Key"] for key in ("Versions", "DeleteMarkers") for one in found.get(key, ())]


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    clock, machines = FakeClock(), Imagined()
    with install(Cloud(now=clock.now, sleep=clock.sleep, machines=machines)) as cloud:
        premises = Premises()
        versioned = {"VersioningConfiguration": {"Status": "Enabled"}}
        premises.door("s3").put_bucket_versioning(Bucket=BUCKET, **versioned)
        (one,) = premises.pool(1)
        monkeypatch.setattr(fetch, "exchange", Wire(one).exchange)
        monkeypatch.setattr(time, "sleep", clock.sleep)
        settings = AwsSettings(region=REGION, bucket=BUCKET)
        access = SsmAccess(cluster(settings=settings), Aws(REGION), clock.sleep)
        runner = access.runner(Instance(one, one, Role.WORKER, "web", "a", "10.0.0.9", "running", 1.0))
        world = World(cloud, tmp_path, runner)
        machines.answer = world.run_script
        yield world


def test_aws_does_not_see_the_input(world: World) -> None:
    """The input is in no command, and no version of it stays in the bucket."""
    result = world.runner.run(["cat"], stdin=CANARY)

    assert result.stdout == CANARY
    sent = [one for one in world.cloud.calls if one.service == "ssm"]
    assert sent
    assert "CANARY" not in json.dumps([dict(one.parameters) for one in sent], default=str)
    assert world.versions() == []


def test_the_input_is_deleted_if_the_command_cannot_be_sent(world: World) -> None:
    """The first error is raised, and the input is deleted."""
    world.cloud.faults.add(Fault("error", "ssm:SendCommand", code="AccessDeniedException", status=400))

    with pytest.raises(BootstrapError, match="AccessDenied"):
        world.runner.run(["cat"], stdin=CANARY)

    assert "s3:PutObject" in {one.name for one in world.cloud.calls}
    assert world.versions() == []


def test_a_command_without_its_input_does_not_run(world: World) -> None:
    """It would otherwise run with empty input."""
    world.runner.upload = lambda text: nullcontext("worker/0")

    result = world.runner.run(["touch", str(world.run / "ran")], stdin=CANARY)

    assert result.code != 0
    assert not (world.run / "ran").exists()


def test_a_started_command_runs_once(world: World) -> None:
    file = world.run / "count"
    count = ["sh", "-c", f"echo >>{file}; wc -l <{file}"]
    world.runner.start(count, 60.0)

    assert [world.runner.run(count).stdout.strip() for _ in range(2)] == ["1", "2"]


def test_a_started_command_does_not_answer_another(world: World) -> None:
    world.runner.start(["echo", "first"], 60.0)

    assert world.runner.run(["echo", "second"]).stdout == "second\n"


def test_commands_that_run_at_the_same_time_have_their_own_results(world: World) -> None:
    """A plan creates several networks at the same time, through the same manager."""
    second = list[str]()

    def sleep(_: float) -> None:
        if not second:  # while the first command runs
            second.append("starts")
            second.append(world.runner.run(["echo", "second"]).stdout)

    world.runner.sleep = sleep

    assert world.runner.run(["echo", "first"]).stdout == "first\n"
    assert second[1] == "second\n"


def test_long_output_is_complete(world: World) -> None:
    """AWS truncates long replies. Nothing stays on the machine."""
    program = "import random, sys; random.seed(1); print(*(random.random() for _ in range(9999))); sys.exit(3)"
    result = world.runner.run([sys.executable, "-c", program])

    assert (result.code, len(result.stdout.split())) == (3, 9999)
    assert list(world.run.iterdir()) == []


def test_the_next_call_deletes_the_folder_of_a_cancelled_one(world: World) -> None:
    """Folders are deleted ten minutes after the command's timeout."""
    old, young = (world.run / f"bootstrap-call.{name}" for name in ("old", "young"))
    for folder, age in ((old, 700), (young, 500)):
        folder.mkdir()
        os.utime(folder, (time.time() - age,) * 2)

    program = "import os, time; here = os.path.dirname(os.readlink('/proc/self/fd/0')); print(os.stat(here).st_mtime - time.time())"
    result = world.runner.run([sys.executable, "-c", program], timeout=3600)

    assert float(result.stdout) > 3500
    assert [one.name for one in world.run.iterdir()] == [young.name]


@pytest.mark.parametrize("template", ["{{.Names}}", "{{{.ID}}} {{{{", "it's {{ssm:token}}"])
def test_a_go_template_is_passed_unchanged(world: World, template: str) -> None:
    """AWS treats `{{.Names}}` as the name of a parameter."""
    result = world.runner.run(["printf", "%s", template])

    assert (result.code, result.stdout) == (0, template)


def test_a_terminal_uses_the_profile_of_the_inventory(monkeypatch: pytest.MonkeyPatch) -> None:
    ran: list[list[str]] = []

    def run(command: list[str], **_: object) -> subprocess.CompletedProcess[str]:
        ran.append(command)
        return subprocess.CompletedProcess(command, 0)

    monkeypatch.setattr(subprocess, "run", run)
    assert open_terminal(SsmRunner(Aws(REGION, "prod"), "i-1", nullcontext), []) == 0
    assert ran[0][-2:] == ["--profile", "prod"]


def test_a_command_that_requires_a_terminal_runs_as_root_in_a_session(monkeypatch: pytest.MonkeyPatch) -> None:
    ran: list[list[str]] = []
    monkeypatch.setattr(subprocess, "run", lambda argv, **_: ran.append(argv) or subprocess.CompletedProcess(argv, 0))

    open_terminal(SsmRunner(Aws(REGION), "i-1", nullcontext), ["sh", "-c", 'echo "a b"'])

    assert ran[0][-4:-1] == ["--document-name", "AWS-StartInteractiveCommand", "--parameters"]
    assert shlex.split(json.loads(ran[0][-1])["command"][0]) == ["sudo", "-n", "-H", "--", "sh", "-c", 'echo "a b"']


@pytest.mark.parametrize("code", [254, 255])
def test_a_refused_session_names_the_new_policy(monkeypatch: pytest.MonkeyPatch, code: int) -> None:
    monkeypatch.setattr(subprocess, "run", lambda argv, **_: subprocess.CompletedProcess(argv, code))
    runner = SsmRunner(Aws(REGION), "i-1", nullcontext)

    with pytest.raises(BootstrapError) as caught:
        open_terminal(runner, ["sh"])

    assert "`bootstrap iam FILE`" in caught.value.fix
    assert open_terminal(runner, []) == code


@pytest.mark.parametrize("given", ["a secret\n", None], ids=["input", "silent pipe"])
def test_the_users_stdin_reaches_the_command(world: World, monkeypatch, capsys, given) -> None:
    monkeypatch.setattr("bootstrap.providers.aws.runner.STDIN_TIMEOUT", 0.01)
    reading, writing = os.pipe()
    with os.fdopen(reading) as stdin, os.fdopen(writing, "w") as pipe:
        if given:
            pipe.write(given)
            pipe.close()
        monkeypatch.setattr(sys, "stdin", stdin)

        assert run_with_stdio(world.runner, ["sh", "-c", "cat; exit 4"], 60.0) == 4

    assert (capsys.readouterr().out, world.versions()) == (given or "", [])
