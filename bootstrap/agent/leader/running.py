"""Find the containers that still stop on a node, including those whose tasks swarm has forgotten.

Any write to a service, and any election, deletes the tasks of its removed replicas, even while their containers stop.
Then only their node reports them. Without such a report, only the end of their grace period shows that they are gone.

`waited` is the number of seconds since the node was drained, or since the services were stopped.
"""

from __future__ import annotations

import json
from typing import Callable

from bootstrap.agent import ask
from bootstrap.agent.context import Context
from bootstrap.agent.protocol.constraints import all_hold
from bootstrap.agent.protocol.machine import REPORT_PORT, UNLISTED, Containers
from bootstrap.agent.reports.inbox import INBOX
from bootstrap.agent.stacks.moved import without_move
from bootstrap.agent.stacks.stopped import without_stop
from bootstrap.agent.swarm.services import Service, list_services
from bootstrap.agent.swarm.specs import Spec, template_of
from bootstrap.agent.swarm.tasks import count_running, read_node_tasks

from .tokens import parse_stamp
from .workload import facts_of

_START_TIME = 2.0  # seconds in which a node learns of a stop, and completes the start of a container
_KILL_TIME = 10.0  # seconds beside the grace period: the engine waits 2 s before the signal, and the kill takes time
UNREPORTED = f"its agent is not running or too old, or it cannot reach TCP {REPORT_PORT} of the managers"


def read_received(_: Context, node_id: str) -> Containers:
    """From the reports that this process has received."""
    return INBOX.read_containers(node_id)


def ask_resident(context: Context, node_id: str) -> Containers:
    """The same for a command, since only the resident agent receives reports."""
    answer = ask.fetch(context.agent, ["reported-tasks", node_id, "--json"], context.paths.at(ask.SOCKET))
    return json.loads(answer[1]) if answer and answer[0] == 0 else UNLISTED


def is_current(reported: Containers, waited: float) -> bool:
    """Whether the report is late enough to have the last container that could start."""
    return reported["age_s"] is not None and waited - reported["age_s"] >= _START_TIME


def measure_stop(service: Service, node: Spec) -> float:
    """The seconds after a write in which a forgotten task of this service ends on this node; 0 if it cannot be there.

    The task can be of the version before that write.
    """
    specs = (without_stop(without_move(spec)) for spec in (service.spec, service.previous_spec) if spec)
    possible = (template for template in map(template_of, specs) if all_hold(template.constraints, facts_of(node)))
    return max((template.grace_period / 1e9 + _KILL_TIME for template in possible), default=0.0)


def describe_running(
    context: Context, node_id: str, waited: float, read: Callable[[Context, str], Containers] = ask_resident
) -> str:
    """Why the machine of a drained node must not stop yet, or "". Raises EngineError."""
    engine, tasks = context.engine, read_node_tasks(context.engine, node_id)
    if listed := count_running(tasks):
        return f"{listed} tasks still run"
    reported = read(context, node_id)
    if forgotten := reported["services"].keys() - {task.id for task in tasks}:
        return f"{len(forgotten)} tasks still run"
    if is_current(reported, waited):
        return ""
    name, left = _find_last_stop(context, engine.request("GET", f"/nodes/{node_id}"), waited)
    if left <= 0:
        return ""
    return f"the node has not reported its containers ({UNREPORTED}), so for {left:.0f} s more, one of {name} may still run"


def _find_last_stop(context: Context, node: Spec, waited: float) -> tuple[str, float]:
    """The service whose forgotten task could end last on this node, and in how many seconds."""
    now = context.clock.wall()
    left = {
        service.name: measure_stop(service, node) - max(waited, now - (parse_stamp(service.changed) or now))
        for service in list_services(context.engine)
    }
    return max(left.items(), key=lambda entry: entry[1], default=("", 0.0))
