"""Runs on a node, and prints its figures as JSON. With the argument `swarm`, it prints those of the swarm."""

import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

MIB = 1 << 20
LOOKS = 6  # at the descriptors; the lowest number counts, since a leak raises it and a request does not
ENDED = ("complete", "shutdown", "failed", "rejected", "orphaned")  # swarm frees the addresses of such tasks
UNITS = {"agent": "bootstrap-agent", "log sender": "bootstrap-logs", "engine": "docker", "containerd": "containerd"}
FOLDERS = {
    "journal": ["run/log/journal", "var/log/journal"],
    "agent's files": ["usr/local/lib/bootstrap", "etc/bootstrap", "run/bootstrap*", "var/lib/bootstrap-https"],
    "agent's state": ["var/lib/bootstrap/agent"],
    "unsent logs": ["var/lib/docker/bootstrap-logs"],
    "raft": ["var/lib/docker/swarm/raft"],
}


def output(*argv, check=True):
    return subprocess.run(argv, capture_output=True, text=True, check=check, timeout=120).stdout


def ask_engine(path):
    return json.loads(output("curl", "-sSf", "--unix-socket", "/run/docker.sock", f"http://localhost{path}"))


def measure_folders(patterns):
    found = [str(path) for pattern in patterns for path in Path("/").glob(pattern)]
    return int(output("du", "-scxk", *found, check=False).split()[-2]) / 1024 if found else 0


def measure_process(name, unit):
    shown = dict(line.split("=") for line in output("systemctl", "show", "-p", "MainPID,NRestarts", unit).split())
    pid = shown["MainPID"]
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return {
        f"{name}: memory, MiB": int(status["RssAnon"].split()[0]) / 1024,
        f"{name}: descriptors": min(count_descriptors(pid) for _ in range(LOOKS)),
        f"{name}: restarts": int(shown["NRestarts"]),  # each one would hide a leak
    }


def count_descriptors(pid):
    time.sleep(0.1)
    return len(list(Path(f"/proc/{pid}/fd").iterdir()))


def measure_node():
    disk = shutil.disk_usage("/var/lib/docker")
    figures = {
        "disk, %": 100 * disk.used / (disk.used + disk.free),
        "images": len(ask_engine("/images/json")),
        "containers": len(ask_engine("/containers/json?all=1")),
        "network namespaces": Path("/proc/1/mounts").read_text().count(" nsfs "),
        "mounts": len(Path("/proc/1/mounts").read_text().splitlines()),
        **{f"{name}, MiB": measure_folders(patterns) for name, patterns in FOLDERS.items()},
    }
    for name, unit in UNITS.items():
        figures.update(measure_process(name, unit))
    if os.path.ismount("/var/lib/bootstrap-data"):
        figures["data disk, MiB"] = shutil.disk_usage("/var/lib/bootstrap-data").used / MIB
    return figures


def measure_swarm():
    found = {name: ask_engine(f"/{name}") for name in ("nodes", "services", "tasks", "configs", "secrets", "networks")}
    alive = [task for task in found["tasks"] if task["Status"]["State"] not in ENDED]
    attachments = [one for task in alive for one in task.get("NetworksAttachments") or []]
    addresses = {address for one in attachments for address in one.get("Addresses") or []}
    index = max(item["Version"]["Index"] for items in found.values() for item in items if "Version" in item)
    counts = {name: len(items) for name, items in found.items()}
    return {**counts, "addresses in use": len(addresses), "raft index": index}


if __name__ == "__main__":
    sys.stdout.write(json.dumps(measure_swarm() if sys.argv[1:] == ["swarm"] else measure_node()))
