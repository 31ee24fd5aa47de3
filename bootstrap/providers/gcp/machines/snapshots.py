"""Snapshots of data disks. Google makes them by a schedule, one for each pool, and deletes them after a number of days."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any, ClassVar

from bootstrap.clouds import or_none
from bootstrap.model.cluster import Cluster
from bootstrap.model.naming import pool_group
from bootstrap.model.resource import Resource
from bootstrap.providers.disks import PurgedSnapshot, disk_key, purged_snapshots
from bootstrap.providers.gcp.context import CLUSTER, POOL, GcpContext
from bootstrap.providers.gcp.machines.disks import FoundDisk, find_current, find_disks

START = "00:00"  # UTC
DAY = 24  # hours


@dataclass(frozen=True)
class SnapshotSchedule(Resource):
    """Every `hours`, Google makes a snapshot of each of the `disks`, and keeps it for `days`.

    `disks` has the names of current disks, and the IDs of former ones.
    """

    kind: ClassVar[str] = "snapshot-schedule"
    immutable: ClassVar[frozenset[str]] = frozenset({"hours", "days"})

    hours: int
    days: int
    disks: tuple[str, ...]
    pool: str = field(default="", compare=False, repr=False, kw_only=True)
    ids: tuple[str, ...] = field(default=(), compare=False, repr=False, kw_only=True)  # of the existing disks
    context: GcpContext = field(compare=False, repr=False, kw_only=True)

    @property
    def after(self) -> tuple[str, ...]:
        """The control object, and its disks."""
        return (f"control/{self.context.cluster}", *map(disk_key, (*self.disks, *self.ids)))

    def create(self) -> None:
        """Create or complete it. Other disks lose it, and keep their snapshots."""
        body = {"name": self.name, "snapshotSchedulePolicy": self._policy}
        self.context.insert(f"{self.context.region}/resourcePolicies", body)
        self._apply_to({one.disk.id for name, one in find_current(self.context).items() if name in self.disks})

    def delete(self) -> None:
        """Delete it. Its snapshots stay."""
        self._apply_to(set())
        self.context.delete(_path(self.context, self.name))

    def _apply_to(self, ids: set[str]) -> None:
        for one in find_disks(self.context):
            _set_schedule(self.context, one, self.name, on=one.disk.id in ids)

    @property
    def _policy(self) -> dict[str, Any]:
        """Snapshots stay in the region, and stay if their disk is deleted by mistake."""
        daily = {"dailySchedule": {"daysInCycle": 1, "startTime": START}}
        hourly = {"hourlySchedule": {"hoursInCycle": self.hours, "startTime": START}}
        labels = self.context.new_labels({POOL: self.pool})
        return {
            "schedule": daily if self.hours == DAY else hourly,
            "retentionPolicy": {"maxRetentionDays": self.days, "onSourceDiskDelete": "KEEP_AUTO_SNAPSHOTS"},
            "snapshotProperties": {"labels": labels, "storageLocations": [self.context.gcp.region]},
        }


def _path(context: GcpContext, name: str) -> str:
    return f"{context.region}/resourcePolicies/{name}"


def _set_schedule(context: GcpContext, disk: FoundDisk, name: str, *, on: bool) -> None:
    if on != (name in disk.schedules):
        method = "add_resource_policies" if on else "remove_resource_policies"
        body = {"resourcePolicies": [context.full_path(_path(context, name))]}
        or_none(lambda: context.gcp.change(disk.path, method, body))


def pass_schedule(context: GcpContext, name: str) -> None:
    """Move the pool's schedule from former disks with this name to the current one."""
    *former, current = (one for one in find_disks(context) if one.disk.name == name)
    schedule = pool_group(context.cluster, current.disk.pool)
    if any(schedule in one.schedules for one in former):
        for one in (current, *former):
            _set_schedule(context, one, schedule, on=one is current)


def wanted_schedules(cluster: Cluster, context: GcpContext) -> list[SnapshotSchedule]:
    """One for each pool with `snapshots`. Google counts days, not snapshots, so it can keep more than `keep`."""
    found = []
    for pool in cluster.pools:
        if pool.data and pool.data.snapshots and pool.disks:
            hours = pool.data.snapshots.every // 3600
            days, name = math.ceil(hours * pool.data.snapshots.keep / DAY), pool_group(cluster.name, pool.name)
            found.append(
                SnapshotSchedule(name, hours, days, tuple(sorted(pool.disks)), pool=pool.name, context=context)
            )
    return found


def existing_schedules(context: GcpContext) -> list[SnapshotSchedule]:
    """The cluster's schedules with their disks."""
    return [_existing(context, one) for one in context.find_all(f"{context.region}/resourcePolicies")]


def _existing(context: GcpContext, raw: Mapping[str, Any]) -> SnapshotSchedule:
    policy, current = raw["snapshotSchedulePolicy"], find_current(context)
    hours = int((policy["schedule"].get("hourlySchedule") or {}).get("hoursInCycle") or DAY)
    disks = [one.disk for one in find_disks(context) if raw["name"] in one.schedules]
    names = tuple(sorted(one.name if one.id == current[one.name].disk.id else one.id for one in disks))
    days = int((policy.get("retentionPolicy") or {}).get("maxRetentionDays") or 0)
    return SnapshotSchedule(raw["name"], hours, days, names, ids=tuple(one.id for one in disks), context=context)


def find_snapshots(context: GcpContext) -> list[dict[str, Any]]:
    """The snapshots that schedules of clusters with exactly this name have made in the region."""
    every = context.gcp.list_all("global/snapshots", filter=f'labels.{CLUSTER}="{context.cluster}"')
    return [
        one
        for one in every
        if one.get("autoCreated")
        and one["labels"][CLUSTER] == context.cluster
        and str(one.get("sourceSnapshotSchedulePolicy")).endswith(
            f"/{_path(context, pool_group(context.cluster, one['labels'].get(POOL, '')))}"
        )
    ]


def snapshots_of(disk: FoundDisk, every: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Those of these snapshots that were made of the disk, not of an earlier one with its name."""
    return [one for one in every if one.get("sourceDiskId") == disk.raw["id"]]


def last_time(snapshots: Sequence[Mapping[str, Any]]) -> str:
    """When the last complete one was made, in UTC; "" if there is none."""
    times = [datetime.fromisoformat(one["creationTimestamp"]) for one in snapshots if one["status"] == "READY"]
    return max(times).astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ") if times else ""


def delete_snapshot(context: GcpContext, name: str) -> None:
    """Delete a snapshot, if it exists."""
    context.delete(f"global/snapshots/{name}")


def orphaned_snapshots(context: GcpContext) -> list[PurgedSnapshot]:
    """The snapshots of disks that a person or an interrupted run has deleted."""
    there = {one.raw["id"] for one in find_disks(context)}
    found = (one["name"] for one in find_snapshots(context) if one.get("sourceDiskId") not in there)
    return purged_snapshots(context.cluster, found, partial(delete_snapshot, context))
