"""Directories, file names and names of network namespaces that the provider `local` uses on this machine."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

DEFAULT_ROOT = Path("/var/lib/bootstrap/local")
NAMESPACES = Path("/run/netns")
PREFIX = "bs-"  # of all network namespaces; cluster names contain no dot, so `bs-prod.` does not match `bs-prod-eu.`
RECORD = "host.json"
COPY = "host.copy.json"  # a copy of the record, which is deleted before the record
DISK = "disk.img"  # in a host's directory; init.py mounts it in the host's mount namespace


def root() -> Path:
    """Return the directory of all local clusters, which `BOOTSTRAP_LOCAL_DIR` can change."""
    return Path(os.environ.get("BOOTSTRAP_LOCAL_DIR") or DEFAULT_ROOT).absolute()


def remove_root() -> None:
    """Delete the directory of all clusters and its parent if they are empty, unless the user has chosen it."""
    if os.environ.get("BOOTSTRAP_LOCAL_DIR"):
        return
    with suppress(OSError):
        DEFAULT_ROOT.rmdir()
        DEFAULT_ROOT.parent.rmdir()


def images() -> Path:
    """Return the directory of the built images, which `BOOTSTRAP_CACHE_DIR` can change."""
    return Path(os.environ.get("BOOTSTRAP_CACHE_DIR") or "/var/cache/bootstrap/images").absolute()


def hosts() -> int:
    """Return the number of hosts on this machine.

    The hosts of clusters with another `BOOTSTRAP_LOCAL_DIR` are counted by their namespaces.
    """
    count = len(list(root().glob(f"*/hosts/*/{RECORD}")))
    for namespace in NAMESPACES.glob(f"{PREFIX}*"):
        is_host = not namespace.name.endswith(".fabric")  # that is the namespace of a cluster's LAN
        cluster = namespace.name.removeprefix(PREFIX).partition(".")[0]
        if is_host and not cluster_dir(cluster).exists():
            count += 1
    return count


def cluster_dir(cluster: str) -> Path:
    return root() / cluster


def disks_dir(cluster: str) -> Path:
    """Return the directory with the data disks of all clusters that have had this name."""
    return root() / f"{cluster}.disks"


def lock_file(folder: Path) -> Path:
    """Return the file that every command locks while it changes the cluster with this directory.

    It is next to the directory, which `down` deletes while it holds the lock.
    """
    return folder.parent / f"{folder.name}.lock"


def clusters() -> list[str]:
    """Return the sorted names of all clusters with a recorded LAN."""
    return sorted(record.parent.name for record in root().glob("*/fabric.json"))


def hostnames(cluster: str) -> list[str]:
    """Return the names of all hosts of the cluster that have a directory, even without a record."""
    return sorted(folder.name for folder in (cluster_dir(cluster) / "hosts").glob("*/"))


def host_dir(cluster: str, hostname: str) -> Path:
    """Return the directory of one host, with its record, user-data, disk and console log."""
    return cluster_dir(cluster) / "hosts" / hostname


def namespace_prefix(cluster: str) -> str:
    return f"{PREFIX}{cluster}."


def lan_namespace(cluster: str) -> str:
    """Return the name of the network namespace with the cluster's bridge and services."""
    return f"{namespace_prefix(cluster)}fabric"


def host_namespace(cluster: str, hostname: str) -> str:
    """Return the name of a host's network namespace, for example `bs-prod.managers-a-1`."""
    return namespace_prefix(cluster) + hostname.removeprefix(f"{cluster}-")
