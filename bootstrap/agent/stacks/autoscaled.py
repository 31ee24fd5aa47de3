"""Whether the replicas of a service follow its load."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from bootstrap.agent.protocol.autoscale import Limits, read_limits

from .mounts import writes_data


def read_reserved_cpus(spec: Mapping[str, Any]) -> float:
    resources = (spec.get("TaskTemplate") or {}).get("Resources") or {}
    return int((resources.get("Reservations") or {}).get("NanoCPUs") or 0) / 1e9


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
    return (None, "it writes data on its node") if writes_data(spec["TaskTemplate"]) else (limits, "")
