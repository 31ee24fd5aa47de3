"""Runs Git for questions about a checkout."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

GIT_TIMEOUT = 30.0  # seconds


def find_checkout(folder: Path) -> Path | None:
    """The top folder of the checkout that contains an absolute path."""
    return next((parent for parent in (folder, *folder.parents) if os.path.lexists(parent / ".git")), None)


def ask_git(folder: Path, *words: str) -> str | None:
    """The output; None if Git fails or is not installed."""
    done = _run(folder, words)
    return done.stdout.decode(errors="replace").strip() if done and done.returncode == 0 else None


def count_ignored(folder: Path, paths: Sequence[str]) -> int | None:
    """How many of these paths below the folder Git ignores; None if Git fails or is not installed."""
    done = _run(folder, ("check-ignore", "--stdin", "-z"), b"".join(os.fsencode(f"./{path}\0") for path in paths))
    return done.stdout.count(0) if done and done.returncode in {0, 1} else None


def list_tracked(checkout: Path) -> list[Path]:
    """The files that Git tracks; none if Git fails or is not installed."""
    done = _run(checkout, ("ls-files", "-z"))
    return [checkout / os.fsdecode(name) for name in (done.stdout if done else b"").split(b"\0") if name]


def _run(folder: Path, words: Sequence[str], stdin: bytes = b"") -> subprocess.CompletedProcess[bytes] | None:
    argv = ["git", "--no-optional-locks", "-C", str(folder), *words]
    try:
        return subprocess.run(argv, capture_output=True, input=stdin, timeout=GIT_TIMEOUT, check=False)
    except (OSError, subprocess.SubprocessError):
        return None
