"""The cluster's resources with their labels, and the calls with which each service changes these."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

from bootstrap.clouds import or_none
from bootstrap.clouds.gcp.errors import GcpError
from bootstrap.model.cluster import Cluster
from bootstrap.providers.gcp.context import CLUSTER, POOL, GcpContext, last_part
from bootstrap.providers.gcp.machines.instances import find_machines, find_reserve, is_shutting_down, machine_path
from bootstrap.providers.gcp.state.secrets import wanted_secrets
from bootstrap.providers.gcp.state.store import bucket_of
from bootstrap.providers.tags import Tagged

Changes = Mapping[str, str | None]  # None removes a label


def list_machines(context: GcpContext, pool: str) -> list[Tagged]:
    """Return the pool's instances, also those in reserve, and their boot disks and data disks."""
    # A machine that is being stopped for the reserve is in both lists.
    machines = {machine.instance.hostname: machine for machine in (*find_machines(context), *find_reserve(context))}
    disks = context.gcp.list_all("aggregated/disks", filter=f'labels.{CLUSTER}="{context.cluster}"')
    found = []
    for machine in machines.values():
        if not machine.terminating:
            path = machine_path(context, machine.instance)
            found.append(_tagged(machine.raw, partial(_label_machine, context, path)))
    for raw in disks:
        if context.owns(raw):
            found.append(_tagged(raw, partial(_label_disk, context, raw)))
    return [resource for resource in found if resource.tags.get(POOL) == pool]


def list_others(cluster: Cluster, context: GcpContext) -> Iterator[Tagged]:
    """Yield the bucket and the secrets. The other resources have no labels."""
    bucket = bucket_of(cluster, context.gcp)
    raw = bucket.describe() if bucket.own else None
    if raw and context.owns(raw):
        yield _tagged(raw, lambda changes: bucket.call("PATCH", "", {"labels": dict(changes)}))
    for secret in wanted_secrets(cluster, context):
        path = f"v1/projects/{context.gcp.project}/secrets/{secret.name}"
        reply = or_none(partial(context.gcp.rest, "secretmanager", "GET", path))
        if reply and context.owns(reply.data):
            yield _tagged(reply.data, partial(_label_secret, context, path))


def _tagged(raw: Mapping[str, Any], change: Callable[[Changes], object]) -> Tagged:
    return Tagged(raw["labels"], change, lambda names: change(dict.fromkeys(names)))


def _merge_labels(raw: Mapping[str, Any], changes: Changes) -> dict[str, str]:
    merged = {**(raw.get("labels") or {}), **changes}
    return {key: value for key, value in merged.items() if value is not None}


def _label_machine(context: GcpContext, path: str, changes: Changes) -> None:
    """Change a machine's labels, unless it is shutting down. Google refuses to change such a machine."""
    try:
        _set_labels(context, path, changes, partial(context.gcp.change, path, "set_labels"))
    except GcpError:
        if not is_shutting_down(context, path):
            raise


def _label_disk(context: GcpContext, disk: Mapping[str, Any], changes: Changes) -> None:
    disks = f"zones/{last_part(disk['zone'])}/disks"
    send = partial(context.gcp.change, disks, "set_labels", resource=disk["name"])
    _set_labels(context, f"{disks}/{disk['name']}", changes, send)


def _set_labels(context: GcpContext, path: str, changes: Changes, send: Callable[[Mapping[str, Any]], object]) -> None:
    """Read a resource's labels, and `send` them with the changes.

    Compute Engine replaces all labels at once. The fingerprint detects a change by others.
    """

    def attempt() -> None:
        raw = context.gcp.get(path)
        send({"labels": _merge_labels(raw, changes), "labelFingerprint": raw["labelFingerprint"]})

    context.retry(attempt, lambda error: error.stale)


def _label_secret(context: GcpContext, path: str, changes: Changes) -> None:
    raw = context.gcp.rest("secretmanager", "GET", path).data
    body = {"labels": _merge_labels(raw, changes), "etag": raw["etag"]}
    context.gcp.rest("secretmanager", "PATCH", path, body, query={"updateMask": "labels"})
