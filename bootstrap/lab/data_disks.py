"""Data disks on `local`. Each has a directory, named by its ID, with a record and a sparse file for a loop device.

providers/local/disks.py chooses the record's content.
"""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from bootstrap.errors import BootstrapError
from bootstrap.lab import command, disk, init, paths, records
from bootstrap.lab.records import HostRecord

RECORD = "disk.json"
SET_CAPACITY = 0x4C07  # loop(4): read the size of the file again
RELEASE_TIMEOUT = 30.0  # seconds for the kernel to release the disk of a host that has ended


def folder(cluster: str, disk_id: str) -> Path:
    return paths.disks_dir(cluster) / disk_id


def load(cluster: str) -> dict[str, dict[str, Any]]:
    """Return the record of each disk that has both files, by ID, with the added key `size` in bytes."""
    disks = {}
    for record in sorted(paths.disks_dir(cluster).glob(f"*/{RECORD}")):
        try:
            size = record.with_name(paths.DISK).stat().st_size
            disks[record.parent.name] = {**json.loads(record.read_text()), "size": size}
        except FileNotFoundError:
            continue
        except (ValueError, TypeError) as error:
            what = f"cannot read the record: {error}"
            fix = "restore the file, or move its directory elsewhere"
            raise BootstrapError(what, where=str(record), fix=fix, code="record_broken") from error
    return disks


def create(cluster: str, disk_id: str, record: Mapping[str, Any], size: int, source: Path | None) -> None:
    """Create a blank disk of `size` bytes, or a copy of the image `source` with at least that size.

    The image gets its final name last, so `load` never lists a disk whose creation was interrupted. Raises
    BootstrapError if the image exists already.
    """
    directory = folder(cluster, disk_id)
    if (directory / paths.DISK).exists():  # never overwritten: it may have data
        fix = f"move {directory} elsewhere, then run the same command again"
        raise BootstrapError("the disk has lost its record", where=disk_id, fix=fix, code="record_lost")
    paths.disks_dir(cluster).mkdir(mode=0o700, parents=True, exist_ok=True)
    save(cluster, disk_id, record)
    unfinished = directory / f"{paths.DISK}.new"
    unfinished.unlink(missing_ok=True)
    unfinished.touch(0o600)
    if source is not None:
        command.run(["cp", "--sparse=always", "--", str(source), str(unfinished)], timeout=3600.0)
    os.truncate(unfinished, max(size, unfinished.stat().st_size))
    unfinished.replace(directory / paths.DISK)


def save(cluster: str, disk_id: str, record: Mapping[str, Any]) -> None:
    records.write(folder(cluster, disk_id) / RECORD, dict(record))


def enlarge(cluster: str, disk_id: str, size: int) -> None:
    """Enlarge the disk to `size` bytes. A running host sees the new size."""
    image = folder(cluster, disk_id) / paths.DISK
    os.truncate(image, max(size, image.stat().st_size))
    loop = init.attached(image)  # (path, open descriptor) of the loop device that uses the image, or None
    if loop is None:
        return
    _, descriptor = loop
    try:
        fcntl.ioctl(descriptor, SET_CAPACITY)
    finally:
        os.close(descriptor)


def delete(cluster: str, disk_id: str) -> None:
    """Delete a disk, and after the last disk the directory of all disks. Raises BootstrapError if it stays in use."""
    _wait_until_free(cluster, disk_id)
    records.remove(folder(cluster, disk_id))
    if not load(cluster):
        for leftover in paths.disks_dir(cluster).glob("*/"):  # from interrupted creations
            if not (leftover / paths.DISK).exists():
                records.remove(leftover)
        with suppress(OSError):
            paths.disks_dir(cluster).rmdir()


def is_in_use(cluster: str, disk_id: str) -> bool:
    """Return whether a loop device still uses the disk, as it may shortly after its host has stopped."""
    return disk.is_in_use(folder(cluster, disk_id))


@contextmanager
def attached(record: HostRecord) -> Iterator[int | None]:
    """Attach a host's data disk to a loop device, and yield the device's file descriptor; None without a data disk.

    `record` describes the host, and `record.data` is the ID of its disk. The descriptor is closed after the block, but
    the device stays while another process has it open. Raises BootstrapError if the disk is missing, or stays in use.
    """
    if not record.data:
        yield None
        return
    directory = folder(record.cluster, record.data)
    missing = BootstrapError(
        f"its data disk {record.data} is gone", where=record.hostname, fix=_REPLACE_HINT, code="disk_lost"
    )
    with records.locked(directory, missing):  # raises `missing` if the directory does not exist
        if not (directory / paths.DISK).exists():
            raise missing
        _wait_until_free(record.cluster, record.data)
        _, device = init.attach(directory / paths.DISK)
    try:
        yield device
    finally:
        os.close(device)


_REPLACE_HINT = "restore its file; or run `bootstrap up FILE --new-disks`, then `bootstrap replace` for this host"


def _wait_until_free(cluster: str, disk_id: str) -> None:
    if not command.wait(lambda: not is_in_use(cluster, disk_id), timeout=RELEASE_TIMEOUT):
        fix = "find its device with `losetup -a`, unmount and detach it, then run the same command again"
        raise BootstrapError("the data disk is still in use", where=disk_id, fix=fix, code="disk_held")
