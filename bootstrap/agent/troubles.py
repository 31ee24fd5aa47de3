"""What a manager remembers about the problems that it has seen: for how long they have lasted, and how often they returned.

The swarm does not know this. It keeps five tasks of each replica, and only the time of a node's last change.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping
from typing import NamedTuple

from .protocol.report import Trouble

_MAX_GAP = 150.0  # seconds without a sample, after which it is unknown whether a problem has continued


class _Entry(NamedTuple):
    """The times are seconds of the monotonic clock."""

    since: float
    seen: float
    memory: float
    returns: int = 0
    is_present: bool = True


class Troubles:
    """The problems by their subject, as `Problem.key` names it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sources: dict[str, dict[str, _Entry]] = {}
        self.pinned: dict[str, tuple[object, str]] = {}  # by node ID: its state, and the time of its last real change

    def note(self, source: str, present: Mapping[str, float], now: float) -> None:
        """Add a sample. Each subject has the seconds within which it counts as the same problem if it returns."""
        with self._lock:
            known = {key: entry for key, entry in self._sources.get(source, {}).items() if _lasts(entry, now)}
            absent = {key: entry._replace(is_present=False) for key, entry in known.items() if key not in present}
            seen = {key: _renew(known.get(key), memory, now) for key, memory in present.items()}
            self._sources[source] = {key: entry for key, entry in {**absent, **seen}.items() if _lasts(entry, now)}

    def forget(self, subject: str) -> None:
        with self._lock:
            for source in self._sources.values():
                source.pop(subject, None)

    def describe(self, now: float) -> dict[str, Trouble]:
        with self._lock:
            entries = [pair for source in self._sources.values() for pair in source.items() if _lasts(pair[1], now)]
        return {
            key: {"lasted_s": round(entry.seen - entry.since), "count": entry.returns + 1} for key, entry in entries
        }


def _renew(entry: _Entry | None, memory: float, now: float) -> _Entry:
    if entry is None:
        return _Entry(now, now, memory)
    return _Entry(entry.since, now, memory, entry.returns + (not entry.is_present))


def _lasts(entry: _Entry, now: float) -> bool:
    return now - entry.seen < (max(entry.memory, _MAX_GAP) if entry.is_present else entry.memory)


TROUBLES = Troubles()  # only that of a manager's resident agent is filled
