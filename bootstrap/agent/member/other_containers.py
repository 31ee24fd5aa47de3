"""Keep the containers outside the swarm through a planned restart of the engine, such as those of `docker run`.

The engine stops them, and starts only those with a restart policy again. The others are noted on the disk, because a
reboot or an interrupted command can come between.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Iterator
from typing import NamedTuple

from bootstrap.agent.base.errors import AgentError, Refused, log
from bootstrap.agent.base.files import read_file, read_json, read_mtime, replace_file
from bootstrap.agent.context import Context, machine_lock, membership_lock
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.this_node import read_engine_start
from bootstrap.shared.protocol.names import TASK_LABEL

_NOTES = "other-containers.json"  # their names, by ID
_LOCK = "containers"
_SETTLE_TIME = 60.0  # seconds after the engine's start in which the command may restart it again, as packages do
_MAX_DELAY = 3600.0  # seconds after the notes; a later start of the engine is not the planned one


class _Container(NamedTuple):
    id: str
    name: str
    pid: int
    has_rm: bool


@contextlib.contextmanager
def keeping_containers(context: Context) -> Iterator[None]:
    """Start the containers again after the block, which restarts the engine. Raises like the next two functions."""
    note_containers(context)
    try:
        yield
    except AgentError:
        with contextlib.suppress(AgentError):
            start_containers(context)
        raise
    start_containers(context)


def note_containers(context: Context) -> None:
    """Add the running containers to those that `start_containers` starts. Raises like `check_containers`."""
    check_containers(context)
    with machine_lock(context, _LOCK):
        running = {container.id: container.name for container in _list_running(context)}
        _save_notes(context, {**read_json(_locate_notes(context)), **running})


def start_containers(context: Context) -> None:
    """Start the noted containers, and forget them. Raises AgentError for those that do not start."""
    with machine_lock(context, _LOCK):
        noted = read_json(_locate_notes(context))
        failures = {noted[container]: why for container, why in _start(context, noted).items()}
        _save_notes(context, {})
    if failures:
        causes = "; ".join(f"{name}: {why}" for name, why in failures.items())
        what = f"containers outside the swarm do not start since the engine has restarted: {causes}"
        fix = f"correct the cause, run `docker start {' '.join(failures)}` on that machine, and repeat the command"
        raise AgentError(what, fix=fix, code="tasks_lost")


def start_abandoned(context: Context) -> None:
    """Start the noted containers if their command was interrupted after the restart. Raises EngineError.

    Those that fail stay noted for the next command, and are not tried again before it: a node that is still drained
    cannot attach them to overlay networks.
    """
    if not _are_abandoned(context):
        return
    with membership_lock(context), machine_lock(context, _LOCK):
        if _are_abandoned(context):  # a command may have held the locks
            noted = read_json(_locate_notes(context))
            log(f"starting the containers that an interrupted command has left stopped: {', '.join(noted.values())}")
            failures = _start(context, noted)
            for container, why in failures.items():
                log(f"the container {noted[container]} does not start: {why}")
            _save_notes(context, {container: noted[container] for container in failures})


def check_containers(context: Context) -> None:
    """Raise Refused if a restart would delete a container."""
    doomed = [container for container in _list_running(context) if container.has_rm]
    if doomed:
        names = ", ".join(container.name for container in doomed)
        what = f"a restart of the engine would delete these containers, which have `--rm`: {names}"
        pids = " ".join(str(container.pid) for container in doomed)
        fix = (
            "let them end, or save their files with `docker cp` and stop them; if the engine does not respond, copy "
            f"from /proc/PID/root and run `kill -9 {pids}` on that machine; then run the same command again"
        )
        raise Refused(what, fix=fix, code="data_guard")


def _are_abandoned(context: Context) -> bool:
    noted_at = read_mtime(_locate_notes(context))
    started_at = read_engine_start(context)
    return 0 < noted_at < started_at < min(noted_at + _MAX_DELAY, context.clock.wall() - _SETTLE_TIME)


def _start(context: Context, noted: dict[str, str]) -> dict[str, str]:
    """Start these containers, and return the reasons of those that fail, by ID. Raises EngineError if it is down."""
    failures = {}
    for container in noted:
        try:
            context.engine.request("POST", f"/containers/{container}/start")  # answers 304 if it runs
        except EngineError as error:  # noqa: PERF203 - the others must start
            if error.kind == "down":
                raise
            if error.kind != "not_found":
                failures[container] = error.what
    return failures


def _list_running(context: Context) -> Iterator[_Container]:
    """Yield the running containers that are no tasks.

    They are read from the engine's folder, because `roll` also restarts an engine that does not respond. Its files can
    be outdated then, so the control group of the process decides whether a container runs.
    """
    parent = os.path.join(context.docker_root, "containers")
    for container in sorted(os.listdir(parent)) if os.path.isdir(parent) else ():
        raw = read_json(os.path.join(parent, container, "config.v2.json"))
        if not raw or TASK_LABEL in (raw["Config"].get("Labels") or {}):
            continue
        pid = raw["State"]["Pid"]
        if container in read_file(context.paths.at(f"/proc/{pid}/cgroup")):
            has_rm = read_json(os.path.join(parent, container, "hostconfig.json")).get("AutoRemove", False)
            yield _Container(container, raw["Name"].lstrip("/"), pid, has_rm)


def _save_notes(context: Context, names: dict[str, str]) -> None:
    if names:
        replace_file(_locate_notes(context), json.dumps(names))
    elif os.path.exists(_locate_notes(context)):
        os.remove(_locate_notes(context))


def _locate_notes(context: Context) -> str:
    return os.path.join(context.paths.state, _NOTES)
