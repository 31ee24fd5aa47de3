"""Decides the owners and modes that the copied files and the new volumes of a Compose project get in a swarm."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from bootstrap import git

_NUMERIC_USER = re.compile(r"([0-9]{1,9})(?::(?:([0-9]{1,9})|.*))?")


class Access(NamedTuple):
    """A mode, with the owner and the group."""

    mode: int
    uid: int = 0
    gid: int = 0

    @property
    def is_private(self) -> bool:
        """Whether other users may not read the file. Otherwise it is public."""
        return not self.mode & stat.S_IROTH

    @property
    def is_open(self) -> bool:
        """Whether all users may write."""
        return bool(self.mode & stat.S_IWOTH)

    def give_to(self, user: str) -> Access:
        """Return the access for a file that is meant for the service with this `user`.

        It is unchanged if `user` is a name, because only the image knows the number for that.
        """
        match = _NUMERIC_USER.fullmatch(user)
        return Access(self.mode, int(match[1]), int(match[2] or 0)) if match else self


@dataclass(frozen=True)
class Modes:
    """The permissions in the project that has this compose file."""

    compose_file: Path

    def read(self, file: Path, folders: Sequence[Path] = ()) -> Access:
        """Return the access that a copy of the file gets. `folders` are those between the mount and the file.

        A copy is never writable. A public file keeps only its execute bit and belongs to root, so that each checkout
        deploys the same. A private file keeps its owner.
        """
        found = file.stat()
        mode = found.st_mode & 0o555
        for folder in folders:
            # The group and the others reach the file only if they may enter each folder above it.
            folder_mode = folder.stat().st_mode
            if not folder_mode & stat.S_IXGRP:
                mode &= ~stat.S_IRWXG
            if not folder_mode & stat.S_IXOTH:
                mode &= ~stat.S_IRWXO
        if mode & stat.S_IROTH or os.path.realpath(file) in self._hidden_by_umask:
            return Access(0o555 if mode & stat.S_IXUSR else 0o444)
        return Access(mode & 0o550, found.st_uid, found.st_gid if mode & stat.S_IRGRP else 0)

    def read_folder(self, folder: Path) -> Access:
        """Return the access of a folder for data. Compose creates a missing one for root."""
        try:
            found = folder.stat()
        except OSError:
            return Access(0o755)
        return Access(0o755 if self._hidden_by_umask else found.st_mode & 0o777, found.st_uid, found.st_gid)

    @cached_property
    def _hidden_by_umask(self) -> set[str]:
        """The paths of the files that are only private because of the umask.

        With a strict umask, all committed files are private, although they are public in any other checkout. Such a
        umask is assumed if both the compose file and `.git` are private; otherwise the set is empty.
        """
        checkout = git.find_checkout(self.compose_file.parent)
        if not checkout or not (_is_private(self.compose_file) and _is_private(checkout / ".git")):
            return set()
        return {str(path) for path in git.list_tracked(checkout.resolve())}


def _is_private(path: Path) -> bool:
    return path.exists() and not path.stat().st_mode & stat.S_IROTH
