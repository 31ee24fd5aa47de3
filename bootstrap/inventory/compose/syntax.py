"""Converts between YAML and nodes. Aliases and `<<` are expanded, because Docker's versions differ in them."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from ruamel.yaml import events as ev

from bootstrap.inventory.compose.nodes import OVERRIDE, RESET, VALUE_SIZE, File, Node
from bootstrap.inventory.diagnostics import WRONG_RESULT
from bootstrap.inventory.parse import MERGE, event_place, events
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.source import UNSEEN, Unreadable, misplaced_space
from bootstrap.inventory.tree import Loc, Place

_MAX_DEPTH = 100  # levels of maps, lists and merges
_EMPTY = frozenset({"", "~", "null", "Null", "NULL"})
_DATE = re.compile(r"[0-9]{4}-[0-9]+-[0-9]+(?:[Tt ][0-9:.+Z-]*[0-9Z])?")
_STANDARD = "tag:yaml.org,2002:"
_NOT_TEXT = frozenset(_STANDARD + name for name in ("int", "float", "bool", "null", "timestamp"))


def parse(file: File, text: str) -> Node:
    """Return the root of the first document, which Docker uses; Aborted if it is not a valid YAML map."""
    builder = _Builder(file)
    try:
        builder.read(text)
    except Unreadable as error:
        cause = misplaced_space(text) or error
        file.abort(cause.code, (cause.line, cause.col), cause.what, cause.hint)
    root = builder.build(0, (), (1, 1), 0)[0] if builder.events else None
    if root is None or not isinstance(root.value, dict):
        file.abort("E006", root.place if root else (1, 1), "the top level is not a map", "start with `services:`")
    return root


@dataclass
class _Builder:
    """Builds nodes from the parser's events. `targets` has the index of the anchor for the index of each alias.

    The events are a flat list, with entries such as the start of a map, a scalar, or an alias.
    """

    file: File
    events: list[Any] = field(default_factory=list)
    targets: dict[int, int] = field(default_factory=dict)

    def read(self, text: str) -> None:
        """Store the events of the first document, and the anchor of each alias."""
        anchors = dict[str, int]()  # the index of the event that has each
        opened = list[int]()  # the indices of the maps and lists that have not ended yet
        for event in events(text):
            if isinstance(event, ev.DocumentEndEvent):
                return
            index = len(self.events)
            if isinstance(event, ev.AliasEvent):
                self.targets[index] = self._target(event, anchors.get(str(event.anchor)), opened)
            elif isinstance(event, ev.NodeEvent):
                anchors[event.anchor] = index
                if isinstance(event, ev.CollectionStartEvent):
                    opened.append(index)
                self._check_depth(len(opened), event)
            elif isinstance(event, ev.CollectionEndEvent):
                opened.pop()
            else:
                continue
            self.events.append(event)

    def _target(self, alias: Any, index: int | None, opened: list[int]) -> int:
        """Return `index`, which is that of the alias's anchor.

        Aborted if there is none, or if the alias is inside it.
        """
        name = quoted(alias.anchor)
        place = event_place(alias)
        if index is None:
            self.file.abort("E005", place, f"invalid YAML: alias {name} has no anchor", "define it before the alias")
        if index in opened:
            self.file.abort("E009", place, f"alias {name} contains itself", "write the value instead of the alias")
        return index

    def _check_depth(self, depth: int, event: Any) -> None:
        if depth > _MAX_DEPTH:
            self.file.abort("E010", event_place(event), f"nested deeper than {_MAX_DEPTH} levels", "reduce the nesting")

    def build(self, index: int, path: Loc, key: Place | None, depth: int, *, merging: bool = False) -> tuple[Node, int]:
        """Return the node that starts at this event, and the index of the event after it.

        `key` is the place of its key in a map. `merging` is true for the value of `<<`.
        """
        if index in self.targets:
            return self.build(self.targets[index], path, key, depth, merging=merging)[0], index + 1
        event = self.events[index]
        index = index + 1
        place = event_place(event)
        node = Node(self.file, path, place, key or place, None)
        self._check_depth(depth, event)
        self.file.count(place, VALUE_SIZE + len(getattr(event, "value", "")))
        tag = _read_tag(node, event)
        if isinstance(event, ev.ScalarEvent):
            _fill_scalar(node, event, tag)
        elif isinstance(event, ev.MappingStartEvent):
            index = self._fill_map(node, index, depth + 1)
        else:
            index = self._fill_list(node, index, depth + 1, merging=merging)
        return node, index

    def _fill_list(self, node: Node, index: int, depth: int, *, merging: bool) -> int:
        """Read the items of a list, and return the index of the event after it."""
        items = list[Node]()
        node.value = items
        while not isinstance(self.events[index], ev.SequenceEndEvent):
            path = node.path if merging else (*node.path, len(items))
            item, index = self.build(index, path, None, depth)
            items.append(item)
        return index + 1

    def _fill_map(self, node: Node, index: int, depth: int) -> int:
        """Read the entries of a map, and return the index of the event after it."""
        written = dict[str, Node]()
        merges = list[Node]()
        while not isinstance(self.events[index], ev.MappingEndEvent):
            key, index = self.build(index, node.path, None, depth)
            if isinstance(key.value, dict | list):
                key.report("E066", f"expected a key, got {key.shown}", "put text that starts with { or [ in quotes")
            merging = key.plain and key.text == MERGE
            path = node.path if merging else (*node.path, key.written)
            value, index = self.build(index, path, key.place, depth, merging=merging)
            if merging:
                merges.append(value)
            elif first := written.get(key.written):
                _report_duplicate(key.written, first, value, same=_same(first, value))
            else:
                written[key.written] = value
        _merge(node, written, merges)
        return index + 1


def _read_tag(node: Node, event: Any) -> str:
    """Return the event's tag, or "". `!reset` and `!override` of a Compose project are stored in the node instead."""
    tag = str(event.ctag or "")
    if tag in {RESET, OVERRIDE} and node.file.stack_state.compose:
        node.tag = tag
        return ""
    if len(tag) > 1 and not tag.startswith(_STANDARD):
        what = f"`docker stack deploy` ignores the tag {quoted(tag)}"
        node.file.report(WRONG_RESULT, node.place, what, "remove it, and change the earlier file instead", node.path)
    return tag


def _fill_scalar(node: Node, event: Any, tag: str) -> None:
    node.written = event.value
    if tag == f"{_STANDARD}binary":
        with suppress(ValueError):
            node.written = base64.b64decode(event.value).decode()
    node.plain = tag in _NOT_TEXT if tag else not event.style
    node.value = None if node.plain and node.written in _EMPTY else node.written


def _merge(node: Node, written: dict[str, Node], merges: list[Node]) -> None:
    """Set the entries of a map. The `written` ones take precedence, then those of the first map after `<<`."""
    sources: list[Node] = []
    for merge in merges:
        sources += _sources(merge)
    overridden: list[Node] = []
    for source in sources:
        overridden += source.overridden
    entries = dict[str, Node]()
    layers = [source.entries for source in reversed(sources)]
    for layer in (*layers, written):
        overridden += [entries[key] for key in layer if key in entries]
        entries.update(layer)
    node.value = entries
    node.overridden = tuple(overridden)
    for merge in merges[1:]:
        added: list[tuple[str, Node]] = []
        for source in _sources(merge):
            added += source.entries.items()
        is_same = all(key in written or _same(entries[key], value) for key, value in added)
        _report_duplicate(MERGE, merges[0], merge, same=is_same)


def _sources(merge: Node) -> list[Node]:
    """Return the maps that the value of one `<<` names."""
    sources = merge.items if isinstance(merge.value, list) else [merge]
    if not all(isinstance(source.value, dict) for source in sources):
        merge.report("E009", "the value of a merge key must be a map or a list of maps", "write `<<: *name`")
    return sources


def _same(node: Node, other: Node) -> bool:
    """Return whether two nodes have the same content. The work is limited by the smaller one."""
    left = node.value
    right = other.value
    if isinstance(left, dict) and isinstance(right, dict):
        return left.keys() == right.keys() and all(_same(child, right[key]) for key, child in left.items())
    if isinstance(left, list) and isinstance(right, list):
        return len(left) == len(right) and all(map(_same, left, right))
    return left == right


def _report_duplicate(key: str, first: Node, second: Node, *, same: bool) -> None:
    """Report a key that a map has twice: with a warning if both values are the `same`, else with an error.

    Docker 27 and older accept duplicate keys, so a file may be in use. It stays valid if it has one meaning.
    """
    what = f"duplicate key {quoted(key)}, first listed on line {first.key_place[0]}"
    hint = "write `<<: [*one, *other]`" if key == MERGE else "remove one of the two"
    second.report("W067" if same else "E007", what, hint, at_key=True)


def write(node: Node) -> str:
    """Return the YAML text of a node. All text is in quotes: Docker 27 and older read `no` and `on` as booleans."""
    return "".join(_pieces(node, "\n")).lstrip() + "\n"


def _pieces(node: Node, indent: str) -> Iterator[str]:
    """Yield the parts of the node's text. `indent` is a line break with the spaces for its level."""
    if isinstance(node.value, str):
        sent = node.value.replace("$", "$$") if node.sent is None else node.sent
        yield f" {sent if _has_type(node) else _in_quotes(sent)}"
    elif not node.value:
        yield f" {json.dumps(node.value)}"
    elif isinstance(node.value, dict):
        for key, child in node.value.items():
            yield f"{indent}{_in_quotes(key)}:"
            yield from _pieces(child, f"{indent}  ")
    else:
        for child in node.value:
            yield f"{indent}-"
            yield from _pieces(child, f"{indent}  ")


def _has_type(node: Node) -> bool:
    """Return whether Docker may read the scalar as something other than text."""
    return node.plain and (node.is_boolean or node.number is not None or bool(_DATE.fullmatch(node.text)))


def _in_quotes(text: str) -> str:
    return UNSEEN.sub(lambda match: f"\\u{ord(match[0]):04x}", json.dumps(text, ensure_ascii=False))
