"""The agent's files on the node: where they are, reading files that may be missing, and replacing files atomically."""

from __future__ import annotations

import json
import os
from typing import Any, NamedTuple

from bootstrap.shared.files import write_atomically
from bootstrap.shared.protocol.documents import parse_object
from bootstrap.shared.protocol.names import AGENT_CONFIG, HOOKS_FOLDER


class Paths(NamedTuple):
    """The agent's files on the node. Tests use another `root`."""

    root: str = "/"

    def at(self, path: str) -> str:
        return f"{self.root.rstrip('/')}/{path.lstrip('/')}"

    @property
    def config(self) -> str:
        return self.at(AGENT_CONFIG)

    @property
    def hooks(self) -> str:
        """The user's scripts: one folder per moment."""
        return self.at(HOOKS_FOLDER)

    @property
    def run(self) -> str:
        """Data that is deleted at a reboot."""
        return self.at("/run/bootstrap")

    @property
    def state(self) -> str:
        """Data that is kept across reboots."""
        return self.at("/var/lib/bootstrap/agent")

    @property
    def daemon(self) -> str:
        return self.at("/etc/docker/daemon.json")


def replace_file(path: str, text: str | bytes, mode: int = 0o600, *, lasting: bool = True) -> None:
    """Like `write_atomically`, but create the file's folder if it is missing."""
    os.makedirs(os.path.dirname(path), exist_ok=True)
    write_atomically(path, text, mode, lasting=lasting)


def read_file(path: str) -> str:
    """Return the text of a file; "" if it is missing or not readable."""
    try:
        with open(path, "rb", buffering=0) as file:  # the agent reads many files in each round
            data = file.read()
    except OSError:
        return ""
    return data.decode("utf-8-sig", "replace").replace("\r\n", "\n")


def read_json(path: str) -> dict[str, Any]:
    """Return the JSON object in a file; {} if there is none."""
    return parse_object(read_file(path)) or {}


def read_mtime(path: str) -> float:
    """Return when a file was last written, in seconds since 1970; 0 if it is missing."""
    try:
        return os.stat(path).st_mtime
    except OSError:
        return 0.0


def canonical(value: Any) -> str:
    """Return a JSON text that is the same for equal values."""
    return json.dumps(value, sort_keys=True, separators=(",", ":"))
