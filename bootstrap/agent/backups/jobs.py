"""Describe jobs of the swarm, run them, and translate their results.

The jobs of a run stay until it has ended. So a new leader repeats its steps, and finds the jobs of those that have begun.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Callable

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import Engine, EngineError, encode
from bootstrap.agent.errors import AgentError, redact_line
from bootstrap.agent.health import parse_time, repository
from bootstrap.agent.logs import containers, messages
from bootstrap.agent.protocol.backups import FILE_VARIABLES, PASSWORD, Snapshot
from bootstrap.agent.protocol.text import printable
from bootstrap.agent.stacks import registries
from bootstrap.agent.stacks.tasks import ENDED, Task, error_of, is_unplaced, list_tasks, state_of
from bootstrap.agent.swarm import nodes

from . import scripts
from .places import Spec, list_mounts
from .stored import Place, Settings

JOB = "bootstrap.backup-job"  # a label of its services and tickets: the ID of the run
EXPIRES = "bootstrap.expires"  # of a job that a command runs by itself: the time after which the leader removes it
LIST_TIMEOUT = 60  # seconds; restic would retry for 15 minutes if the store does not answer
START_TIMEOUT = 600.0  # seconds for a pull, or for the first node of a pool
_PENDING_TIMEOUT = 30.0  # seconds for a job whose node accepts no tasks
_POLL_INTERVAL, _SLOW_POLL_INTERVAL, _SLOW_AFTER = 0.25, 2.0, 120.0  # seconds
_LOG_TRIES = 4
_MAX_REASON_LINES, _MAX_REASON_CHARS = 3, 500
_CACHE = {"Type": "volume", "Source": "bootstrap-backup-cache", "Target": "/cache"}
_IN_MEMORY = {"Name": "local", "Options": {"type": "tmpfs", "device": "tmpfs", "o": "size=1m,mode=0777"}}
PIPES = {
    "Type": "volume",
    "Source": "bootstrap-backup-pipe",
    "Target": scripts.PIPES,
    "VolumeOptions": {"NoCopy": True, "DriverConfig": _IN_MEMORY},
}
_LOGGING = {"Name": "json-file", "Options": {"max-size": "50m", "max-file": "2"}}  # which the engine can read back
_COPIED = ("Image", "Secrets", "Configs", "User", "Groups", "Dir", "Hosts", "DNSConfig")  # from a database to its job
_CODES = {
    10: ("no_repository", "check `backup.to`"),
    scripts.EXIT_LOCKED: ("repository_locked", "wait: the lock of an interrupted restic expires after 30 minutes"),
    12: ("wrong_password", "check `backup.password`, then run `bootstrap up FILE`"),
    scripts.EXIT_NOT_EMPTY: ("not_empty", ""),
}


def describe_restic(
    settings: Settings, script: str, arguments: Sequence[str], variables: Mapping[str, str], mounts: Sequence[Spec]
) -> Spec:
    """The template of a task that has the keys of the repository."""
    files = {name: name if name in (PASSWORD, *FILE_VARIABLES) else f"env.{name}" for name in settings["secrets"]}
    paths = {
        f"{name}_FILE" if name == PASSWORD else name: f"/run/secrets/{name}"
        for name, file in files.items()
        if file == name
    }
    environment = {
        **settings["proxies"], **paths, "RESTIC_REPOSITORY": settings["summary"]["to"], "RESTIC_CACHE_DIR": _CACHE["Target"],
        "CLUSTER": settings["cluster"], "LIST_TIMEOUT": str(LIST_TIMEOUT), "SELECTED": repository.OURS, **variables,
    }  # fmt: skip
    secrets = [
        {"SecretID": key, "SecretName": secret, "File": {"Name": files[name], "UID": "0", "GID": "0", "Mode": 0o400}}
        for name, (key, secret) in settings["secrets"].items()
    ]
    container = {
        "Image": settings["summary"]["image"], "Command": ["sh", "-c", script, "sh", *arguments], "User": "0",
        "Env": [f"{name}={value}" for name, value in environment.items()], "Secrets": secrets, "Mounts": [_CACHE, *mounts],
    }  # fmt: skip
    return {"ContainerSpec": container}


def describe_beside(database: Task, script: str, arguments: Sequence[str], patience: int, *, volumes: bool) -> Spec:
    """The template of a task with the image, login and networks of a database, but not with its names in them."""
    own = database["Spec"]["ContainerSpec"]
    attached = (
        link for link in database.get("NetworksAttachments") or () if not link["Network"]["Spec"].get("Ingress")
    )
    addresses = [address.partition("/")[0] for link in attached for address in link.get("Addresses") or ()]
    added = [f"BOOTSTRAP_HOST={addresses[0] if addresses else '127.0.0.1'}", f"BOOTSTRAP_PATIENCE={patience}"]
    container = {
        **{key: own[key] for key in _COPIED if key in own}, "Command": ["sh", "-c", script, "sh", *arguments],
        "Env": [*(own.get("Env") or ()), *added], "Mounts": [PIPES, *(list_mounts(database["Spec"]) if volumes else ())],
        "StopSignal": "SIGKILL",
    }  # fmt: skip
    return {
        "ContainerSpec": container,
        "Networks": [{"Target": link["Target"]} for link in database["Spec"].get("Networks") or ()],
    }


class Jobs:
    """The jobs of one run. `check` is called before each change and each look, and raises an error to end the run."""

    def __init__(
        self, context: Context, settings: Settings, run: str, check: Callable[[], None], expires: float = 0.0
    ) -> None:
        self._context, self._settings, self._run, self.check = context, settings, run, check
        self._labels = {JOB: run, **({EXPIRES: f"{expires:.0f}"} if expires else {})}

    def run(self, step: str, describe: Callable[[], tuple[str | None, list[Spec]]], timeout: float) -> Task:
        """Run the jobs that `describe` returns with their node, and return the task of the first. Raises AgentError."""
        engine, first = self._context.engine, f"bootstrap-backup-{self._run}-{step}"
        if not any(service["Spec"]["Name"] == first for service in self._list(first)):
            node, templates = describe()
            for number, template in reversed(list(enumerate(templates))):  # if the first one exists, all do
                self._create(
                    f"{first}-{number}" if number else first, node, template if number else self._fence(template)
                )
        services = self._list(first)
        began = parse_time(services[0]["CreatedAt"])
        while True:
            self.check()
            tasks, waited = _find_tasks(engine, services), self._context.clock.wall() - began
            if all(state_of(task) == "complete" for task in tasks):
                return tasks[0]
            if any(self._has_failed(task, waited) for task in tasks) or waited >= timeout:
                self._context.clock.sleep(1)  # the other job of a dump may be about to fail with the real cause
                raise self._explain(_find_tasks(engine, services), waited, timeout)
            self._context.clock.sleep(_POLL_INTERVAL if waited < _SLOW_AFTER else _SLOW_POLL_INTERVAL)

    def list_snapshots(
        self, node: Callable[[], str | None], *, create: bool = False, step: str = "list"
    ) -> list[Snapshot]:
        template = describe_restic(self._settings, scripts.LIST, ["create" * create], {}, [])
        return self.read_snapshots(self.run(step, lambda: (node(), [template]), START_TIMEOUT))

    def read_snapshots(self, task: Task) -> list[Snapshot]:
        """The list with which a job has ended."""
        for _ in range(_LOG_TRIES):
            with suppress(ValueError, LookupError):
                return repository.parse_listing(read_output(self._context.engine, task, "stdout")[-1])
            self._context.clock.sleep(2)
        raise AgentError("cannot read restic's list of snapshots from the job's node", code="job_failed")

    def require_empty(self, step: str, place: Place, fix: str) -> None:
        """Raise AgentError if the volume has files. A missing one is created."""
        mount = {**place["mount"], "Target": "/volume", "ReadOnly": True}
        template = describe_restic({**self._settings, "secrets": {}}, scripts.REQUIRE_EMPTY, ["/volume"], {}, [mount])
        try:
            self.run(step, lambda: (place["node"], [template]), START_TIMEOUT)
        except AgentError as error:
            if error.code != "not_empty":
                raise
            raise AgentError(
                f"the {'folder' if mount['Type'] == 'bind' else 'volume'} {mount['Source']} is not empty",
                fix=fix,
                code=error.code,
            ) from None

    def remove(self) -> None:
        for service in self._context.engine.labelled("services", f"{JOB}={self._run}"):
            self._context.engine.delete("services", service["ID"])

    def _list(self, first: str) -> list[Spec]:
        services = {
            service["Spec"]["Name"]: service
            for service in self._context.engine.labelled("services", f"{JOB}={self._run}")
        }
        return [services[name] for name in (first, f"{first}-1") if name in services]

    def _fence(self, template: Spec) -> Spec:
        """A leader's job needs a ticket: a config that is deleted after the run, before services start again.

        So swarm refuses the job of a former leader that was frozen just after its last check.
        """
        if EXPIRES in self._labels:
            return template
        name = f"bootstrap-backup-{self._run}-{os.urandom(4).hex()}"
        spec = {"Name": name, "Labels": self._labels, "Data": encode(self._run)}
        key = self._context.engine.request("POST", "/configs/create", spec)["ID"]
        ticket = {
            "ConfigID": key,
            "ConfigName": name,
            "File": {"Name": "/ticket", "UID": "0", "GID": "0", "Mode": 0o400},
        }
        return {**template, "ContainerSpec": {**template["ContainerSpec"], "Configs": [ticket]}}

    def _create(self, name: str, node: str | None, template: Spec) -> None:
        task = {
            **template, "ContainerSpec": {**template["ContainerSpec"], "Healthcheck": {"Test": ["NONE"]}}, "LogDriver": _LOGGING,
            "Placement": {"Constraints": [f"node.id=={node}"] if node else []}, "RestartPolicy": {"Condition": "none"},
        }  # fmt: skip
        mode = {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}
        spec = {
            "Name": name,
            "Labels": self._labels,
            "Mode": mode,
            "TaskTemplate": task,
            "EndpointSpec": {"Mode": "dnsrr"},
        }
        login = self._find_login(template["ContainerSpec"]["Image"])
        self.check()
        try:
            self._context.engine.request("POST", "/services/create", spec, login=login)
        except EngineError as error:
            if error.status != 409:
                raise

    def _find_login(self, image: str) -> str:
        """A database's image needs none, since its node has it."""
        registry = registries.registry_of(image)
        if image != self._settings["summary"]["image"]:
            return ""
        if self._settings["login"] or not registries.has_own(self._context, registry):
            return self._settings["login"]
        try:
            return registries.auth_header(self._context, registry)
        except AgentError:  # the image may be public, or on the node
            return ""

    def _has_failed(self, task: Task, waited: float) -> bool:
        if is_unplaced(task):
            return waited >= _PENDING_TIMEOUT and bool(task["Spec"]["Placement"].get("Constraints"))
        if state_of(task) in ENDED:
            return state_of(task) != "complete"
        return bool(task.get("NodeID")) and is_lost(self._context.engine, task["NodeID"])

    def _explain(self, tasks: list[Task], waited: float, timeout: float) -> AgentError:
        """The first task is restic's."""
        engine, failed = self._context.engine, [task for task in tasks if self._has_failed(task, waited)]
        if not failed:
            reason = "; ".join(filter(None, (_read_reason(engine, task) for task in tasks))) or error_of(tasks[0])
            fix = "check the store, or increase `timeout` in the entry of `backup.data`"
            return AgentError(f"it has not ended within {timeout:g} s: {reason}", fix=fix, code="timeout")
        names = read_hostnames(engine)
        reasons = dict.fromkeys(_describe_failure(engine, task, names) for task in reversed(failed))
        code, fix = _CODES.get(_exit_code(tasks[0]), ("job_failed", ""))
        if _exit_code(tasks[-1]) == scripts.EXIT_REFUSED:
            code, fix = "load_refused", ""
        if state_of(tasks[0]) == "rejected":
            fix = "check that the node can pull `backup.image`, and can mount the volume"
        return AgentError("; ".join(reasons), fix=fix, code=code)


def _find_tasks(engine: Engine, services: list[Spec]) -> list[Task]:
    return [_find_task(engine, service["ID"]) for service in services]


def _find_task(engine: Engine, service: str) -> Task:
    """The oldest one; {} before swarm has created it."""
    return min(list_tasks(engine, service), key=lambda task: str(task["CreatedAt"]), default={})


def read_hostnames(engine: Engine) -> dict[str, str]:
    """A node whose join has timed out has none."""
    return {node.id: node.hostname or node.id for node in nodes.read(engine)}


def is_lost(engine: Engine, node_id: str) -> bool:
    """Swarm does not end a replicated job when its node fails or is drained."""
    try:
        node = engine.request("GET", f"/nodes/{node_id}")
    except EngineError as error:
        if error.kind != "not_found":
            raise
        return True
    return bool(node["Status"]["State"] == "down" or node["Spec"]["Availability"] == "drain")


def _exit_code(task: Task) -> int:
    return int(((task.get("Status") or {}).get("ContainerStatus") or {}).get("ExitCode") or 0)


def _describe_failure(engine: Engine, task: Task, hostnames: Mapping[str, str]) -> str:
    if is_unplaced(task):
        node = task["Spec"]["Placement"]["Constraints"][0].partition("==")[2]
        return f"node {hostnames.get(node, node)} accepts no tasks: it is down, paused or drained"
    where = hostnames.get(task.get("NodeID", ""), "its node")
    if state_of(task) not in ("failed", "rejected"):
        return f"{where} has failed, or was drained"
    reason = _read_reason(engine, task)
    if _exit_code(task) == scripts.EXIT_NO_ANSWER:
        return f"{where} gets no usable answer from the store within {LIST_TIMEOUT} s" + f": {reason}" * bool(reason)
    return f"on {where}: {reason or error_of(task)}"


def _read_reason(engine: Engine, task: Task) -> str:
    lines = dict.fromkeys(filter(None, map(describe_line, read_output(engine, task, "stderr", tail=20))))
    return "; ".join(list(lines)[-_MAX_REASON_LINES:])[-_MAX_REASON_CHARS:]


def describe_line(line: str) -> str:
    """A line of a job's errors for people. With `--json`, restic prints its last one as a document."""
    with suppress(ValueError, LookupError, TypeError):
        line = str(json.loads(line)["message"])
    return printable(redact_line(line))[:_MAX_REASON_CHARS]


def read_output(engine: Engine, task: Task, stream: str, tail: int | None = None) -> list[str]:
    """The lines of a task's stdout or stderr; [] if they cannot be read."""
    if not ((task.get("Status") or {}).get("ContainerStatus") or {}).get("ContainerID"):
        return []
    query: dict[str, Any] = {stream: 1, "timestamps": 1, "tail": tail}
    try:
        data = engine.read(f"/tasks/{task['ID']}/logs", **query)
    except EngineError:
        return []
    return [messages.decode(line.parts) for line in containers.parse_output(data)]
