"""Create, check and remove the jobs of backups, of migrations and of `bootstrap run`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import Engine, EngineError
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.services import Service
from bootstrap.agent.swarm.specs import Spec
from bootstrap.agent.swarm.tasks import Task, list_tasks, read_node_tasks
from bootstrap.shared.protocol.jobs import JobState
from bootstrap.shared.protocol.times import parse_time

from .task_failures import error_of

EXPIRES = "bootstrap.expires"  # a label with the time after which the leader removes a job
START_TIMEOUT = 600.0  # seconds for a pull, or for the first node of a pool
_PENDING_TIMEOUT = 30.0  # seconds for a job whose node accepts no tasks
_END_TIMEOUT = 15.0  # seconds; the engine kills a container after ten
_NOT_STARTED = (126, 127, 128)  # exit codes with which the engine reports that it could not start the command
_PIN = "node.id=="
_LOG_OPTIONS = {"max-size": "50m", "max-file": "3"}
KEPT_LOG_BYTES = 100_000_000  # so a log that has lost its beginning has at least two full files
# With `MaxAttempts`, swarm keeps the ended task whatever its task history limit is. If it deleted that task, it would
# start another one in the empty slot.
_ONCE = {"Condition": "none", "MaxAttempts": 1}


def pin_to(node: str | None) -> list[str]:
    """Return the constraints for the node with this ID; none for None."""
    return [f"{_PIN}{node}"] if node else []


def create_job(
    engine: Engine,
    name: str,
    labels: Mapping[str, str],
    template: Spec,
    constraints: Sequence[str],
    *,
    login: str,
    log_driver: str = "json-file",
) -> None:
    """Create a job from a task template. Does nothing if a service has that name.

    `login` is the header with the job's registry login, or "". The engine must be able to read back what `log_driver`
    writes.

    The job has one replica that is never restarted. The mode `replicated-job` would run it several times once a manager
    has become the leader for the second time (moby/moby#53632).
    """
    task = {
        **template,
        "ContainerSpec": {**template["ContainerSpec"], "Healthcheck": {"Test": ["NONE"]}},
        "LogDriver": {"Name": log_driver, "Options": _LOG_OPTIONS},
        "Placement": {"Constraints": list(constraints)},
        "RestartPolicy": _ONCE,
    }
    spec = {
        "Name": name,
        "Labels": labels,
        "Mode": {"Replicated": {"Replicas": 1}},
        "TaskTemplate": task,
        "EndpointSpec": {"Mode": "dnsrr"},
    }
    try:
        engine.request("POST", "/services/create", spec, login=login)
    except EngineError as error:
        if error.status != 409:
            raise


def find_task(engine: Engine, job: str) -> Task:
    """Return the job's oldest task; an empty Task before swarm has created it."""
    return min(list_tasks(engine, job), key=lambda task: task.created, default=Task())


def has_failed(engine: Engine, task: Task, waited: float) -> bool:
    """Return whether a job's task has failed, has lost its node, or waits in vain for the node to which it is pinned.

    `waited` are the seconds since its job was created.
    """
    if task.is_unplaced:
        return waited >= _PENDING_TIMEOUT and any(rule.startswith(_PIN) for rule in task.template.constraints)
    if task.has_ended:
        return task.state != "complete"
    return bool(task.node_id) and is_lost(engine, task.node_id)


def describe_state(context: Context, job: Service) -> JobState:
    """Return the state of a job as {"ended", "code", "error", "node"}.

    `code` is the exit code, or None if the command has not exited. `error` says why the job could not start or was
    lost, and is "" otherwise. `node` is the hostname, or "" without a node.
    """
    engine = context.engine
    waited = context.clock.wall() - parse_time(job.created)
    task = find_task(engine, job.id)
    state = task.state
    error = ""
    has_exited = state == "complete" or (state == "failed" and task.exit_code > 0)
    if task.exit_code in _NOT_STARTED or (not has_exited and has_failed(engine, task, waited)):
        error = error_of(task) or "its node has failed, or was drained"
    elif state in ("", "new", "pending") and waited >= START_TIMEOUT:
        error = error_of(task) or f"it has not got a node within {START_TIMEOUT:g} s"
    node = next((node.hostname for node in nodes.read(engine) if node.id == task.node_id), "")
    return {
        "ended": has_exited or bool(error),
        "code": task.exit_code if has_exited else None,
        "error": error,
        "node": node,
    }


def is_lost(engine: Engine, node_id: str) -> bool:
    """Return whether a node is down, drained or removed.

    The state of a task does not show this, because it stays the same after its node has failed.
    """
    try:
        node = engine.request("GET", f"/nodes/{node_id}")
    except EngineError as error:
        if error.kind != "not_found":
            raise
        return True
    return bool(node["Status"]["State"] == "down" or node["Spec"]["Availability"] == "drain")


def remove_jobs(context: Context, jobs: list[str]) -> None:
    """Remove the jobs with these IDs.

    Wait for their containers too, because they could still write to the data of a starting service.
    """
    engine = context.engine
    end = context.clock.now() + _END_TIMEOUT
    running = []
    for job in jobs:
        running += [task for task in list_tasks(engine, job) if task.node_id and not task.has_ended]
    for job in jobs:
        engine.delete("services", job)
    for task in running:
        while context.clock.now() < end and _is_running(engine, task) and not is_lost(engine, task.node_id):
            context.clock.sleep(0.5)


def _is_running(engine: Engine, task: Task) -> bool:
    """Return whether a task has not ended. Swarm lists the task of a removed service until its node has stopped it."""
    return any(other.id == task.id and not other.has_ended for other in read_node_tasks(engine, task.node_id))
