"""Keep the containers outside the swarm through a planned restart of the engine, such as those of `docker run`.

The engine stops them, and starts only those with a restart policy again. The others are noted on the disk, because a
reboot or an interrupted command can come between.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Iterator

from bootstrap.agent.base.errors import AgentError, Refused
from bootstrap.agent.base.files import read_json, replace_file
from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import EngineError
from bootstrap.shared.protocol.names import TASK_LABEL

_NOTES = "other-containers.json"  # their names, by ID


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
    if running := _list_restartable(context):
        replace_file(_locate_notes(context), json.dumps({**read_json(_locate_notes(context)), **running}))


def start_containers(context: Context) -> None:
    """Start the noted containers, and forget them. Raises AgentError for those that do not start."""
    noted = read_json(_locate_notes(context))
    if not noted:
        return
    failures = {}
    for container, name in noted.items():
        try:
            context.engine.request("POST", f"/containers/{container}/start")  # answers 304 if it runs
        except EngineError as error:  # noqa: PERF203 - the others must start
            if error.kind == "down":
                raise
            if error.kind != "not_found":
                failures[name] = error.what
    os.remove(_locate_notes(context))
    if failures:
        causes = "; ".join(f"{name}: {why}" for name, why in failures.items())
        what = f"containers outside the swarm do not start since the engine has restarted: {causes}"
        fix = f"correct the cause, run `docker start {' '.join(failures)}` on that machine, and repeat the command"
        raise AgentError(what, fix=fix, code="tasks_lost")


def check_containers(context: Context) -> None:
    """Raise Refused if a restart would delete a container."""
    _list_restartable(context)


def _list_restartable(context: Context) -> dict[str, str]:
    """Return the names of the running containers that are no tasks, by ID. Raises Refused if one has `--rm`."""
    names = {}
    doomed = []
    for container in _list_running(context):
        try:
            raw = context.engine.request("GET", f"/containers/{container}/json")
        except EngineError as error:
            if error.kind != "not_found":
                raise
            continue
        names[container] = raw["Name"].lstrip("/")
        if raw["HostConfig"]["AutoRemove"]:
            doomed.append(names[container])
    if doomed:
        what = f"a restart of the engine would delete these containers, which have `--rm`: {', '.join(doomed)}"
        fix = "let them end, or save their files with `docker cp` and stop them; then run the same command again"
        raise Refused(what, fix=fix, code="data_guard")
    return names


def _list_running(context: Context) -> list[str]:
    try:
        listed = context.engine.request("GET", "/containers/json") or ()
    except EngineError as error:
        if error.kind != "down":  # `roll` also repairs an engine that does not work
            raise
        return []
    return [raw["Id"] for raw in listed if TASK_LABEL not in (raw.get("Labels") or {})]


def _locate_notes(context: Context) -> str:
    return os.path.join(context.paths.state, _NOTES)
