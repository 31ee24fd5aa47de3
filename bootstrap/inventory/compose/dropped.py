"""Finds the keys of compose files that `docker stack deploy` accepts, but silently leaves out of the service."""

from __future__ import annotations

import re
from collections.abc import Iterator

from bootstrap.inventory.compose.merged import Merged, Service
from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.diagnostics import WRONG_RESULT

_TEST = "healthcheck.test"
# When Docker's client merges two files, it treats `false`, 0 and an empty list as a missing key. So `tty: false` in the
# second file does not override `tty: true` in the first. These are the keys that can have such a value.
_RESETTABLE = (
    "command",
    "init",
    "oom_score_adj",
    "read_only",
    "stdin_open",
    "stop_grace_period",
    "tty",
    "healthcheck.disable",
    "healthcheck.start_period",
    "deploy.placement.max_replicas_per_node",
    "deploy.resources.limits.memory",
    "deploy.resources.limits.pids",
    "deploy.resources.reservations.memory",
    "deploy.restart_policy.delay",
    "deploy.restart_policy.window",
    "deploy.rollback_config.delay",
    "deploy.rollback_config.max_failure_ratio",
    "deploy.update_config.delay",
    "deploy.update_config.max_failure_ratio",
)
_ZERO = re.compile(r"false|0[a-zA-Z]*")


def list_subpath_users(stack: Merged) -> tuple[str, ...]:
    """Return the services with a `volume.subpath`, which older Docker clients drop.

    Nothing is reported here, because only the manager that deploys the stack knows whether its client is new enough.
    """
    names = []
    for service in stack.services:
        if any(mount.source and mount.node.text_at("volume", "subpath") for mount in service.mounts):
            names.append(service.name)
    return tuple(names)


def list_lost_overrides(service: Service) -> Iterator[str]:
    """Yield each key, such as `healthcheck.test`, whose value in the last file would not replace the earlier ones."""
    for path in _RESETTABLE:
        nodes = service.every(path)
        if nodes and _is_zero(nodes[-1]) and not all(map(_is_zero, nodes)):
            yield path
    if len(service.every(_TEST)) > 1:  # the client concatenates the test commands of all files
        yield _TEST


def _is_zero(node: Node) -> bool:
    """Return whether the value is `false`, an empty list, or 0 with an optional unit, such as `0s`."""
    return node.value == [] or bool(_ZERO.fullmatch(node.text))


def check_dropped(service: Service) -> None:
    """Report each key that would have no effect.

    In a stack that bootstrap has rewritten to work as in Docker Compose (see translations/), the overridden values are
    already removed, and only anonymous volumes at temporary paths such as /tmp are left to report.
    """
    for path in list_lost_overrides(service):
        what = "when Docker merges the files of this service, this value does not replace the earlier one"
        service.every(path)[-1].report(WRONG_RESULT, what, "set the key in only one file")
    for mount in service.mounts:
        if mount.type == "volume" and not mount.source and mount.node.text_at("volume", "nocopy") == "true":
            what = "Docker drops `nocopy` of an anonymous volume"
            mount.node.report(WRONG_RESULT, what, "name the volume, or remove it")
