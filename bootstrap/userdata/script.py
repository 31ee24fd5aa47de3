"""Reads a rendered script: its size, the agent's units and settings in it, and whether new machines would differ."""

from __future__ import annotations

import gzip
import hashlib
import json
import re
import shlex
from functools import lru_cache
from typing import Any, ClassVar, Protocol

from bootstrap.errors import BootstrapError

MAX_SCRIPT_BYTES = 2 << 20  # bytes of a script, if its provider has no limit

# The agent, or the program that downloads it, and the call of main are the end of every script. No text from a user can
# follow it or match this pattern.
_AGENT = re.compile(
    r"^carried_hash\(\) \{\n  echo [0-9a-f]{64}\n\}\n\n"
    r"(?:carried_agent\(\) \{\n  base64 -d <<'END_OF_AGENT'\n[A-Za-z0-9+/=\n]*\nEND_OF_AGENT\n"
    r"|fetching_program\(\) \{\n  put 0600 /run/bootstrap/fetch\.py '(?s:(?!^carried_hash\(\) \{$).)*\n'\n)"
    r"\}\n\nmain \"\$@\"\n\Z",
    re.MULTILINE,
)

# The content of agent.json, the last file in the script that contains text from a user.
_AGENT_JSON = re.compile(r"^  put 0600 /etc/bootstrap/agent\.json ('\{\n.*?^\}\n')$", re.MULTILINE | re.DOTALL)
# The settings in it that need no new machines.
_CHANGEABLE = (
    re.compile(r'^ "daemon": (?:\{\}|\{\n.*?^ \}),?$', re.MULTILINE | re.DOTALL),
    re.compile(r'^ "log_limits": \{\n.*?^ \},\n', re.MULTILINE | re.DOTALL),
    re.compile(r'^  "autolock": [a-z]+,$', re.MULTILINE),
    re.compile(r'^  "cert_expiry": [0-9]+,$', re.MULTILINE),
)

# The function that writes the agent's units, and one of them.
_UNITS = re.compile(r"^place_agent_units\(\) \{\n.*?^\}\n", re.MULTILINE | re.DOTALL)
_UNIT = re.compile(r"^  put 0644 (/\S+) <<'END_OF_UNIT'\n(.*?)^END_OF_UNIT$", re.MULTILINE | re.DOTALL)

# Lines that were added for systems on which the first boot failed or was slow without them, so they do not concern
# running machines. They all follow the units, where no text from a user is.
_CORRECTION = re.compile(r"^ *# correction: .*?^ *# end of correction\n\n?", re.MULTILINE | re.DOTALL)

# The lines that download the agent, if no step of the provider follows, and the comment at the end of such a script.
# Running machines have hashes of scripts that carried the agent, so the hash gets the lines of those.
_DOWNLOAD = re.compile(r"^  fetching_program\n.*\n.*\n(  chmod (?s:.*)\n)# This program fetches .*\n\Z", re.MULTILINE)
_CARRIED = r"""  carried_agent >"$root$zipapp.new"
  [ "$(checksum_of "$zipapp.new")" = "$(carried_hash)" ] || die "the agent in this script is damaged"
\1# The agent: a Python zipapp in base64, and its hash. Its source is the folder bootstrap/agent of swarm-bootstrap.
"""


@lru_cache(maxsize=32)  # a plan needs it for each group and machine
def template_hash(script: str) -> str:
    """64 hex digits that change if new machines would be configured differently.

    They do not depend on what `up` changes on running machines or in the swarm: the agent with its units, the engine's
    settings, autolock and the lifetime of certificates. Nor do they depend on lines that are marked as a correction, or on whether
    the script carries or downloads the agent.
    """
    plain = _AGENT.sub("", script, count=1)
    for function, pattern, other in (("add_agent", _DOWNLOAD, _CARRIED), ("place_agent_units", _CORRECTION, "")):
        start, head, rest = plain.rpartition(f"\n{function}() {{\n")  # hooks are before it, and can look like it
        plain = start + head + pattern.sub(other, rest)
    for pattern in (_UNITS, *_CHANGEABLE):
        for match in [*pattern.finditer(plain)][-1:]:  # no text from a user follows the last match
            plain = plain[: match.start()] + plain[match.end() :]
    return hashlib.sha256(plain.encode()).hexdigest()


def agent_units(script: str) -> dict[str, str]:
    """The agent's systemd units in a script, by path."""
    return {path: text for function in _UNITS.findall(script)[-1:] for path, text in _UNIT.findall(function)}


def agent_settings(script: str) -> dict[str, Any]:
    """The settings from `agent_config` in a script, which can be from another version. Empty if there are none."""
    try:
        settings = json.loads(shlex.split(_AGENT_JSON.findall(script)[-1])[0])
    except (IndexError, ValueError):
        return {}
    return settings if isinstance(settings, dict) else {}


def sizes(script: str) -> tuple[int, int]:
    """Number of bytes without and with compression."""
    raw = script.encode()
    return len(raw), len(gzip.compress(raw, mtime=0))


class AcceptsUserData(Protocol):
    """The part of `InventoryProvider` that says how a provider accepts a script."""

    name: ClassVar[str]
    user_data_limit: ClassVar[int | None]
    compresses_user_data: ClassVar[bool]


def sent(script: str, provider: AcceptsUserData) -> bytes:
    """The script as the provider gets it. BootstrapError E075 if it is too large."""
    content = gzip.compress(script.encode(), mtime=0) if provider.compresses_user_data else script.encode()
    if len(content) > (limit := provider.user_data_limit or MAX_SCRIPT_BYTES):
        raw, packed = sizes(script)
        size = f"{len(content)} bytes ({raw} raw, {packed} with gzip)"
        fix = "use shorter hooks, which download what they need"
        raise BootstrapError(f"user-data has {size}, but the limit of {provider.name} is {limit}", fix=fix, code="E075")
    return content
