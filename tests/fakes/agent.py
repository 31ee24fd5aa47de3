"""The real agent on a fake engine, which answers the command line in this process."""

from __future__ import annotations

import io
import json
from dataclasses import dataclass
from pathlib import Path

from bootstrap.agent.commands import verbs
from bootstrap.agent.context import Context
from bootstrap.agent.errors import AgentError
from bootstrap.remote.agent import AGENT_COMMAND
from bootstrap.remote.runner import Result
from bootstrap.swarm.containers import LIST_COMMAND
from bootstrap.userdata.agent_zip import agent_version
from tests.agent.fakes import Cluster


@dataclass(frozen=True)
class AgentRunner:
    """Runs the verbs of one host's agent."""

    context: Context

    def run(self, argv, *, stdin="", timeout=60.0):
        if argv == LIST_COMMAND:
            return Result(0, "")  # no task has a container
        is_sent = tuple(argv[:3]) != AGENT_COMMAND
        arguments = verbs.parse(list(argv[4 if is_sent else 3 :]))
        arguments.input = io.StringIO(json.loads(stdin)["stdin"] if is_sent else stdin)
        try:
            return Result(0, json.dumps(verbs.run(self.context._replace(agent=agent_version()), arguments)))
        except AgentError as error:
            failure = {"code": error.code, "what": error.what, "where": error.where, "fix": error.fix}
            return Result(1, json.dumps({"error": failure}))


def _ask_new_manager():
    """The answer of `status` from the only manager of a new swarm. It writes no file, and starts no loop."""
    (host,) = Cluster(Path("/nonexistent"), managers=1).hosts.values()
    host.engine.ca_file = None
    body = {"Availability": "active", "DefaultAddrPool": ["10.200.0.0/16"], "SubnetSize": 24, "DataPathPort": 4789}
    host.engine.request("POST", "/swarm/init", {**body, "Spec": {}})
    return AgentRunner(host.context).run([*AGENT_COMMAND, "status"]).stdout


_STATUS = _ask_new_manager()


def real_status():
    """A copy of that answer, in which fakes change the values that they simulate."""
    return json.loads(_STATUS)


def with_values(answer, **values):
    """A fake cannot answer with a key that the agent lacks."""
    assert values.keys() <= answer.keys(), f"the agent does not report {sorted(values.keys() - answer.keys())}"
    return {**answer, **values}
