"""The data disks of a local cluster: files that hosts mount through loop devices. They are beside the cluster's
directory, so that they stay after `down`.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from bootstrap.lab import data_disks, disk, paths, records, state
from bootstrap.model.cluster import Cluster
from bootstrap.providers.disks import Disk

_RECORDED = ("name", "pool", "zone", "generation", "owner", "source")  # the fields of a Disk that its record has
# Sizes are in bytes in `data_disks`, and in GiB in a `Disk`.
_GIB = 1 << 30


@dataclass(frozen=True)
class LocalDisks:
    """The methods of `HasDataDisks`. A snapshot is a copy of a disk's file, which the user makes."""

    cluster: Cluster

    disk_type = ""

    def disks(self) -> Sequence[Disk]:
        """Return all disks of the cluster, each with its host, and with a `fault` if another program uses it."""
        name = self.cluster.name
        recorded = data_disks.load(name)
        if not recorded:
            return []
        hosts = records.read_or_none(records.load_hosts, paths.cluster_dir(name)) or []
        hosts_by_disk = {host.data: host for host in hosts}
        listed = []
        for key, record in recorded.items():
            host = hosts_by_disk.get(key)
            is_attached = host is not None and state.running(host)
            fault = ""
            if not is_attached and data_disks.is_in_use(name, key):
                fault = "another program uses it"
            known = {field: record[field] for field in _RECORDED}
            machine = host.instance if host else ""
            listed.append(Disk(**known, size=record["size"] // _GIB, type="", id=key, machine=machine, fault=fault))
        return listed

    def create_disk(self, disk: Disk) -> str:
        """Create a blank disk, or a copy of its `source` file, and return its ID."""
        key = f"{disk.name}.{disk.generation}"
        source = self._source(disk) if disk.source else None
        data_disks.create(self.cluster.name, key, _record(disk), disk.size * _GIB, source)
        return key

    def change_disk(self, old: Disk, new: Disk) -> None:
        data_disks.save(self.cluster.name, old.id, _record(new))
        data_disks.enlarge(self.cluster.name, old.id, new.size * _GIB)

    def refuse_disk(self, old: Disk | None, new: Disk) -> tuple[str, str] | None:
        """Return (reason, fix) if the disk cannot be created or changed, else None. `old` is None for a new disk."""
        if not disk.LOOP_CONTROL.exists():
            return "this machine has no loop devices", "run `modprobe loop`"
        if old is not None or not new.source:
            return None
        if not self._source(new).is_file():
            return f"there is no file {new.source}", "on local, `from` names a copy of a disk's file"
        size = math.ceil(self._source(new).stat().st_size / _GIB)
        if size > new.size:
            return f"{new.source} is larger than {new.size} GiB", f"write at least {size}GiB"
        return None

    def delete_disk(self, disk: Disk) -> None:
        data_disks.delete(self.cluster.name, disk.id)

    def _source(self, disk: Disk) -> Path:
        """Return the file from which the disk is created. Its path is relative to the inventory."""
        folder = self.cluster.path.parent if self.cluster.path else Path()
        return folder / disk.source


def _record(disk: Disk) -> dict[str, object]:
    return {key: getattr(disk, key) for key in _RECORDED}
