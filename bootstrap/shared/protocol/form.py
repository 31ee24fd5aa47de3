"""Check what a node says about its machine. Nodes are not trusted, because they can send anything.

Each `check_` function returns a cleaned copy without impossible numbers. It raises ValueError for a wrong type, NaN,
Infinity or a huge number.
"""

from __future__ import annotations

import contextlib
from typing import Any, NamedTuple, cast

from .homes import Copy
from .machine import DataDiskState, IdentityState, LogsState, MachineReport, UnmanagedPlace, Usage
from .text import printable
from .times import parse_time

MAX_TEXT = 400  # characters
MAX_ITEMS = 20  # of a list; `status` passes the lists of all nodes on
_MAX_NUMBER = 1 << 63
_MAX_CPUS = 8192  # Linux's limit
_CPU_SLACK = 2  # times the node's CPUs that a task may report, since a late sample inflates its average
_UNKNOWN_SHARE = {"used": 0, "total": 0}


class _Each(NamedTuple):
    """An object with any keys, whose values have this form."""

    form: Any


class _All(NamedTuple):
    """A list that is kept whole, since decisions about data depend on each item."""

    form: Any


# A form describes the types of a JSON value, and is one of these:
#   str, int, float, bool  a value of that type; None matches null
#   {"key": FORM}          an object with at least these keys; other keys are dropped
#   _Each(FORM)            an object with any keys
#   [FORM]                 a list, which is cut to MAX_ITEMS
#   _All(FORM)             a whole list
#   (FORM, FORM)           the first alternative that matches
_SHARE = {"used": float, "total": float}
_DISK_PROBLEM = {"problem": (None, {"code": str, "what": str, "reason": str})}
_UNMANAGED = _Each({"container": str, "kind": str})
# The form of a node's report. Its texts are only quoted in messages; the advice for a problem is chosen by its code.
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
    "anonymous": _Each(str),
    "unnamed": _All(str),
    "volumes_left": _All(str),
    "unmanaged": (None, _UNMANAGED),
    "stopped": [str],
    "hidden_routes": [{"bridge": str, "subnet": str, "route": str}],
    "failed_hook": str,
    "due_hook": str,
    "booted": str,
    "engine_started": str,
    "tasks": _Each({"service": str, "cpus": float, "memory_bytes": float}),
    "endings": _Each({"code": str, "detail": str}),
    "containers": (None, _Each(str)),
    "pulls": _Each(str),
    "volumes": _Each(bool),
    "volumes_created": _Each(_Each(int)),
    "volumes_unsaved": _Each(str),
    "volumes_kept": _Each(int),
    "volumes_written": _Each(str),
    "loops": [{"name": str, "state": str, "seconds": int, "error": str}],
}


def check_report(value: Any) -> MachineReport:
    """Return a node's whole report. It may be of any release, but must have all of today's keys: none has a default."""
    report = _check(value, FORM)
    usage = check_usage(report["usage"])
    cpus = _CPU_SLACK * usage["cpus"]["total"]
    memory = usage["memory_bytes"]["total"]
    tasks = {}
    for task_id, task in report["tasks"].items():
        if 0 <= task["cpus"] <= cpus and 0 <= task["memory_bytes"] <= memory:
            tasks[task_id] = task
    corrected = {
        "usage": usage,
        "data_disk": report["data_disk"] and check_data_disk(report["data_disk"]),
        "logs": check_logs(report["logs"]),
        "disk_contents": [part for part in report["disk_contents"] if part["bytes"] >= 0],
        "booted": _check_stamp(report["booted"]),
        "engine_started": _check_stamp(report["engine_started"]),
        "tasks": tasks,
        "loops": [loop for loop in report["loops"] if loop["seconds"] >= 0 and loop["state"] in ("failing", "hung")],
    }
    return cast("MachineReport", {**report, **corrected})


def check_usage(value: Any) -> Usage:
    """Return the checked usage. An impossible share becomes 0 of 0, as on a file system without inodes."""
    usage = _check(value, FORM["usage"])
    for name, share in usage.items():
        limit = _MAX_CPUS if name == "cpus" else _MAX_NUMBER
        if not 0 <= share["used"] <= share["total"] <= limit:
            share.update(_UNKNOWN_SHARE)
    return cast("Usage", usage)


def check_data_disk(value: Any) -> DataDiskState:
    """Return the state of a data disk, without its sizes if they are impossible; {} for None."""
    disk = _check(value, FORM["data_disk"]) or {}
    if not 0 <= disk.get("free", 0) <= disk.get("total", 0):
        del disk["free"], disk["total"]
    return cast("DataDiskState", disk)


def check_copies(value: Any) -> dict[str, Copy]:
    """Return a node's named volumes, by name, from its answer to `list-copies`."""
    form = {"volumes": _Each({"kind": str, "state": str, "created": int, "is_held": bool})}
    return dict(_check(value, form)["volumes"])


def check_states(value: Any) -> list[str]:
    """Return the state of each volume or folder that `read-states` was asked about, such as `empty`."""
    return list(_check(value, {"states": [str]})["states"])


def check_anonymous(value: Any) -> tuple[dict[str, list[str]], dict[str, list[str]]]:
    """Return the paths of the volumes with files and of the empty ones, by service, from `list-anonymous`."""
    checked = _check(value, {"services": _Each([str]), "empty": _Each([str])})
    return checked["services"], checked["empty"]


def check_unmanaged(value: Any) -> dict[str, UnmanagedPlace]:
    """Return the places in a node's answer to `list-unmanaged`."""
    return dict(_check(value, {"places": _UNMANAGED})["places"])


def check_written(value: Any) -> set[str]:
    """Return the names of the volumes in a node's answer to `list-written`."""
    return set(_check(value, {"volumes": _Each(str)})["volumes"])


def check_volume_paths(value: Any) -> dict[str, list[str]]:
    """Return the paths by image, from a node's answer to `read-volume-paths`."""
    return dict(_check(value, {"images": _Each([str])})["images"])


def check_identity(value: Any) -> IdentityState:
    return cast("IdentityState", _check(value, {"identity": str, "valid_s": int, "error": str}))


def check_logs(value: Any) -> LogsState:
    """Return the state of a node's logs. Negative counters become 0, and `lost` becomes None if it has one."""
    logs = _check(value, FORM["logs"])
    corrected = {
        **{key: max(0, logs[key]) for key in ("failing_s", "waiting_bytes")},
        "lost": logs["lost"] if logs["lost"] and min(logs["lost"].values()) >= 0 else None,
        "loss_causes": list(dict.fromkeys(logs["loss_causes"])),
    }
    return cast("LogsState", {**logs, **corrected})


def _check_stamp(stamp: str) -> str:
    """Return the time stamp, or "" if it is impossible."""
    try:
        parse_time(stamp)
    except ValueError:
        return ""
    return stamp


def _check(value: Any, form: Any) -> Any:
    """Return the value without unknown keys and control characters. Raises ValueError if it does not have the form."""
    kind = type(value)
    if kind is str and form is str:
        return printable(value[:MAX_TEXT]).replace("`", "'")  # backticks mark the commands that we advise
    is_expected_number = kind is form or (kind is int and form is float)  # a boolean counts as a number
    if is_expected_number and abs(value) < _MAX_NUMBER:
        return value
    if kind is dict and type(form) is dict and value.keys() >= form.keys():
        return {key: _check(value[key], inner) for key, inner in form.items()}
    if kind is dict and type(form) is _Each:
        return {_check(key, str): _check(inner, form.form) for key, inner in value.items()}
    if kind is list and type(form) is list:
        return [_check(item, form[0]) for item in value[:MAX_ITEMS]]
    if kind is list and type(form) is _All:
        return [_check(item, form.form) for item in value]
    if value is None and form is None:
        return None
    alternatives = form if type(form) is tuple else ()
    for alternative in alternatives:
        with contextlib.suppress(ValueError):
            return _check(value, alternative)
    raise ValueError(f"a {kind.__name__} is in the wrong place")
