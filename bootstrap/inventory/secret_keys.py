"""Decide in which keys of an inventory a `${VAR}` can hold a secret, which messages must then not show."""

from __future__ import annotations

import re

from bootstrap.inventory.tree import Loc
from bootstrap.model.substituted import SECRET_SETTING, Substituted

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
_FREE_TEXTS = (("stacks", _ANY, "env"), ("backup", "data", _ANY, "dump"), ("backup", "data", _ANY, "load"))
_PLAIN_LOG_OPTIONS = frozenset({"compress", "env", "labels", "max-buffer-size", "max-file", "max-size", "mode", "tag"})
# Most keys in an inventory are public, or are named by their ID.
_SECRET_VARIABLE = re.compile("PASS|_PWD|SECRET|TOKEN|CREDENTIAL|(?:API|ACCESS|LICENSE|PRIVATE)_?KEY", re.IGNORECASE)
_ACCESS = re.compile(r":[^@]{0,4096}@(?!sha256:)|://[^?]{0,4096}\?")  # a login, or the query of a URL
_SECRET_WORD = "(?:PASSWORD|PASSWD|SECRET|TOKEN|(?:API|ACCESS|LICENSE|PRIVATE)[-_]?KEY)"  # noqa: S105 - a pattern
_SECRET_KEY = re.compile(f"{_SECRET_WORD}$", re.IGNORECASE)
_SECRET_ARGUMENT = re.compile(f"{_SECRET_WORD}=[^/&]", re.IGNORECASE)  # in a URL's query, or in a list of options
_PATH = re.compile(r"(?:/[\w.-]+){2,}")
# The options of Docker's own log drivers. Except for `splunk-token`, none is a secret.
_BUILT_IN_OPTION = re.compile("(?:awslogs|cache|env|fluentd|gcp|gelf|labels|splunk|syslog)-.+")
_URL = re.compile(r"(?!unix)[a-z][a-z0-9+]*://[^/?#@\s]*(?:/?|([/?#@].*))", re.IGNORECASE)  # group 1 follows the server
# 16 letters and digits that are not just a word with a number at its end, or a UUID.
_RANDOM = re.compile(r"(?=[a-z]*\d+[a-z])[a-z\d]{16}|[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}", re.IGNORECASE)


def is_secret_source(loc: Loc) -> bool:
    """Return whether this key says where a secret comes from: a reference, a path or a command.

    A reference is a map such as `{env: NAME}`. A variable there holds the secret only by mistake.
    """
    return any(_is_within(loc, key) for key in (*REFERENCES, *_PATHS_AND_COMMANDS))


def can_hold_secret(loc: Loc, written: str, value: str) -> bool:
    """Return whether a value with a variable must be shown as it was `written`."""
    if is_secret_source(loc) or any(_is_within(loc, key) for key in _FREE_TEXTS):
        return True
    if _find_below(loc, "docker", "proxy")[:1] in {("http",), ("https",)}:
        return True
    setting = _find_below(loc, "docker", "daemon")
    if setting[:1] == ("log-opts",) and setting[-1] not in _PLAIN_LOG_OPTIONS:
        return True
    if setting and _find_url_rest(value) not in written:
        return True
    return _suggests_secret(loc, written, value)


def is_secret_setting(loc: Loc, value: str) -> bool:
    """Return whether a value in `docker.daemon` or `os.sysctl` counts as a secret. The path of a file does not.

    A variable that can hold a secret counts, unless it is known to hold none: it gives a URL only its server, or sets an
    option of Docker's own log drivers. A value that is written in the file must look like a secret, since there is no
    other way to write it.
    """
    if not value or _PATH.fullmatch(value):
        return False
    key = str(loc[-1])
    url_rest = _find_url_rest(value)
    if _SECRET_KEY.search(key) or _SECRET_ARGUMENT.search(value) or _RANDOM.search(url_rest):
        return True
    if not isinstance(value, Substituted):
        return False
    if _suggests_secret(loc, value.written, value) or url_rest not in value.written:
        return True
    return not (_URL.fullmatch(value) or _BUILT_IN_OPTION.fullmatch(key))


def _find_url_rest(value: str) -> str:
    """Return what follows the server in a URL, such as its path and query; "" for other values."""
    url = _URL.fullmatch(value)
    return (url[1] or "") if url else ""


def _suggests_secret(loc: Loc, written: str, value: str) -> bool:
    """Return whether the value, or the name of its variable or setting, looks like that of a secret."""
    names = re.findall(r"\$\{(\w+)", written)
    if _ACCESS.search(value) or any(map(_SECRET_VARIABLE.search, names)):
        return True
    setting = _find_below(loc, "docker", "daemon")
    return bool(setting) and any(SECRET_SETTING.search(str(word)) for word in (*setting, *names))


def _find_below(loc: Loc, block: str, key: str) -> Loc:
    """Return the rest of the path after `block.key`, which can be at the top, in a pool or in a host; else ()."""
    for index in range(len(loc)):
        if loc[index : index + 2] == (block, key) and not str(loc[0]).startswith("x-"):
            return loc[index + 2 :]
    return ()


def advise_on_variable(loc: Loc, name: str) -> str:
    """Return the hint that says what to write in place of `$NAME` at this path."""
    if not is_secret_source(loc):
        return f"write ${{{name}}} for the environment variable, or $${{{name}}} for one that a shell replaces later"
    key = next((key for key in REFERENCES if _is_within(loc, key)), None)
    if key is None:
        return f"write ${{{name}}} only if the variable contains no secret, but a path or an argument"
    if {"file", "command", "ssm", "gsm"}.isdisjoint(loc[len(key) :]):
        return f"write {{env: {name}}}, with only the variable's name"
    return f"use {{env: {name}}} if the variable contains the secret, otherwise add braces around its name"


def _is_within(loc: Loc, key: tuple[str, ...]) -> bool:
    """Return whether the path is at or below this key. `*` in the key matches any step."""
    return len(loc) >= len(key) and all(step in {_ANY, found} for step, found in zip(key, loc, strict=False))
