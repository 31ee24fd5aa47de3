"""Describe what a cloud has as a `Cluster`, so that its cost is estimated exactly like that of the inventory."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Protocol

from bootstrap.model.cluster import MANAGERS, Cluster, Disk, Pool, Role, Size
from bootstrap.model.resource import Resource
from bootstrap.providers import disks
from bootstrap.providers.control import ControlResource


class Group(Protocol):
    """An existing group of machines. A pool can have several, such as one for each zone."""

    @property
    def pool(self) -> str: ...
    @property
    def minimum(self) -> int: ...
    @property
    def maximum(self) -> int: ...
    @property
    def reserve(self) -> int: ...


def describe_pool(
    cluster: Cluster, name: str, groups: Iterable[Group], *, machines: tuple[str, ...], disk: Disk, public: bool
) -> Pool:
    """Return the pool with the sizes of those `groups` that are its own, and with these settings of its machines."""
    own = [group for group in groups if group.pool == name]
    least = sum(group.minimum for group in own)
    most = sum(group.maximum for group in own)
    pool = cluster.pool(name) or Pool(name, Role.WORKER, Size.of(0), cluster.managers.docker)
    size = Size(least, most, pool.size.desired)  # the desired size is the number of its data disks
    warm = sum(group.reserve for group in own)
    return replace(pool, size=size, machines=machines, disk=disk, public=public, warm=warm, spot=None)


def with_present_spare(pools: Iterable[Pool], existing: Iterable[Resource]) -> list[Pool]:
    """Return the pools with the `autoscale.spare` that the control object among the `existing` resources has."""
    stored = next((resource.pools for resource in existing if isinstance(resource, ControlResource)), {})
    return [replace(pool, spare=stored.get(pool.name, {}).get("scale", {}).get("spare", "")) for pool in pools]


def parse_disk(text: str) -> Disk:
    """Return the boot disk of a template's text such as `50 GiB pd-ssd`, `50` or `gp3`."""
    words = [word for word in text.split() if word != "GiB"]
    size = next((int(word) for word in words if word.isdecimal()), None)
    return Disk(size, next((word for word in words if not word.isdecimal()), None))


def with_pools(cluster: Cluster, pools: Sequence[Pool], data_disks: Sequence[disks.Disk]) -> Cluster:
    """Return the cluster with only these pools, and with those of the inventory's data disks that exist.

    Each disk becomes a pool without machines, because the disks of one pool can differ. Disks that the inventory lacks
    are left out, since `up` keeps them: they cost the same before and after.
    """
    current = disks.current_disks(data_disks)
    workers = [replace(pool, data=None) for pool in pools if pool.name != MANAGERS]
    for pool in cluster.pools:
        for name in pool.disks:
            if pool.data and name in current:
                # Without a type in the inventory, both estimates take the default one.
                data = replace(pool.data, size=current[name].size, type=pool.data.type and current[name].type)
                workers.append(Pool(name, pool.role, Size(0, 0, 1), pool.docker, machines=pool.machines, data=data))
    no_managers = replace(cluster.managers, size=Size.of(0))
    managers = next((pool for pool in pools if pool.name == MANAGERS), no_managers)
    return replace(cluster, managers=managers, pools=tuple(workers))
