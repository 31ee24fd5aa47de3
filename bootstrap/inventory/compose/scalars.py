"""The rules for single values of a compose file, such as texts, numbers, durations and sizes."""

from __future__ import annotations

import re
from dataclasses import replace
from fractions import Fraction

from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.compose.rules import Rule, expected
from bootstrap.inventory.diagnostics import InvalidValue

_BOOLEANS = dict.fromkeys(("true", "yes", "on", "y"), "true") | dict.fromkeys(("false", "no", "off", "n"), "false")
_DECIMAL = r"(?:[0-9]{1,30}(?:\.[0-9]{0,30})?|\.[0-9]{1,30})"
_FLOAT = rf"{_DECIMAL}(?:[eE][-+]?[0-9]{{1,2}})?"
_NUMBER = re.compile(rf"[-+]?{_FLOAT}")
_DURATION = re.compile(rf"[-+]?(?:0|(?:{_DECIMAL}(?:ns|[uµμm]s|[smhdw]))++)")
_DAYS = re.compile(rf"({_DECIMAL})([dw])")
_HOURS = {"d": 24, "w": 168}
_BYTES = {"": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "t": 1 << 40, "p": 1 << 50}
_SIZE = re.compile(rf"\+?({_FLOAT}) ?(?:([kmgtp])(?:i?b)?|b)?", re.IGNORECASE)
CPUS = re.compile(rf"\+?(?:{_FLOAT}|[0-9]{{1,9}}/[1-9][0-9]{{0,9}})")
# One word of a shell command, with its quoted parts and escapes.
_SHELL_WORD = r"""(?:[^ \t\r\n'"\\]++|\\.|'[^']*+'|"(?:[^"\\]++|\\.)*+")++"""
_COMMAND = re.compile(rf"(?:[ \t\r\n]++|#[^\n]*+|{_SHELL_WORD})*+", re.DOTALL)
_LABEL = r"[a-zA-Z0-9]++(?:-++[a-zA-Z0-9]++)*+"  # a part of a registry's hostname
_FOLDER = r"[a-z0-9]++(?:(?:__?|\.|-++)[a-z0-9]++)*+"  # a part of a repository's path
# [REGISTRY[:PORT]/]PATH[:TAG][@DIGEST]
_IMAGE = re.compile(
    rf"(?:(?:{_LABEL}(?:\.{_LABEL})*+|\[[0-9a-fA-F:]+\])(?::[0-9]+)?/)?{_FOLDER}(?:/{_FOLDER})*+"
    r"(?::\w[\w.-]{0,127})?(?:@sha(?:256:[0-9a-f]{64}|384:[0-9a-f]{96}|512:[0-9a-f]{128}))?",
    re.ASCII,
)
_CONSTRAINT = re.compile(r"\s*([a-zA-Z_][\w.-]++)\s*([=!]=)\s*+([\w:\s.*()?+\[\]\\^$|/-]++)", re.ASCII)
_RESTART = re.compile(r"((no|always|unless-stopped|on-failure)(:[0-9]*)?)?")
_MIN_MEMORY = 4 << 20


def text(node: Node) -> Node:
    """Accept text. Docker refuses numbers and booleans in its place."""
    if isinstance(node.value, dict) and isinstance(node.path[-1], int):
        raise expected(node, "text", "write `NAME=value`, or put text that contains ': ' in quotes")
    if isinstance(node.value, str) and (node.is_boolean or node.number is not None):
        raise expected(node, "text", "put it in quotes")
    return word(node)


def word(node: Node) -> Node:
    """Accept any scalar, as the text that was written."""
    if not isinstance(node.value, str):
        raise expected(node, "text", "write a single value")
    return replace(node, plain=False) if node.plain else node


def setting(node: Node) -> Node:
    """Accept the value of a variable, label or option.

    A boolean becomes text, because Docker refuses it. A number is left for Docker to format.
    """
    if isinstance(node.value, dict | list):
        raise expected(node, "text or a number", "put it in quotes")
    return replace(node, plain=False, sent=node.text.lower()) if node.is_boolean else node


def option(node: Node) -> Node:
    """Like `setting`, but an empty value becomes "", because Docker refuses it."""
    return node.changed("") if node.value is None else setting(node)


def boolean(node: Node) -> Node:
    """Accept a boolean, also in quotes or as `yes`."""
    if (value := _BOOLEANS.get(node.text.lower())) is None:
        raise expected(node, "a boolean", "write true or false")
    return node.changed(value, plain=True)


def _number(node: Node, what: str) -> float:
    """Return the value of a number, also in quotes. `what` names the expected kind of number in the error."""
    if node.number is not None:
        return node.number
    if not _NUMBER.fullmatch(node.text):
        raise expected(node, what, "write it in digits")
    return float(node.text)


def number(node: Node) -> Node:
    """Accept a number, also in quotes."""
    return node.changed(repr(_number(node, "a number")).removesuffix(".0"), plain=True)


def integer(least: int = -(1 << 63), most: int = 1 << 63, *, cut: bool = False) -> Rule:
    """Return the rule for a whole number, also in quotes. With `cut`, Docker accepts a fraction and drops it."""

    def check(node: Node) -> Node:
        value = _number(node, "a whole number")
        if value != int(value) and not cut:
            raise expected(node, "a whole number", "remove the fraction")
        if not least <= value <= most:
            raise expected(node, f"at least {least}" if value < least else f"at most {most}", "correct the number")
        return node.changed(str(int(value)), plain=True)

    return check


def file_mode(node: Node) -> Node | None:
    """Accept file permissions, and convert them to a decimal number.

    A quoted value is read as octal, as `docker compose config` writes it. A value from a variable is read as decimal.
    """
    is_quoted_literal = not node.plain and node.sent is None
    if is_quoted_literal:
        if not re.fullmatch(r"(0o)?[0-7]{1,6}", node.text):
            raise expected(node, "permissions", "write an octal number, such as 0440")
        node = node.changed(str(int(node.text, 8)), plain=True)
    return integer(0, (1 << 32) - 1, cut=True)(node)


def duration(node: Node) -> Node:
    """Accept a duration. Days and weeks become hours, because only `docker compose` knows them."""
    if node.number is not None or not _DURATION.fullmatch(node.text):
        raise expected(node, "a duration", "write a number with its unit, such as 30s or 1m30s")
    hours = _DAYS.sub(lambda match: f"{float(match[1]) * _HOURS[match[2]]:f}h", node.text)
    return node.changed(hours.replace(".000000h", "h"))


def amount(written: str) -> float | None:
    """Return the bytes of a size such as `512M` or `1024`; None if the text is not a size."""
    match = _SIZE.fullmatch(written)
    if match is None:
        return None
    unit = (match[2] or "").lower()
    return float(match[1]) * _BYTES[unit]


def size(node: Node) -> Node:
    if amount(node.text) is None:
        raise expected(node, "a size", "write a number with the unit K, M or G, such as 512M")
    return word(node)


def size_in_bytes(node: Node) -> Node:
    """Accept a size, and convert it to a number of bytes."""
    count = node.number if node.number is not None and node.number >= 0 else amount(size(node).text)
    return node.changed(str(int(count or 0)), plain=True)


def enough_memory(node: Node) -> Node:
    """Accept a size that swarm allows for memory."""
    if 0 < (amount(node.text) or 0) < _MIN_MEMORY:
        raise expected(node, "at least 4M", "add a unit, such as 512M")
    return node


def cpus(node: Node) -> Node:
    """Accept a number of processors that swarm allows."""
    billionths = Fraction(node.text) * 10**9 if CPUS.fullmatch(node.text) else None
    if billionths is None or billionths.denominator != 1 or 0 < billionths < 10**6:
        raise expected(node, "a number of processors", "write a number from 0.001, such as 0.5")
    return node


def ratio(node: Node) -> Node:
    if not 0 <= _number(node, "a number") <= 1:
        raise expected(node, "a number from 0 to 1", "write 0.2 for 20%")
    return node


def choice(*words: str, fold: bool = False) -> Rule:
    """Return the rule for one of several words; with `fold`, in any case."""

    def check(node: Node) -> Node:
        if (node.text.lower() if fold else node.text) not in words:
            raise expected(node, f"{', '.join(words[:-1])} or {words[-1]}", "write one of these")
        return node

    return check


def command(node: Node) -> Node:
    """Accept a command in one text, which Docker splits like a shell."""
    if not _COMMAND.fullmatch(text(node).text):
        what = "the command has a quote that is not closed, or ends with a backslash"
        raise InvalidValue("E066", what, "correct it, or write the command as a list")
    return text(node)


def image(node: Node) -> Node:
    if not _IMAGE.fullmatch(node.text):
        raise expected(node, "the name of an image", "write NAME or NAME:TAG, with the name in lower case")
    return node


def restart(node: Node) -> Node:
    if not _RESTART.fullmatch(node.text):
        raise expected(node, "no, always, unless-stopped or on-failure", "write one of these")
    return node


def split_constraint(node: Node) -> tuple[str, str, str] | None:
    """Return the key, the operator and the value of a constraint; None if it is invalid."""
    match = _CONSTRAINT.fullmatch(node.text)
    return (match[1], match[2], match[3].strip()) if match else None


def constraint(node: Node) -> Node:
    if not split_constraint(text(node)):
        raise expected(node, "a constraint", "write KEY == VALUE or KEY != VALUE, without quotes around VALUE")
    return node
