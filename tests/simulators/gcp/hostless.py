"""A fake Google Cloud project on loopback without real hosts, for tests that run the command line as a process.

with hostless(tmp_path) as project:
    subprocess.run(["bootstrap", "up", file], env={**os.environ, **project.env})
"""

from __future__ import annotations

import json
import os
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

from bootstrap.model.cluster import Role
from bootstrap.providers.base import Instance
from bootstrap.providers.gcp.context import CLUSTER, POOL, ROLE, UID
from bootstrap.remote.runner import Result
from bootstrap.userdata.script import agent_settings
from tests.simulators.gcp.firewall import tunnel
from tests.simulators.gcp.iap_tunnel import install_gcloud
from tests.simulators.gcp.instances import metadata_of
from tests.simulators.gcp.project import Answer, FakeGcp, environment
from tests.simulators.gcp.resources import Resource
from tests.simulators.gcp.server import Server
from tests.simulators.gcp.stand_in_ssh import StandInSsh
from tests.simulators.gcp.timeline import WallClock
from tests.simulators.regions.server import OURS
from tests.simulators.regions.stand_ins import StandInSwarm

PACE = 0.02  # factor for Google's delays
LOOK_INTERVAL = 0.2  # seconds between the machines' attempts to join


@dataclass(frozen=True)
class Bucket:
    gcp: FakeGcp
    name: str

    def get(self, key: str) -> bytes | None:
        return self.gcp.storage.contents.get((self.name, key))

    def put(self, key: str, body: bytes, **_conditions: Any) -> None:
        path = f"/upload/storage/v1/b/{self.name}/o?uploadType=media&name={quote(key, safe='')}"
        self.gcp.answer("POST", path, {"content-type": "application/json"}, body)


class Members:
    """Stands in for the machines: their guest agents, their SSH servers and their swarms."""

    def __init__(self, gcp: FakeGcp) -> None:
        self._gcp = gcp
        self.boot_time = 0.0  # seconds from the start of a machine until it joins
        self._swarms: dict[str, StandInSwarm] = {}  # by UID
        self._servers: dict[str, StandInSsh] = {}  # by the name of the instance

    def live(self) -> None:
        """Let new machines publish their host keys and join, and let others power off. Must be called repeatedly."""
        with self._gcp.lock:
            self._gcp.settle()
            running: dict[str, list[Instance]] = {uid: [] for uid in self._swarms}
            reserve = self._gcp.groups.list_reserve()
            for key, raw in self._gcp.machines().items():
                if raw["status"] in {"PENDING_STOP", "STOPPING"}:  # the leader has drained it
                    self._gcp.power_off(key)
                elif raw["status"] == "RUNNING" and UID in raw.get("labels", {}) and key not in reserve:
                    self._boot(key, raw)
                    running.setdefault(raw["labels"][UID], []).append(_describe_instance(raw))
            for uid, machines in running.items():
                self._swarms[uid].notice(call.get("prefix") for call in self._gcp.calls[-20:])
                self._swarms[uid].live(machines)

    def answer(self, method: str, target: str, headers: dict[str, str], body: bytes) -> Answer:
        """Google's APIs, and below /lab/ the question of `gcloud` for the end of a tunnel."""
        if not target.startswith(f"{OURS}tunnel/"):
            return self._gcp.answer(method, target, headers, body)
        name, port = target.split("/")[-2:]
        is_open = name in self._servers and tunnel(self._gcp, name, int(port))
        address = self._servers[name].address if is_open else ""
        return 200, {"Content-Type": "application/json"}, json.dumps(address).encode()

    def close(self) -> None:
        for server in self._servers.values():
            server.stop()

    def _boot(self, key: str, raw: Resource) -> None:
        name = raw["name"]
        uid = raw["labels"][UID]
        if uid not in self._swarms:
            store = agent_settings(metadata_of(raw)["startup-script"])["store"]
            bucket = Bucket(self._gcp, store["bucket"])
            self._swarms[uid] = StandInSwarm(raw["labels"][CLUSTER], uid, bucket, self.boot_time)
        if name not in self._servers:
            self._servers[name] = StandInSsh(
                lambda: self._list_logins(key), lambda argv, stdin: self._run(key, argv, stdin)
            )
        kind, public = self._servers[name].host_key.split()
        self._gcp.instances.attributes.setdefault(key, {})["hostkeys"] = {kind: public}

    def _list_logins(self, key: str) -> list[str]:
        raw = self._gcp.machines().get(key, {})
        return metadata_of(raw).get("ssh-keys", "").splitlines()

    def _run(self, key: str, argv: Sequence[str], stdin: str) -> Result:
        with self._gcp.lock:
            raw = self._gcp.resources[key]
            return self._swarms[raw["labels"][UID]].run(raw["name"], argv, stdin)


def _describe_instance(raw: Resource) -> Instance:
    labels = raw["labels"]
    address = raw["networkInterfaces"][0]["networkIP"]
    return Instance(raw["id"], raw["name"], Role(labels[ROLE]), labels[POOL], raw["zone"][-1], address, "running", 1.0)


@dataclass(frozen=True)
class Project:
    """`gcp` answers at `port`. The folder `programs` has a `gcloud` that opens tunnels to the machines."""

    gcp: FakeGcp
    members: Members
    port: int
    programs: Path

    @property
    def env(self) -> dict[str, str]:
        """The environment variables for programs that use it."""
        path = f"{self.programs}{os.pathsep}{os.environ.get('PATH', os.defpath)}"
        return {**environment(self.port, self.gcp.project), "PATH": path}

    def person(self, name: str, policy: Mapping[str, Any]) -> dict[str, str]:
        """The same for a service account with only these bindings."""
        return {**self.env, **self.gcp.person(name, policy, self.members.answer)}


@contextmanager
def hostless(
    folder: Path, project: str = "demo-project", region: str = "europe-west3", zones: str = "abc"
) -> Iterator[Project]:
    """An empty project, which exists only in this process. `folder` gets the folder `bin`."""
    gcp = FakeGcp(project, region, zones, WallClock())
    gcp.resources.pace = PACE
    gcp.instances.boots = 0.5
    members = Members(gcp)
    ended = threading.Event()

    def live() -> None:
        while not ended.wait(LOOK_INTERVAL):
            members.live()

    server = Server(members.answer)
    server.start()
    thread = threading.Thread(target=live, daemon=True)
    thread.start()
    try:
        yield Project(gcp, members, server.server_address[1], install_gcloud(folder))
    finally:
        ended.set()
        thread.join()
        members.close()
        server.stop()
