"""The keys that name the source of a secret. A variable in them may contain the secret itself, by mistake."""

from __future__ import annotations

from bootstrap.inventory.tree import Loc

_ANY = "*"
REFERENCES = (
    ("alerts", "to"),
    ("alerts", "heartbeat"),
    ("backup", "password"),
    ("backup", "env", _ANY),
    ("registries", _ANY, "password"),
    ("ssh", "become", "password"),
)
_PATHS_AND_COMMANDS = (
    ("https", "acme", "root"),
    ("https", "sites", _ANY, "certificate"),
    ("https", "sites", _ANY, "key"),
    ("logs", "ca"),
    ("logs", "client_cert"),
    ("ssh", "key"),
    ("swarm", "unlock_key"),
)


def is_secret_source(loc: Loc) -> bool:
    return any(_is_within(loc, key) for key in (*REFERENCES, *_PATHS_AND_COMMANDS))


def advise_on_variable(loc: Loc, name: str) -> str:
    """What to write in place of `$NAME` at this path."""
    if not is_secret_source(loc):
        return f"write ${{{name}}} for the environment variable"
    key = next((key for key in REFERENCES if _is_within(loc, key)), None)
    if key is None:
        return f"write ${{{name}}} only if the variable contains no secret, but a path or an argument"
    if {"file", "command", "ssm", "gsm"}.isdisjoint(loc[len(key) :]):
        return f"write {{env: {name}}}, with only the variable's name"
    return f"use {{env: {name}}} if the variable contains the secret, otherwise add braces around its name"


def _is_within(loc: Loc, key: tuple[str, ...]) -> bool:
    return len(loc) >= len(key) and all(step in {_ANY, found} for step, found in zip(key, loc, strict=False))
