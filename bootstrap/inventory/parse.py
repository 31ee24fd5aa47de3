"""Parse the inventory's YAML into a tree, and limit its depth, aliases and expanded size.

It only uses parser events, so that tags, aliases and deep nesting cannot do harm.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml import events as ev
from ruamel.yaml.error import MarkedYAMLError, YAMLError
from ruamel.yaml.scanner import RoundTripScanner, Scanner

from bootstrap.inventory.diagnostics import SyntaxFlaw
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.source import MAX_BYTES, Unreadable
from bootstrap.inventory.tree import Entry, Items, Loc, Map, Node, Place, Scalar

MAX_DEPTH = 32
MAX_ALIASES = 50
MERGE = "<<"
_WILDCARD = re.compile(r"\*\.[^\s:,]+")
_SPACES_HINT = "indent with spaces, and quote text that contains ': ' or starts with a special character"
_BRACES_HINT = "quote ${VAR} inside braces and brackets"


class _Scanner(Scanner):
    """Accepts tabs after a value, before a comment and within text, as Docker's client does. ruamel refuses them.

    It has no setting for this, so two of its undocumented methods are extended. Replacing the tabs beforehand would
    change quoted text and scripts. tests/inventory/test_source.py checks both against the installed version.
    """

    def scan_to_next_token(self) -> Any:
        line_break = super().scan_to_next_token()
        while line_break is None and self.reader.peek() == "\t" and not self.allow_simple_key:  # not the indentation
            self.reader.forward()
            line_break = super().scan_to_next_token()
        return line_break

    def scan_plain_spaces(self, indent: Any, start_mark: Any) -> Any:
        length = 0
        while self.reader.peek(length) in " \t":
            length += 1
        blanks = self.reader.prefix(length)
        if "\t" in blanks:
            self.reader.forward(length)
            if self.reader.peek() not in "\r\n#\0":
                return [blanks]
        return super().scan_plain_spaces(indent, start_mark)


class _RoundTripScanner(_Scanner, RoundTripScanner):
    """The same for `YAML(typ="rt")`."""


def yaml_reader(kind: str = "safe") -> YAML:
    """Return ruamel's reader for an inventory or a compose file. `kind` is "safe", or "rt" for the places of values."""
    yaml = YAML(typ=kind, pure=True)
    yaml.Scanner = _RoundTripScanner if kind == "rt" else _Scanner
    return yaml


def parse(text: str) -> tuple[Map, list[SyntaxFlaw]]:
    """Return the top-level map and its diagnostics; Unreadable if the text is not a valid YAML map."""
    builder = TreeBuilder()
    roots: list[Node] = []
    for event in events(text):
        _check_document_start(event, roots)
        root = builder.take(event, *event_place(event))
        if root is not None:
            roots.append(root)
    top = roots[0] if roots else None
    if isinstance(top, Map) and top.entries:
        return top, builder.syntax_flaws
    what = "the file is empty" if top is None or _is_blank(top) else "the top level is not a map"
    raise _unreadable("E006", what, "start with `version: 2`, or run `bootstrap init`", top.place if top else (1, 1))


def _is_blank(root: Node) -> bool:
    """Return whether the node has no content."""
    return root.weight <= 1


def events(text: str) -> Iterator[Any]:
    """Yield the parser's events, and convert its exceptions to Unreadable."""
    try:
        yield from yaml_reader().parse(text)
    except MarkedYAMLError as error:
        if start := error.context_mark:
            _refuse_wildcard(text[start.index :], (start.line + 1, start.column + 1))
        mark = error.problem_mark or error.context_mark
        line = mark.line + 1 if mark else 1
        col = mark.column + 1 if mark else 1
        what = error.problem or error.context or "unknown error"
        lines = text.split("\n")
        faulty_line = lines[min(line, len(lines)) - 1]
        hint = _BRACES_HINT if "${" in faulty_line else _SPACES_HINT
        raise Unreadable("E005", f"invalid YAML: {what}", hint, line=line, col=col) from None
    except (YAMLError, ValueError, IndexError, AttributeError, TypeError, AssertionError) as error:
        # For some malformed escapes and directives, the scanner raises Python's built-in exceptions.
        raise Unreadable("E005", f"invalid YAML: {error}", _SPACES_HINT) from None


def _refuse_wildcard(text: str, place: Place) -> None:
    """Raise Unreadable if the text, which YAML cannot read, starts with a name such as *.example.com."""
    if name := _WILDCARD.match(text):
        what = "invalid YAML: text that starts with * is an alias"
        raise _unreadable("E005", what, f"put the name in quotes: {quoted(name[0])}", place) from None


def event_place(event: Any) -> Place:
    """Return the line and the column, both from 1, at which the event starts."""
    mark = event.start_mark
    return mark.line + 1, mark.column + 1


def _check_document_start(event: Any, roots: list[Node]) -> None:
    """Check that there is only one document, and no directive."""
    if not isinstance(event, ev.DocumentStartEvent):
        return
    line, col = event_place(event)
    if roots:
        raise Unreadable(
            "E006", "the file contains several YAML documents", "use one file for each cluster", line=line, col=col
        )
    if event.version or event.tags:
        raise Unreadable(
            "E005", "YAML directives (%YAML, %TAG) are not supported", "remove the line", line=line, col=col
        )


@dataclass(slots=True)
class _Frame:
    """A map or list that is not complete yet. `key` is a key whose value comes next."""

    node: Map | Items
    anchor: str | None
    # The key's text (None if it is invalid), its place, and whether it is unquoted.
    key: tuple[str | None, Place, bool] | None = None
    merged: tuple[Place, Node] | None = None  # the place and the value of its key `<<`


@dataclass
class TreeBuilder:
    """Builds the tree: pass every event to `take`, which returns the root when it is complete."""

    syntax_flaws: list[SyntaxFlaw] = field(default_factory=list)
    frames: list[_Frame] = field(default_factory=list)
    anchors: dict[str, Node | None] = field(default_factory=dict)  # None while the node is incomplete
    aliases: int = 0

    def take(self, event: Any, line: int, col: int) -> Node | None:
        """Add one event of the parser to the tree. Return the root once it is complete, and None until then."""
        place = (line, col)
        if isinstance(event, ev.AliasEvent):
            return self._attach(self._resolve_alias(str(event.anchor), place), place)
        if isinstance(event, ev.ScalarEvent):
            self._report_tag(event, place)
            plain = event.style in {None, ""}
            return self._finish(Scalar(place, event.value, plain, len(event.value) + 1), event.anchor, place)
        if isinstance(event, ev.MappingStartEvent | ev.SequenceStartEvent):
            self._open(event, place)
        elif isinstance(event, ev.MappingEndEvent | ev.SequenceEndEvent):
            frame = self.frames.pop()
            self._merge(frame)
            return self._finish(frame.node, frame.anchor, frame.node.place)
        return None

    def _open(self, event: Any, place: Place) -> None:
        """Begin a map or a list."""
        self._report_tag(event, place)
        if len(self.frames) >= MAX_DEPTH:
            raise _unreadable("E010", f"nested deeper than {MAX_DEPTH} levels", "reduce the nesting", place)
        node = Map(place) if isinstance(event, ev.MappingStartEvent) else Items(place)
        if event.anchor:
            self.anchors[event.anchor] = None
        self.frames.append(_Frame(node, event.anchor))

    def _finish(self, node: Node, anchor: str | None, place: Place) -> Node | None:
        """Remember a complete node under its anchor, and add it to its parent. Return it if it is the root."""
        if anchor:
            self.anchors[anchor] = node
        return self._attach(node, place)

    def _attach(self, node: Node, place: Place) -> Node | None:
        """Add a complete node to its parent; return it if it is the root."""
        if not self.frames:
            return node
        frame = self.frames[-1]
        frame.node.weight += node.weight
        if frame.node.weight > MAX_BYTES:
            raise _unreadable(
                "E009", "with its aliases expanded, the file is larger than 1 MiB", "use fewer aliases", place
            )
        if isinstance(frame.node, Items):
            frame.node.items.append((len(frame.node.items), node))
        elif frame.key is None:
            frame.key = (self._key(node, place), place, isinstance(node, Scalar) and node.plain)
        else:
            key = frame.key
            frame.key = None
            self._entry(frame, key, node)
        return None

    def _key(self, node: Node, place: Place) -> str | None:
        """Return the text of a key; None after reporting one that is a map or a list."""
        if isinstance(node, Scalar):
            return node.text
        self._add_diagnostic("E020", place, "expected a key, got a map or a list", "use text as the key")
        return None

    def _entry(self, frame: _Frame, key: tuple[str | None, Place, bool], node: Node) -> None:
        """Add a key and its value to the open map. Of duplicate keys, the first one applies."""
        text, place, plain = key
        if text is None or not isinstance(frame.node, Map):
            return
        if text == MERGE and plain:
            if frame.merged:
                self._report_duplicate(text, place, frame.merged[0])
            frame.merged = frame.merged or (place, node)
        elif text in frame.node.entries:
            self._report_duplicate(text, place, frame.node.entries[text].place)
        else:
            frame.node.entries[text] = Entry(place, node)

    def _report_duplicate(self, text: str, place: Place, first: Place) -> None:
        what = f"duplicate key {quoted(text)}, first listed on line {first[0]}"
        self.syntax_flaws.append(SyntaxFlaw("E007", place, (*self._path(), text), what, "remove one of the two"))

    def _merge(self, frame: _Frame) -> None:
        """Merge the maps of `<<`. The map's own keys take precedence, then those of earlier sources."""
        if frame.merged is None or not isinstance(frame.node, Map):
            return
        place, source = frame.merged
        sources = [item for _, item in source.items] if isinstance(source, Items) else [source]
        for mapping in sources:
            if not isinstance(mapping, Map):
                self._add_diagnostic(
                    "E009", place, "the value of a merge key must be a map or a list of maps", "write `<<: *name`"
                )
                continue
            for key, entry in mapping.entries.items():
                frame.node.entries.setdefault(key, entry)

    def _resolve_alias(self, anchor: str, place: Place) -> Node:
        """Return the node that has this anchor."""
        self.aliases += 1
        if self.aliases > MAX_ALIASES:
            raise _unreadable("E009", f"more than {MAX_ALIASES} aliases", "use fewer aliases", place)
        if anchor not in self.anchors:
            _refuse_wildcard(f"*{anchor}", place)
            raise _unreadable(
                "E005",
                f"invalid YAML: alias {quoted(anchor)} has no anchor",
                "define the anchor before the alias",
                place,
            )
        node = self.anchors[anchor]
        if node is None:
            raise _unreadable(
                "E009", f"alias {quoted(anchor)} contains itself", "write the value instead of the alias", place
            )
        return node

    def _report_tag(self, event: Any, place: Place) -> None:
        """Report the event's tag, if it has one."""
        tag = getattr(event, "ctag", None)
        if tag is not None and str(tag):
            self._add_diagnostic("E008", place, f"YAML tags are not supported: {quoted(tag)}", "remove the tag")

    def _add_diagnostic(self, code: str, place: Place, what: str, hint: str) -> None:
        self.syntax_flaws.append(SyntaxFlaw(code, place, self._path(), what, hint))

    def _path(self) -> Loc:
        """Return the keys and list indices that lead to the current node, such as ("stacks", "shop", "files", 0)."""
        steps: list[str | int] = []
        for frame in self.frames:
            if frame.key:
                text = frame.key[0]
                steps.append("?" if text is None else text)
            elif isinstance(frame.node, Items):
                steps.append(len(frame.node.items))
            elif frame is not self.frames[-1]:  # the current node is inside a key that is a map or a list
                steps.append(0)
        return tuple(steps)


def _unreadable(code: str, what: str, hint: str, place: Place) -> Unreadable:
    return Unreadable(code, what, hint, line=place[0], col=place[1])
