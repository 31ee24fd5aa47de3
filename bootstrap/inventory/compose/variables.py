"""Replaces the variables of compose files, as the Compose specification defines them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import NoReturn

from bootstrap.inventory.compose.nodes import MAX_STACK_SIZE, VALUE_SIZE, Node
from bootstrap.inventory.redaction import quoted

_NAME = re.compile(r"[_a-zA-Z][_a-zA-Z0-9]*")
_BRACE = re.compile(r"\$\{|\}")
_ANY_BRACE = re.compile(r"[{}]")  # Compose also pairs the braces of JSON in a default
_MAX_DEPTH = 20  # levels of variables within defaults
_OPERATORS = (":-", "-", ":?", "?", ":+", "+")
# The syntax that Docker's client expands according to the specification. Its other results differ: it always reports
# `${A:?must be non-empty}` as empty, cuts the end off `$TAG-alpine`, and does not expand variables in defaults.
_ALIKE = re.compile(
    r"\$\$"
    r"|\$\{[_a-zA-Z]\w*(?::-[^}$]*|-(?![^}]*:-)[^}$]*|:?\?[^}$-]*)?\}"
    r"|\$[_a-zA-Z]\w*(?!\w|:?[-?])",
    re.ASCII,
)

NODE_VARIABLES = {"HOME": "/root", "PATH": "/usr/bin:/bin"}  # Docker's client on the node has its own values

SET_HINT = "set it in the environment or in the stack's `env`"


@dataclass
class Substitution:
    """Replaces the variables in the documents of one stack, and remembers which ones they use."""

    values: Mapping[str, str]
    used: set[str] = field(default_factory=set)  # the names in the documents
    contents: set[str] = field(default_factory=set)  # the names of those that are the content of a config or secret
    passed: set[str] = field(default_factory=set)  # those in `used` from env files, or as in `environment: [NAME]`
    derived: dict[str, str] = field(default_factory=dict)  # by text: the variable through which Docker gets it
    # The names that were already reported, so that each is reported once.
    _unset: set[str] = field(default_factory=set)
    _required: set[str] = field(default_factory=set)

    def scan(self, root: Node) -> None:
        """Replace the variables below `root`.

        Docker still gets the variables, so that their values are in no file on a node. If it would expand a text
        differently, it gets a derived variable for the whole text.
        """
        for node in root.walk():
            node.file.count(node.place, VALUE_SIZE // 4 + len(node.text))  # `extends` repeats values
            if "$" in node.written and node.sent is None:
                self._replace(node)

    def expand(self, node: Node | None) -> str:
        """Return the expanded text of a node that `scan` does not visit, or "" for None."""
        if node is None or not node.text:
            return ""
        variables = Variables(self.values)
        try:
            text = variables.expand(node.written, default=True)
        except Oversized:
            _abort_oversized(node)
        self.report_unset([replace(node, unset=frozenset(variables.unset))])
        return text

    def pass_on(self, names: Iterable[str]) -> None:
        """Record variables that the stack uses without a `$` in its documents."""
        for name in names:
            self.passed.add(name)
            self.used.add(name)

    def report_unset(self, nodes: Iterable[Node]) -> None:
        """Report the variables of these nodes that have neither a value nor a default, each once."""
        for node in nodes:
            for name in sorted(node.unset - self._unset - self._required):
                what = f"variable {name} is not set, so `up` does not deploy the stack"
                node.report("W060", what, f"{SET_HINT}, or write ${{{name}:-}} if it may be empty")
                node.file.note_unset(name, node.place)
            self._unset |= node.unset

    def _replace(self, node: Node) -> None:
        """Set the node's `value` and `sent` from its `written` text, or report it and mark it as invalid."""
        variables = Variables(self.values, compose=node.file.stack_state.compose)
        try:
            text = variables.expand(node.written)
        except Malformed as error:
            hint = "use $$ for a dollar sign, or ${NAME} for a variable"
            node.report("E060", f"{quoted(error)} is not a valid variable", hint)
            node.invalid = True
            return
        except Oversized:
            _abort_oversized(node)
        node.file.count(node.place, max(0, len(text) - len(node.written)))
        node.value = text
        node.plain = False
        node.sent = node.written
        node.invalid = bool(variables.required)
        node.uses = frozenset(variables.used)
        node.missing = frozenset(name for name in variables.used if name not in self.values)
        node.unset = frozenset(variables.unset)
        self.used |= variables.used
        self._report_required(variables, node)
        if node.file.stack_state.compose or not read_alike(node.written):
            node.sent = self.derive(node, text).sent

    def derive(self, node: Node, text: str) -> Node:
        """Return a node with this text, which Docker gets unchanged through a variable."""
        name = self.derived.setdefault(text, f"BOOTSTRAP_TEXT_{len(self.derived)}")
        return replace(node.changed(text), sent=f"${{{name}}}")

    def _report_required(self, variables: Variables, node: Node) -> None:
        """Report each required variable without a value once."""
        for name in sorted(variables.required.keys() - self._required):
            message = variables.required[name]
            what = f"variable {name} is required, but has no value"
            if message:
                what += f": {message}"
            node.report("E060", what, SET_HINT)
        self._required.update(variables.required)


def _abort_oversized(node: Node) -> NoReturn:
    what = "this value is too large when its variables are replaced"
    node.file.abort("E009", node.place, what, "put it in a file under `configs` or `secrets`", node.path)


class Oversized(Exception):  # noqa: N818 - the name says what is wrong
    """The variables of a text make it larger than a whole stack may be."""


class Malformed(ValueError):  # noqa: N818 - the name says what is wrong
    """A `${` that does not start a valid variable. The message is its beginning."""


@dataclass
class Variables:
    """Expands the variables in a text with `values`, and collects their names.

    `used` gets every name, and `unset` the names that have neither a value nor a default. `required` gets the message
    of each `${NAME?message}` without a value, by name. With `compose`, braces are paired as `docker compose` does.
    """

    values: Mapping[str, str]
    used: set[str] = field(default_factory=set)
    unset: set[str] = field(default_factory=set)
    required: dict[str, str] = field(default_factory=dict)
    compose: bool = False

    def expand(self, text: str, *, default: bool = False) -> str:
        """Return the text with all variables replaced. A `$` that starts no variable is literal.

        Raises Malformed for an invalid `${`, unless `default` is true, as for the default value of a variable. Raises
        Oversized if the result is too large.
        """
        parts = []
        size = 0
        at = 0
        while (dollar := text.find("$", at)) >= 0:
            parts.append(text[at:dollar])
            try:
                value, at = self._variable(text, dollar + 1)
            except Malformed:
                if not default:
                    raise
                value = "$"
                at = dollar + 1
            parts.append(value)
            size += len(value)
            if size > MAX_STACK_SIZE:
                raise Oversized
        return "".join(parts) + text[at:]

    def _variable(self, text: str, at: int) -> tuple[str, int]:
        """Return the value of what follows a `$`, and the index after it."""
        if text.startswith("{", at):
            end = _closing(text, at + 1, _ANY_BRACE if self.compose else _BRACE)
            return self._braced(text[at + 1 : end]), end + 1
        if match := _NAME.match(text, at):
            return self._plain(match[0]), match.end()
        if text.startswith("$", at):  # `$$` is one dollar sign
            return "$", at + 1
        return "$", at

    def _braced(self, inner: str) -> str:
        """Return the value of `${inner}`."""
        match = _NAME.match(inner)
        rest = inner[match.end() :] if match else inner
        operator = next((sign for sign in _OPERATORS if rest.startswith(sign)), None)
        if match is None or (rest and operator is None):
            raise Malformed("${" + inner[:20])
        if operator is None:
            return self._plain(match[0])
        return self._with(match[0], operator, rest[len(operator) :])

    def _plain(self, name: str) -> str:
        """Return the value of `$NAME` or `${NAME}`; "" if it is not set."""
        self.used.add(name)
        if name not in self.values:
            self.unset.add(name)
        return self.values.get(name, "")

    def _with(self, name: str, operator: str, operand: str) -> str:
        """Return the value of `${NAME<operator>operand}`. With `:`, an empty value counts as not set."""
        self.used.add(name)
        value = self.values.get(name)
        is_set = bool(value) if operator.startswith(":") else value is not None
        if operator.endswith("+"):
            return self.expand(operand, default=True) if is_set else ""
        if is_set:
            return value or ""
        if operator.endswith("-"):
            return self.expand(operand, default=True)
        self.required[name] = operand
        return ""


def read_alike(text: str) -> bool:
    """Return whether Docker's client expands this text like `Variables.expand`."""
    return "$" not in _ALIKE.sub("", text)


def _closing(text: str, start: int, braces: re.Pattern[str]) -> int:
    """Return the index of the brace that closes the `${` before `start`. Raises Malformed if there is none.

    A default can contain further variables with braces. If one of them is not closed, the last `}` is returned.
    """
    depth = 1
    last = None
    for brace in braces.finditer(text, start):
        if brace[0] == "}":
            depth -= 1
            last = brace.start()
        else:
            depth += 1
        if not depth or depth > _MAX_DEPTH:
            break
    if last is None or depth > _MAX_DEPTH:
        raise Malformed(text[start - 2 : start + 18])
    return last
