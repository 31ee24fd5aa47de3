"""Gives the volume for a folder such as ./data to the `user` that writes to it. Docker would give it to root."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from bootstrap.agent.protocol.homes import is_database_folder
from bootstrap.agent.protocol.jobs import Overrides
from bootstrap.inventory.compose.merged import Merged, Service
from bootstrap.inventory.compose.migrations import list_awaited_jobs
from bootstrap.inventory.compose.mounts import Mount
from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.compose.translations.sources import Source
from bootstrap.inventory.redaction import quoted
from bootstrap.model.cluster import Migration
from bootstrap.model.translated import DATA, name_folder

_ROOT = ("0", "root")
_DATABASE_USERS = ("70", "999", "mongodb", "mysql", "postgres")  # the official images give their folders to these
_CHOWN = 'user=$1; shift; for folder; do [ ! -O "$folder" ] || chown -- "$user" "$folder" || exit; done'


class Writer(NamedTuple):
    """A service that mounts a folder for data without `:ro`."""

    service: Service
    mount: Mount

    @property
    def user(self) -> str:
        """Without its group; empty for root, and for a user to whom the image gives the folder."""
        user = self.service.text("user").partition(":")[0]
        has_folder = user in _DATABASE_USERS and is_database_folder(posixpath.normpath(self.mount.target))
        return "" if user in _ROOT or has_folder else user


def find_writers(merged: Merged, sources: Mapping[Node, Source]) -> dict[str, list[Writer]]:
    """By the path of each folder for data to which a `user` writes. A declaration of its volume wins."""
    writers: dict[str, list[Writer]] = {}
    for writer in (Writer(service, mount) for service in merged.services for mount in service.mounts):
        source = sources.get(writer.mount.node)
        if source and source.kind == DATA and not writer.mount.read_only:
            writers.setdefault(source.name, []).append(writer)
    declared = merged.declared.get("volumes", {})
    return {
        path: own
        for path, own in writers.items()
        if any(writer.user for writer in own) and name_folder(path) not in declared
    }


def list_steps(writers: Mapping[str, Sequence[Writer]]) -> Iterator[Migration]:
    """The jobs that run before all other steps of a release. They take a folder from no user but root."""
    owners: dict[str, list[Writer]] = {}
    for path, own in writers.items():
        if not _is_prepared(own):
            owner = _choose_owner(path, [writer for writer in own if writer.user])
            owners.setdefault(owner.service.name, []).append(owner)
    for name, own in owners.items():
        yield _describe_step(name, own[0].service.text("user"), [writer.mount.target for writer in own])


def _is_prepared(writers: Sequence[Writer]) -> bool:
    """Whether the project has its own step, or its own migration, that can change the owner."""
    steps = (step for writer in writers for step in writer.service.items("pre_start"))
    has_step = any(step.text_at("image") or step.text_at("user").partition(":")[0] in _ROOT for step in steps)
    awaited = {job for writer in writers if writer.user for job in list_awaited_jobs(writer.service)}
    return has_step or any(writer.service.name in awaited for writer in writers if not writer.user)


def _choose_owner(path: str, writers: Sequence[Writer]) -> Writer:
    first = writers[0]
    for writer in writers:
        if writer.service.text("deploy.mode").startswith("global"):
            what = f"the volume for {quoted(path)} would belong to root on each node, so this `user` could not write"
            writer.mount.node.report(
                "E192", what, "remove `user`, or mount a named volume where the image lets it write"
            )
        elif writer.user != first.user:
            what = f"the users {quoted(first.user)} and {quoted(writer.user)} write to {quoted(path)}, but it has one owner"
            step = f'pre_start: [{{user: "0", command: chmod 777 {writer.mount.target}}}]'
            writer.mount.node.report("E192", what, f"add `:ro` if a service only reads it, or add `{step}`")
    return first


def _describe_step(service: str, user: str, targets: Sequence[str]) -> Migration:
    overrides: Overrides = {
        "Command": ["sh", "-c", _CHOWN, "sh"], "Args": [user, *targets], "User": "0",
        "CapabilityAdd": [], "CapabilityDrop": [],
    }  # fmt: skip
    step = f"pre_start: [{{image: busybox, command: chown {user} {' '.join(targets)}}}]"
    fix = (
        f"this step gives the folders for data to the `user` of service {service}; "
        f"if its image lacks `sh` or `chown`, add `{step}` to it, with the user's number"
    )
    return Migration(f"{service}.pre_start.0", service, (), overrides, fix)
