"""Detects secrets, so that inventories cannot contain them and messages do not repeat them."""

from __future__ import annotations

import re

TOKEN = re.compile(
    r"SWMTKN-[\w-]+"
    r"|SWMKEY-[\w+/=-]+"
    r"|\b(?:AKIA|ASIA)[0-9A-Z]{16}\b"
    r"|-----BEGIN [A-Z ]*PRIVATE KEY.*"
    r"|\bgh[pousr]_[A-Za-z0-9]{30,}"
    r"|\bgithub_pat_\w{30,}"
    r"|\bglpat-[\w-]{20,}"
    r"|\bxox[abprs]-[\w-]{10,}"
    r"|\bAIza[\w-]{35}",
    re.DOTALL,
)
URL_PASSWORD = re.compile(r"://[^/\s:@]*:[^@\s/]+@")
SECRET = re.compile(f"{TOKEN.pattern}|{URL_PASSWORD.pattern}", re.DOTALL)

MAX_QUOTED_LENGTH = 48  # characters of a value in a message
# `$VAR`, `${VAR}`, and the forms with a message or a default. Group 1 is the default.
_VARIABLE = re.compile(r"(?<!\$)\$+(?:\{\w+(?::?(?:[-=+]([^{}]*)|\?[^{}]*))?\}|\w+)")


class Substituted(str):
    """Text with the value of a variable that may be a secret. Messages show `written`, which is the text in the file."""

    __slots__ = ("written",)

    written: str


def mark_substituted(text: str, written: str) -> Substituted:
    marked = Substituted(text)
    marked.written = written
    return marked


def as_written(value: object) -> str:
    """A value for a message. Use it before any operation on the text, whose result would be a plain `str`."""
    return value.written if isinstance(value, Substituted) else str(value)


def looks_secret(text: str) -> bool:
    """Whether the text contains a token, a private key or a URL with a password."""
    return SECRET.search(text) is not None


def file_looks_secret(text: str) -> bool:
    """Whether the text contains a secret. Variables do not count, except for their defaults."""
    return looks_secret(without_variables(text))


def without_variables(text: str) -> str:
    """The text with each variable replaced with its default, if it has one."""
    return _VARIABLE.sub(lambda match: match[1] or "", text)


def scrub(text: str) -> str:
    """The text as one printable line, with secrets replaced."""
    clean = SECRET.sub("(secret)", text)
    return "".join(char if char.isprintable() else _escaped(char) for char in clean)


def quoted(value: object) -> str:
    """A value for a message: in quotes, shortened, without secrets."""
    text = scrub(as_written(value))
    return f"'{text[: MAX_QUOTED_LENGTH - 1]}…'" if len(text) > MAX_QUOTED_LENGTH else f"'{text}'"


def _escaped(char: str) -> str:
    return char.encode("unicode_escape", "surrogatepass").decode("ascii")
