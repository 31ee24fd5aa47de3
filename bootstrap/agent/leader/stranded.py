"""Replace waiting tasks that swarm has given up.

After any write to a service, swarm's scheduler forgets those of its tasks for which it finds no node. They then wait for
ever, even if a node has room (moby/moby#53722). With fewer replicas, swarm removes tasks without a node first. So fewer
replicas, and then the former number, replace exactly these.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from bootstrap.agent.context import Context
from bootstrap.agent.errors import log
from bootstrap.agent.health import parse_time
from bootstrap.agent.stacks import record
from bootstrap.agent.stacks.moved import DONE, UNFINISHED, read_move, replicas_of, update_state
from bootstrap.agent.stacks.record import Service
from bootstrap.agent.stacks.tasks import WANTED, Task, state_of
from bootstrap.agent.swarm.nodes import Node

from . import moves

_INTERVAL = 30.0  # seconds between two checks, unless the nodes change
_QUIET_TIME = 10.0  # seconds for which the service must not have changed


def list_nodeless(tasks: Iterable[Task]) -> list[Task]:
    """The tasks without a node that have their slot for themselves."""
    wanted = [task for task in tasks if task.get("DesiredState") in WANTED]
    slots = Counter(task.get("Slot") for task in wanted)
    return [task for task in wanted if not task.get("NodeID") and slots[task.get("Slot")] == 1]


def _is_stranded(task: Task, changed: float, now: float) -> bool:
    """If the next write came before the task was created, swarm has not even given it an error."""
    created = parse_time(task["CreatedAt"])
    is_silent = not task["Status"].get("Err") and now - created >= _QUIET_TIME
    return state_of(task) == "pending" and (created < changed or is_silent)


class Stranded:
    """Runs on the leader, once a round."""

    def __init__(self, context: Context) -> None:
        self._context, self._due, self._nodes = context, 0.0, set[str]()

    def run(self, all_nodes: list[Node]) -> None:
        now, active = (
            self._context.clock.now(),
            {node.id for node in all_nodes if node.availability == "active" and node.state == "ready"},
        )
        if now < self._due and active == self._nodes:
            return
        self._due, self._nodes = now + _INTERVAL, active
        for service in self._context.engine.request("GET", "/services", status="true") or ():
            if (
                replicas_of(service["Spec"])
                and not read_move(service["Spec"])
                and update_state(service) not in UNFINISHED
            ):
                self._check(service)

    def _check(self, service: Service) -> None:
        """Once all tasks run, the smaller number is also removed from the version to which a rollback first returns."""
        context, replicas, now = self._context, replicas_of(service["Spec"]), self._context.clock.wall()
        last, changed = (
            read_move(service.get("PreviousSpec")),
            parse_time(service["UpdatedAt"]) if service.get("UpdatedAt") else 0.0,
        )
        is_short = int((service.get("ServiceStatus") or {}).get("RunningTasks") or 0) < replicas
        has_stepped = last is not None and last.kind == DONE and last.number is not None
        if not (is_short or has_stepped) or now - changed < _QUIET_TIME:
            return
        nodeless = list_nodeless(moves.read_tasks(context.engine, service))
        is_due = any(_is_stranded(task, changed, now) for task in nodeless) if is_short else not nodeless
        if not is_due or record.is_deploying(context, record.stack_of(service)):
            return
        if moves.scale(context, service, replicas, len(nodeless)) and nodeless:
            log(f"swarm has given up the waiting tasks of service {service['Spec']['Name']}, so they are replaced")
