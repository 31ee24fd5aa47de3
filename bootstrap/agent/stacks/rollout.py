"""How far swarm has got in replacing the tasks of a service.

The state of the update is not enough. It is empty for a moment after each change, and `completed` also if failed tasks
were tolerated and the old ones still run.
"""

from __future__ import annotations

from typing import Any

from bootstrap.agent.protocol.answers import Rollout

from .causes import explain_failure
from .moved import starts_first, update_state
from .record import Service
from .tasks import (
    FAILED,
    UPDATING,
    WANTED,
    Task,
    describe_failure,
    find_last_change,
    find_newest_failure,
    group_by_place,
    has_outlived,
    has_settings,
    list_complete,
    measure_life,
    state_of,
)

_DEFAULT_MONITOR = 5 * 10**9  # nanoseconds
_DEFAULT_GRACE_PERIOD = 10 * 10**9


def describe_rollout(service: Service, tasks: list[Task], alive: list[Task], now: float) -> Rollout | None:
    """None unless swarm updates the service, or tasks with other settings run. `alive` are the tasks that it can replace."""
    wanted = [task for task in alive if task.get("DesiredState") in WANTED]
    new = [task for task in wanted if has_settings(task, service)]
    # Swarm pauses an update if a task completes soon. The other replicas of such a job then never run the new version.
    skipped = list_complete(tasks) if update_state(service) == "paused" else []
    old = len(wanted) - len(new) + sum(not has_settings(task, service) for task in skipped)
    if not old and update_state(service) not in UPDATING:
        return None
    starting = [task for task in new if state_of(task) != "running"]
    begun = str((service.get("UpdateStatus") or {}).get("StartedAt") or service.get("UpdatedAt") or "")
    created = [task for task in tasks if has_settings(task, service) and str(task.get("CreatedAt"))[:19] >= begun[:19]]
    steady = [history[-1] for history in group_by_place(created) if _is_steady(history, now)]
    failed = find_newest_failure([task for task in (*created, *starting) if state_of(task) != "orphaned"])
    cause = explain_failure(failed) if failed else None
    return {
        "updated": len(new) - len(starting), "old": old, "starting": sorted(set(map(state_of, starting))),
        "advanced_at": max(begun, find_last_change(steady) or "") or None,
        "pause_s": _measure_pause(service, stopping=len(alive) > len(wanted), starting=bool(starting)),
        "error": describe_failure(failed, cause) if failed else "", "cause": cause,
        "starts_first": starts_first({"UpdateConfig": _read_config(service)}), "per_node": _count_per_node(service["Spec"]),
    }  # fmt: skip


def _is_steady(history: list[Task], now: float) -> bool:
    """A task that fails again and again is no progress, but one that outlives the failed ones is."""
    failed = [task for task in history if state_of(task) in FAILED]
    return not failed or has_outlived(history[-1], max(map(measure_life, failed)), now)


def _read_config(service: Service) -> dict[str, Any]:
    key = "RollbackConfig" if update_state(service).startswith("rollback") else "UpdateConfig"
    return dict(service["Spec"].get(key) or {})


def _measure_pause(service: Service, *, stopping: bool, starting: bool) -> float:
    """The seconds for which the service's own settings hold swarm up. After the last task, it waits for the delay twice."""
    config, container = _read_config(service), service["Spec"]["TaskTemplate"].get("ContainerSpec") or {}
    grace = container.get("StopGracePeriod") or _DEFAULT_GRACE_PERIOD
    delay = config.get("Delay") or 0
    idle = delay + max(delay, config.get("Monitor") or _DEFAULT_MONITOR)
    return float(grace * stopping + idle * (not starting)) / 1e9


def _count_per_node(spec: dict[str, Any]) -> int | None:
    ports = (spec.get("EndpointSpec") or {}).get("Ports") or ()
    if any(port.get("PublishMode") == "host" and port.get("PublishedPort") for port in ports):
        return 1
    return (spec["TaskTemplate"].get("Placement") or {}).get("MaxReplicas") or None
