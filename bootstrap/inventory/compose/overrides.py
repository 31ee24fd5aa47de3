"""Applies Compose's YAML tags `!reset` and `!override`, which Docker's client lacks.

Both remove the key from all earlier documents, so that nothing is merged. `!reset` also removes the tagged value.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from bootstrap.inventory.compose.documents import Document
from bootstrap.inventory.compose.nodes import RESET, Node


def apply_overrides(documents: list[Document]) -> list[Document]:
    """Return the documents without what a later one resets or overrides, and without the values that have `!reset`."""
    done: list[Document] = []
    for document in documents:
        for keys in _find_tagged(document.root):
            done = [replace(earlier, root=remove_entry(earlier.root, keys)) for earlier in done]
        done.append(replace(document, root=_without_resets(document.root)))
    return done


def _find_tagged(node: Node) -> Iterator[tuple[str, ...]]:
    """Yield the keys that lead to each value with one of the two tags."""
    for key, child in node.entries.items():
        if child.tag:
            yield (key,)
        else:
            for keys in _find_tagged(child):
                yield key, *keys


def remove_entry(node: Node, keys: tuple[str, ...]) -> Node:
    """Return a copy of the map without the value below these keys, or the map itself if it lacks the first key."""
    first, *rest = keys
    child = node.get(first)
    if child is None:
        return node
    if not rest:
        return node.without(first)
    return node.with_entry((first,), remove_entry(child, tuple(rest)))


def _without_resets(node: Node) -> Node:
    if node.items:
        return replace(node, value=[_without_resets(item) for item in node.items if item.tag != RESET])
    kept = {key: _without_resets(child) for key, child in node.entries.items() if child.tag != RESET}
    return replace(node, value=kept) if node.entries else node
