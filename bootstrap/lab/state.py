"""The present state of a local host, read from the kernel: its control group, PID 1 and power."""

from __future__ import annotations

import os
import time
from contextlib import AbstractContextManager
from pathlib import Path

from bootstrap.errors import BootstrapError
from bootstrap.lab import cgroups, paths, records
from bootstrap.lab.records import HostRecord
from bootstrap.lab.roster import supervised

INIT_NAMES = {"systemd", "init"}  # a PID 1 with another name is still preparing the host's root


def folder(record: HostRecord) -> Path:
    """Return the host's directory on this machine, with its record, disk, console.log and power.log."""
    return paths.host_dir(record.cluster, record.hostname)


def group(record: HostRecord) -> cgroups.Group:
    """Return the host's control group, which contains its processes and those that supervise it."""
    return cgroups.Group(record.cluster, record.hostname)


def init_pid(record: HostRecord) -> int | None:
    """Return the process ID of the host's PID 1 on this machine, or None if the host is off."""
    return init_of(group(record))


def init_of(host: cgroups.Group) -> int | None:
    """Like `init_pid`, by the host's control group."""
    return next((pid for pid in host.roots() if _is_init(pid)), None)


def _is_init(pid: int) -> bool:
    """Return whether a process is the living PID 1 of a host."""
    fields = _status(pid)
    # Containers on the host have a PID 1 too, but one namespace deeper.
    return fields.get("NSpid", "").split() == [str(pid), "1"] and not fields["State"].startswith(("Z", "X"))


def _status(pid: int) -> dict[str, str]:
    """Return the fields of /proc/PID/status, or {} if the process has ended."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return {}
    return dict(line.split(":\t", 1) for line in status.splitlines() if ":\t" in line)


def running(record: HostRecord) -> bool:
    """Return whether the host is on and can work. A paused host is on.

    A host is not on if its supervisor was killed or the cluster's network was deleted, because then it has no network, or
    if its disk has failed, because the kernel has made it read-only. A new boot repairs this.
    """
    pid = init_pid(record) if supervised(folder(record).resolve()) else None
    return pid is not None and not _unplugged(pid) and not _disk_failed(record, pid)


def _unplugged(pid: int) -> bool:
    """Return whether the host has lost its network interface. A PID 1 that still prepares the root has none yet."""
    return _status(pid).get("Name") in INIT_NAMES and " eth0:" not in _read(f"/proc/{pid}/net/dev")


def _disk_failed(record: HostRecord, pid: int) -> bool:
    """Return whether the kernel has made the host's own disk read-only."""
    if not (folder(record) / paths.DISK).exists():
        return False
    for line in _read(f"/proc/{pid}/mountinfo").splitlines():
        options = line.split(" ")[-1].split(",")
        if " /var/lib/docker " in line and ("ro" in options or "emergency_ro" in options):
            return True
    return False


def _read(path: str) -> str:
    """Return a file of /proc, or "" if the process has ended."""
    try:
        return Path(path).read_text()
    except OSError:
        return ""


def off_error(record: HostRecord) -> BootstrapError:
    fix = f"start it with `bootstrap local start FILE {record.hostname}`"
    return BootstrapError("the host is off", where=record.hostname, fix=fix, code="host_off")


def ready(record: HostRecord) -> bool:
    """Return whether the host's root is mounted and its systemd runs, which commands need."""
    pid = init_pid(record)
    return pid is not None and _status(pid).get("Name") in INIT_NAMES


def handles_signal(record: HostRecord, number: int) -> bool:
    """Return whether the host's systemd handles a signal yet. It starts to do so shortly after its start."""
    pid = init_pid(record)
    fields = _status(pid) if pid is not None else {}
    handled = int(fields.get("SigBlk", "0"), 16) | int(fields.get("SigCgt", "0"), 16)  # blocked or caught, one bit each
    return fields.get("Name") in INIT_NAMES and bool(handled & (1 << (number - 1)))


def switch(record: HostRecord) -> AbstractContextManager[None]:
    """Lock the host, so that only one run at a time starts or wipes it. Raises BootstrapError if it does not exist."""
    what = "the host does not exist"
    fix = "run `bootstrap status` to list the hosts"
    return records.locked(folder(record), BootstrapError(what, where=record.hostname, fix=fix, code="not_found"))


def uptime(record: HostRecord) -> float:
    """Return the seconds since the host's PID 1 has started; 0 if it has just ended."""
    try:
        fields = Path(f"/proc/{init_pid(record)}/stat").read_text().rpartition(")")[2].split()
    except (OSError, BootstrapError):
        return 0.0
    started = int(fields[19]) / os.sysconf("SC_CLK_TCK")  # `starttime` in proc(5)
    return time.clock_gettime(time.CLOCK_BOOTTIME) - started
