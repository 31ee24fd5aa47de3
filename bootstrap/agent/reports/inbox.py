"""The last report of each node, on a manager. A node can send anything, so each value is checked before it is kept."""

from __future__ import annotations

import contextlib
import json
import time
from typing import Any, Callable, NamedTuple, cast

from bootstrap.agent.protocol.machine import FAILURE_LIMIT, REPORT_INTERVAL, MachineReport, MachineState, StalledLoop
from bootstrap.agent.protocol.text import printable

MAX_NODES = 800  # each has a connection, and a process may have only 1,024 open files
MAX_TEXT = 400  # characters
MAX_ITEMS = 20  # of a list; `status` passes the lists of all nodes on
_MAX_NUMBER = 1 << 63
_TTL = 4 * REPORT_INTERVAL  # seconds for which a report counts


class _Each(NamedTuple):
    """An object with any keys, whose values have this form."""

    form: Any


# A type matches a value, a dictionary matches an object with at least these keys, and a list matches any number of its
# item. A tuple lists alternatives. A key that is added later needs such a tuple or a default, since older nodes lack it.
_SHARE = {"used": float, "total": float}
_DISK_PROBLEM = {"problem": (None, {"code": str, "what": str, "fix": str})}
FORM = {
    "usage": {"cpus": _SHARE, "memory_bytes": _SHARE, "disk_bytes": _SHARE, "inodes": _SHARE},
    "faults": [str],
    "data_disk": (None, {**_DISK_PROBLEM, "free": int, "total": int, "writable": bool, "growing": bool}, _DISK_PROBLEM),
    "logs": {
        "running": bool,
        "error": str,
        "failing_s": int,
        "waiting_bytes": int,
        "lost": (None, {"lines": int, "ago_s": int}),
        "loss_causes": [str],
        "collect_error": str,
    },
    "killed_in": [str],
    "disk_contents": [{"kind": str, "bytes": int, "largest": str}],
    "anonymous": (None, _Each(str)),
    "engine_started": str,
    "tasks": _Each({"service": str, "cpus": float, "memory_bytes": float}),
    "endings": _Each({"code": str, "detail": str}),
    "pulls": _Each(str),
    "loops": [{"name": str, "state": str, "seconds": int, "error": str}],
}
_DEFAULTS: dict[str, Any] = {"disk_contents": [], "anonymous": None, "loops": []}


class Inbox:
    """The listener's threads write it, and those of the commands read it."""

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._reports: dict[str, tuple[float, MachineReport]] = {}
        self._silent: dict[str, float] = {}  # by node ID: when its last report arrived, if that is too old

    def put(self, node: str, line: bytes) -> None:
        """Keep a report. Raises ValueError if it is invalid."""
        try:
            report = json.loads(line)
            self._reports[node] = (self._now(), _check({**_DEFAULTS, **report} if type(report) is dict else None, FORM))
        except RecursionError:
            raise ValueError("it is nested too deeply") from None

    def get(self, node: str | None) -> MachineReport | None:
        """The node's last report, or None if there is no recent one."""
        received, report = self._reports.get(node or "", (0.0, None))
        return report if self._now() - received < _TTL else None

    def list_recent(self) -> dict[str, MachineReport]:
        return {node: report for node in list(self._reports) if (report := self.get(node))}

    def state(self, node: str) -> MachineState | None:
        report = cast("dict[str, Any] | None", self.get(node))
        return cast("MachineState", {key: report[key] for key in MachineState.__annotations__}) if report else None

    def list_stalled(self, node: str) -> list[StalledLoop]:
        """A stalled report loop cannot report itself. A node that has never reported may have a closed port on purpose."""
        if report := self.get(node):
            return report["loops"]
        seconds = round(self._now() - self._silent.get(node, self._now()))
        return [{"name": "report", "state": "silent", "seconds": seconds, "error": ""}] * (seconds >= FAILURE_LIMIT)

    def drop_old(self, *, is_listening: bool = True) -> None:
        """Silence counts only while this manager listens."""
        for node, (received, _) in list(self._reports.items()):
            self._silent.pop(node, None)
            if self.get(node) is None:
                self._reports.pop(node, None)
                self._silent[node] = received
        recent = list(self._silent.items())[-MAX_NODES:]
        self._silent = {node: since if is_listening else self._now() for node, since in recent}


INBOX = Inbox()  # only that of the resident agent is filled


def _check(value: Any, form: Any) -> Any:
    """The value without unknown keys and control characters. Raises ValueError if it does not have the form."""
    kind = type(value)
    if kind is str and form is str:
        return printable(value[:MAX_TEXT])
    if (kind is form or (kind is int and form is float)) and abs(value) < _MAX_NUMBER:
        return value
    if kind is dict and type(form) is dict and value.keys() >= form.keys():
        return {key: _check(value[key], inner) for key, inner in form.items()}
    if kind is dict and type(form) is _Each:
        return {_check(key, str): _check(inner, form.form) for key, inner in value.items()}
    if kind is list and type(form) is list:
        return [_check(item, form[0]) for item in value[:MAX_ITEMS]]
    if value is None and form is None:
        return None
    return _choose(value, form if type(form) is tuple else ())


def _choose(value: Any, forms: tuple[Any, ...]) -> Any:
    for form in forms:
        with contextlib.suppress(ValueError):
            return _check(value, form)
    raise ValueError(f"a {type(value).__name__} is in the wrong place")
