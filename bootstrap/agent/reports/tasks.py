"""Watch the tasks of this node: what the running ones use, and why the others have ended.

To spare the engine, containers are listed only after a sign of a change, or every two minutes. Usage is read from the
cgroups.
"""

from __future__ import annotations

import math
import os
from itertools import islice
from typing import Any

from bootstrap.agent.base.files import read_file
from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.this_node import read_task_stamp
from bootstrap.shared.protocol.homes import is_database_folder, is_temporary
from bootstrap.shared.protocol.machine import Ending, TaskUsage
from bootstrap.shared.protocol.names import JOB_PREFIXES, SERVICE_LABEL, TASK_LABEL

from .checks import describe_check, read_secret_files
from .copies import ANONYMOUS, has_own_files, is_plain, read_birth, read_creation, will_save
from .left import LeftVolumes
from .unsaved import RedisWatch
from .usage import GROUPS, read_group_bytes, read_group_seconds, read_numbers
from .written import WriteWatch, note_unstarted

_MAX_TASKS = 500  # this limit, the next one and that of a check's output keep a report below its largest size
_MAX_ENDINGS = 40
_RELIST_INTERVAL = 120.0  # seconds until the engine is asked without a sign of a change
_START_TIMEOUT = 60.0  # seconds for which a new container counts as starting; an engine's crash can leave it for good
_SAMPLES_PER_SECOND = 2  # at most this many tasks are measured per second, on average
_MIN_SAMPLE_INTERVAL = 4.0  # seconds
_KILL_TTL = 3600.0  # seconds for which a kill for lack of memory is reported
_DEFAULT_RETRIES = 3  # of a health check
_MAX_ENTRIES = (
    1000  # an anonymous volume with more files and folders is not searched for each report, and counts as filled
)
_MAX_PATH = 80  # characters
_MAX_SERVICES_WITH_VOLUMES = 100  # in `volumes_created` and `volumes_unsaved`


class _Container:
    """A running container of a task, with what was last measured in its control group."""

    def __init__(self, context: Context, raw: dict[str, Any]) -> None:
        self._context = context
        self.service = str(raw["Config"]["Labels"].get(SERVICE_LABEL, ""))
        self._process = context.paths.at(f"/proc/{raw['State']['Pid']}")
        groups = _find_cgroups(context, raw["State"]["Pid"], raw["Id"])
        unified = groups.get("", "")
        self._cpu = groups.get("cpuacct", unified)
        self._memory = groups.get("memory", unified)
        events = "memory.oom_control" if "memory" in groups else "memory.events"
        self._events = f"{self._memory}/{events}"
        self._last = (read_group_seconds(context, self._cpu), context.clock.now())  # (CPU seconds, time of the sample)
        self._kills = 0
        self.usage: TaskUsage | None = None
        self.killed_at = -math.inf
        volumes = (mount for mount in raw.get("Mounts") or () if ANONYMOUS.fullmatch(mount.get("Name") or ""))
        # The folder on the host of each anonymous volume, by its path in the container.
        self.anonymous = {mount["Destination"]: mount["Source"] for mount in volumes}
        self._birth = read_birth(raw) if self.anonymous else None
        self._filled = {path for path in self.anonymous if will_save(raw, path)}  # and those in which files were seen
        self.created = _read_volume_times(context, raw.get("Mounts") or [])
        self.writes = WriteWatch(context, raw)
        self.secret_files = read_secret_files(context, raw)
        self.redis = RedisWatch(context, raw, self._memory)

    def has_ended(self) -> bool:
        return not os.path.exists(self._process)

    def find_filled(self) -> str:
        """Return the container's path of an anonymous volume that has had files, or "".

        Of several paths, it returns the one that matters most.
        """
        for path in self.anonymous.keys() - self._filled:
            if self._birth and has_own_files(self._context.paths.at(self.anonymous[path]), self._birth, _MAX_ENTRIES):
                self._filled.add(path)
        return max(sorted(self._filled), key=_rank, default="")

    def sample(self) -> None:
        """Update `usage`, and `killed_at` if the kernel has killed a process for lack of memory."""
        context = self._context
        seconds_before, sampled_at = self._last
        if context.clock.now() - sampled_at < 1.0 or not self._memory:  # too short for an average, or it has just ended
            return
        seconds = read_group_seconds(context, self._cpu)
        now = context.clock.now()
        self._last = seconds, now
        cpus = round(max(0.0, seconds - seconds_before) / (now - sampled_at), 3)
        memory = read_group_bytes(context, self._memory)
        self.usage = None if memory is None else {"service": self.service, "cpus": cpus, "memory_bytes": memory}
        if (kills := read_numbers(context, self._events).get("oom_kill", 0)) > self._kills:
            self._kills = kills
            self.killed_at = now


def _rank(path: str) -> tuple[bool, bool]:
    """Return a key that is highest for a database's folder, and lowest for temporary files."""
    return is_database_folder(path), not is_temporary(path)


def _read_volume_times(context: Context, mounts: list[dict[str, Any]]) -> dict[str, int]:
    """Return the Unix time at which each named volume was created, by name; 0 if it is unknown or not plain.

    A read-only volume with an unknown time is left out, because it has no data of this container.
    """
    times = {}
    for mount in mounts:
        name = mount.get("Name")
        if not name or ANONYMOUS.fullmatch(name):
            continue
        created = int(read_creation(context.paths.at(mount["Source"]))) if is_plain(context, mount) else 0
        if created or mount.get("RW"):
            times[name] = created
    return times


def _find_cgroups(context: Context, pid: int, container: str) -> dict[str, str]:
    """Return the folders of a container's control group by controller; "" is the key for version 2.

    A container with its own init has subgroups, so the path is cut after the part that has the container's ID.
    """
    groups = {}
    for line in read_file(context.paths.at(f"/proc/{pid}/cgroup")).splitlines():
        _, controllers, path = line.split(":", 2)
        above, found, below = path.partition(container)
        if not found:
            continue
        group = above + container + below.split("/")[0]
        for controller in controllers.split(","):
            groups[controller] = os.path.join(GROUPS, controller, group.lstrip("/"))
    return groups


class TaskWatch:
    """Remembers the containers of tasks, so that each is inspected once while it runs, and once after its end."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._running: dict[str, _Container] = {}  # by task ID, as are the next two
        self._ended: dict[str, Ending | None] = {}  # None if the cause is neither memory nor the health check
        self._created: dict[str, tuple[str, int]] = {}  # containers that have not started: their service and time
        self._last_written: dict[str, dict[str, str]] = {}  # of the ended tasks, as in `volumes_written`
        self._left = LeftVolumes(context)
        self._stamp = 0  # changes when the engine changes a task
        self._listed_stamp = 0  # its value at the last list of containers
        self._list_due = 0.0
        self._sample_due = 0.0
        self._is_listed = False  # whether the last attempt has succeeded

    def has_changed(self) -> bool:
        """Return whether a task has changed since the last call."""
        before = self._stamp
        try:
            self._stamp = read_task_stamp(self._context)
        except OSError:
            return False
        return self._stamp != before

    def update(self) -> None:
        """Measure the running containers, and list the containers again, each if it is due.

        Raises EngineError; the next call then tries again.
        """
        now = self._context.clock.now()
        stamp = self._stamp
        if now >= self._sample_due:
            self._sample_due = now + max(_MIN_SAMPLE_INTERVAL, len(self._running) / _SAMPLES_PER_SECOND)
            for container in self._running.values():
                container.sample()
        if stamp != self._listed_stamp or now >= self._list_due or self._may_have_changed():
            self._is_listed = False
            self._list_containers()
            self._is_listed = True
            self._listed_stamp = stamp
            self._list_due = now + _RELIST_INTERVAL

    def _may_have_changed(self) -> bool:
        """Return whether the list may be outdated although the stamp is the same.

        No task changes when a container with a health check starts, or when that of a deleted task ends.
        """
        return not self._is_listed or bool(self._created) or any(map(_Container.has_ended, self._running.values()))

    def _list_containers(self) -> None:
        running = {}
        ended = {}
        created = {}
        for listed in self._context.engine.labelled("containers/json", TASK_LABEL, all="1"):  # the newest come first
            task = listed["Labels"][TASK_LABEL]
            try:
                if listed["State"] in ("running", "paused"):
                    running[task] = self._running.get(task) or _Container(self._context, self._inspect(listed))
                elif listed["State"] == "exited" and task in self._ended:
                    ended[task] = self._ended[task]
                elif listed["State"] == "exited":
                    raw = self._inspect(listed)
                    ended[task] = self._explain_end(task, raw)
                    written = WriteWatch(self._context, raw).list_written()
                    self._last_written[task] = dict.fromkeys(written, listed["Labels"].get(SERVICE_LABEL, ""))
                elif listed["State"] == "created":
                    if task not in self._created:
                        note_unstarted(self._context, self._inspect(listed))
                    created[task] = listed["Labels"].get(SERVICE_LABEL, ""), listed["Created"]
            except EngineError as error:
                if error.kind != "not_found":
                    raise
        self._running = running
        self._ended = ended
        self._created = created
        self._last_written = {task: written for task, written in self._last_written.items() if task in ended}

    def _explain_end(self, task: str, raw: dict[str, Any]) -> Ending | None:
        """Return the Ending of a container that ran out of memory or failed its health check; None for other causes.

        The engine calls every stopped container with a health check unhealthy, so the failed checks are counted.
        """
        state = raw["State"]
        retries = (raw["Config"].get("Healthcheck") or {}).get("Retries") or _DEFAULT_RETRIES
        if (state.get("Health") or {}).get("FailingStreak", 0) < retries:
            return {"code": "memory", "detail": ""} if state.get("OOMKilled") else None
        container = self._running.get(task)
        files = container.secret_files if container else read_secret_files(self._context, raw)
        return {"code": "unhealthy", "detail": describe_check(raw, files)}

    def _inspect(self, listed: dict[str, Any]) -> Any:
        return self._context.engine.request("GET", f"/containers/{listed['Id']}/json")

    @property
    def running(self) -> dict[str, TaskUsage]:
        """The usage of the running tasks, by ID."""
        measured = [(task, container.usage) for task, container in self._running.items() if container.usage]
        return dict(measured[:_MAX_TASKS])

    @property
    def containers(self) -> dict[str, str] | None:
        """The service of each running or starting container, by task ID; None if the list is unknown or too long."""
        since = self._context.clock.wall() - _START_TIMEOUT
        found = {task: service for task, (service, created) in self._created.items() if created > since}
        found |= {task: container.service for task, container in self._running.items()}
        return found if self._is_listed and len(found) <= _MAX_TASKS else None

    @property
    def endings(self) -> dict[str, Ending]:
        """Why tasks have ended, by ID, the newest first. Only those with a known cause are listed."""
        explained = [(task, ending) for task, ending in self._ended.items() if ending]
        return dict(explained[:_MAX_ENDINGS])

    @property
    def anonymous(self) -> dict[str, str]:
        """By service: the path of an anonymous volume with files."""
        found = []
        for container in self._running.values():
            if not container.service.startswith(JOB_PREFIXES) and (path := container.find_filled()):
                found.append((container.service, path[:_MAX_PATH]))
        return dict(sorted(found, key=lambda entry: _rank(entry[1])))  # the last path of a service wins

    @property
    def unnamed(self) -> list[str]:
        """The running services that have an anonymous volume at a path that is not temporary."""
        found = (own.service for own in self._running.values() if not all(map(is_temporary, own.anonymous)))
        return sorted({service for service in found if not service.startswith(JOB_PREFIXES)})

    @property
    def volumes_left(self) -> list[str]:
        """The written image volumes that no running task mounts."""
        return self._left.list_left({name for container in self._running.values() for name in container.created})

    @property
    def volumes(self) -> dict[str, bool]:
        """By running service: whether any of its containers has an anonymous volume."""
        containers = sorted(self._running.values(), key=lambda container: bool(container.anonymous))
        found = {container.service: bool(container.anonymous) for container in containers}
        return dict(islice(found.items(), _MAX_TASKS))

    @property
    def volumes_created(self) -> dict[str, dict[str, int]]:
        """By service: when each of its named volumes was created."""
        others = (container for container in self._running.values() if not container.service.startswith(JOB_PREFIXES))
        found = {container.service: container.created for container in others if container.created}
        return dict(islice(found.items(), _MAX_SERVICES_WITH_VOLUMES))

    @property
    def volumes_written(self) -> dict[str, str]:
        """By written volume without a home: its service. A task may have written just before it has ended."""
        found: dict[str, str] = {}
        for container in self._running.values():
            found.update(dict.fromkeys(container.writes.list_written(), container.service))
        for written in self._last_written.values():
            found.update({volume: service for volume, service in written.items() if volume not in found})
        return dict(islice(found.items(), _MAX_TASKS))

    @property
    def volumes_unsaved(self) -> dict[str, str]:
        """By the folder to which a running Redis saves, as VOLUME or VOLUME/PATH: its service."""
        found: dict[str, str] = {}
        for container in self._running.values():
            found.update(dict.fromkeys(container.redis.list_unsaved(), container.service))
        return dict(islice(found.items(), _MAX_SERVICES_WITH_VOLUMES))

    @property
    def killed_in(self) -> list[str]:
        """The running services in which the kernel has recently killed a process for lack of memory."""
        since = self._context.clock.now() - _KILL_TTL
        return sorted({container.service for container in self._running.values() if container.killed_at > since})
