"""Combine the changes of services that belong to one release into one entry of the history.

Swarm does not record who changed a service. So a change belongs to the `up` or `rollback` that ran at its time. Without
one, a stack's changes that follow each other closely count as a release.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any

# An entry of the history, with the keys `time`, `until`, `what`, `who`, `detail` and `failed`. Times are ISO 8601.
# `until` is None, unless the change happened at an unknown time between `time` and `until`. Some kinds have more keys:
# - A run: `deploys` is (start, end). The start is None if it is unknown, and the end while the run is active.
# - A change of a service: `service`, `stack` and `text`.
# - The failures of a service's tasks: `service`, `text`, and `since`, the time of the first failure.
# - The departure of a node: its ID under `left`.
# - A release: `parts`, a list of dicts with `service`, `text`, `detail` and `failed`.
Change = dict[str, Any]

_CLOCK_MARGIN = 5.0  # seconds by which the clocks of the command line and a manager may differ
_MAX_PAUSE = 30.0  # seconds between two changes of a release without an `up`


def seconds_between(first: str, second: str) -> float:
    return (datetime.fromisoformat(second) - datetime.fromisoformat(first)).total_seconds()


def combine_releases(changes: Sequence[Change]) -> list[Change]:
    """Return the changes with one entry for each release, whose `parts` replace the entries of its services."""
    runs = [{**change, "parts": []} for change in changes if change.get("deploys")]
    others: list[Change] = []
    # Failures have no `stack`, and sort last: a failure only joins a run whose parts already have its service.
    for change in sorted(changes, key=lambda change: (not change.get("stack"), change["time"])):
        if run := _find_run(runs, change):
            run["parts"].append(change)
        elif not change.get("deploys"):
            others.append(change)
    return [
        *map(_describe_group, _group_by_stack(others)),
        *({**run, "parts": _list_parts(run["parts"])} for run in runs),
    ]


def _find_run(runs: Sequence[Change], change: Change) -> Change | None:
    """Return the run that a service's change or failure belongs to: the nearest one within _CLOCK_MARGIN.

    Returns None if there is no such run, if the entry is not about a service, or if its exact time is unknown.
    """

    def measure_distance(run: Change) -> float:
        """Return the seconds by which the change lies before or after the run; 0 if it lies within."""
        began, ended = run["deploys"]
        before = seconds_between(change["time"], began) if began else 0.0
        return max(0.0, before, seconds_between(ended, change["time"]) if ended else 0.0)

    if "service" not in change or change["until"]:
        return None
    possible = (run for run in runs if change.get("stack") or _has_service(run["parts"], change))
    return min((run for run in possible if measure_distance(run) <= _CLOCK_MARGIN), key=measure_distance, default=None)


def _has_service(parts: Sequence[Change], change: Change) -> bool:
    """Return whether one of the parts changed the same service no later than `change`, or than its first failure."""
    began = change.get("since", change["time"])
    return any(part["service"] == change["service"] and part["time"] <= began for part in parts)


def _group_by_stack(changes: Sequence[Change]) -> Iterator[list[Change]]:
    """Yield the changes in groups, one for each release outside of a run. An entry without a stack is its own group.

    The changes of stacks must be sorted by time. A long pause or a service's second change begins another release.
    """
    groups: dict[tuple[str, str | None], list[Change]] = {}
    for change in changes:
        if not change.get("stack"):
            yield [change]
            continue
        key = (change["stack"], change["until"])
        group = groups.get(key, [])
        if group and (_has_service(group, change) or seconds_between(group[-1]["time"], change["time"]) > _MAX_PAUSE):
            yield group
            group = []
        groups[key] = [*group, change]
    yield from groups.values()


def _describe_group(group: list[Change]) -> Change:
    """Return one entry for a group: its only change, or a release with the changes as `parts`."""
    last = group[-1]
    if len(group) == 1:
        return last
    what = f"stack {last['stack']}: {len(group)} services changed"
    failed = any(part["failed"] for part in group)
    return {
        **{key: last[key] for key in ("time", "until", "who", "detail")},
        "what": what,
        "failed": failed,
        "parts": _list_parts(group),
    }


def _list_parts(changes: Sequence[Change]) -> list[Change]:
    """Return the `parts` of a release, sorted by service and time, with the failed services first.

    Duplicates are dropped, because swarm can report one change at two times.
    """
    failed = {change["service"] for change in changes if change["failed"]}
    ordered = sorted(changes, key=lambda change: (change["service"] not in failed, change["service"], change["time"]))
    keys = ("service", "text", "detail", "failed")
    parts = []
    for change in ordered:
        part = {key: change.get(key) for key in keys}
        if part not in parts:
            parts.append(part)
    return parts
