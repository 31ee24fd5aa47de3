"""How full the disks are that have the engine's containers and images."""

from __future__ import annotations

import os

from bootstrap.agent.context import Context
from bootstrap.agent.swarm.heartbeat import CONTAINERD


def percent_used(folder: str) -> float:
    """Of the bytes or of the inodes, whichever is more. 0 if the folder does not exist."""
    try:
        disk = os.statvfs(folder)
    except FileNotFoundError:
        return 0.0
    shares = ((disk.f_bavail, disk.f_blocks), (disk.f_ffree, disk.f_files))
    return max((100 * (total - free) / total for free, total in shares if total), default=0.0)


def list_folders(context: Context) -> tuple[str, str]:
    """The engine's folder and that of containerd, which can be on another disk."""
    return context.docker_root, context.paths.at(CONTAINERD)


def find_image_folder(context: Context) -> str:
    """Raises EngineError."""
    own, containerd = list_folders(context)
    uses_containerd = "io.containerd.snapshotter" in str(context.engine.info().get("DriverStatus"))
    return containerd if uses_containerd and not os.path.isdir(f"{own}/containerd/daemon") else own
