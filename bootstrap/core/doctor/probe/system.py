"""Read a node's files, disks, interfaces and systemd units."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

UNITS = ("docker.service", "docker-swarm-join.service", "bootstrap-agent.service")
ENGINE_ROOT_FILE = "/var/lib/bootstrap/agent/engine-root.json"  # written by the agent: see agent/context.py


def read(path: str) -> str:
    """Return the text of a small file, or ""."""
    try:
        return Path(path).read_text(encoding="utf-8", errors="replace").strip()
    except OSError:
        return ""


def read_mtus() -> dict[str, int]:
    """Return the MTU of each IPv4 address's interface."""
    links = json.loads(run(["ip", "-j", "-4", "addr"]) or "[]")
    mtus = {}
    for link in links:
        for entry in link.get("addr_info", ()):
            mtus[entry.get("local")] = int(link.get("mtu", 0))
    return mtus


def find_engine_root() -> Path:
    try:
        root = json.loads(read(ENGINE_ROOT_FILE)).get("root")
    except (ValueError, AttributeError):
        root = None
    return Path(root or "/var/lib/docker")


def folders() -> list[Path]:
    """Return the folders in which the engine keeps its data and, since version 29, its images."""
    return [find_engine_root(), Path("/var/lib/containerd")]


def read_data_path() -> str:
    """Return the address for overlay networks with which the engine has joined its swarm, or "". Its API does not report it."""
    try:
        return str(json.loads(read(f"{find_engine_root()}/swarm/docker-state.json")).get("DataPathAddr") or "")
    except (ValueError, AttributeError):
        return ""


def disk(path: Path) -> dict[str, int]:
    """Return the free and total bytes of the file system of the path."""
    while not path.is_dir():
        path = path.parent
    space = os.statvfs(path)
    return {"free": space.f_bavail * space.f_frsize, "total": space.f_blocks * space.f_frsize}


def has_ipsec(command: list[str]) -> bool | None:
    """Return whether the kernel can encrypt overlay networks; None if that is unknown.

    `command` tries to set up IPsec. It exits with 0 if that works, and with 3 if it does not.
    """
    try:
        return {0: True, 3: False}.get(subprocess.run(command, capture_output=True, timeout=5, check=False).returncode)
    except (OSError, subprocess.TimeoutExpired):
        return None


def units() -> dict[str, str]:
    """Return the state of each unit as systemd reports it. Empty without systemd."""
    states = run(["systemctl", "is-active", *UNITS]).split()
    return dict(zip(UNITS, states)) if len(states) == len(UNITS) else {}  # noqa: B905 - 3.9


def run(argv: list[str]) -> str:
    """Return the output of a command, or "" if it fails to start or to finish."""
    try:
        return subprocess.run(argv, capture_output=True, text=True, timeout=10, check=False).stdout
    except (OSError, subprocess.TimeoutExpired):
        return ""
