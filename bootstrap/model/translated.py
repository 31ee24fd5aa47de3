"""A record of the changes with which `inventory.compose.translations` turns a Compose project into a stack that swarm
can run.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

# The kinds of bind mounts from the project's folder.
FILES = "files"  # a file or a folder whose content is deployed as secrets or configs
EMPTY = "empty"  # a folder without files that is only read
DATA = "data"  # a folder that becomes a volume
OWNER_STEP = ".pre_start.0"  # ends the name of the job that gives the volumes of a service their owner
_PLAIN_PATH = re.compile(r"[a-z0-9_/-]{0,59}[a-z0-9]")


class ClosedPort(NamedTuple):
    """A port that Compose publishes only on loopback. `published` is 0 if the engine chooses it."""

    service: str
    published: int
    protocol: str
    target: int


class AddedVolume(NamedTuple):
    """A named volume that replaces a mounted folder of the project, or an anonymous volume."""

    service: str
    target: str  # the path in the container
    key: str  # the volume's name without the stack's prefix
    source: str = ""  # the folder, such as ./data; "" for an anonymous volume


class PrivateCopy(NamedTuple):
    """A file that not all users of a service can read. `name` is a path such as ./key, or `secret NAME`."""

    service: str
    name: str
    mode: int
    uid: str
    gid: str

    @property
    def is_mounted(self) -> bool:
        """Whether the file comes from a bind mount, and not from a declared secret or config."""
        return self.name.startswith(".")


class Stage(NamedTuple):
    """A service that is only deployed when the services that it `needs` are healthy."""

    service: str
    needs: tuple[str, ...]


@dataclass(frozen=True)
class Translated:
    """The changes that the translation has made. The names of services lack the stack's prefix."""

    closed_ports: tuple[ClosedPort, ...] = ()
    kinds: Mapping[str, str] = field(default_factory=dict)  # FILES, EMPTY or DATA, by a mount's path such as ./data
    volumes: tuple[AddedVolume, ...] = ()
    image_volumes: tuple[AddedVolume, ...] = ()  # those for the `VOLUME` paths that a plan has found in the images
    private: tuple[PrivateCopy, ...] = ()
    once: tuple[str, ...] = ()  # the services that run again in each release if they have ended
    # The services without `healthcheck` that get a start period, in case their image has a health check.
    unchecked: tuple[str, ...] = ()
    free: tuple[str, ...] = ()  # if there are stages: the services that wait for no other, not even indirectly
    stages: tuple[Stage, ...] = ()  # in the order of deployment


def name_folder(path: str) -> str:
    """Return the key of the volume for a folder such as ./data."""
    return name_after("folder", path.removeprefix("./"))


def name_anonymous_volume(service: str, path: str) -> str:
    """Return the key of the volume that replaces an anonymous one at this path in the container."""
    return name_after("anonymous", f"{service}{path}")


def name_after(prefix: str, path: str) -> str:
    """Return a name for a volume that no other path gets, such as `folder.data.db` for data/db."""
    if _PLAIN_PATH.fullmatch(path):
        return f"{prefix}.{path.replace('/', '.')}"
    return f"{prefix}.{abbreviate(path, 40)}"


def abbreviate(text: str, length: int) -> str:
    """Return a name for a text: the end of its words, joined by `-`, followed by eight digits of its hash.

    The name has at most `length` characters, except that the hash is never cut.
    """
    digest = hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:8]
    words = re.findall("[a-z0-9]+", text.lower())
    joined = "-".join([*words, digest])
    kept = max(length, len(digest))
    return joined[-kept:].lstrip("-")
