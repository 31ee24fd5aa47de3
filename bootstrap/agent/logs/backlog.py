"""The log files of one container that are not sent yet.

They are hard links to the engine's files. So nothing is copied, and they stay if the engine rotates them or removes the
container.
"""

from __future__ import annotations

import contextlib
import os
import re

from bootstrap.agent.log_entry import Entry, Source

from . import messages

CHUNK_BYTES = 1 << 20  # bytes that are read at a time
Position = tuple[int, int]  # the number of a file, and an offset in it


class Backlog:
    """The links in `folder`, which are numbered from the oldest. Everything before `position` is sent or dropped."""

    def __init__(self, folder: str, source: Source, position: Position = (0, 0)) -> None:
        self.folder, self.source, self.position = folder, source, position
        self.removed = False  # the container is removed, so no line follows
        self._sizes: dict[int, int] = {}
        self._inode = 0  # of the newest link
        self._measure()

    @property
    def waiting(self) -> int:
        """The bytes that are not sent yet."""
        first, offset = self.position
        return sum(max(0, size - offset * (number == first)) for number, size in self._sizes.items() if number >= first)

    def follow(self, path: str) -> bool:
        """Link the new files of the log at `path`. Returns whether the engine has deleted some before that."""
        try:
            stat = os.stat(path)
        except FileNotFoundError:  # during a rotation, or after the container's removal
            self._measure()
            return False
        if stat.st_ino == self._inode:
            self._sizes[max(self._sizes)] = stat.st_size
            return False
        files = _list_files(path)
        inodes = [inode for _, inode in files]
        known = self._inode in inodes
        missed = bool(self._inode) and not known and len(files) > 1
        try:
            for name, inode in files[inodes.index(self._inode) + 1 if known else 0 :]:
                if not self._link(name, inode):
                    return False
        finally:
            self._measure()
        return missed

    def _link(self, path: str, inode: int) -> bool:
        """Add the next link. False if the engine has just renamed the file."""
        new, number = os.path.join(self.folder, "new"), max(self._sizes, default=self.position[0] - 1) + 1
        with contextlib.suppress(FileNotFoundError):
            os.unlink(new)
        try:
            os.link(path, new)
        except FileNotFoundError:
            return False
        if os.stat(new).st_ino != inode:
            return False
        os.rename(new, self._path(number))
        self._sizes[number] = 0
        return True

    def _measure(self) -> None:
        numbers = sorted(int(name) for name in os.listdir(self.folder) if name.isdigit())
        stats = {number: os.stat(self._path(number)) for number in numbers}
        self._sizes = {number: stat.st_size for number, stat in stats.items()}
        self._inode = stats[numbers[-1]].st_ino if numbers else 0
        self.advance(self.position)

    def read(self, now: int, *, multiline: bool) -> tuple[list[Entry], Position]:
        """The next messages, and the position after them. `now` is in microseconds.

        A message is held back while another line can continue it, so that it is the same if it is sent again.
        """
        number, offset = self.position
        data = self._read(CHUNK_BYTES)
        prefix = f"{os.path.basename(self.folder)[:12]}-{number:06x}-"
        parsed = messages.parse(data, offset, prefix, multiline=multiline)
        full, complete = len(data) == CHUNK_BYTES, self.removed or number < max(self._sizes)
        if parsed and (
            len(parsed) > 1 if full else not complete and abs(now - parsed[-1].last) < messages.MAX_GAP_MICROS
        ):
            parsed.pop()
            end = parsed[-1].end if parsed else offset
        elif complete and not full:
            end = offset + len(data)
        else:
            end = offset + (data.rfind(b"\n") + 1 or (CHUNK_BYTES if full else 0))
        return [message.entry for message in parsed], (number, end)

    def drop(self, size: int) -> int:
        """Skip the oldest lines, about `size` bytes of them and at most CHUNK_BYTES. Returns their number."""
        data, (number, offset) = self._read(CHUNK_BYTES), self.position
        end = data.find(b"\n", size - 1) + 1 or data.rfind(b"\n") + 1 or len(data)
        self.advance((number, offset + end))
        return data.count(b"\n", 0, end)

    def skip_all(self) -> None:
        """Continue after the lines that exist now."""
        if self._sizes:
            self.advance(max(self._sizes.items()))

    def advance(self, position: Position) -> None:
        """Set the position, and delete the links before it. The newest one stays, since `follow` needs it."""
        for number in sorted(self._sizes):
            position = max(position, (number, 0))
            if number == max(self._sizes) or position < (number, self._sizes[number]):
                break
            os.unlink(self._path(number))
            del self._sizes[number]
        self.position = position

    def _read(self, size: int) -> bytes:
        number, offset = self.position
        with open(self._path(number), "rb") as file:
            file.seek(offset)
            data = file.read(size)
        if len(data) < size:
            self._sizes[number] = offset + len(data)
        return data

    def _path(self, number: int) -> str:
        return os.path.join(self.folder, str(number))


def _list_files(path: str) -> list[tuple[str, int]]:
    """(path, inode) of a log's files, oldest first: `.2`, `.1`, then the current one."""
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
