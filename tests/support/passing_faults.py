"""The README's example on a simulated cloud without hosts, with a network between them that a test controls."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import yaml

from tests.support.pages import ROOT

# `down` loses the request, and `lost` the answer after the call has taken effect.
KINDS = ("down", "error", "throttle", "lost")
COMMAND_TIMEOUT = 900
GCP = {"project": "demo-project", "region": "europe-west3"}
# These calls return what exists, or replace it.
REPEATABLE = {"CreateTags", "CreateOrUpdateTags", "CreateLoadBalancer", "CreateTargetGroup", "CreateListener"}
OF_AWS = re.compile(r"parameters /aws/|keys \? (?!Description=Secrets of the swarm)")
Choose = Callable[[str, str], str | None]  # (the call's name, its parameters) -> one of KINDS, or None for no fault


class Example:
    """`choose` decides the fault of each call of the command line, and `faults` has (name, kind) of each one."""

    def __init__(self, folder: Path, env: dict[str, str]) -> None:
        self.folder = folder
        self.env = {"PATH": os.environ["PATH"], **env, "HOME": str(folder), "PYTHONPATH": str(ROOT)}
        text = re.search(r"<!-- file: prod.yml -->\n```yaml\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[1]
        self.inventory = yaml.safe_load(text)
        self.choose: Choose = lambda _name, _parameters: None
        self.faults: list[tuple[str, str]] = []
        self._lock = threading.Lock()

    def start(self, verb: str, *argv: str) -> subprocess.Popen[str]:
        (self.folder / "prod.yml").write_text(json.dumps(self.inventory))
        command = [sys.executable, "-m", "bootstrap", verb, "prod.yml", *argv]
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen(command, cwd=self.folder, env=self.env, text=True, **streams)

    def run(self, verb: str, *argv: str, choose: Choose = lambda *_: None, code: int = 0) -> str:
        """The output of a command that must end with this exit code."""
        self.choose = choose
        self.faults = []
        with self.start(verb, *argv) as process:
            try:
                output, _ = process.communicate(timeout=COMMAND_TIMEOUT)
            finally:
                process.kill()
                self.choose = lambda *_: None
        assert process.returncode == code, f"{output}\nthe last faults: {self.faults[-12:]}"
        return output

    def hit(self, name: str, parameters: str) -> str | None:
        with self._lock:
            kind = self.choose(name, parameters)
            if kind:
                self.faults.append((name, kind))
            return kind

    def list_contents(self) -> set[str]:
        """What exists in the account."""
        raise NotImplementedError

    def list_duplicates(self) -> list[str]:
        """What was created twice."""
        raise NotImplementedError


class OnAws(Example):
    def __init__(self, folder: Path, region: Any) -> None:
        from tests.simulators.aws.cloud import Fault

        super().__init__(folder, region.env)
        self.region = region

        def hitting(call: Any, host: bool = False) -> list[Fault]:
            kind = self.hit(call.name, repr(call.parameters))
            return [Fault(kind)] if kind else []

        region.cloud.faults.hitting = hitting

    def list_contents(self) -> set[str]:
        """Without AWS's own key for EBS and its parameters for images, which appear when they are first used."""
        from tests.simulators.aws.account import standing

        return {line for line in standing(self.region.client) if not OF_AWS.match(line)}

    def list_duplicates(self) -> list[str]:
        """Also what was deleted again. Calls with the same client token count once."""
        made = Counter[str]()
        tokens = set()
        for call in self.region.calls:
            parameters = dict(call.parameters)
            token = parameters.pop("ClientToken", None)
            is_new = call.operation.startswith(("Create", "Allocate")) and call.operation not in REPEATABLE
            if is_new and not call.error and (token is None or token not in tokens):
                made[f"{call.name} {parameters}"] += 1
                tokens.add(token)
        return [call[:200] for call, times in made.items() if times > 1]


class OnGcp(Example):
    def __init__(self, folder: Path, project: Any) -> None:
        super().__init__(folder, project.env)
        self.gcp = project.gcp
        del self.inventory["aws"]
        self.inventory |= {"provider": "gcp", "gcp": GCP}
        self.inventory["pools"]["web"]["machine"] = "e2-standard-2"
        self._answer = self.gcp.answer
        self.gcp.answer = self._answer_or_fail

    def _answer_or_fail(self, method: str, target: str, headers: dict[str, str], body: bytes) -> Any:
        from tests.simulators.gcp import discovery
        from tests.simulators.gcp.refusals import Refused
        from tests.simulators.gcp.server import AnswerLostError

        if "user-agent" not in headers:  # a machine
            return self._answer(method, target, headers, body)
        name = discovery.find(method, target.partition("?")[0])[0].id
        api = name.partition(".")[0]
        kind = self.hit(name, f"{target} {body!r}")
        refusals = {
            "error": Refused(503, "backendError", "The service is currently unavailable."),
            "throttle": Refused(403 if api == "compute" else 429, "rateLimitExceeded", "Rate Limit Exceeded"),
        }
        if refused := refusals.get(kind):
            return refused.status, {"Content-Type": "application/json"}, json.dumps(refused.body(api)).encode()
        if kind == "down":
            raise AnswerLostError
        answer = self._answer(method, target, headers, body)
        if kind == "lost":
            raise AnswerLostError
        return answer

    def list_contents(self) -> set[str]:
        gcp = self.gcp
        with gcp.lock:
            bindings = gcp.policies.get(f"projects/{gcp.project}").get("bindings") or ()
            resources = [key for key in gcp.resources if "/operations/" not in key]
            return {*resources, *gcp.storage.buckets, *gcp.secrets.secrets, *gcp.accounts.accounts, *map(str, bindings)}

    def list_duplicates(self) -> list[str]:
        """All other resources have unique names."""
        machines = sorted(self.gcp.machines())
        return [*self.gcp.violations, *machines[5:]]


@contextmanager
def example_on(cloud: str, folder: Path) -> Iterator[Example]:
    if cloud == "aws":
        from tests.simulators.aws.hostless import hostless as hostless_aws

        with hostless_aws() as region:
            yield OnAws(folder, region)
        return
    from tests.simulators.gcp import hostless
    from tests.support.ssh_keys import write_login_key

    write_login_key(folder)
    with hostless.hostless(folder) as project:
        example = OnGcp(folder, project)
        is_open = hostless.tunnel
        with patch.object(hostless, "tunnel", lambda *given: not example.hit("tunnel", "") and is_open(*given)):
            yield example
