"""When a snapshot is overdue, and for which targets planned work waits."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from bootstrap.core.operations.targets import find_late
from bootstrap.providers.background import Target, find_late_snapshot
from bootstrap.providers.disks import Disk


def ago(hours):
    return datetime.now(UTC) - timedelta(hours=hours)


@pytest.mark.parametrize(
    ("created", "scheduled", "snapshot", "late"),
    [
        (99, 99, 7, False),
        (99, 99, 9, True),
        (25, 99, None, False),  # the cloud chooses the time of the first one
        (99, 25, None, False),
        (27, 27, None, True),
        (99, 25, 70, False),  # of an earlier schedule
        (99, 27, 70, True),
    ],
)
def test_a_snapshot_every_six_hours(created, scheduled, snapshot, late):
    last = ago(snapshot).isoformat() if snapshot else ""
    disk = Disk("db-1", "db", "a", 5, "gp3", 1, "uid", snapshot=last, created=ago(created).isoformat())
    assert bool(find_late_snapshot(disk, 6 * 3600, ago(scheduled), "why", "fix")) is late


@pytest.mark.parametrize(
    ("states", "entry", "late"),
    [
        (["healthy", "initial"], False, ["initial"]),
        (["healthy", "unhealthy"], False, []),  # the user's service does not run there
        (["healthy", "unhealthy", "unused"], True, ["unhealthy"]),
        (["unhealthy"], False, ["unhealthy"]),
        (["unused", "draining"], True, ["unused", "draining"]),
    ],
)
def test_the_targets_to_wait_for_before_another_one_leaves(states, entry, late):
    others = [Target(f"i-{number}", "web", state) for number, state in enumerate(states)]
    assert [one.state for one in find_late(others, entry=entry)] == late
