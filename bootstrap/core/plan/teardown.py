"""The order of `down`, which deletes the costly resources first and continues after a failure."""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from bootstrap.model.resource import Resource, Stage


class Prerequisites(NamedTuple):
    """A deletion starts when those in `ended` have ended, and is skipped unless those in `gone` have succeeded."""

    ended: set[str]
    gone: set[str]


def order_teardown(resources: Collection[Resource]) -> dict[str, Prerequisites]:
    """Return by key what the deletion of each resource waits for."""
    keys: dict[Stage, set[str]] = {stage: set() for stage in Stage}
    users: dict[str, set[str]] = {resource.key: set() for resource in resources}
    for resource in resources:
        keys[resource.stage].add(resource.key)
        for key in users.keys() & set(resource.after):
            users[key].add(resource.key)
    return {resource.key: _find_prerequisites(resource, users[resource.key], keys) for resource in resources}


def _find_prerequisites(resource: Resource, users: set[str], keys: dict[Stage, set[str]]) -> Prerequisites:
    """`users` has the keys of the resources that are `after` this one, and `keys` all keys by their stage."""
    machines = keys[Stage.MACHINES]
    if resource.stage is Stage.MACHINES:  # a group deletes its machines too, so one that is left does not stop it
        return Prerequisites(users & machines, set())
    if resource.stage is Stage.BILLED:  # machines can need it until they have shut down
        billed_users = users & keys[Stage.BILLED]
        return Prerequisites(billed_users | machines, billed_users)
    if resource.stage is Stage.TEMPLATE:
        return Prerequisites(users, users)
    if resource.stage is Stage.CONTROL:
        others = set().union(*keys.values()) - {resource.key, *resource.after}
        return Prerequisites(others, others)
    return Prerequisites(users | machines, (users | machines) - keys[Stage.TEMPLATE])
