"""What a cloud does for the cluster in the background, as a provider reads it back."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Literal, Protocol, runtime_checkable

from bootstrap.providers.disks import Disk

SNAPSHOT_GRACE = 7200  # seconds that a snapshot may be late: a cloud starts it within an hour, and it has to complete
FIRST_DELAY = 86400  # seconds until the first snapshot of a schedule, whose time the cloud chooses
TargetState = Literal["healthy", "initial", "unhealthy", "draining", "unused"]


@dataclass(frozen=True)
class Target:
    """A machine, by instance ID, in a target group or backend service. `reason` has the cloud's words, or is "".

    Only a `healthy` one gets new connections. It is `initial` until its first checks have ended, also if the cloud has not
    registered it yet, and `unused` if no load balancer sends anything to its group or zone.
    """

    instance: str
    group: str
    state: TargetState
    reason: str = ""


@dataclass(frozen=True)
class Setback:
    """Work that the cloud has given up: `what` is a sentence with the cloud's reason, `fix` what a person can do.

    `subject` is the name of the disk for snapshots and attachments, and of the pool for scaling.
    """

    work: Literal["snapshot", "attachment", "scaling"]
    subject: str
    what: str
    fix: str


@runtime_checkable
class ReportsBackground(Protocol):
    """A provider whose cloud works in the background. A cluster that does not use a feature causes no call for it."""

    def targets(self) -> Sequence[Target]:
        """The running machines of pools behind load balancers, once for each of the cluster's own and the user's groups."""

    def setbacks(self) -> Sequence[Setback]:
        """What has failed and does not pass by itself. For machines that a group cannot start, see `Provider.lacking`."""


def find_late_snapshot(disk: Disk, interval: int, scheduled: datetime, why: str, fix: str) -> list[Setback]:
    """A setback if the disk's snapshot is overdue. Its schedule has had this `interval` (s) since the time `scheduled`."""
    since = max(scheduled, datetime.fromisoformat(disk.created)) if disk.created else scheduled
    last = datetime.fromisoformat(disk.snapshot) if disk.snapshot else None
    due = last.timestamp() + interval if last and last >= since else since.timestamp() + max(interval, FIRST_DELAY)
    if time.time() <= due + SNAPSHOT_GRACE:
        return []
    what = f"disk {disk.name} has no snapshot"
    if last:
        what = f"the last snapshot of disk {disk.name} is from {disk.snapshot}"
    return [Setback("snapshot", disk.name, f"{what}, and the next one is overdue: {why}", fix)]
