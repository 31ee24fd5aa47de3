"""The steps of a move, which replaces tasks of one service as an update of this service would.

- To empty nodes, constraints exclude them. Swarm then updates only their tasks, by the service's `update_config`.
- To spread tasks, the replicas change by one and back: first up for `order: start-first`, else first down. Swarm adds a
  task on the node that has the fewest, and removes one from the node that has the most.

All state is in the service's label (stacks/moved.py), and each write names the version that it is based on. So any
manager can take the next step, and the leader completes the moves of commands that have ended.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from datetime import datetime, timezone
from typing import Any, NamedTuple

from bootstrap.agent.checkpoint import reach
from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import Engine, EngineError
from bootstrap.agent.errors import RETRYABLE, explain, log
from bootstrap.agent.protocol.answers import ReplicaChange
from bootstrap.agent.stacks import logins, moved
from bootstrap.agent.stacks.moved import DONE, KEPT, MOVE, SPREAD, UNFINISHED, Move, read_move, update_state
from bootstrap.agent.stacks.record import Service
from bootstrap.agent.stacks.summary import is_looping
from bootstrap.agent.stacks.tasks import ENDED, UPDATING, WANTED, Task, error_of, find_newest_failure, state_of
from bootstrap.agent.swarm import nodes

POLL_INTERVAL = 1.0  # seconds between two steps
# Outcomes of a move that has not done all its work.
FAILED = "failed"
NO_ROOM = "no room"
LATE = "late"
OUTCOMES = {NO_ROOM: "swarm found no room for its tasks", LATE: "its move took too long"}
_MAX_FAILURES = 3  # failed tasks after which a move does not wait for a better moment to end
_FAILING_TIMEOUT = 120.0  # the same in seconds
_LOGIN_TTL = 1200.0  # seconds for which a new login to a cloud's registry is used
_SCHEDULING_TIMEOUT = 10.0  # seconds after which a task without a node counts as one for which there is no room
_CONFLICTS = ("out_of_sequence", "not_found")


class Progress(NamedTuple):
    """The tasks of a service during a move. Those on nodes that are down are left out."""

    running: list[Task]
    starting: list[Task]
    stuck: list[Task]  # swarm finds no node for them
    stopping: list[Task]
    failed: list[Task]  # since the move began


def read_progress(tasks: Iterable[Task], states: Mapping[str, str], after: int, now: float) -> Progress:
    """Sort the tasks of a service. `states` are those of all nodes, by ID; `after`: see Move."""
    progress = Progress([], [], [], [], [])
    electing = "unknown" in states.values()  # a new leader places no task on nodes that have not contacted it
    for task in tasks:
        state, node = state_of(task), task.get("NodeID")
        if state in ("failed", "rejected") and version_of(task) > after:
            progress.failed.append(task)
        if state in ENDED or (node and states.get(node, "down") == "down"):
            continue
        if task.get("DesiredState") not in WANTED:
            progress.stopping.extend([task] if node else [])
        elif state == "running":
            progress.running.append(task)
        else:
            waits = not node and not electing and task["Status"].get("Err") and _age(task, now) >= _SCHEDULING_TIMEOUT
            (progress.stuck if waits else progress.starting).append(task)
    return progress


def version_of(raw: Mapping[str, Any]) -> int:
    return int((raw.get("Version") or {}).get("Index") or 0)


def _age(task: Task, now: float) -> float:
    return now - datetime.fromisoformat(task["CreatedAt"][:19]).replace(tzinfo=timezone.utc).timestamp()


def next_step(service: Service, move: Move, progress: Progress, now: float) -> Move | None:
    """The move after its next write, or None while it has to wait. `now` is in seconds since 1970."""
    state = update_state(service)
    if moved.is_redeployed(service, move):
        # Any write would continue a paused update. One that does not end may be waiting for an excluded node.
        waits = (state.endswith("paused") and move.action != "continue") or (state in UPDATING and now < move.until)
        return None if waits else _end(move._replace(kept=_keep(moved.as_deployed(service))))
    if move.kind == SPREAD and moved.is_overtaken(service):
        return _end(move)
    if move.applied:
        return (
            _continue_spreading(service["Spec"], move, progress, now)
            if move.kind == SPREAD
            else _continue_update(move, progress, state, now)
        )
    if state in UNFINISHED:
        return _end_early(move, progress, state, now)
    if now < move.began + POLL_INTERVAL:  # swarm has not looked at the first write yet
        return None
    return _end(move) if move.kind == SPREAD and state else move._replace(applied=True)  # else its tasks are elsewhere


def _continue_update(move: Move, progress: Progress, state: str, now: float) -> Move | None:
    if any(task["NodeID"] in move.nodes for task in progress.running) or progress.starting or progress.stuck:
        return _end_early(move, progress, state, now)
    stopping = any(task["NodeID"] in move.nodes for task in progress.stopping)
    return None if stopping and now < move.until else _end(move)


def _end_early(move: Move, progress: Progress, state: str, now: float) -> Move | None:
    """The end of a move whose update cannot succeed; None while it can."""
    failed = state == "paused" or (state == "completed" and progress.failed)  # the latter with `max_failure_ratio`
    # After the next write, swarm keeps either of two tasks in a slot, even if only the other one runs.
    slots = {task.get("Slot") for task in progress.running}
    beside = any(
        task.get("Slot") in slots and task.get("NodeID") and task["DesiredState"] == "running"
        for task in progress.starting
    )
    if failed and (not beside or len(progress.failed) >= _MAX_FAILURES or now >= move.until):
        return _end(move, FAILED, _describe_failure(progress) or "it ended soon after its start")
    if now >= move.until:
        return _end(move, LATE)
    return _end(move, NO_ROOM) if progress.stuck and not progress.starting else None


def _describe_failure(progress: Progress) -> str:
    return error_of(find_newest_failure(progress.failed))


def _continue_spreading(spec: moved.Spec, move: Move, progress: Progress, now: float) -> Move | None:
    if move.extra < 0:
        stopped = len(progress.running) + len(progress.starting) + len(progress.stopping) < move.replicas
        return move._replace(extra=0) if stopped or now >= move.until else None
    error = _describe_failure(progress)
    if len(progress.running) >= move.replicas + move.extra:
        return _end(move, FAILED if error else "", error)
    if (
        progress.stuck
        or now >= move.until
        or (len(progress.failed) >= _MAX_FAILURES and now >= move.began + _FAILING_TIMEOUT)
    ):
        return _end(move, FAILED if error else NO_ROOM if progress.stuck else LATE, error)
    # With fewer replicas, swarm would keep a task that fails on an empty node, and stop one that runs.
    used = {task["NodeID"] for task in progress.running}
    unfit = {task["NodeID"] for task in progress.failed if task.get("NodeID")} - used - {*move.nodes}
    excludes = unfit and logins.may_update_tasks(spec, len(progress.running))
    return move._replace(nodes=(*move.nodes, *sorted(unfit))) if excludes else None


def _end(move: Move, outcome: str = "", error: str = "") -> Move:
    """The last step but one, so that the version to which `docker service rollback` returns moves nothing."""
    return Move(DONE, move.kept, working=move.working, login=move.login, outcome=outcome, error=error, step=move.step)


def _keep(service: Service) -> dict[str, Any]:
    """Swarm sets the state of an update that has not ended again by itself."""
    kept = {key: service[key] for key in KEPT if service.get(key)}
    return {
        key: value for key, value in kept.items() if key != "UpdateStatus" or update_state(service) not in UNFINISHED
    }


def begin(context: Context, service: Service, move: Move, *, pulls: bool) -> bool:
    """Begin a move of which `kind`, `until`, and `nodes` or `extra` are set. False if the service has changed meanwhile.

    The first write only sets the label, and if a node `pulls` the image, a login in place of one that may have expired.
    Either can make swarm update tasks, which must not happen while the move has stopped another one.
    """
    spec, tasks, now = service["Spec"], read_tasks(context.engine, service), context.clock.wall()
    last, working = read_move(service.get("PreviousSpec")), is_working(service, tasks, move.nodes, now)
    renewed = last.login if last else 0.0
    renews = pulls and now >= renewed + _LOGIN_TTL and _may_renew(spec, _list_running(tasks), move)
    login = _find_login(context, service) if renews else ""
    action = (spec.get("UpdateConfig") or {}).get("FailureAction", "")
    complete = move._replace(
        kept=_keep(moved.as_deployed(service)), began=now, until=move.until if working else min(move.until, now + _FAILING_TIMEOUT),
        replicas=moved.replicas_of(spec), placed="Placement" in spec["TaskTemplate"], working=working,
        action=action if action != "pause" else "",
        after=max(map(version_of, tasks), default=0), login=now if login else renewed,
    )  # fmt: skip
    reach("move.begin")
    begun = _write(context.engine, service, complete, login)
    reach("move.begun")
    return begun


def scale(
    context: Context, service: Service, replicas: int, nodeless: int, change: ReplicaChange | None = None
) -> bool:
    """Set the replicas for good. False if the service has changed meanwhile.

    It is written as the end of a move, which keeps the previous version and the results of the last update and move.
    The first write removes the `nodeless` tasks, and only the last one adds tasks: see stranded.py.
    """
    last = read_move(service["Spec"]) or read_move(service.get("PreviousSpec")) or Move(DONE, {})
    deployed = moved.as_deployed(service)
    # `nodeless` can include tasks that were added after the service was read.
    first = min(replicas, max(0, moved.replicas_of(service["Spec"]) - nodeless))
    kept = {**_keep(deployed), **({moved.SCALED: change} if change else {})}
    move = Move(
        DONE, kept, extra=first - replicas, applied=True, replicas=replicas, template=moved.hash_template(deployed["Spec"]),
        login=last.login, outcome=last.outcome, error=last.error, working=last.working, step=last.step + 1,
    )  # fmt: skip
    if not _update(context.engine, service, moved.with_move(moved.with_replicas(deployed["Spec"], replicas), move)):
        return False
    context.clock.sleep(POLL_INTERVAL if nodeless else 0)
    with suppress(EngineError):  # then the leader takes the last step later
        written = context.engine.request("GET", f"/services/{service['ID']}")
        if (own := read_move(written["Spec"])) and own.kind == DONE:
            _finish(context, written, own)
    return True


def _list_running(tasks: list[Task]) -> list[Task]:
    return [task for task in tasks if state_of(task) == "running" and task.get("DesiredState") in WANTED]


def is_working(service: Service, tasks: list[Task], node_ids: Collection[str], now: float) -> bool:
    """Whether the service has something to lose: all its tasks run, or one on these nodes has run for a while.

    A service whose last move has failed counts as it did before that move.
    """
    running = _list_running(tasks)
    complete = len(running) >= moved.replicas_of(service["Spec"]) and not is_looping(tasks, now)
    proven = (task for task in running if _age(task, now) >= _FAILING_TIMEOUT or read_last_failure(service))
    return complete or any(task["NodeID"] in node_ids for task in proven)


def read_last_failure(service: Service) -> str:
    """The error of a task if the service's last change was a move that failed although the service worked, else ""."""
    last = read_move(service.get("PreviousSpec"))
    return last.error if last and last.outcome == FAILED and last.working else ""


def _may_renew(spec: moved.Spec, running: list[Task], move: Move) -> bool:
    """With a new login, swarm also updates the tasks that stay, if the move or an earlier one changes their placement."""
    placement = spec["TaskTemplate"].get("Placement")
    staying = (task for task in running if task["NodeID"] not in move.nodes)
    updated = any(move.nodes or task["Spec"].get("Placement") != placement for task in staying)
    return not updated or logins.may_update_tasks(spec, len(running))


def _find_login(context: Context, service: Service) -> str:
    with suppress(*RETRYABLE):  # the present login may still be valid
        if context.metadata.registries:
            return logins.find_login(context, service, logins.deployed_logins(context.engine))
    return ""


def advance(context: Context) -> dict[str, Move]:
    """Take the next step of each move. Returns the moves that have not ended, by service ID."""
    services = [service for service in context.engine.labelled("services", MOVE) if read_move(service["Spec"])]
    if not services:
        return {}
    states = {node.id: node.state for node in nodes.read(context.engine)}
    for service in services:
        _try_to_advance(context, service, states)
    return list_moves(context.engine)


def _try_to_advance(context: Context, service: Service, states: Mapping[str, str]) -> None:
    """If swarm refuses the change of one service, the other moves continue."""
    try:
        _advance(context, service, states)
    except EngineError as error:
        if error.kind not in ("unknown", "not_found"):
            raise
        log(f"the move of service {service['Spec']['Name']} cannot continue: {explain(error)}")


def list_moves(engine: Engine) -> dict[str, Move]:
    return {raw["ID"]: move for raw in engine.labelled("services", MOVE) if (move := read_move(raw["Spec"]))}


def read_tasks(engine: Engine, service: Service) -> list[Task]:
    """All tasks of a service. Raises EngineError, since a missing answer must not look like an empty node."""
    return list(engine.request("GET", "/tasks", filters=json.dumps({"service": [service["ID"]]})) or ())


def _advance(context: Context, service: Service, states: Mapping[str, str]) -> None:
    engine, move, now = context.engine, read_move(service["Spec"]), context.clock.wall()
    if move is None or _roll_back(context, service, move):
        return
    if move.kind == DONE:
        _finish(context, service, move)
        return
    step = next_step(service, move, read_progress(read_tasks(engine, service), states, move.after, now), now)
    if step and _write(engine, service, step):
        reach("move.stepped")
        _record_end(context, service, move, step)
        _advance(context, engine.request("GET", f"/services/{service['ID']}"), states)


def _record_end(context: Context, service: Service, move: Move, step: Move) -> None:
    what, replicas = f"move {service['Spec']['Name']}", moved.replicas_of(moved.as_deployed(service)["Spec"])
    if step.outcome:
        context.record(what, outcome="failed", detail=step.error or OUTCOMES[step.outcome])
    elif step.kind == DONE and replicas == move.number:
        context.record(what, detail=f"the service keeps {replicas} replicas: another program has written this number")


def _finish(context: Context, service: Service, move: Move) -> None:
    """Remove the label."""
    if moved.is_overtaken(service) and update_state(service) in UNFINISHED:
        return
    if moved.is_redeployed(service, move) and not moved.is_rolled_into(service):
        _write(context.engine, service, move._replace(kept=_keep(moved.as_deployed(service)), extra=0))
        return
    reach("move.end")
    # A write that keeps the temporary number looks like a person's choice of it. In doubt, the service keeps its tasks.
    _update(context.engine, service, moved.without_move(service["Spec"]))
    reach("move.ended")


def _roll_back(context: Context, service: Service, move: Move) -> bool:
    """Make a rollback that the move has prevented. Returns whether there is one."""
    state, what = update_state(service), f"roll back {service['Spec']['Name']}"
    if state == "paused" and move.action == "rollback" and moved.is_redeployed(service, move):
        if _update(context.engine, service, service["Spec"], rollback="previous"):
            context.record(what, detail="its update has failed during a move of its tasks")
        return True
    previous = moved.find_previous(move, moved.replicas_of(moved.without_move(service["Spec"])))
    if state != "rollback_completed" or not moved.is_rolled_into(service) or not previous:
        return False
    try:
        if _update(context.engine, service, previous):
            context.record(what, detail="`docker service rollback` had only returned to a move of its tasks")
    except EngineError as error:
        if not 400 <= error.status < 500:
            raise
        context.record(what, outcome="failed", detail=explain(error))  # one of its configs may be gone
        return False
    return True


def _write(engine: Engine, service: Service, move: Move, login: str = "") -> bool:
    spec = moved.as_deployed(service)["Spec"]
    step = move._replace(step=move.step + 1, template=moved.hash_template(spec))
    return _update(engine, service, moved.with_move(spec, step), login)


def _update(engine: Engine, service: Service, spec: moved.Spec, login: str = "", **query: str) -> bool:
    """False if the service has changed since it was read. Without `login`, the engine keeps the present one."""
    try:
        engine.request(
            "POST", f"/services/{service['ID']}/update", spec, login=login, version=version_of(service), **query
        )
    except EngineError as error:
        if error.kind not in _CONFLICTS:
            raise
        return False
    return True
