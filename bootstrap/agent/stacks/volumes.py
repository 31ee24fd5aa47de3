"""Find the data that services have on the disks of nodes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from bootstrap.agent.engine.api import Engine

_ON_A_DISK = ("", "none", "bind", "btrfs", "ext2", "ext3", "ext4", "xfs", "zfs")  # `type` of a local volume
_OF_THE_SYSTEM = ("/dev/", "/etc/", "/proc/", "/run/", "/sys/", "/tmp/", "/var/lib/docker/", "/var/log/", "/var/run/")  # noqa: S108


def find_volumes(engine: Engine, node_ids: Sequence[str]) -> dict[str, dict[str, list[str]]]:
    """{node ID: {service: names of volumes and paths of writable bind mounts}}.

    Tasks that have ended count too, as long as swarm remembers them: a drained node still has their volumes.
    """
    names = {service["ID"]: service["Spec"]["Name"] for service in engine.request("GET", "/services") or ()}
    volumes: dict[str, dict[str, set[str]]] = {}
    for node_id in node_ids:
        for task in engine.tasks(node_id):
            for volume in _stored(task) if task.get("ServiceID") in names else ():
                volumes.setdefault(node_id, {}).setdefault(names[task["ServiceID"]], set()).add(volume)
    return {key: {name: sorted(mounts[name]) for name in sorted(mounts)} for key, mounts in volumes.items()}


def _stored(task: Mapping[str, Any]) -> Iterator[str]:
    """The mounts of a task whose data is on its node and outlives it."""
    for mount in ((task.get("Spec") or {}).get("ContainerSpec") or {}).get("Mounts") or ():
        source, driver = mount.get("Source") or "", (mount.get("VolumeOptions") or {}).get("DriverConfig") or {}
        if mount.get("Type") == "bind":
            is_data = not mount.get("ReadOnly") and source != "/" and not f"{source}/".startswith(_OF_THE_SYSTEM)
        else:
            local = (driver.get("Name") or "local") == "local" and mount.get("Type") == "volume"
            is_data = local and (driver.get("Options") or {}).get("type", "") in _ON_A_DISK
        if source and is_data:
            yield source
