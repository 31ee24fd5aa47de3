"""Resize the groups of a local cluster. The leader asks this controller for machines, as it would ask a cloud.

It runs among the LAN's services, which are always on. Hosts are started and deleted by jobs of launch.py in a separate
process, whose modules need more memory than all the services together.
"""

from __future__ import annotations

import json
import os
import sys
import threading
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import count, islice
from pathlib import Path
from typing import Any

from bootstrap.lab import records
from bootstrap.lab.metadata import Request, Response, document, plain, refuse
from bootstrap.lab.paths import lock_file
from bootstrap.lab.records import GroupRecord, HostRecord, at_places
from bootstrap.lab.roster import Roster

PATHS = {  # each with its method
    "/bootstrap/v1/groups": "GET",
    "/bootstrap/v1/resize": "POST",
    "/bootstrap/v1/terminate": "POST",
    "/bootstrap/v1/release": "POST",
    "/bootstrap/v1/replace": "POST",
}
RETRY_INTERVAL = 15.0  # seconds until a failed job is tried again


class GroupController:
    """Answers the metadata service's requests for groups.

    Only managers may use it, and only for groups with a `scaling` rule.
    """

    def __init__(self, folder: Path, log: Callable[[str], None]) -> None:
        self._folder = folder.resolve()
        self._log = log
        self._jobs: set[str] = set()  # those that have not succeeded yet
        self._lock = threading.Lock()
        self._due = threading.Event()

    def claims(self, request: Request) -> bool:
        """Return whether the request is meant for this controller."""
        return request.path in PATHS

    def answer(self, request: Request, host: HostRecord, roster: Roster) -> Response:
        """Answer a request from `host` with JSON; 403 without the permission, 409 if the change is not possible."""
        if refused := refuse(request):
            return refused
        if host.role != "manager":
            return plain(403, "only managers may use the groups")
        if request.method != PATHS[request.path]:
            return plain(405, f"use {PATHS[request.path]}")
        try:
            body = json.loads(request.body or b"{}")
            match request.path.rpartition("/")[2]:
                case "groups":
                    sizes = {group.pool: group.size for group in self._groups().values()}
                    return document({"sizes": sizes, "busy": is_locked(lock_file(self._folder))})
                case "resize":
                    return self._resize(str(body["pool"]), int(body["size"]))
                case "terminate":
                    return self._terminate(_named(roster, body["instance"]))
                case "replace":
                    return self._replace(_named(roster, body["instance"]))
                case _:
                    return self._release(_named(roster, body["instance"]))
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            return plain(400, f"the request is not valid: {type(error).__name__}")

    def _groups(self) -> Mapping[str, GroupRecord]:
        """Return the groups that may be resized, by pool."""
        return {group.pool: group for group in records.load_groups(self._folder) if group.is_resizable}

    def _resize(self, pool: str, size: int) -> Response:
        """Start hosts until the group has this size. An outdated request for a smaller size changes nothing."""
        group = self._groups()[pool]
        if size > _limits(group)["max"]:
            return plain(409, f"the group has at most {_limits(group)['max']} machines")
        if size > group.size:
            used_slots = {host.slot for host in records.load_hosts(self._folder) if host.group == group.name}
            used_slots.update(group.slots)
            free = (number for number in count(1) if number not in used_slots)
            new = list(islice(free, size - group.size))
            records.save_group(self._folder, at_places(group, [*group.slots, *new]))
            self._start(f"start:{group.name}:{number}" for number in new)
        return document({"size": max(size, group.size)})

    def _terminate(self, host: HostRecord) -> Response:
        """Remove the host's slot. The host runs until the leader has removed its node and releases it."""
        group = self._groups()[host.pool]
        if is_locked(lock_file(self._folder)):
            return plain(409, "a command is changing the cluster")
        if host.slot in group.slots:
            if group.size <= _limits(group)["min"]:
                return plain(409, f"the group has at least {_limits(group)['min']} machines")
            records.save_host(self._folder, replace(host, taken=True))
            records.save_group(self._folder, at_places(group, {*group.slots} - {host.slot}))
        return document({"instance": host.instance})

    def _release(self, host: HostRecord) -> Response:
        """Delete a host that `_terminate` has taken out of its group."""
        if not host.taken:
            return plain(409, "the machine stays")
        self._start([f"delete:{host.hostname}:{host.instance}"])
        return document({"instance": host.instance})

    def _replace(self, host: HostRecord) -> Response:
        """Mark the host as leaving, so that `up` can complete the replacement too, and queue the job."""
        group = records.load_group(self._folder, host.group)
        if group is None or not group.scaling or host.slot not in group.slots:
            return plain(409, "its group does not replace this machine")
        if is_locked(lock_file(self._folder)):
            return plain(409, "a command is changing the cluster")
        records.save_host(self._folder, replace(host, leaving=True))
        self._start([f"replace:{host.hostname}:{host.instance}:{host.group}:{host.slot}:{host.data}"])
        return document({"instance": host.instance})

    def _start(self, jobs: Iterable[str]) -> None:
        """Queue these jobs for the thread in `serve`."""
        with self._lock:
            self._jobs.update(jobs)
        self._due.set()

    def serve(self) -> None:
        """Run the jobs as they come; never returns."""
        while True:
            self._due.wait()
            self._due.clear()
            with self._lock:
                jobs = sorted(self._jobs)
            if not jobs:
                continue
            has_succeeded = self._run(jobs)
            if has_succeeded:
                with self._lock:
                    self._jobs.difference_update(jobs)
            else:
                self._log(f"groups: failed, will be tried again: {', '.join(jobs)}")
                threading.Timer(RETRY_INTERVAL, self._due.set).start()

    def _run(self, jobs: list[str]) -> bool:
        """Run one process for these jobs, with signals that are not blocked. Return whether all of them succeeded."""
        argv = [sys.executable, "-m", "bootstrap.lab.launch", self._folder.name, *jobs]
        environment = {**os.environ, "BOOTSTRAP_LOCAL_DIR": str(self._folder.parent)}
        try:
            process = os.posix_spawn(sys.executable, argv, environment, setsigmask=())
        except OSError as error:  # for example while this program is being upgraded
            self._log(f"groups: cannot run {sys.executable}: {error.strerror}")
            return False
        _, status = os.waitpid(process, 0)
        return status == 0


def _named(roster: Roster, instance: object) -> HostRecord:
    """Return the host with this instance ID. Raises KeyError if there is none."""
    return {host.instance: host for host in roster.hosts()}[str(instance)]


def _limits(group: GroupRecord) -> Mapping[str, Any]:
    return group.scaling or {}


def is_locked(path: Path) -> bool:
    """Return whether a process has locked the file, without locking it, which could make a command fail."""
    with suppress(OSError):
        inode = str(path.stat().st_ino)
        for line in Path("/proc/locks").read_text().splitlines():
            words = line.split()  # such as `1: FLOCK ADVISORY WRITE PID MAJOR:MINOR:INODE 0 EOF`
            if len(words) > 6 and words[1] == "FLOCK" and words[5].rpartition(":")[2] == inode:
                return True
    return False
