"""The lines of all tasks on this node that the store has not confirmed, up to a limit."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import socket
import threading
from typing import Any

from bootstrap.agent.context import Context
from bootstrap.agent.files import read_file, read_json, replace_file
from bootstrap.agent.log_entry import Batch, Source, format_time

from .backlog import Backlog, Position

_BATCH_BYTES = 4 << 20  # bytes of records after which a batch gets no further container
_LABELS = ("com.docker.stack.namespace", "com.docker.swarm.service.name", "com.docker.swarm.task.name")
Positions = dict[str, Position]  # by container


def find_folder(context: Context) -> str:
    """The buffer's folder. It is in the engine's data directory, because hard links cannot leave a file system."""
    return os.path.join(context.docker_root, "bootstrap-logs")


def mark_start(context: Context) -> str:
    """The time since which this node collects logs. The first call sets it."""
    path = os.path.join(find_folder(context), "since")
    if not read_file(path):
        replace_file(path, format_time(int(context.clock.wall() * 1e6))[:19])
    return read_file(path)


class Buffer:
    """One thread calls `collect`, and another one the other methods. `limit` is in bytes.

    It reads the engine's files and not its API, so it also works while the engine is off.
    """

    def __init__(self, context: Context, limit: int) -> None:
        self._context, self._limit, self._lock = context, limit, threading.Lock()
        self._folder, self._since = find_folder(context), mark_start(context)
        self._containers = os.path.join(context.docker_root, "containers")
        self._others: set[str] = set()  # containers that are not tasks
        self._saved = read_json(os.path.join(self._folder, "state.json"))
        self.lost: dict[str, Any] = dict(self._saved.get("lost") or {})  # {"lines", "at"}, see `count_loss`
        self._backlogs: dict[str, Backlog] = {}
        for name in os.listdir(self._folder):
            if names := read_json(os.path.join(self._folder, name, "source.json")):
                number, offset = self._saved.get("positions", {}).get(name, (0, 0))
                self._backlogs[name] = Backlog(os.path.join(self._folder, name), Source(**names), (number, offset))

    @property
    def waiting(self) -> int:
        """The bytes that are not sent yet."""
        with self._lock:
            return sum(backlog.waiting for backlog in self._backlogs.values())

    def collect(self) -> None:
        present = set(os.listdir(self._containers) if os.path.isdir(self._containers) else ())
        with self._lock:
            self._others &= present
            for name, backlog in self._backlogs.items():
                if not backlog.removed and backlog.follow(self._log_of(name)):
                    self.count_loss(0)
                backlog.removed = name not in present
            for name in present - self._others - self._backlogs.keys():
                self._add(name)

    def _add(self, name: str) -> None:
        if not os.path.exists(self._log_of(name)):  # it has not started yet, or has another driver
            return
        config = read_json(os.path.join(self._containers, name, "config.v2.json"))
        stack, service, task = (((config.get("Config") or {}).get("Labels") or {}).get(label, "") for label in _LABELS)
        if not service:
            self._others.update([name] if config else [])
            return
        names = (self._context.config["cluster"], stack, service, task, socket.gethostname())
        source = Source(*(re.sub(r"[^A-Za-z0-9_.-]", "_", part)[:128] for part in names))
        replace_file(os.path.join(self._folder, name, "source.json"), json.dumps(source._asdict()))
        backlog = self._backlogs[name] = Backlog(os.path.join(self._folder, name), source)
        backlog.follow(self._log_of(name))
        if str(config.get("Created")) < self._since:  # its file can have the lines of years
            backlog.skip_all()

    def _log_of(self, name: str) -> str:
        return f"{self._containers}/{name}/{name}-json.log"

    def take(self, *, multiline: bool) -> tuple[Batch, Positions]:
        """The next messages, and the positions for `confirm`. Small backlogs come first, so a busy task delays no other."""
        batch, positions, size = [], {}, 0
        now = int(self._context.clock.wall() * 1e6)
        with self._lock:
            due = sorted((waiting, name) for name, log in self._backlogs.items() if (waiting := log.waiting))
            for _, name in due:
                backlog = self._backlogs[name]
                entries, end = backlog.read(now, multiline=multiline)
                if entries:
                    batch.append((backlog.source, entries))
                if end != backlog.position:
                    positions[name] = end
                size += end[1] - backlog.position[1]
                if size >= _BATCH_BYTES:
                    break
        return batch, positions

    def confirm(self, positions: Positions) -> None:
        """Release what the store has received."""
        with self._lock:
            for name, position in positions.items():
                self._backlogs[name].advance(position)

    def trim(self) -> None:
        """Drop the oldest lines of the largest backlogs until the rest fits the limit, and half of the free disk space."""
        waiting = self.waiting
        limit = (
            min(self._limit, max(_BATCH_BYTES, (shutil.disk_usage(self._folder).free + waiting) // 2)) if waiting else 0
        )
        while (excess := self.waiting - limit) > 0 and waiting:
            with self._lock:
                self.count_loss(max(self._backlogs.values(), key=lambda log: log.waiting).drop(excess))

    def count_loss(self, lines: int) -> None:
        """Record that lines are lost; 0 if their number is unknown. The count starts again after a day without loss."""
        now = self._context.clock.wall()
        earlier = self.lost["lines"] if self.lost and now - self.lost["at"] < 86400 else 0
        self.lost = {"lines": earlier + lines, "at": now}

    def save(self) -> None:
        """Delete the backlogs that have ended, and save the positions. If these get lost, lines are only sent again."""
        with self._lock:
            for name in [name for name, log in self._backlogs.items() if log.removed and not log.waiting]:
                shutil.rmtree(self._backlogs.pop(name).folder, ignore_errors=True)
            state = {"positions": {name: list(log.position) for name, log in self._backlogs.items()}, "lost": self.lost}
        if state != self._saved:
            with contextlib.suppress(OSError):  # a full disk must not stop the sending
                replace_file(os.path.join(self._folder, "state.json"), json.dumps(state), lasting=False)
                self._saved = state
