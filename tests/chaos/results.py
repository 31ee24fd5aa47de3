"""Files with one JSON line per trial, which can be continued after an interruption."""

from __future__ import annotations

import json
import os
import subprocess
import threading
import time
from functools import cache
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]
_LOCK = threading.Lock()
_first_trial = cache(time.monotonic)  # the preparation can take longer than the whole limit


def has_time() -> bool:
    """Whether another trial may start: with CHAOS_MINUTES in the environment, only for so long."""
    return time.monotonic() - _first_trial() < 60 * float(os.environ.get("CHAOS_MINUTES") or "inf")


def read(path: Path) -> list[dict[str, Any]]:
    """Return all complete lines."""
    found = []
    for line in path.read_text().splitlines() if path.exists() else []:
        try:
            found.append(json.loads(line))
        except ValueError:
            continue
    return found


def add(path: Path, outcome: dict[str, Any]) -> None:
    """Append a line with the tested commit."""
    told = {**outcome, "commit": commit()}
    with _LOCK:
        text = path.read_text() if path.exists() else ""
        with path.open("a") as file:
            file.write(("\n" if text and not text.endswith("\n") else "") + json.dumps(told) + "\n")


def print_line(text: str) -> None:
    """Print a line immediately."""
    print(text, flush=True)  # noqa: T201


def commit(root: Path = ROOT) -> str:
    """Return the present commit of the checkout, with `-dirty` if files outside of docs have changed; "" without git."""
    head = _git(root, "rev-parse", "--short=7", "HEAD")
    changed = _git(root, "status", "--porcelain", "--untracked-files=no", "--", ".", ":!docs")
    return f"{head}-dirty" if head and changed else head


def _git(root: Path, *argv: str) -> str:
    words = ["git", "--no-optional-locks", "-C", str(root), "-c", f"safe.directory={root}", *argv]
    try:
        return subprocess.run(words, capture_output=True, text=True, check=True).stdout.strip()
    except (OSError, subprocess.CalledProcessError):
        return ""
