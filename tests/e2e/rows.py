"""A service that writes numbered rows to its volume all the time, for the tests of data disks on every provider."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.e2e.face import Face, eventually

SETTINGS = "hooks: {pre_join: [image.sh]}\nstacks: {app: rows.yml}\n"  # for the inventory
FILE = "/var/lib/docker/volumes/app_rows/_data/rows"
IMAGE = """\
#!/bin/sh
set -- /bin/sh /usr/bin/sleep /usr/bin/sync
tar -chf - "$@" $(ldd "$@" | grep -o "/[^ :]*lib[^ ]*" | sort -u) | docker import - tiny:1
"""
# At each start, it checks that no row is missing. Otherwise it writes no more.
WRITER = """\
trap exit TERM; n=0; true >>/rows/rows
while read -r row; do n=$((n + 1)); [ "$row" = $n ] || exec sleep 9999; done </rows/rows
while n=$((n + 1)); do echo $n >>/rows/rows && sync /rows/rows || exit 1; sleep 0.2; done
"""
LONG = 400  # seconds for a new machine to run the service


def write_stack(folder: Path, disk: str = "db-1") -> None:
    """Write the files that SETTINGS names."""
    placement = {"constraints": [f"node.labels.bootstrap.disk == {disk}"]}
    deploy = {"endpoint_mode": "dnsrr", "placement": placement, "restart_policy": {"delay": "1s"}}
    command = ["sh", "-c", WRITER.replace("$", "$$")]
    service = {"image": "tiny:1", "command": command, "volumes": ["rows:/rows"], "deploy": deploy}
    (folder / "rows.yml").write_text(json.dumps({"services": {"db": service}, "volumes": {"rows": {}}}))
    (folder / "image.sh").write_text(IMAGE)


def disk_of(document: Any, name: str = "db-1") -> Any:
    """The current disk with this name in a status."""
    return next(one for one in document["disks"] if one["name"] == name and not one["kept"])


def node_of(face: Face, disk: str = "db-1") -> Any:
    """The node in service that has the disk."""

    def look() -> Any:
        nodes = [one for one in face.status()["nodes"] if one["labels"].get("bootstrap.disk") == disk]
        serving = ("ready", "active", "running")
        return next((one for one in nodes if (one["state"], one["availability"], one["machine"]) == serving), None)

    return eventually(f"a node has {disk}", look, LONG)


def wait_for_successor(face: Face, old: Any) -> Any:
    """The new node. The leader removes the old one only after minutes."""

    def look() -> Any:
        node = node_of(face)
        return node["instance"] != old["instance"] and node

    return eventually("a successor is in service", look, LONG)


def read_rows(face: Face, hostname: str) -> list[str]:
    return face.ssh(hostname, "cat", FILE).split()


@contextmanager
def kept(face: Face) -> Iterator[Any]:
    """Yield the service's node. After the block, the service must continue its rows, and none may be missing.

    The rows have a mark that a new volume would lack, since that would soon have as many rows.
    """
    node = node_of(face)
    before = eventually("the service writes", lambda: read_rows(face, node["hostname"]))
    mark = f"{FILE}.{len(before)}"
    face.ssh(node["hostname"], "sh", "-c", f"touch {mark} && sync")
    yield node

    def continues() -> bool:
        hostname = node_of(face)["hostname"]
        first = read_rows(face, hostname)
        face.ssh(hostname, "sleep", "1")
        rows = read_rows(face, hostname)
        assert rows == [str(number) for number in range(1, len(rows) + 1)]
        assert face.ssh(hostname, "ls", mark).strip() == mark
        return len(rows) > len(first) >= len(before)

    eventually("the service continues its rows", continues, LONG)
