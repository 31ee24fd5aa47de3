"""Change the kernel settings that local clusters need, and restore them when the last such cluster is deleted."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager
from pathlib import Path

from bootstrap.checkpoint import reach
from bootstrap.errors import BootstrapError
from bootstrap.lab import command, paths, records

SETTINGS = Path("/proc/sys")
LOCK_FOLDER = Path("/run")  # locked by all runs on this machine
ORIGINALS_FILE = LOCK_FOLDER / "bootstrap-local.json"  # the original settings; one file for all BOOTSTRAP_LOCAL_DIRs
INOTIFY = "fs.inotify.max_user_instances"
FORWARD = "net.ipv4.ip_forward"
BOOT_ID = "kernel.random.boot_id"  # ORIGINALS_FILE also stores it, to detect a reboot
ARP = ("net.ipv4.neigh.default.gc_thresh3", "net.ipv4.neigh.default.gc_thresh2")  # the hard and the soft limit
INOTIFY_LIMIT = 8192
ARP_LIMIT = 32768
EXTRA_ARP_ENTRIES = 16  # ARP entries of a host in addition to the other hosts: its gateway and its containers
INOTIFY_BASE = 40  # inotify instances of the machine itself
INOTIFY_PER_HOST = 10  # 7 were measured, more during a boot


def locked() -> AbstractContextManager[None]:
    """Hold the lock for everything that all clusters on this machine share."""
    paths.root().mkdir(parents=True, exist_ok=True)
    return records.locked(LOCK_FOLDER)


def needed(hosts: int) -> int:
    """Return the number of inotify instances that this machine must allow for so many hosts."""
    return INOTIFY_BASE + INOTIFY_PER_HOST * hosts


def read(name: str) -> str:
    return (SETTINGS / name.replace(".", "/")).read_text().strip()


def raise_limits(hosts: int, say: Callable[[str], None]) -> None:
    """Raise the kernel's limits that are too low for so many hosts, and report this."""
    with locked():
        for name, value in _missing_limits(hosts).items():
            say(f"raising {name} to {value} on this machine while local clusters exist")
            change(name, str(value))


def _missing_limits(hosts: int) -> dict[str, int]:
    """Return the new value of each limit that is too low for so many hosts.

    All namespaces share one ARP table, in which each host has an entry for each other one. If bootstrap runs in a
    container, the table's limits cannot be changed, and may not be visible.
    """
    limits = {INOTIFY: INOTIFY_LIMIT} if int(read(INOTIFY)) < needed(hosts) else {}
    entries = hosts * (hosts + EXTRA_ARP_ENTRIES)
    for name in ARP:
        if os.access(SETTINGS / name.replace(".", "/"), os.W_OK) and int(read(name)) < entries:
            limits[name] = max(ARP_LIMIT, 4 * entries)
    return limits


def change(name: str, value: str) -> None:
    """Change a setting, and save its original value before the first change. The caller holds the lock."""
    before = read(name)
    if before == value:
        return
    remembered = load()
    # Saved first, so that the setting can be restored if this run is killed in between.
    records.write(ORIGINALS_FILE, {**remembered, name: remembered.get(name, before), BOOT_ID: read(BOOT_ID)})
    reach("sysctl.remembered")
    _set(name, value)


def load() -> dict[str, str]:
    """Return the original values of changed settings by name; {} after a reboot, which has restored them."""
    try:
        originals: dict[str, str] = json.loads(ORIGINALS_FILE.read_text())
    except FileNotFoundError:
        return {}
    boot_id = read(BOOT_ID)
    is_of_this_boot = originals.pop(BOOT_ID, boot_id) == boot_id
    return originals if is_of_this_boot else {}


def restore(keep: Collection[str] = ()) -> None:
    """Restore all changed settings except those in `keep`, if no cluster is left. The caller holds the lock."""
    # Each cluster has a namespace `*.fabric` for its network. That also reveals clusters with another
    # BOOTSTRAP_LOCAL_DIR, which need the settings too.
    if paths.clusters() or any(paths.NAMESPACES.glob(f"{paths.PREFIX}*.fabric")):
        return
    for name, value in load().items():
        if name not in keep:
            _set(name, value)
    reach("sysctl.put_back")
    ORIGINALS_FILE.unlink(missing_ok=True)
    _leave_namespaces()


def _leave_namespaces() -> None:
    """Remove the mount that `ip netns` has created at its first use, if no namespace is left."""
    if paths.NAMESPACES.is_mount() and not any(paths.NAMESPACES.iterdir()):
        command.attempt(["umount", str(paths.NAMESPACES)])


def _set(name: str, value: str) -> None:
    try:
        (SETTINGS / name.replace(".", "/")).write_text(value)
    except OSError as error:
        fix = f"run `sysctl -w {name}={value}` as root"
        what = f"cannot change the kernel setting {name}: {error.strerror}"
        raise BootstrapError(what, where="this machine", fix=fix, code="sysctl") from error
