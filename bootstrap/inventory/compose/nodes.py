"""The values of compose files as a tree of `Node`s, each of which knows its place.

Checks record their diagnostics at a node and continue. The stack's `StackState` collects them.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import NoReturn

from bootstrap.inventory.diagnostics import MAX_DIAGNOSTICS, NOT_SET, Diagnostic, diagnostic_at
from bootstrap.inventory.redaction import quoted, scrub
from bootstrap.inventory.source import MissingFile, Unreadable
from bootstrap.inventory.tree import Loc, Place, where
from bootstrap.model.stack import UnsetVariable

MAX_STACK_SIZE = 16 << 20  # of a stack with its aliases expanded: its characters, and `VALUE_SIZE` for each value
VALUE_SIZE = 64
RESET = "!reset"
OVERRIDE = "!override"
_BOOLEANS = frozenset({"true", "True", "TRUE", "false", "False", "FALSE"})
_INTEGER = re.compile(r"[-+]?(?:0[xX][0-9a-fA-F]{1,16}|0[bB][01]{1,64}|0[oO][0-7]{1,22}|(0[0-7]{1,22}))")
_DECIMAL = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]++(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")


class Aborted(Exception):  # noqa: N818 - the name says what has happened
    """The rest of a file cannot be read. The diagnostic is already reported."""


@dataclass
class StackState:
    """How the files of one stack are read, and what was found in them.

    A stack with `compose: true` is a Compose project, and is read as `docker compose` reads it. Other stacks are plain.
    """

    compose: bool = False  # each key must have the effect that it has in `docker compose`, or be refused
    # By (file name, place, code, message), so that each is reported once.
    diagnostics: dict[tuple[str, Place, str, str], Diagnostic] = field(default_factory=dict)
    needed: set[str] = field(default_factory=set)  # the variables without which a value is invalid
    unset: list[UnsetVariable] = field(default_factory=list)
    version: int = 8  # the number after "3." in the format that Docker needs for these files
    size: int = 0  # of all that was read so far: see MAX_STACK_SIZE
    unread: str = ""  # why the stack cannot be deployed, such as ".env is missing"
    closed_port: Node | None = None  # the first port on loopback, which the translation does not publish

    def note_unread(self, name: str, error: Unreadable) -> None:
        """Remember the first file of the stack that cannot be read."""
        if not self.unread:
            self.unread = f"{name} is missing" if isinstance(error, MissingFile) else f"{name} cannot be read"


@dataclass(frozen=True)
class File:
    """A file of a stack. `name` is its path in messages."""

    name: str
    stack_state: StackState

    def report(self, code: str, place: Place, what: str, hint: str, path: Loc = (), *, is_remark: bool = False) -> None:
        """Add a diagnostic. A value with several aliases is reported once."""
        diagnostics = self.stack_state.diagnostics
        key = (self.name, place, code, what)
        limit = MAX_DIAGNOSTICS if code.startswith("W") else 2 * MAX_DIAGNOSTICS  # warnings must leave room for errors
        if is_remark:
            limit //= 2  # and remarks for warnings
        if key not in diagnostics and len(diagnostics) < limit:
            diagnostics[key] = diagnostic_at(
                self.name, place, code, where(path) if path else "file", what=what, hint=hint, is_remark=is_remark
            )

    def note_unset(self, name: str, place: Place, *, is_in_dotenv: bool = False) -> None:
        """Record a variable without which the stack must not be deployed. `name` is as in `UnsetVariable`."""
        line, col = place
        self.stack_state.unset.append(UnsetVariable(name, f"{scrub(self.name)}:{line}:{col}", is_in_dotenv))

    def abort(self, code: str, place: Place, what: str, hint: str, path: Loc = ()) -> NoReturn:
        self.report(code, place, what, hint, path)
        raise Aborted

    def count(self, place: Place, size: int) -> None:
        """Add to the size of the stack; Aborted if it is too large. This limits the work for a small file."""
        self.stack_state.size += size
        if self.stack_state.size > MAX_STACK_SIZE:
            what = "the stack is too large when its aliases, `extends` and port ranges are expanded"
            self.abort("E009", place, what, "use fewer of them, or split the stack")


@dataclass(slots=True, eq=False)
class Node:
    """A map, a list, a scalar with its variables replaced, or None for an empty value."""

    file: File
    path: Loc
    place: Place  # of the value
    key_place: Place  # of the key above the value
    value: dict[str, Node] | list[Node] | str | None
    written: str = ""  # a scalar as it is in the file. Messages show this, because a variable can be a secret
    plain: bool = False  # without quotes, so it can be a number or a boolean
    sent: str | None = None  # what Docker gets in place of `value`
    uses: frozenset[str] = frozenset()  # its variables
    missing: frozenset[str] = frozenset()  # those in `uses` that are not set
    unset: frozenset[str] = frozenset()  # those in `missing` that have no default
    overridden: tuple[Node, ...] = ()  # values from `<<` that the map does not use
    invalid: bool = False  # it was reported, and looks empty to further checks
    tag: str = ""  # RESET or OVERRIDE

    @property
    def entries(self) -> dict[str, Node]:
        """The values of a map by key; empty for other nodes."""
        return self.value if isinstance(self.value, dict) and not self.invalid else {}

    @property
    def items(self) -> list[Node]:
        """The values of a list; empty for other nodes."""
        return self.value if isinstance(self.value, list) and not self.invalid else []

    @property
    def text(self) -> str:
        """The text of a scalar; empty for other nodes."""
        return self.value if isinstance(self.value, str) and not self.invalid else ""

    @property
    def number(self) -> float | None:
        """The number that Docker reads, if it reads one. A leading zero means octal."""
        if not self.plain or not self.text or self.text[0] not in "+-.0123456789":
            return None
        digits = self.text.replace("_", "")
        if match := _INTEGER.fullmatch(digits):
            return int(digits, 8 if match[1] else 0)
        return float(digits) if _DECIMAL.fullmatch(digits) and math.isfinite(float(digits)) else None

    @property
    def is_boolean(self) -> bool:
        """Whether every version of Docker reads a boolean."""
        return self.plain and self.text in _BOOLEANS

    @property
    def shown(self) -> str:
        """The value for a message."""
        if "$" in self.written and self.value != self.written:
            return f"the value of {quoted(self.written)}"
        if self.value is None:
            return "nothing"
        if isinstance(self.value, dict):
            return "a map"
        if isinstance(self.value, list):
            return "a list"
        text = quoted(self.written or self.value)
        if self.is_boolean:
            return f"the boolean {text}"
        return text if self.number is None else f"the number {text}"

    def get(self, *keys: str) -> Node | None:
        """Return the value below these keys of nested maps; None if one of them is missing."""
        node: Node | None = self
        for key in keys:
            node = node.entries.get(key) if node else None
        return node

    def text_at(self, *keys: str) -> str:
        """Return the text below these keys; empty if there is none."""
        node = self.get(*keys)
        return node.text if node else ""

    def entries_at(self, key: str) -> dict[str, Node]:
        """Return the entries of the map below this key; empty if there is none."""
        node = self.get(key)
        return node.entries if node else {}

    def changed(self, value: dict[str, Node] | list[Node] | str | None, *, plain: bool = False) -> Node:
        """Return a node with another value at the same place."""
        return Node(
            self.file,
            self.path,
            self.place,
            self.key_place,
            value,
            written=self.written,
            plain=plain,
            uses=self.uses,
            missing=self.missing,
            unset=self.unset,
        )

    def with_entry(self, keys: tuple[str, ...], value: Node) -> Node:
        """Return a copy of the map with this value below the keys. Missing maps are added."""
        if len(keys) > 1:
            value = (self.get(keys[0]) or self.changed({})).with_entry(keys[1:], value)
        return replace(self, value={**self.entries, keys[0]: value})

    def without(self, *keys: str) -> Node:
        """Return a copy of the map without these keys."""
        return self.changed({key: child for key, child in self.entries.items() if key not in keys})

    def walk(self) -> Iterator[Node]:
        """Yield the node and all below it, in the order of the file."""
        waiting = [self]
        while waiting:
            node = waiting.pop()
            yield node
            if not isinstance(node.value, str):
                waiting += reversed([*node.entries.values(), *node.items, *node.overridden])

    def report(self, code: str, what: str, hint: str, *, at_key: bool = False, is_remark: bool = False) -> None:
        """Add a diagnostic at this value. Maps, lists and empty values are shown at their key."""
        place = self.key_place if at_key or not isinstance(self.value, str) else self.place
        self.file.report(code, place, what, hint, self.path, is_remark=is_remark)

    def refuse(self, code: str, what: str, hint: str, *, other: Node | None = None) -> None:
        """Add an error about this value, or about its conflict with `other`.

        If one of the two has a variable that is not set, the error gets the code `NOT_SET`: it may end once that is set.
        """
        involved = list(self.walk())
        if other:
            what += f", see line {other.place[0]}"
            if other.file is not self.file:
                what += f" of {other.file.name}"
            involved += other.walk()
        missing: set[str] = set()
        for node in involved:
            missing |= node.missing
        if missing:
            self.file.stack_state.needed |= missing
            code = NOT_SET
            what = f"without a value for {', '.join(sorted(missing))}: {what}"
            hint = f"set it in the environment or in the stack's `env`, or {hint}"
        self.report(code, what, hint)
