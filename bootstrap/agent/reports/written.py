"""Find the image volumes and the volumes of global services on this node to which a service has written files."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from bootstrap.agent.context import Context
from bootstrap.shared.protocol.names import JOB_PREFIXES, SERVICE_LABEL
from bootstrap.shared.protocol.places import parse_image_volumes

from .copies import ANONYMOUS, find_folder, is_plain, is_unwritten, note_copy, read_birth, read_moved, will_save

_MAX_ENTRIES = 100_000  # a volume with more files and folders counts as written
_PAUSE_FACTOR = 50  # a search is repeated after so many times its duration


class WriteWatch:
    """Watches these volumes of one container, which `raw` describes as the engine does."""

    def __init__(self, context: Context, raw: dict[str, Any]) -> None:
        self._context = context
        mounts = _list_watched(context, raw)
        self._folders = {mount["Name"]: context.paths.at(mount["Source"]) for mount in mounts}
        self._folders.update(_find_moved(context, raw.get("Mounts") or []))
        for folder in self._folders.values():
            note_copy(folder, read_birth(raw))
        self._written = {mount["Name"] for mount in mounts if will_save(raw, mount["Destination"])}
        self._due = context.clock.now()

    def list_written(self) -> list[str]:
        """Return the names of the volumes that have had files which are not unchanged from the image."""
        began = self._context.clock.now()
        if began >= self._due:
            unknown = self._folders.keys() - self._written
            self._written.update([name for name in unknown if not is_unwritten(self._folders[name], _MAX_ENTRIES)])
            self._due = began + _PAUSE_FACTOR * (self._context.clock.now() - began)
        return sorted(self._written)


def note_unstarted(context: Context, raw: dict[str, Any]) -> None:
    """Record that the volumes of a container that has not started have only the image's files. It may never start."""
    for mount in _list_watched(context, raw):
        note_copy(context.paths.at(mount["Source"]), read_birth(raw)._replace(started=context.clock.wall()))


def _list_watched(context: Context, raw: dict[str, Any]) -> list[dict[str, Any]]:
    """Return a container's mounts of image volumes, or those of all plain, named volumes if its service is global."""
    labels = raw["Config"]["Labels"]
    if labels.get(SERVICE_LABEL, "").startswith(JOB_PREFIXES):
        return []
    named = [mount for mount in raw.get("Mounts") or () if mount.get("Name")]
    if is_global(labels):
        return [mount for mount in named if is_plain(context, mount) and not ANONYMOUS.fullmatch(mount["Name"])]
    return [mount for mount in named if mount["Destination"] in parse_image_volumes(labels)]


def _find_moved(context: Context, mounts: list[dict[str, Any]]) -> Iterator[tuple[str, str]]:
    """Yield the name and folder of each image volume that one of these anonymous volumes has become."""
    for mount in mounts:
        if ANONYMOUS.fullmatch(mount.get("Name") or "") and (name := read_moved(context.paths.at(mount["Source"]))):
            yield name, find_folder(context, name)


def is_global(labels: dict[str, str]) -> bool:
    """A global task has its node's ID in its name, where another task has its slot."""
    return f".{labels.get('com.docker.swarm.node.id')}." in labels.get("com.docker.swarm.task.name", "")


def list_written(context: Context) -> dict[str, dict[str, str]]:
    """Return {"volumes": {name: service}} for the written volumes, including those of ended tasks."""
    written: dict[str, str] = {}
    for container in context.engine.labelled("containers/json", SERVICE_LABEL, all="1"):
        is_watched = parse_image_volumes(container["Labels"]) or is_global(container["Labels"])
        if is_watched and container["State"] in ("running", "paused", "exited"):
            raw = context.engine.request("GET", f"/containers/{container['Id']}/json")
            service = container["Labels"].get(SERVICE_LABEL, "")
            written.update(dict.fromkeys(WriteWatch(context, raw).list_written(), service))
    return {"volumes": written}
