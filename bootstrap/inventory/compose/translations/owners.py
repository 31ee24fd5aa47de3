"""Gives the volume for a folder such as ./data to the `user` that writes to it. Docker would give it to root."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from bootstrap.agent.protocol.homes import is_database_folder
from bootstrap.agent.protocol.jobs import Overrides
from bootstrap.inventory.compose.merged import Merged, Service
from bootstrap.inventory.compose.mounts import Mount
from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.compose.translations.sources import Source
from bootstrap.inventory.redaction import quoted
from bootstrap.model.cluster import Migration
from bootstrap.model.translated import DATA, name_folder

SPARE_IMAGE = "busybox:1.37.0"  # for images that lack `sh` or `chown`
_ROOT = ("", "0", "root")
_DATABASE_USERS = ("70", "999", "mongodb", "mysql", "postgres")  # the official images give their folders to these
# The arguments are the owner, and then a path and a mode for each folder. It takes a folder from no user but root.
_SCRIPT = """\
owner=$1; shift
while [ $# != 0 ]; do
  if [ -O "$1" ]; then [ -z "$2" ] || chmod "$2" "$1"; chown -- "$owner" "$1"; fi
  shift 2
done"""


class Writer(NamedTuple):
    """A service that mounts a folder for data without `:ro`."""

    service: Service
    mount: Mount

    @property
    def user(self) -> str:
        """Without its group; empty for root, and for the user of the image."""
        user = self.service.text("user").partition(":")[0]
        return "" if user in _ROOT else user

    @property
    def is_usual_database(self) -> bool:
        return self.user in ("", *_DATABASE_USERS) and is_database_folder(posixpath.normpath(self.mount.target))


def find_writers(merged: Merged, sources: Mapping[Node, Source]) -> dict[str, list[Writer]]:
    """By the path of each folder whose volume needs an owner. A declaration of that volume wins."""
    writers: dict[str, list[Writer]] = {}
    for writer in (Writer(service, mount) for service in merged.services for mount in service.mounts):
        source = sources.get(writer.mount.node)
        if source and source.kind == DATA and not writer.mount.read_only:
            writers.setdefault(source.name, []).append(writer)
    declared = merged.declared.get("volumes", {})
    return {path: own for path, own in writers.items() if _needs_owner(own) and name_folder(path) not in declared}


def _needs_owner(writers: Sequence[Writer]) -> bool:
    return any(writer.user for writer in writers) and not any(writer.is_usual_database for writer in writers)


def check_writers(writers: Mapping[str, Sequence[Writer]], dumped: Collection[str]) -> None:
    """Refuse the services that also start on volumes for which no step has run. The dumps of `dumped` are backed up."""
    for path, writer in ((path, writer) for path, own in writers.items() for writer in own if writer.user):
        is_global = writer.service.text("deploy.mode").startswith("global")
        if is_global or writer.service.name in dumped:
            when = "on each node" if is_global else "when a dump is loaded"
            what = f"{when}, the new volume for {quoted(path)} would belong to root, so this `user` could not write"
            hint = f"remove `user`; if the image gives this path to that user, declare `volumes: {{{name_folder(path)}: {{}}}}`"
            writer.mount.node.report("E192", what, hint)


def list_steps(writers: Mapping[str, Sequence[Writer]]) -> Iterator[Migration]:
    """The jobs that run before all other steps of a release. A folder that several users share is opened to all."""
    folders: dict[tuple[str, str], list[str]] = {}
    for own in writers.values():
        service, mount = next(writer for writer in own if writer.user)
        mode = "" if len({writer.user for writer in own}) == 1 else "777"
        folders.setdefault((service.name, service.text("user").rstrip(":")), []).extend([mount.target, mode])
    for (name, user), arguments in folders.items():
        overrides: Overrides = {
            "Command": ["sh", "-ec", _SCRIPT, "sh"], "Args": [user, *arguments], "User": "0",
            "CapabilityAdd": [], "CapabilityDrop": [],
        }  # fmt: skip
        yield Migration(f"{name}.pre_start.0", name, (), overrides, SPARE_IMAGE)
