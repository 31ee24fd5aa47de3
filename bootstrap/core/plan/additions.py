"""Tell the inventory's entries in a cloud's resources, such as tags, from those that others have added.

The control object lists the inventory's entries under `added`. These lists are the marks, and `up` keeps entries
without one.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from bootstrap.model.resource import HasAdditions, KeepsAdditions, Resource
from bootstrap.providers.control import ControlResource

Marks = Mapping[str, list[str]]  # the inventory's entries by the key of their resource


def list_marks(desired: Iterable[Resource]) -> Marks:
    """Return the sorted entries of each resource that has some."""
    entries = {}
    for resource in desired:
        if isinstance(resource, HasAdditions):
            entries[resource.key] = sorted(resource.list_additions())
    return {key: entries[key] for key in sorted(entries) if entries[key]}


def with_first_marks(desired: Iterable[Resource], marks: Marks) -> list[Resource]:
    """Return the resources with the marks in the control object, since the run that creates it may fail later."""
    resources: list[Resource] = []
    for resource in desired:
        if isinstance(resource, ControlResource):
            resources.append(replace(resource, added=marks))
        else:
            resources.append(resource)
    return resources


def keep_foreign(desired: Iterable[Resource], existing: Iterable[Resource], marked: Marks) -> list[Resource]:
    """Return the wanted resources with the existing entries that no inventory has added."""
    present = list_marks(existing)

    def keep(resource: Resource) -> Resource:
        if not isinstance(resource, KeepsAdditions):
            return resource
        foreign = {*present.get(resource.key, ())} - {*resource.list_additions(), *marked.get(resource.key, ())}
        return resource.keep(sorted(foreign)) if foreign else resource

    return list(map(keep, desired))
