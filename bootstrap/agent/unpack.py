"""Unpack the agent's sources into /run, because Python compiles modules in a zip file again at each start.

A node starts the agent three times while it boots, and again for some commands from outside. The folder gets its name
when it is complete, so an unfinished one is never used. If it cannot be created, the zip file is used.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from typing import Callable

RUN = "/run/bootstrap"
PREFIX = "agent-"


def unpack(version: str, names: Collection[str], read: Callable[[str], bytes], run: str = RUN) -> str | None:
    """The folder with the sources of that version, created if necessary; None if that is not possible.

    `names` are paths in the archive, and `read` reads one. Folders of older versions are kept for running processes.
    """
    folder = os.path.join(run, PREFIX + version)
    try:
        if not _is_ours(run):
            return None
        if not os.path.isdir(folder):
            _sweep(run)
            _make(folder, names, read)
        return folder if _is_ours(folder) else None
    except Exception:  # noqa: BLE001 - if the archive is being replaced, zipimport and zlib raise errors of their own
        return None


def _is_ours(folder: str) -> bool:
    """True if only this user can write to the folder."""
    try:
        stat = os.stat(folder)
    except FileNotFoundError:
        return False
    return stat.st_uid == os.geteuid() and not stat.st_mode & 0o022


def _make(folder: str, names: Collection[str], read: Callable[[str], bytes]) -> None:
    making = f"{folder}.{os.getpid()}"
    try:
        os.makedirs(making, 0o700, exist_ok=True)
        for inner in {os.path.dirname(name) for name in names}:
            os.makedirs(os.path.join(making, inner), exist_ok=True)
        for name in names:
            with open(os.path.join(making, name), "wb") as file:
                file.write(read(name))
        os.rename(making, folder)
    except OSError:
        if not os.path.isdir(folder):  # otherwise another process has created the same folder
            raise
    finally:
        if os.path.exists(making):
            _remove(making)


def _sweep(run: str) -> None:
    """Delete unfinished folders of processes that are gone, since they would fill /run."""
    for name in os.listdir(run):
        whole, _, pid = name.rpartition(".")
        if whole.startswith(PREFIX) and pid.isdigit() and not os.path.isdir(f"/proc/{pid}"):
            _remove(os.path.join(run, name))


def _remove(folder: str) -> None:
    import shutil  # slow to import, and most starts do not need it

    shutil.rmtree(folder, ignore_errors=True)
