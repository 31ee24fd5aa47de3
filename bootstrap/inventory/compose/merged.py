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
    """A service. `parts` are its definitions, in the order of the documents."""

    name: str
    parts: list[Node] = field(default_factory=list)

    def every(self, path: str) -> list[Node]:
        """The value of each part that has a key such as `deploy.mode`."""
        keys = path.split(".")
        return [node for part in self.parts if (node := part.get(*keys))]

    def get(self, path: str) -> Node | None:
        """The value that applies. An empty text does not replace an earlier value."""
        nodes = self.every(path)
        return next((node for node in reversed(nodes) if node.value != ""), nodes[0] if nodes else None)

    def text(self, path: str) -> str:
        """The text that applies; empty if there is none."""
        return node.text if (node := self.get(path)) else ""

    def items(self, path: str) -> list[Node]:
        """The items of a list to which each part adds."""
        return [item for node in self.every(path) for item in node.items]

    def labels(self, path: str) -> dict[str, tuple[str, Node]]:
        """The text and the node of each label, from maps and from lists of `NAME=value`."""
        labels: dict[str, tuple[str, Node]] = {}
        for node in self.every(path):
            labels |= {key: (entry.text, entry) for key, entry in node.entries.items()}
            labels |= {key: (text, item) for item in node.items for key, _, text in [item.text.partition("=")]}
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
        """The items of `configs` or `secrets`. A later part replaces those with the same source."""
        return self._merge(kind, lambda item: [] if item.invalid else [item], lambda item: source_of(item).text)

    def _merge(
        self, key: str, read: Callable[[Node], Iterable[_Item]], identify: Callable[[_Item], Hashable]
    ) -> list[_Item]:
        merged: list[_Item] = []
        for node in (part.get(key) for part in self.parts):
            own = [item for entry in (node.items if node else ()) for item in read(entry)]
            merged = list({identify(item): item for item in (*merged, *own)}.values()) if merged else own
        return merged


def source_of(reference: Node) -> Node:
    """The node with the name of the config or secret, in the short and the long syntax."""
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
    for name, node in (entry for root in roots for entry in root.entries_at("services").items()):
        services.setdefault(name, Service(name)).parts.append(node)
    declared = {
        kind: {name: node for root in roots for name, node in root.entries_at(kind).items()}
        for kind in ("networks", "volumes", "configs", "secrets")
        if not any(section.invalid for root in roots if (section := root.get(kind)))
    }
    return Merged(list(services.values()), declared)
