"""Measure the CPU, memory and disk space that are in use on this machine."""

from __future__ import annotations

from bootstrap.agent.context import Context
from bootstrap.agent.files import read_file
from bootstrap.agent.swarm.heartbeat import room

_CPU_SAMPLE_SECONDS = 0.5  # seconds over which the CPU is measured
_GROUPS = "/sys/fs/cgroup"
_UNLIMITED = 1 << 60  # bytes; version 1 of control groups has no word for this


def measure(context: Context) -> dict[str, dict[str, float]]:
    """Return {"cpus", "memory_bytes", "disk_bytes"}, each as {"used", "total"}.

    A machine that is a container, as on `local`, shares /proc/stat with others. Its control group is measured instead.
    """
    contained = _read_group_memory(context)
    read = _read_machine_seconds if contained is None else _read_group_seconds
    before, began = read(context), context.clock.now()
    context.clock.sleep(_CPU_SAMPLE_SECONDS)
    busy = (read(context) - before) / (context.clock.now() - began)
    cpus = sum(line[:3] == "cpu" and line[3].isdigit() for line in _read(context, "/proc/stat").splitlines())
    memory, (free, total) = _read_numbers(context, "/proc/meminfo"), room(context)
    used = (memory["MemTotal:"] - memory["MemAvailable:"]) * 1024 if contained is None else contained
    return {
        "cpus": {"used": round(min(busy, cpus), 2), "total": cpus},
        "memory_bytes": {"used": used, "total": memory["MemTotal:"] * 1024},
        "disk_bytes": {"used": total - free, "total": total},
    }


def _read(context: Context, path: str) -> str:
    return read_file(context.paths.at(path)).strip()


def _read_numbers(context: Context, path: str) -> dict[str, int]:
    """The lines `NAME NUMBER` of a file."""
    return {words[0]: int(words[1]) for words in map(str.split, _read(context, path).splitlines())}


def _read_machine_seconds(context: Context) -> float:
    """The seconds that all CPUs have worked. Linux counts hundredths."""
    user, nice, system, _idle, _waiting, irq, soft = map(int, _read(context, "/proc/stat").split()[1:8])
    return (user + nice + system + irq + soft) / 100


def _read_group_seconds(context: Context) -> float:
    if nanoseconds := _read(context, f"{_GROUPS}/cpuacct/cpuacct.usage"):
        return int(nanoseconds) / 1e9
    return _read_numbers(context, f"{_GROUPS}/cpu.stat").get("usage_usec", 0) / 1e6


def _read_group_memory(context: Context) -> int | None:
    """The bytes that the machine's control group uses, without its unused cache. None if the machine is not in one."""
    if used := _read(context, f"{_GROUPS}/memory.current"):  # the real root has no such file
        return int(used) - _read_numbers(context, f"{_GROUPS}/memory.stat").get("inactive_file", 0)
    numbers = _read_numbers(context, f"{_GROUPS}/memory/memory.stat")
    if numbers.get("hierarchical_memory_limit", _UNLIMITED) >= _UNLIMITED:
        return None
    return int(_read(context, f"{_GROUPS}/memory/memory.usage_in_bytes")) - numbers["total_inactive_file"]
