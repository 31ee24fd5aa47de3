"""The groups of identical hosts with which `local` simulates a cloud's groups.

A host's slot, also called its place, gives it its name. A host without one is terminating.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any, ClassVar, Self

from bootstrap.lab import paths, records
from bootstrap.lab.records import GroupRecord, HostRecord, at_places, resize
from bootstrap.model.cluster import Cluster, Pool, spread
from bootstrap.model.inventory_keys import SCRIPT_KEYS, InventoryKey
from bootstrap.model.naming import manager_group, pool_group
from bootstrap.model.resource import FieldChange, Resource
from bootstrap.providers.disks import zones_of
from bootstrap.userdata import template_hash
from bootstrap.userdata.settings import compare_scripts


@dataclass(frozen=True)
class Group(Resource):
    """A group with `size` hosts. If the size is reduced, its last hosts become *terminating*.

    New hosts boot with the group's user-data, like those of a cloud's launch template. Changed `settings` update the
    group, and running hosts keep theirs. A different script with the same settings, as a newer version of this program
    renders it, is not a change: `up` and each run that creates a host save their own script first.

    A removed host leaves a hole: with `size=3` and `holes=(2,)`, the slots are 1, 3 and 4.
    """

    kind: ClassVar[str] = "group"
    inventory_keys: ClassVar[Mapping[str, InventoryKey]] = SCRIPT_KEYS
    digests: ClassVar[frozenset[str]] = frozenset({"settings"})

    cluster: str
    pool: str
    role: str
    zone: str
    size: int
    settings: str = ""  # a digest of the settings in the inventory that the user-data depends on
    scaling: Mapping[str, Any] | None = None  # what is needed for the hosts that the leader starts
    holes: tuple[int, ...] = field(default=(), compare=False, repr=False, kw_only=True)  # places that are left out
    template: str = field(default="", compare=False, repr=False, kw_only=True)  # the hash in `user_data`
    user_data: str = field(default="", compare=False, repr=False, kw_only=True)  # the boot script of new hosts

    @property
    def after(self) -> tuple[str, ...]:
        """The resources to create first: the cluster's network (`fabric`) and its shared record (`control`).

        The network's directory holds the group's file, and the record limits how many managers may join.
        """
        return (f"fabric/{self.cluster}", f"control/{self.cluster}")

    def create(self) -> None:
        """Write the group's record. If the swarm's leader has started more hosts since the plan was made, they stay."""
        folder = paths.cluster_dir(self.cluster)
        record = GroupRecord(**{item.name: getattr(self, item.name) for item in fields(GroupRecord)})
        present = records.load_group(folder, self.name) if record.is_resizable else None
        if present and self.scaling and record.size < present.size <= self.scaling["max"]:
            record = replace(record, size=present.size, holes=present.holes)
        records.save_group(folder, record)

    def delete(self) -> None:
        records.delete_group(paths.cluster_dir(self.cluster), self.name)

    def details(self, old: Self) -> tuple[FieldChange, ...]:
        """Return how the boot script changes, for the plan; nothing unless the inventory's settings have changed."""
        return () if self.settings == old.settings else compare_scripts(old.user_data, self.user_data)


def as_resource(cluster: str, record: GroupRecord) -> Group:
    return Group(cluster=cluster, **{item.name: getattr(record, item.name) for item in fields(record)})


def with_template(group: GroupRecord, settings: str, script: str) -> GroupRecord:
    """Return the group with a new boot `script`. `settings` is the digest of the settings that it was made from."""
    return replace(group, settings=settings, template=template_hash(script), user_data=script)


def renew_template(cluster: str, wanted: GroupRecord) -> None:
    """Save the user-data of `wanted` in the group's file before a host is created, but keep the group's size.

    A new host therefore boots what `bootstrap render` prints, whichever version of this program created the group.
    """
    folder = paths.cluster_dir(cluster)
    recorded = records.load_group(folder, wanted.name)
    renewed = with_template(recorded or wanted, wanted.settings, wanted.user_data)
    if renewed != recorded:
        records.save_group(folder, renewed)


def empty_removed_groups(wanted: Iterable[GroupRecord], recorded: Iterable[GroupRecord]) -> list[GroupRecord]:
    """Return the groups that the inventory does not contain any more, with size 0, so that their hosts are drained."""
    names = {group.name for group in wanted}
    return [replace(group, size=0, holes=()) for group in recorded if group.name not in names]


def drop_finished_groups(
    recorded: Iterable[GroupRecord], hosts: Iterable[HostRecord], wanted: Iterable[str]
) -> list[GroupRecord]:
    """Return the groups without those that are removed from the inventory and have no host left."""
    names = set(wanted) | {host.group for host in hosts}
    return [group for group in recorded if group.size or group.name in names]


def mark_leaving(folder: Path, host: HostRecord, *, shrink: bool) -> None:
    """Mark a host as terminating, so that the next plan deletes it. With `shrink`, its group also loses its place."""
    if not shrink:
        records.save_host(folder, replace(host, leaving=True))
        return
    for group in records.load_groups(folder):
        if group.name == host.group:
            records.save_group(folder, at_places(group, set(group.slots) - {host.slot}))


def unmark_leaving(folder: Path, host: HostRecord) -> None:
    """Undo `mark_leaving`: clear the host's flag, or else give its group the slot back."""
    if host.leaving:
        records.save_host(folder, replace(host, leaving=False))
        return
    for group in records.load_groups(folder):
        if group.name == host.group:
            records.save_group(folder, at_places(group, {*group.slots, host.slot}))


@dataclass(frozen=True)
class Slot:
    """One host's place in a group. `number` starts at 1."""

    hostname: str
    group: str
    number: int
    pool: Pool
    zone: str


def wanted_groups(cluster: Cluster, recorded: Mapping[str, int], extra_zone: str | None = None) -> list[GroupRecord]:
    """Return one group of managers per zone, and one group per pool. `recorded` has the sizes of the existing groups.

    `extra_zone` is the zone that gets an additional manager while a manager is being replaced.
    """
    zones = spread(cluster.managers.size.desired, cluster.zones)
    if extra_zone in zones:
        zones[extra_zone] += 1
    groups = [
        GroupRecord(manager_group(cluster.name, zone), cluster.managers.name, cluster.managers.role, zone, size)
        for zone, size in zones.items()
    ]
    for pool in cluster.pools:
        name = pool_group(cluster.name, pool.name)
        groups.append(GroupRecord(name, pool.name, pool.role, "", pool_size(pool, recorded.get(name))))
    return groups


def pool_size(pool: Pool, recorded: int | None) -> int:
    """Return the size in the inventory, or for a pool with `min` and `max` its present size within these limits."""
    if pool.size.fixed or recorded is None:
        return pool.size.desired
    return min(max(recorded, pool.size.minimum), pool.size.maximum)


def all_slots(cluster: Cluster, groups: Sequence[GroupRecord]) -> Iterator[Slot]:
    """Yield the slots of these groups. Hosts of a group without a zone take the cluster's zones in turn."""
    for group in groups:
        pool = cluster.pool(group.pool)
        if pool is None:
            continue
        for number in group.slots:
            zone = group.zone or zones_of(pool, cluster.zones)[(number - 1) % len(cluster.zones)]
            yield Slot(group.hostname(cluster.name, number), group.name, number, pool, zone)


def is_terminating(slot: int, group: GroupRecord | None) -> bool:
    """Return whether the group has no place for the host any more, so that the host must leave the swarm.

    If the group has no record, this is not known, and the host stays.
    """
    return group is not None and slot not in group.slots


def refilled(wanted: GroupRecord, recorded: GroupRecord | None) -> GroupRecord:
    """Return the wanted group with the slots of the `recorded` one, resized to the wanted size."""
    if recorded is None:
        return wanted
    return resize(replace(wanted, size=recorded.size, holes=recorded.holes), wanted.size)
