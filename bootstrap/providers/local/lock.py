"""The operator lock of a local cluster: a file lock, which the kernel releases when its holder ends. The file's content
only names the holder.
"""

from __future__ import annotations

import fcntl
import json
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import IO

from bootstrap.checkpoint import reach
from bootstrap.errors import LockedError
from bootstrap.lab import paths
from bootstrap.providers.base import LockInfo
from bootstrap.providers.locking import alive, check_id, held_error, not_locked_error, started

RETRY_INTERVAL = 0.2  # seconds between two tries while waiting for another run


@dataclass(frozen=True)
class Claim:
    """The content of the lock file: the lock and its holder's process."""

    info: LockInfo
    pid: int
    started: str  # the start time of the process, which distinguishes it from a later one with the same PID

    @property
    def alive(self) -> bool:
        """Whether the process still runs. A zombie does not."""
        return started(self.pid) == self.started


@contextmanager
def locked(
    cluster: str,
    what: str,
    timeout: float,
    *,
    sleep: Callable[[float], None] = time.sleep,
    clock: Callable[[], float] = time.monotonic,
) -> Iterator[LockInfo]:
    """Hold the lock for the command `what`. Raises LockedError if it is not free within `timeout` seconds."""
    path = lock_path(cluster)
    deadline = clock() + timeout
    while (file := _try_lock(path)) is None:
        if clock() >= deadline:
            raise _held(cluster, sleep)
        sleep(RETRY_INTERVAL)
    info = LockInfo.mine(what)
    with file:
        reach("lock.taken")
        _write(file, info)
        reach("lock.written")
        try:
            yield info
        finally:
            reach("lock.ending")
            file.truncate(0)  # so that no reader takes this run for the holder
            _release(cluster, path)


def lock_path(cluster: str) -> Path:
    return paths.lock_file(paths.cluster_dir(cluster))


def _try_lock(path: Path) -> IO[str] | None:
    """Return the open and locked file; None if another run has the lock, or has deleted the file meanwhile."""
    path.parent.mkdir(parents=True, exist_ok=True)
    try:
        file = path.open("a+")
    except FileNotFoundError:  # another run has just deleted the directory with the last cluster
        return None
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if path.stat().st_ino == os.fstat(file.fileno()).st_ino:
            return file
    except (BlockingIOError, FileNotFoundError):
        pass
    file.close()
    return None


def _write(file: IO[str], info: LockInfo) -> None:
    """Write the holder into the file.

    Errors are ignored, because the lock works without the content, and `down` must run on a full disk.
    """
    file.truncate(0)
    text = json.dumps({**asdict(info), "pid": os.getpid(), "started": started(os.getpid())})
    with suppress(OSError):
        os.write(file.fileno(), text.encode())  # a buffer would repeat a failed write when the file is closed


def read(path: Path) -> Claim | None:
    """Return the content of the lock file; None if it is missing, empty or damaged."""
    try:
        content = json.loads(path.read_text())
        info = LockInfo(*(str(content[key]) for key in ("who", "what", "since", "id")))
        return Claim(info, int(content["pid"]), str(content["started"]))
    except (OSError, ValueError, TypeError, KeyError):
        return None


def holder(cluster: str) -> LockInfo | None:
    """Return who holds the lock, or None. The file is only read, because locking it could make another run fail."""
    claim = read(lock_path(cluster))
    return claim.info if claim is not None and claim.alive else None


def force(cluster: str, lock_id: str) -> LockInfo:
    """Clear the lock of a run that has ended, and return that lock.

    Raises BootstrapError if there is no lock, if its ID is not `lock_id`, or if the run is still alive.
    """
    path = lock_path(cluster)
    claim = read(path)
    if claim is None:
        raise not_locked_error(cluster)
    check_id(cluster, claim.info, lock_id)
    file = None if claim.alive else _try_lock(path)
    if file is None:
        fix = f"wait until it has ended, or end it with `kill {claim.pid}`, which also releases the lock"
        raise alive(cluster, claim.info, f"process {claim.pid}", fix)
    with file:
        file.truncate(0)
        _release(cluster, path)
    return claim.info


def _release(cluster: str, path: Path) -> None:
    """Delete the lock file if the cluster was deleted, and the directory of all clusters if it was the last."""
    if paths.cluster_dir(cluster).exists():
        return
    reach("lock.emptied")
    path.unlink(missing_ok=True)
    reach("lock.removed")
    paths.remove_root()


def _held(cluster: str, sleep: Callable[[float], None]) -> LockedError:
    """Return the error that names the lock's holder."""
    info = holder(cluster)
    for _ in range(40):  # two seconds: a run that has just locked the file has not yet written its name
        if info is not None:
            break
        sleep(RETRY_INTERVAL / 4)
        info = holder(cluster)
    return held_error(cluster, info, "the lock is released when that run ends")
