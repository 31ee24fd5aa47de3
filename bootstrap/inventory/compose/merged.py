"""A stack as Docker sees it after it has merged all documents."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import TypeVar

from bootstrap.inventory.compose.mounts import Mount, read_mounts
from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.compose.ports import Port, read_ports

_Item = TypeVar("_Item")


@dataclass
class Service:
    """A service. `parts` are its definitions, in the order of the documents.

    A `path` is a chain of keys below the service, such as `deploy.mode`.
    """

    name: str
    parts: list[Node] = field(default_factory=list)

    def every(self, path: str) -> list[Node]:
        """Return the value of each part that has this key."""
        keys = path.split(".")
        nodes = [part.get(*keys) for part in self.parts]
        return [node for node in nodes if node]

    def get(self, path: str) -> Node | None:
        """Return the value that applies; None if no part has the key. An empty text does not replace an earlier value."""
        nodes = self.every(path)
        for node in reversed(nodes):
            if node.value != "":
                return node
        return nodes[0] if nodes else None

    def text(self, path: str) -> str:
        """Return the text that applies; empty if there is none."""
        node = self.get(path)
        return node.text if node else ""

    def items(self, path: str) -> list[Node]:
        """Return the items of a list to which each part adds."""
        items = []
        for node in self.every(path):
            items += node.items
        return items

    def labels(self, path: str) -> dict[str, tuple[str, Node]]:
        """Return the text and the node of each label, from maps and from lists of `NAME=value`."""
        labels: dict[str, tuple[str, Node]] = {}
        for node in self.every(path):
            for key, entry in node.entries.items():
                labels[key] = entry.text, entry
            for item in node.items:
                key, _, text = item.text.partition("=")
                labels[key] = text, item
        return labels

    @cached_property
    def ports(self) -> list[Port]:
        """The ports. When Docker merges two parts, it keeps one for each published number, whatever its protocol."""
        return self._merge("ports", read_ports, lambda port: port.published)

    @cached_property
    def mounts(self) -> list[Mount]:
        """The mounts. A later part replaces those with the same target."""
        return self._merge("volumes", read_mounts, lambda mount: mount.target)

    def references(self, kind: str) -> list[Node]:
        """Return the items of `configs` or `secrets`. A later part replaces those with the same source."""
        return self._merge(kind, lambda item: [] if item.invalid else [item], lambda item: source_of(item).text)

    def _merge(
        self, key: str, read: Callable[[Node], Iterable[_Item]], identify: Callable[[_Item], Hashable]
    ) -> list[_Item]:
        """Return what `read` makes of the items of a list in all parts. An item replaces an earlier one of equal identity.

        As in Docker, duplicates stay if there is nothing to merge them with.
        """
        merged: list[_Item] = []
        for part in self.parts:
            added: list[_Item] = []
            if node := part.get(key):
                for entry in node.items:
                    added += read(entry)
            if merged:
                by_identity = {identify(item): item for item in (*merged, *added)}
                merged = list(by_identity.values())
            else:
                merged = added
        return merged


def source_of(reference: Node) -> Node:
    """Return the node with the name of the config or secret, in the short and the long syntax."""
    return reference.get("source") or reference


@dataclass(frozen=True)
class Merged:
    """The services of a stack, and what is declared in each section of the top level.

    A section is missing in `declared` if it is invalid in one document, so that its names are not known.
    """

    services: list[Service]
    declared: dict[str, dict[str, Node]]


def merge(roots: Sequence[Node]) -> Merged:
    """Merge the documents. A later network, volume, config or secret replaces an earlier one completely."""
    services: dict[str, Service] = {}
    for root in roots:
        for name, node in root.entries_at("services").items():
            services.setdefault(name, Service(name)).parts.append(node)
    declared: dict[str, dict[str, Node]] = {}
    for kind in ("networks", "volumes", "configs", "secrets"):
        sections = [root.get(kind) for root in roots]
        if any(section and section.invalid for section in sections):
            continue
        declared[kind] = {}
        for root in roots:
            declared[kind].update(root.entries_at(kind))
    return Merged(list(services.values()), declared)
