"""Derive plain texts from the pattern of `logs --grep`, with which a cloud's log service can filter in advance. Its
regular expressions differ from Python's, so it never gets the pattern itself.
"""

from __future__ import annotations

import re

MAX_PATTERN_LENGTH = 1000  # characters of a pattern; CloudWatch allows 1,024
# These characters have no special meaning in the filters of any store, and JSON does not escape them.
_PLAIN = re.compile(r"[A-Za-z0-9 _:=@/;,-]")
# An atom is a `|`, or one character, simple set (`[a-z]`) or escape (`\d`) with its quantifiers (`*`, `{2,3}`).
# Groups, flags and character codes do not match.
_ATOM = re.compile(r"(?:[^\\\[(){|*+?]|\[\^?+[^\\\[\]]+\]|\\[\WbBdDsSwW])(?:[*+?]|\{[0-9,]+\})*|\|")


def required_texts(pattern: str) -> list[str]:
    """Return the longest plain text in each alternative of the pattern, such as ["timeout", " 500"] for `timeout|GET.*
    500`.

    Every message that matches contains one of them. Returns [], which means no filter, if an alternative has no plain
    text, or if the pattern is too long or has syntax that `_ATOM` does not know.
    """
    atoms = _ATOM.findall(pattern)
    has_unknown_syntax = "".join(atoms) != pattern  # `findall` has skipped a part
    if has_unknown_syntax or len(pattern) > MAX_PATTERN_LENGTH:
        return []
    # A line break stands for each atom that is not plain text. Each alternative then gives its longest plain part.
    plain = ""
    for atom in atoms:
        plain += atom if atom == "|" or _PLAIN.fullmatch(atom) else "\n"
    texts = [max(alternative.split("\n"), key=len) for alternative in plain.split("|")]
    return texts if all(texts) else []
