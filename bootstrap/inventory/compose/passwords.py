"""Finds secrets in the text of a compose file."""

from __future__ import annotations

from bootstrap.inventory.compose.nodes import File
from bootstrap.inventory.redaction import TOKEN, URL_PASSWORD, without_variables
from bootstrap.inventory.source import place_after
from bootstrap.inventory.values import SECRET_HINT


def check_tokens(file: File, text: str) -> None:
    """Report the first token or private key, also in a comment."""
    if match := TOKEN.search(text):
        what = "this looks like a secret, which would be sent unencrypted"
        file.report("E051", place_after(text[: match.start()]), what, SECRET_HINT)


def check_urls(file: File, text: str) -> None:
    """Warn about each line with a password in a URL. Lines with only a comment usually show an example."""
    for number, line in enumerate(text.split("\n"), 1):
        if "://" not in line or line.lstrip().startswith("#"):
            continue
        literal = without_variables(without_variables(line))  # a default can be a variable too
        if match := URL_PASSWORD.search(literal):
            after = line.split("://", literal.count("://", 0, match.start()) + 1)[-1]
            hint = "write ${VARIABLE} in its place, and set that in the environment"
            file.report("W068", (number, len(line) - len(after) + 1), "this URL contains a password", hint)
