"""Samples for tests with very many parameters. Each commit tests another sample, and `make sweep` tests all of them."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Iterable, Sequence
from hashlib import sha256
from pathlib import Path
from typing import Any, TypeVar
from zlib import crc32

import pytest

Step = TypeVar("Step")


def _commit() -> str:
    here = Path(__file__).parent
    return subprocess.run(
        ["git", "rev-parse", "HEAD"], cwd=here, capture_output=True, text=True, check=False
    ).stdout.strip()


# Read at the import, because unit tests start no process.
SEED = os.environ.get("CHAOS_SEED") or _commit() or "no commit"


def some(steps: Iterable[Step], every: int) -> list[Step]:
    """Each `every`th step, without duplicates. The commit selects the first one."""
    found = list(dict.fromkeys(steps))
    first = crc32(SEED.encode()) % min(every, len(found) or 1)  # so that a short list has a sample too
    return found[first::every]


def shuffled(steps: Iterable[Step], name: Callable[[Step], str]) -> list[Step]:
    """The steps in an order that the commit selects. Those with the same name stay together, in their order."""
    return sorted(steps, key=lambda step: sha256(f"{SEED} {name(step)}".encode()).digest())


def sampled(values: Sequence[Any], every: int) -> list[Any]:
    """Parameters for pytest: each `every`th one and the last belong to the sample, the others have the mark `sweep`."""
    chosen = {*some(values, every), values[-1]}
    return [pytest.param(one, marks=() if one in chosen else pytest.mark.sweep) for one in values]
