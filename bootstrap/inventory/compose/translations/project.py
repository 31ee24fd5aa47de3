"""The `Project` that all translations share, and the functions with which they change a service."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from bootstrap.inventory.compose.attachments import Objects
from bootstrap.inventory.compose.autoscale import find_limits
from bootstrap.inventory.compose.dropped import list_lost_overrides
from bootstrap.inventory.compose.merged import Merged, Service
from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.compose.overrides import remove_entry
from bootstrap.inventory.compose.translations.access import Modes
from bootstrap.inventory.compose.translations.owners import Writer
from bootstrap.inventory.compose.translations.sources import Source
from bootstrap.model.translated import AddedVolume, ClosedPort, PrivateCopy


@dataclass
class Project:
    """What is known about a Compose project before its translation, and what the translations collect."""

    name: str  # of the stack
    merged: Merged
    objects: Objects  # its configs and secrets
    modes: Modes
    sources: Mapping[Node, Source]  # the files and folders that it mounts, by the item of `volumes`
    links: Mapping[str, Mapping[str, list[Service]]]  # each service's other names, with the services that use them
    writers: Mapping[str, list[Writer]]  # by the path of each folder whose volume needs an owner or a mode
    declarations: dict[tuple[str, str], Node] = field(default_factory=dict)  # new ones, by section and key
    # The translations append to the following lists, which become the fields of `Translated`.
    closed_ports: list[ClosedPort] = field(default_factory=list)  # ports on loopback, which are not published
    volumes: list[AddedVolume] = field(default_factory=list)  # in place of folders and anonymous volumes
    private: list[PrivateCopy] = field(default_factory=list)  # copied files that not all users can read
    once: list[str] = field(default_factory=list)  # services with `restart: "no"` that may end
    unchecked: list[str] = field(default_factory=list)  # services without `healthcheck` that get a start period

    def declare_volume(self, key: str, settings: Node) -> None:
        """Add the declaration of a volume, unless the files have one, or their `volumes` are invalid."""
        declared = self.merged.declared.get("volumes")
        if declared is not None and key not in declared:
            self.declarations["volumes", key] = settings


def create_node(at: Node, value: Any) -> Node:
    """Return a map, list, text, number or boolean as a node. Its diagnostics are reported at the place of `at`."""
    if isinstance(value, Node):
        return value
    if isinstance(value, dict):
        value = {key: create_node(at, child) for key, child in value.items()}
    elif isinstance(value, list):
        value = [create_node(at, child) for child in value]
    elif isinstance(value, int):
        return Node(at.file, at.path, at.place, at.key_place, str(value).lower(), plain=True)
    return Node(at.file, at.path, at.place, at.key_place, value)


def without_keys(service: Service, *keys: str) -> Service:
    return Service(service.name, [part.without(*keys) for part in service.parts])


def with_value(service: Service, path: str, value: Any) -> Service:
    """Return the service with this value in its last part.

    If `path` is a key at the service's top level, it is removed from the other parts, so that Docker merges nothing.
    """
    *earlier, last = without_keys(service, path).parts
    return Service(service.name, [*earlier, last.with_entry(tuple(path.split(".")), create_node(last, value))])


def keep_last_values(service: Service, _: Project) -> Service:
    """Remove the values of earlier files that Docker's client would not replace with those of the last one.

    When it merges files, the client takes `false`, 0 and an empty list for a missing key, and joins the words of health
    checks. `list_lost_overrides` yields the paths that this affects.
    """
    parts = list(service.parts)
    for path in list_lost_overrides(service):
        keys = tuple(path.split("."))
        parts_with_key = [index for index, part in enumerate(parts) if part.get(*keys)]
        for index in parts_with_key[:-1]:
            parts[index] = remove_entry(parts[index], keys)
    return Service(service.name, parts)


def is_single(service: Service) -> bool:
    """Return whether the service is replicated, with at most one replica and without autoscaling."""
    is_replicated = service.text("deploy.mode") in {"", "replicated"}
    return is_replicated and service.text("deploy.replicas") in {"", "0", "1"} and not find_limits(service)
