"""The copies of volumes on this node, and what they contain."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import islice
from typing import Any, NamedTuple

from bootstrap.agent.base.files import read_file, read_mtime
from bootstrap.agent.context import Context
from bootstrap.shared.protocol import homes
from bootstrap.shared.protocol.homes import Copy
from bootstrap.shared.protocol.names import SERVICE_LABEL, TASK_LABEL
from bootstrap.shared.protocol.places import saves_when_stopped
from bootstrap.shared.protocol.times import parse_time

ANONYMOUS = re.compile("[0-9a-f]{64}")  # the name of an anonymous volume
# The only file that stays in an anonymous volume whose folder has become a named one. It has that name.
MOVED = "moved-by-bootstrap"
_VOLUME = re.compile(r"\w[\w.-]+")
_MAX_NAME = 255  # bytes
# An extended attribute of the folder above a volume's files: the Unix time by which the engine had copied the image's
# files, and before which no container has written. It stays with the volume, and does not change that folder's `mtime`.
_COPIED = "user.bootstrap.copied"
_CLOCK_ERROR = 1.0  # seconds by which the time of a file can be behind
_MAX_FOLDERS = 50  # a volume with this many folders counts as one with files
_MAX_ENTRIES = 500_000  # files and folders of an anonymous volume that a command compares with the image
_MAX_REPORTED = 200  # volumes; `up` asks the node about the others


def list_copies(context: Context) -> dict[str, dict[str, Copy]]:
    """Return {"volumes": {name: Copy}} for the named volumes. See `_describe`."""
    held = set()  # the volumes to which a container outside the swarm can write
    for container in context.engine.request("GET", "/containers/json") or ():
        if TASK_LABEL not in (container.get("Labels") or {}):
            held.update([mount.get("Name") for mount in container.get("Mounts") or () if mount.get("RW")])
    return {"volumes": {raw["Name"]: _describe(context, raw, held) for raw in _list_named(context)}}


def list_anonymous(context: Context) -> dict[str, dict[str, list[str]]]:
    """Return the paths at which running tasks mount anonymous volumes, by service.

    Those with files are in "services", and the others in "empty".
    """
    found: dict[str, dict[str, list[str]]] = {"services": {}, "empty": {}}
    for container in context.engine.labelled("containers/json", SERVICE_LABEL):
        raw = context.engine.request("GET", f"/containers/{container['Id']}/json")
        for mount in raw.get("Mounts") or ():
            if not ANONYMOUS.fullmatch(mount.get("Name") or ""):
                continue
            folder = context.paths.at(mount["Source"])
            is_filled = will_save(raw, mount["Destination"]) or has_own_files(folder, read_birth(raw), _MAX_ENTRIES)
            paths = found["services" if is_filled else "empty"]
            paths.setdefault(container["Labels"][SERVICE_LABEL], []).append(mount["Destination"])
    return found


def is_plain(context: Context, mount: dict[str, Any]) -> bool:
    """Return whether a container's mount is a volume without a plugin or options, whose files are in the engine's folder."""
    options = context.paths.at(os.path.join(os.path.dirname(mount["Source"]), "opts.json"))
    return mount.get("Driver") == "local" and not os.path.exists(options)


def find_folder(context: Context, volume: str) -> str:
    """Return the folder that has the files of a plain volume."""
    return context.paths.at(os.path.join(context.docker_root, "volumes", volume, "_data"))


def read_moved(folder: str) -> str:
    """Return the name in the file MOVED of an anonymous volume, or "". Its container can have put anything there."""
    path = os.path.join(folder, MOVED)
    with suppress(OSError, ValueError):
        found = os.lstat(path)
        if stat.S_ISREG(found.st_mode) and found.st_size <= _MAX_NAME and _VOLUME.fullmatch(name := read_file(path)):
            return name
    return ""


def is_unwritten(folder: str, most: int = _MAX_ENTRIES) -> bool:
    """Return whether a plain volume has only the files of an image, whichever containers have used it.

    Without a record of `note_copy`, each file counts as written.
    """
    return not has_own_files(folder, Birth(read_creation(folder), _read_copied(folder)), most)


def note_copy(folder: str, birth: Birth) -> None:
    """Record the earliest start of the containers with which a plain volume was created. A later container proves nothing."""
    recorded = _read_copied(folder)
    is_creator = birth.created <= read_creation(folder) + _CLOCK_ERROR
    if is_creator and (not recorded or birth.started < recorded):
        with suppress(OSError):
            os.setxattr(os.path.dirname(folder), _COPIED, str(birth.started).encode())


def _read_copied(folder: str) -> float:
    try:
        return float(os.getxattr(os.path.dirname(folder), _COPIED))
    except OSError:
        return 0.0


def read_creation(folder: str) -> float:
    """Return the Unix time at which the plain volume with this folder was created; 0 if it is unknown.

    The folder above the files does not change after its creation. The `CreatedAt` of older engines changes with the files.
    """
    return read_mtime(os.path.dirname(folder))


def will_save(container: dict[str, Any], path: str) -> bool:
    """Return whether the container writes its data to this path when it stops."""
    command = " ".join([container.get("Path", ""), *container.get("Args", ())])
    return saves_when_stopped(container["Config"].get("Image", ""), command, path)


class Birth(NamedTuple):
    """The Unix times at which a container was created and started."""

    created: float
    started: float


def read_birth(container: dict[str, Any]) -> Birth:
    return Birth(parse_time(container["Created"]), parse_time(container["State"]["StartedAt"]))


def has_own_files(folder: str, birth: Birth, most: int) -> bool:
    """Return whether a container has written a file to its anonymous volume, or if that has more than `most` entries.

    Between the container's creation and its start, the engine copies the image's files there, with their old `mtime`.
    Programs such as tar can set an old `mtime` too, but not an old `ctime`. Sockets and pipes hold no data.
    """
    for number, path in enumerate(_walk(folder)):
        if number == most:
            return True
        with suppress(FileNotFoundError):
            found = os.lstat(path)
            is_file = stat.S_ISREG(found.st_mode) or stat.S_ISLNK(found.st_mode)
            if is_file and (found.st_mtime >= birth.created or found.st_ctime >= birth.started):
                return True
    return False


def _walk(folder: str) -> Iterator[str]:
    for parent, folders, files in os.walk(folder):
        for name in (*files, *folders):
            yield os.path.join(parent, name)


def has_files(folder: str) -> bool:
    """Return whether there is a file at any depth. To bound the search, a large tree of folders counts as one too."""
    walked = list(islice(os.walk(folder), _MAX_FOLDERS))
    return len(walked) == _MAX_FOLDERS or any(files for _, _, files in walked)


def date_volumes(context: Context) -> dict[str, int]:
    """Return the Unix time at which each named volume was created, by name; 0 if it is unknown.

    At most _MAX_REPORTED volumes are listed. Their folders are not read, since a hanging mount would stop the
    reports.
    """
    return {raw["Name"]: _parse_creation(raw) for raw in _list_named(context)[:_MAX_REPORTED]}


def _list_named(context: Context) -> list[dict[str, Any]]:
    volumes = context.engine.request("GET", "/volumes").get("Volumes") or ()
    return [raw for raw in volumes if not ANONYMOUS.fullmatch(raw["Name"])]


def _parse_creation(raw: dict[str, Any]) -> int:
    return int(parse_time(raw["CreatedAt"])) if raw.get("CreatedAt") else 0


def _describe(context: Context, raw: dict[str, Any], held: Collection[str]) -> Copy:
    """Return a volume's kind, state and time of creation, and whether a container outside the swarm can write to it.

    A volume whose files are not on this node, such as one on a file server, always counts as FILLED.
    """
    options = raw.get("Options") or {}
    kind = homes.classify_volume(raw["Driver"], options)
    folder = options.get("device") or raw.get("Mountpoint") or ""
    state = read_state(context.paths.at(folder)) if kind in homes.ON_NODE else homes.FILLED
    return {"kind": kind, "state": state, "created": _parse_creation(raw), "is_held": raw["Name"] in held}


def read_state(folder: str) -> str:
    """Return whether a volume's folder is RETIRED, INCOMPLETE, FILLED or EMPTY."""
    for state in (homes.RETIRED, homes.INCOMPLETE):
        if os.path.lexists(os.path.join(folder, homes.name_mark(state))):
            return state
    try:
        with os.scandir(folder) as entries:
            return homes.FILLED if any(entry.name != "lost+found" for entry in entries) else homes.EMPTY
    except FileNotFoundError:
        return homes.EMPTY
    except OSError:  # such as a block device, which only a container mounts
        return homes.FILLED
