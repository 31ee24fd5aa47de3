from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.conftest import MEMORY

MIN_FREE_BYTES = 4 << 30  # agents look at the free space


def _memory_can_replace_a_disk() -> bool:
    """In a container, it is usually small and allows no programs."""
    if not os.access(MEMORY, os.W_OK):
        return False
    space = os.statvfs(MEMORY)
    return space.f_bavail * space.f_frsize >= MIN_FREE_BYTES and not space.f_flag & os.ST_NOEXEC


@pytest.fixture
def tmp_path(request: pytest.FixtureRequest) -> Iterator[Path]:
    """A folder in memory if possible: agents use files in each round, which takes a tenth longer on a disk."""
    if request.node.get_closest_marker("lab") or not _memory_can_replace_a_disk():
        yield request.getfixturevalue("tmp_path")
        return
    with TemporaryDirectory(prefix="pytest-", dir=MEMORY) as folder:
        yield Path(folder)


@pytest.fixture(autouse=True)
def _without_fsync(monkeypatch: pytest.MonkeyPatch) -> None:
    """These tests need no fsync: their files are deleted afterwards, and a busy disk would delay them."""
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
