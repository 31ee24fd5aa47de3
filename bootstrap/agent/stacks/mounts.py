"""Which mounts of a task have data on its node."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from bootstrap.agent.protocol.names import SHARED_VOLUMES, TEMPORARY_FOLDERS


def keeps_data(spec: Mapping[str, Any]) -> bool:
    """Whether a task has data on its node. On another node, it would start without them."""
    return any(_is_on_node(mount) for mount in (spec.get("ContainerSpec") or {}).get("Mounts") or ())


def writes_data(spec: Mapping[str, Any]) -> bool:
    """Whether it can also change them."""
    mounts = (spec.get("ContainerSpec") or {}).get("Mounts") or ()
    return any(_is_on_node(mount) and not mount.get("ReadOnly") and not _is_in_memory(mount) for mount in mounts)


def _is_in_memory(mount: Mapping[str, Any]) -> bool:
    driver = (mount.get("VolumeOptions") or {}).get("DriverConfig") or {}
    return (driver.get("Options") or {}).get("type") == "tmpfs"


def _is_on_node(mount: Mapping[str, Any]) -> bool:
    """Whether it is a named volume on the node's disk, or a folder of the node that the task can change.

    A CSI volume counts too, because only swarm knows which other nodes can use it.
    """
    source = str(mount.get("Source") or "")
    if mount.get("Type") == "cluster":
        return True
    if mount.get("Type") == "volume":
        driver = (mount.get("VolumeOptions") or {}).get("DriverConfig") or {}
        kind = (driver.get("Options") or {}).get("type")
        return bool(source) and driver.get("Name") in (None, "", "local") and kind not in SHARED_VOLUMES
    return mount.get("Type") == "bind" and not mount.get("ReadOnly") and not f"{source}/".startswith(TEMPORARY_FOLDERS)
