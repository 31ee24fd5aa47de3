"""Read restic's list of snapshots, and decide which are good and which have expired."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from typing import Any

from bootstrap.agent.health import parse_time
from bootstrap.agent.protocol.backups import DOUBTFUL, DUMP, GOOD, INCOMPLETE, SAVED, SMALL, SUSPECT, VOLUME, Snapshot

OURS = "bootstrap"  # a tag of all our snapshots
ACCEPTED = "accepted"  # a tag: its size is right
LATER = "later"  # a tag: its cluster has made a good one before, so those of other clusters are not compared
MARK = "mark"  # a tag: this snapshot only says that the other one of its run is incomplete
VOLUMES = "/volumes"  # the folder in which a job sees a volume
SHRINK_FACTOR = 4
MIN_COMPARED_BYTES = 16 << 10  # below this, only an empty backup is suspicious
KEPT_SAVED = 3


def build_tags(name: str, uid: str, run: str, *more: str) -> str:
    return ",".join((OURS, f"data={name}", f"uid={uid}", f"run={run}", *more))


def parse_listing(output: str) -> list[Snapshot]:
    """The snapshots in the output of `restic snapshots --json`, the oldest first. Raises ValueError."""
    listed = [raw for raw in json.loads(output) or () if OURS in (raw.get("tags") or ())]
    marked = {_read_tag(raw, "run") for raw in listed if MARK in raw["tags"]}
    sizes: dict[tuple[str, str, str], int | None] = {}  # of the last good snapshot of each cluster, and under "" of any
    snapshots = []
    for raw in sorted(listed, key=lambda raw: parse_time(raw["time"])):
        snapshot = _describe(raw)
        key = snapshot["name"], snapshot["kind"], snapshot["uid"]
        before = sizes.get(key, None if LATER in raw["tags"] else sizes.get((*key[:2], "")))
        if snapshot["run"] in marked:
            snapshot["state"] = INCOMPLETE
        elif named := {SAVED, SUSPECT}.intersection(raw["tags"]):
            snapshot["state"] = min(named)
        elif ACCEPTED not in raw["tags"] and _has_shrunk(before, snapshot["size"]):
            snapshot["state"] = SMALL
        else:
            sizes[key] = sizes[(*key[:2], "")] = snapshot["size"]
        snapshots.append(snapshot)
    return snapshots


def _describe(raw: dict[str, Any]) -> Snapshot:
    is_volume = any(path.startswith(f"{VOLUMES}/") for path in raw.get("paths") or ())
    return {
        "id": raw["id"][:12], "name": _read_tag(raw, "data"), "time": parse_time(raw["time"]), "state": GOOD,
        "kind": MARK if MARK in raw["tags"] else VOLUME if is_volume else DUMP,
        "size": raw["summary"].get("total_bytes_processed", 0) if raw.get("summary") else None,
        "cluster": raw.get("hostname", ""), "uid": _read_tag(raw, "uid"), "run": _read_tag(raw, "run"),
    }  # fmt: skip


def _read_tag(raw: dict[str, Any], key: str) -> str:
    return str(next((tag.partition("=")[2] for tag in raw["tags"] if tag.startswith(f"{key}=")), ""))


def _has_shrunk(before: int | None, size: int | None) -> bool:
    if not before or size is None:
        return False
    return size == 0 or (before >= MIN_COMPARED_BYTES and size * SHRINK_FACTOR < before)


def find_expired(snapshots: Iterable[Snapshot], keep: int) -> Iterator[str]:
    """The IDs to forget, of one cluster's snapshots of one item. Each state is counted by itself.

    A mark expires only after its snapshot, which would otherwise look good if restic is interrupted between the two.
    So would a small one without the good one before it.
    """
    newest_first, counts = list(snapshots)[::-1], dict[tuple[str, str], int]()
    present = {snapshot["run"] for snapshot in newest_first if snapshot["kind"] != MARK}
    limits = {GOOD: keep, SMALL: keep, SUSPECT: keep, SAVED: KEPT_SAVED, INCOMPLETE: 0}
    for snapshot in newest_first:
        key = snapshot["kind"], snapshot["state"]
        counts[key] = counts.get(key, 0) + 1
        is_outdated = snapshot["state"] in DOUBTFUL and counts.get((snapshot["kind"], GOOD), 0) >= keep
        if (is_outdated or counts[key] > limits[snapshot["state"]]) and not (
            snapshot["kind"] == MARK and snapshot["run"] in present
        ):
            yield snapshot["id"]
