from __future__ import annotations

import errno
import fcntl
import json
import os
from dataclasses import asdict
from pathlib import Path

import pytest

from bootstrap.errors import BootstrapError, LockedError
from bootstrap.lab import paths
from bootstrap.providers.base import LockInfo
from bootstrap.providers.local.lock import force, holder, lock_path, locked
from bootstrap.providers.locking import started

pytestmark = pytest.mark.linux


@pytest.fixture(autouse=True)
def _own_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paths, "DEFAULT_ROOT", tmp_path / "bootstrap" / "local")


def test_the_error_names_the_holder() -> None:
    with locked("prod", "up", 0.0) as holder, pytest.raises(LockedError) as caught, locked("prod", "down", 0.0):
        pass

    assert caught.value.exit_code == 4
    assert all(part in str(caught.value) for part in (holder.who, "`up`", holder.since, holder.id))


def test_each_cluster_has_its_own_lock() -> None:
    with locked("prod", "up", 0.0), locked("prod-eu", "up", 0.0) as other:
        assert other.what == "up"


def test_the_lock_timeout_is_respected() -> None:
    first = locked("prod", "up", 0.0)
    first.__enter__()
    naps: list[float] = []

    def nap(seconds: float) -> None:
        naps.append(seconds)
        first.__exit__(None, None, None)

    with locked("prod", "scale", 60.0, sleep=nap) as taken:
        assert taken.what == "scale"
    assert len(naps) == 1


def test_the_lock_file_is_deleted_with_the_cluster() -> None:
    with locked("prod", "down", 0.0):
        assert lock_path("prod").exists()

    assert not paths.root().exists()
    assert not paths.root().parent.exists()


def test_a_directory_of_the_user_is_not_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BOOTSTRAP_LOCAL_DIR", str(tmp_path))

    with locked("prod", "down", 0.0):
        pass

    assert list(tmp_path.iterdir()) == []


def test_the_lock_file_stays_as_long_as_the_cluster() -> None:
    """Two runs could hold the lock if the file were deleted while one waits."""
    paths.cluster_dir("prod").mkdir(parents=True)

    with locked("prod", "up", 0.0):
        pass
    with locked("prod", "up", 0.0) as again:
        assert again.what == "up"

    assert lock_path("prod").exists()


def test_the_holder_is_read_without_locking() -> None:
    assert holder("prod") is None
    with locked("prod", "up", 0.0) as mine:
        assert holder("prod") == mine
    assert holder("prod") is None


def dead(cluster: str) -> LockInfo:
    """The lock of a killed run: released by the kernel, but with the run's name in the file."""
    info = LockInfo("ann@there", "up", "2026-01-01T00:00:00Z", "abcd1234")
    lock_path(cluster).parent.mkdir(parents=True, exist_ok=True)
    paths.cluster_dir(cluster).mkdir(parents=True)
    lock_path(cluster).write_text(json.dumps({**asdict(info), "pid": os.getpid(), "started": "0"}))
    return info


def test_the_lock_of_a_killed_run_is_free() -> None:
    dead("prod")

    assert holder("prod") is None
    with locked("prod", "up", 0.0) as taken:
        assert holder("prod") == taken


def test_force_unlock_clears_the_lock_of_a_killed_run() -> None:
    left = dead("prod")

    assert force("prod", left.id) == left
    assert lock_path("prod").read_text() == ""
    with pytest.raises(BootstrapError) as caught:
        force("prod", left.id)
    assert (caught.value.code, caught.value.exit_code) == ("not_locked", 1)


def test_force_unlock_needs_the_right_id() -> None:
    left = dead("prod")

    with pytest.raises(BootstrapError, match="abcd1234") as caught:
        force("prod", "ffff0000")

    assert caught.value.code == "lock_id"
    assert left.who in str(caught.value)
    assert lock_path("prod").read_text() != ""


def test_force_unlock_refuses_if_the_holder_runs() -> None:
    with locked("prod", "up", 0.0) as mine:
        with pytest.raises(BootstrapError) as caught:
            force("prod", mine.id)
        assert holder("prod") == mine

    assert caught.value.code == "lock_alive"
    assert f"kill {os.getpid()}" in caught.value.fix


def test_a_holder_that_has_not_written_its_name_yet() -> None:
    path = lock_path("prod")
    path.parent.mkdir(parents=True, exist_ok=True)
    info = LockInfo("ann@there", "up", "2026-01-01T00:00:00Z", "abcd1234")

    def write(_: float) -> None:
        path.write_text(json.dumps({**asdict(info), "pid": os.getpid(), "started": started(os.getpid())}))

    with path.open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        with pytest.raises(LockedError, match="abcd1234"), locked("prod", "down", 0.0, sleep=write):
            pass


def test_the_lock_works_on_a_full_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """`down` must be able to free space."""

    def full(descriptor: int, data: bytes) -> int:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "write", full)
    with locked("prod", "down", 0.0), pytest.raises(LockedError, match="another run"):
        locked("prod", "up", 0.0, sleep=lambda _: None).__enter__()
