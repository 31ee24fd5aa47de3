"""Adapts the health checks and restart policies of a Compose project, so that swarm treats them as Compose does."""

from __future__ import annotations

from bootstrap.inventory.compose.autoscale import find_limits
from bootstrap.inventory.compose.merged import Service
from bootstrap.inventory.compose.translations.project import Project, create_node, is_single, with_value, without_keys

START_PERIOD = "5m"  # half of the default for `timeouts.healthy`, so that `up` sees the failure of the check


def _has_check(service: Service) -> bool:
    """Return whether the files give the service a `healthcheck.test` other than `["NONE"]`."""
    test = service.get("healthcheck.test")
    return test is not None and [word.text for word in test.items] != ["NONE"]


def _is_check_disabled(service: Service) -> bool:
    has_no_test = service.get("healthcheck.test") is not None and not _has_check(service)
    return has_no_test or service.text("healthcheck.disable") == "true"


def allow_slow_start(service: Service, project: Project) -> Service:
    """Give the health check a start period, because swarm kills an unhealthy task, and Compose does not.

    Without a `test`, the engine applies the period to the image's check, if there is one. A service with
    `update_config` relies on swarm to detect a failed update, and gets no start period.
    """
    if _is_check_disabled(service) or service.get("healthcheck.start_period") or service.get("deploy.update_config"):
        return service
    if service.get("healthcheck"):
        return with_value(service, "healthcheck.start_period", START_PERIOD)
    if service.text("deploy.mode").endswith("-job"):
        return service
    project.unchecked.append(service.name)
    # A deployment removes this key again if it would be the only reason for a restart. That must not leave an empty
    # service in a file, so the key goes into the last part that has `image`.
    parts = list(service.parts)
    index = max((index for index, part in enumerate(parts) if part.get("image")), default=0)
    parts[index] = parts[index].with_entry(("healthcheck", "start_period"), create_node(parts[index], START_PERIOD))
    return Service(service.name, parts)


def run_once(service: Service, project: Project) -> Service:
    """Let a service with `restart: "no"` end, and restart it only if it fails.

    The policy becomes `on-failure`, not `none`: long-running servers use `restart: "no"` too, and with `none` they
    would not return after a drain or a reboot.
    """
    is_for_swarm = service.get("deploy.restart_policy") or service.text("deploy.mode").endswith("-job")
    if service.text("restart") != "no" or is_for_swarm or find_limits(service):
        return service
    service = without_keys(service, "restart")
    # A service with a health check keeps the default policy: it can exit with 0 when swarm stops it as unhealthy.
    if _has_check(service):
        return service
    project.once.append(service.name)
    service = with_value(service, "deploy.restart_policy.condition", "on-failure")
    action = service.get("deploy.update_config.failure_action")
    if action and action.text == "rollback":
        what = 'with `restart: "no"`, swarm would roll back each release in which the service ends'
        action.refuse("E191", what, "remove this key, or `restart` if the service keeps running")
    # By default, swarm pauses an update whose task ends soon after its start.
    if action is None and is_single(service):
        return with_value(service, "deploy.update_config.failure_action", "continue")
    return service
