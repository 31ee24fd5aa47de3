"""Keep the containers outside the swarm through a planned restart of the engine, such as those of `docker run`.

The engine stops them, and starts only those with a restart policy again. The others are noted on the disk, because a
reboot or an interrupted command can come between.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from bootstrap.agent.base.errors import AgentError, Refused, log
from bootstrap.agent.base.files import read_file, read_json, read_mtime, replace_file
from bootstrap.agent.context import Context, machine_lock, membership_lock
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.this_node import read_engine_start
from bootstrap.shared.protocol.names import TASK_LABEL
from bootstrap.shared.protocol.times import parse_time

# Both files have the names of containers, by ID.
_NOTED = "other-containers.json"  # they ran before a planned restart
_LEFT = "stopped-containers.json"  # that restart has happened, and they have not been started since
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
    """Start the containers again after the block, which restarts the engine. Raises like the functions that it calls."""
    note_containers(context)
    try:
        yield
    except AgentError:
        with contextlib.suppress(AgentError):
            start_containers(context)
        raise
    start_containers(context)


def check_containers(context: Context) -> None:
    """Raise Refused if a restart would delete a container."""
    _refuse_rm(_list_running(context))


def note_containers(context: Context) -> None:
    """Add the running containers to those that `start_containers` starts. Raises like `check_containers`."""
    with machine_lock(context, _LOCK):
        running = list(_list_running(context))
        _refuse_rm(running)
        _save(context, _LEFT, list_stopped(context))  # the new notes hide an earlier restart
        _save(context, _NOTED, {**_read(context, _NOTED), **{container.id: container.name for container in running}})


def start_containers(context: Context) -> None:
    """Start the noted containers. Raises AgentError for those that do not start."""
    with machine_lock(context, _LOCK):
        failures = _start_noted(context)
    if failures:
        causes = "; ".join(f"{name}: {why}" for name, why in failures.items())
        what = f"containers outside the swarm do not start since the engine has restarted: {causes}"
        fix = f"correct the cause, run `docker start {' '.join(failures)}` on that machine, and repeat the command"
        raise AgentError(what, fix=fix, code="tasks_lost")


def start_abandoned(context: Context) -> None:
    """Start the noted containers if their command was interrupted after the restart. Raises EngineError.

    Those that fail are reported, and not tried again: on a drained node, each attempt to attach one to an overlay
    network keeps the main loop waiting.
    """
    if not _are_abandoned(context):
        return
    with membership_lock(context), machine_lock(context, _LOCK):
        if _are_abandoned(context):  # a command may have held the locks
            log("starting the containers that an interrupted command has left stopped")
            for name, why in _start_noted(context).items():
                log(f"the container {name} does not start: {why}")


def list_stopped(context: Context) -> dict[str, str]:
    """Return the names of the containers that a planned restart has stopped and that have not run since, by ID."""
    stopped = {}
    for file in (_LEFT, _NOTED) if _has_restarted(context) else (_LEFT,):
        saved_at = read_mtime(_locate(context, file))
        for container, name in _read(context, file).items():
            config = _read_record(context, container, "config.v2.json")
            if config and parse_time(config["State"]["StartedAt"]) < saved_at:
                stopped[container] = name
    return stopped


def _refuse_rm(running: Iterable[_Container]) -> None:
    doomed = [container for container in running if container.has_rm]
    if doomed:
        names = ", ".join(container.name for container in doomed)
        what = f"a restart of the engine would delete these containers, which have `--rm`: {names}"
        pids = " ".join(str(container.pid) for container in doomed)
        fix = (
            "let them end, or save their files with `docker cp` and stop them; if the engine does not respond, copy "
            f"from /proc/PID/root and run `kill -9 {pids}` on that machine; then run the same command again"
        )
        raise Refused(what, fix=fix, code="data_guard")


def _has_restarted(context: Context) -> bool:
    noted_at = read_mtime(_locate(context, _NOTED))
    return 0 < noted_at < read_engine_start(context) < noted_at + _MAX_DELAY


def _are_abandoned(context: Context) -> bool:
    return _has_restarted(context) and read_engine_start(context) < context.clock.wall() - _SETTLE_TIME


def _start_noted(context: Context) -> dict[str, str]:
    """Return the reasons of the containers that do not start, by name. Raises EngineError if the engine is down."""
    noted = {**list_stopped(context), **_read(context, _NOTED)}
    failures = {}
    for container, name in noted.items():
        try:
            context.engine.request("POST", f"/containers/{container}/start")  # answers 304 if it runs
        except EngineError as error:  # noqa: PERF203 - the others must start
            if error.kind == "down":
                raise
            if error.kind != "not_found":
                failures[name] = error.what
    _save(context, _LEFT, {container: name for container, name in noted.items() if name in failures})
    _save(context, _NOTED, {})
    return failures


def _list_running(context: Context) -> Iterator[_Container]:
    """Yield the running containers that are no tasks.

    They are read from the engine's folder, because `roll` also restarts an engine that does not respond. Its files can
    be outdated then, so the control group of the process decides whether a container runs.
    """
    parent = os.path.join(context.docker_root, "containers")
    for container in sorted(os.listdir(parent)) if os.path.isdir(parent) else ():
        raw = _read_record(context, container, "config.v2.json")
        if not raw or TASK_LABEL in (raw["Config"].get("Labels") or {}):
            continue
        pid = raw["State"]["Pid"]
        if container in read_file(context.paths.at(f"/proc/{pid}/cgroup")):
            has_rm = _read_record(context, container, "hostconfig.json").get("AutoRemove", False)
            yield _Container(container, raw["Name"].lstrip("/"), pid, has_rm)


def _read_record(context: Context, container: str, file: str) -> dict[str, Any]:
    """Return one of the engine's files about a container; {} if the container was removed."""
    return read_json(os.path.join(context.docker_root, "containers", container, file))


def _read(context: Context, file: str) -> dict[str, str]:
    return read_json(_locate(context, file))


def _save(context: Context, file: str, names: dict[str, str]) -> None:
    if names:
        replace_file(_locate(context, file), json.dumps(names))
    elif os.path.exists(_locate(context, file)):
        os.remove(_locate(context, file))


def _locate(context: Context, file: str) -> str:
    return os.path.join(context.paths.state, file)
