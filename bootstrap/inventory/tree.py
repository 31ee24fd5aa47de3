"""The parsed YAML as a tree of scalars, maps and lists, with the line and column of each node."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

Loc = tuple[str | int, ...]  # a path of keys and indices, such as ("hosts", 2, "address")
Place = tuple[int, int]  # line and column, starting at 1

_PLAIN_KEY = re.compile(r"[\w-]{1,80}", re.ASCII)


@dataclass(slots=True)
class Scalar:
    """A single value. `text` is as written, and `value` is set by the evaluation (values.py)."""

    place: Place
    text: str
    plain: bool  # without quotes
    weight: int = 1  # stays 1 if the scalar is empty
    value: Any = None
    substituted: bool = False  # `value` contains the value of a variable


@dataclass(slots=True)
class Entry:
    """The value of a key in a map, and the place of the key."""

    place: Place
    node: Node


@dataclass(slots=True)
class Map:
    """A map, in the file's order."""

    place: Place
    weight: int = 1
    entries: dict[str, Entry] = field(default_factory=dict)


@dataclass(slots=True)
class Items:
    """A list of nodes, each with its index in the file."""

    place: Place
    weight: int = 1
    items: list[tuple[int, Node]] = field(default_factory=list)


# The `weight` of a node is 1 plus the size of its content with all aliases expanded. The parser limits it.
Node = Scalar | Map | Items


@dataclass(frozen=True, slots=True)
class Spot:
    """The result of `find`: the place and path for messages, and the node if it exists."""

    place: Place
    labels: Loc  # the path with the indices that the file has, also after items were removed
    node: Node | None


def find(root: Node, loc: Loc, *, at_key: bool = False) -> Spot:
    """Return the node at `loc`, with the place at which a message about it is shown.

    The place is that of the value for a scalar that is not empty, and otherwise, or with `at_key`, that of the key. If
    the node does not exist, `node` is None, and the place is that of its nearest existing ancestor.
    """
    node = root
    place = root.place
    labels = list[str | int]()
    for depth, step in enumerate(loc):
        child = _child(node, step)
        if child is None:
            return Spot(place, (*labels, *loc[depth:]), None)
        key_place, label, node = child
        labels.append(label)
        is_empty = isinstance(node, Scalar) and node.weight == 1
        is_last = depth == len(loc) - 1
        shown_at_key = isinstance(node, Map | Items) or is_empty or (at_key and is_last)
        place = key_place if shown_at_key else node.place
    return Spot(place, tuple(labels), node)


def cut(root: Node, loc: Loc) -> None:
    """Remove the node at `loc` if it exists.

    The other items of a list keep their index in the file as their label. So after `hosts[0]` was cut, the path
    ("hosts", 0) finds the next item, and its labels for messages are ("hosts", 1).
    """
    parent = find(root, loc[:-1]).node if loc else None
    if isinstance(parent, Map):
        parent.entries.pop(str(loc[-1]), None)
    elif isinstance(parent, Items) and isinstance(loc[-1], int) and loc[-1] < len(parent.items):
        del parent.items[loc[-1]]


def where(labels: Loc) -> str:
    """Return the path as text: `managers.hosts[2].address`. Keys with special characters are in quotes."""
    words = ""
    for label in labels:
        if isinstance(label, int):
            words += f"[{label}]"
        elif _PLAIN_KEY.fullmatch(label):
            words += f".{label}" if words else label
        else:
            words += f"[{label[:40]!r}]"
    return words or "inventory"


def scalars(node: Node) -> Iterator[Scalar]:
    """Yield all single values at or below the node."""
    if isinstance(node, Scalar):
        yield node
    elif isinstance(node, Map):
        for entry in node.entries.values():
            yield from scalars(entry.node)
    else:
        for _, item in node.items:
            yield from scalars(item)


def plain(node: Node) -> Any:
    """Return the node as dicts, lists and values."""
    if isinstance(node, Map):
        return {key: plain(entry.node) for key, entry in node.entries.items()}
    if isinstance(node, Items):
        return [plain(item) for _, item in node.items]
    return node.value


def _child(node: Node, step: str | int) -> tuple[Place, str | int, Node] | None:
    """Return the place of a child's key, its key or its index in the file, and the child. None if it does not exist."""
    if isinstance(node, Map) and isinstance(step, str) and step in node.entries:
        entry = node.entries[step]
        return entry.place, step, entry.node
    if isinstance(node, Items) and isinstance(step, int) and 0 <= step < len(node.items):
        label, item = node.items[step]
        return item.place, label, item
    return None
