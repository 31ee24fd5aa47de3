"""List and measure the log files that the engine writes for a container."""

from __future__ import annotations

import contextlib
import os
import re
from typing import BinaryIO, NamedTuple

from .drivers import MAX_RECORD_BYTES, Driver


class LogFile(NamedTuple):
    """A log file as it was last measured.

    `begun` is the time of the first record, or 0. A change of it reveals a truncation even if the file has grown again.

    The data begins at `start`: the engine can continue a truncated file at its old offset, which leaves a hole.
    """

    size: int = 0
    begun: int = 0
    start: int = 0
    inode: int = 0

    def was_truncated(self, earlier: LogFile) -> bool:
        return self.size < earlier.size or earlier.begun not in (0, self.begun)


def _find_start(file: BinaryIO) -> int:
    """Return the offset after a hole at the beginning, or 0.

    It first looks for zeros, because ZFS writes out its whole pool when it is asked for holes.
    """
    if not any(os.pread(file.fileno(), 8, 0)):
        with contextlib.suppress(OSError):  # it has no data
            return os.lseek(file.fileno(), 0, os.SEEK_DATA)
    return 0


def list_files(path: str) -> list[tuple[str, int]]:
    """Return (path, inode) of a log's files, oldest first: `.2`, `.1`, then the current one.

    During a rotation, it returns [].
    """
    folder, base = os.path.split(path)
    files = []
    with contextlib.suppress(FileNotFoundError):
        for name in os.listdir(folder):
            if match := re.fullmatch(rf"{re.escape(base)}(?:\.(\d+))?", name):
                file = os.path.join(folder, name)
                files.append((-int(match[1] or 0), file, os.stat(file).st_ino))
        if len({inode for _, _, inode in files}) == len(files):  # otherwise a rotation is in progress
            return [(file, inode) for _, file, inode in sorted(files)]
    return []


def measure_file(path: str, driver: Driver) -> LogFile:
    """Return the present state of a log file. `driver` knows the format of its records. Raises OSError."""
    with open(path, "rb", buffering=0) as file:
        stat = os.fstat(file.fileno())
        start = _find_start(file)
        begun = _read_first_time(file, driver, start, 1 << 10)  # most records are short
        if not begun:
            begun = _read_first_time(file, driver, start, MAX_RECORD_BYTES)
    return LogFile(size=stat.st_size, begun=begun, start=min(start, stat.st_size), inode=stat.st_ino)


def _read_first_time(file: BinaryIO, driver: Driver, start: int, size: int) -> int:
    """Return the time of the first valid record within `size` bytes after `start`, or 0."""
    data = os.pread(file.fileno(), size, start)
    records = (driver.decode(data[begin:end]) for begin, end in driver.split(data))
    return next((record.time for record in records if record), 0)
