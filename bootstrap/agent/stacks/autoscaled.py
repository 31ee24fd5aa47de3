"""Whether the replicas of a service follow its load."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from bootstrap.agent.protocol.autoscale import Limits, read_limits

from .mounts import writes_data
from .tasks import restart_condition


def read_reservation(template: Mapping[str, Any] | None) -> tuple[int, int]:
    """The billionths of a CPU and the bytes of memory that a task reserves."""
    reserved = ((template or {}).get("Resources") or {}).get("Reservations") or {}
    return int(reserved.get("NanoCPUs") or 0), int(reserved.get("MemoryBytes") or 0)


def read_reserved_cpus(spec: Mapping[str, Any]) -> float:
    return read_reservation(spec.get("TaskTemplate"))[0] / 1e9


def judge_labels(spec: Mapping[str, Any]) -> tuple[Limits | None, str]:
    """The limits, or the reason why the labels have no effect. Without labels, there is neither."""
    try:
        limits = read_limits(spec.get("Labels") or {})
    except ValueError as error:
        return None, str(error)
    if limits is None:
        return None, ""
    if "Replicated" not in (spec.get("Mode") or {}):
        return None, "its mode is not `replicated`"
    if not read_reserved_cpus(spec):
        return None, "it reserves no CPUs"
    if restart_condition(spec["TaskTemplate"]) == "none":  # then swarm counts the old tasks of removed replicas
        return None, "its restart condition is `none`"
    return (None, "it writes data on its node") if writes_data(spec["TaskTemplate"]) else (limits, "")
