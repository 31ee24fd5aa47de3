"""Check `data` in the pools of an inventory, which gives each machine of a pool a data disk."""

from __future__ import annotations

import re
from collections.abc import Iterator

from bootstrap.inventory.diagnostics import Flaw
from bootstrap.inventory.draft import Draft, InventoryProvider
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.schema.groups import DataBlock, PoolBlock
from bootstrap.inventory.tree import Loc
from bootstrap.model.naming import disk_name

MAX_DISKS = 50  # of a pool: each disk has its own cloud machine group, and a region allows a few hundred groups
_FIXED = "each disk has exactly one machine"
# The keys that a pool with data disks cannot have, each with the reason.
_EXCLUDED = {"min": _FIXED, "autoscale": _FIXED, "warm": _FIXED, "spot": "the cloud could stop a database at any time"}


def check_data(draft: Draft) -> Iterator[Flaw]:
    """Yield the errors and warnings about `data` in all pools; nothing if the provider is missing or unknown."""
    for name, pool in (draft.file.pools or {}).items():
        if pool.data is None or draft.provider is None:
            continue
        loc: Loc = ("pools", name)
        supports_data = draft.provider.data_keys or draft.provider.by_hosts
        if not supports_data:  # an error, because after a mere warning users would believe that their volumes are safe
            what = f"{draft.provider.name} has no data disks"
            hint = "use a volume on NFS, or a managed database"
            yield Flaw("E038", (*loc, "data"), what, hint)
            continue
        yield from _check_keys(draft.provider, (*loc, "data"), pool.data)
        if not draft.provider.by_hosts:
            yield from _check_pool(draft, loc, pool)
            yield from _check_values(draft.provider, (*loc, "data"), pool.data)
            yield from _check_sources(draft.provider, name, pool.count, pool.data)


def _check_keys(provider: InventoryProvider, loc: Loc, data: DataBlock) -> Iterator[Flaw]:
    """Warn about the keys that the file sets in `data` but the provider ignores, and report a missing `size`."""
    for key, field in DataBlock.fields.items():
        if field.name in data.written and key not in provider.data_keys:
            hint = "write `data: true`: hosts keep their own disks" if provider.by_hosts else "remove it"
            yield Flaw("W021", (*loc, key), f"'{key}' has no effect on {provider.name}", hint)
    if data.size is None and not provider.by_hosts:
        yield Flaw("E020", loc, "'size' is missing", "write a size, for example `data: 50GiB`")


def _check_pool(draft: Draft, loc: Loc, pool: PoolBlock) -> Iterator[Flaw]:
    """Report the settings that a pool with data disks cannot have."""
    is_set = {
        "min": pool.min is not None,
        "autoscale": pool.autoscale is not None,
        "warm": bool(pool.warm),
        "spot": bool(pool.spot and pool.spot.percent),
    }
    for key, why in _EXCLUDED.items():
        if is_set[key]:
            hint = "set count" if key == "min" else "remove it"
            yield Flaw("E038", (*loc, key), f"'{key}' is not possible with 'data': {why}", hint)
    if (pool.count or 0) > MAX_DISKS:
        yield Flaw("E038", (*loc, "count"), f"{pool.count} data disks are too many", f"use at most {MAX_DISKS}")
    if draft.merged(pool)["docker"].get("daemon", {}).get("userns-remap"):
        what = "'data' is not possible with userns-remap, which moves the folder of the volumes"
        yield Flaw("E038", (*loc, "data"), what, "remove one of the two")


def _check_values(provider: InventoryProvider, loc: Loc, data: DataBlock) -> Iterator[Flaw]:
    """Check the type, the size and the interval of snapshots against what the provider offers."""
    if data.type and provider.disk_types and data.type not in provider.disk_types:
        what = f"{quoted(data.type)} is not a type of data disks on {provider.name}"
        yield Flaw("E035", (*loc, "type"), what, f"use one of {', '.join(provider.disk_types)}")
    elif provider.disk_types and data.size is not None:
        kind = data.type or next(iter(provider.disk_types))
        least, most = provider.disk_types[kind]
        if not least <= data.size <= most:
            what = f"a disk of type {kind} cannot have {data.size} GiB"
            yield Flaw("E022", (*loc, "size"), what, f"write {least}GiB to {most}GiB")
    if data.snapshots and provider.snapshot_hours and data.snapshots.every / 3600 not in provider.snapshot_hours:
        hint = f"use one of {', '.join(f'{hours}h' for hours in provider.snapshot_hours)}"
        yield Flaw("E058", (*loc, "snapshots", "every"), f"{provider.name} has no schedule with this interval", hint)


def _check_sources(provider: InventoryProvider, pool: str, count: int | None, data: DataBlock) -> Iterator[Flaw]:
    """Check `data.from`, which maps the name of a disk to the snapshot from which it is restored."""
    names = [disk_name(pool, number) for number in range(1, min(count or 0, MAX_DISKS) + 1)]
    for name, source in (data.from_ or {}).items():
        loc: Loc = ("pools", pool, "data", "from", name)
        if name not in names:
            hint = f"use a name such as {disk_name(pool, 1)}, or increase count"
            yield Flaw("E038", loc, f"the pool has no disk {quoted(name)}", hint, at_key=True)
        elif provider.snapshot_id and not re.fullmatch(provider.snapshot_id, source, re.ASCII):
            what = f"{quoted(source)} is not a snapshot on {provider.name}"
            yield Flaw("E035", loc, what, "use the snapshot's ID or name, as the cloud lists it")
