"""The observed history of a cluster: its engines, disks and store are read from outside every second."""

from __future__ import annotations

import contextlib
import json
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from types import TracebackType
from typing import Any

from bootstrap.agent.engine import api
from bootstrap.agent.swarm import nodes
from bootstrap.agent.this_node import ca_digests
from bootstrap.lab import paths, records, state
from bootstrap.lab.records import HostRecord

SAMPLES_PER_READ = 10  # of the versions of the control object
PERIOD = 1.0  # seconds between two samples
PATIENCE = 1.5  # seconds for an engine's answer
ROOT_CA = "var/lib/docker/swarm/certificates/swarm-root-ca.crt"
Faults = Callable[[str], frozenset[str]]


@dataclass(frozen=True)
class Seat:
    """A line of a manager's node list. `member` says whether the node is a member of the raft group."""

    id: str
    role: str
    state: str
    member: bool
    reachable: bool
    leader: bool


@dataclass(frozen=True)
class Engine:
    """The state of an engine. `seats` is its node list, None if it has none."""

    state: str
    node_id: str
    swarm_id: str = ""
    seats: tuple[Seat, ...] | None = None


@dataclass(frozen=True)
class Host:
    """The state of a host. `engine` is None if it did not respond in time.

    `root` is the digest of the CA on its disk, "" without one. `faults` are those that we have caused. `unwanted` hosts are about to
    be removed.
    """

    hostname: str
    instance: str
    role: str
    on: bool
    faults: frozenset[str] = frozenset()
    unwanted: bool = False
    root: str = ""
    engine: Engine | None = None

    def is_healthy(self, node_id: str) -> bool:
        """Return whether the host has no fault and its engine is an active member with this node ID."""
        at_work = self.on and not self.faults and self.engine is not None
        return at_work and self.engine is not None and (self.engine.state, self.engine.node_id) == ("active", node_id)


@dataclass(frozen=True)
class Sample:
    """All hosts at one moment, in seconds since the epoch."""

    at: float
    hosts: tuple[Host, ...]

    def confirmed_nodes(self, swarm_id: str = "") -> tuple[Seat, ...] | None:
        """Return the node list that a majority of its raft members confirms, or None.

        A disconnected leader shows an old list for 12 s. With `swarm_id`, other swarms are ignored: a swarm with one manager has its own
        majority.
        """
        witnesses = [host for host in self.hosts if host.engine and host.engine.seats]
        witnesses = [host for host in witnesses if host.engine and swarm_id in ("", host.engine.swarm_id)]
        for host in witnesses:
            seats = host.engine.seats if host.engine else None
            if seats and self._borne_out(seats):
                return seats
        return None

    def _borne_out(self, seats: tuple[Seat, ...]) -> bool:
        members = frozenset(seat.id for seat in seats if seat.member)
        agree = [
            host
            for host in self.hosts
            if host.engine
            and host.engine.node_id in members
            and host.is_healthy(host.engine.node_id)
            and frozenset(seat.id for seat in host.engine.seats or () if seat.member) == members
        ]
        return bool(members) and len(agree) >= len(members) // 2 + 1


@dataclass(frozen=True)
class Generation:
    """A version of the control object, and the time of its creation."""

    number: int
    at: float
    control: dict[str, Any]


@dataclass
class History:
    """Everything that was recorded of a cluster, in the order of time.

    `inits` has the time and host of each `swarm init`, `actions` what the test has done.
    """

    samples: list[Sample] = field(default_factory=list)
    generations: list[Generation] = field(default_factory=list)
    events: list[dict[str, Any]] = field(default_factory=list)
    inits: list[tuple[float, str]] = field(default_factory=list)  # time and host of each `swarm init`
    actions: list[tuple[float, str]] = field(default_factory=list)  # actions of the test

    @property
    def published(self) -> str:
        """The ID of the last published swarm, or ""."""
        return str(self.generations[-1].control.get("swarm_id") or "") if self.generations else ""


class Recorder:
    """Records a cluster in a separate thread while the context is active."""

    def __init__(self, cluster: str, faults: Faults) -> None:
        self.history = History()
        self._cluster = cluster
        self._hurts = faults
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)

    def __enter__(self) -> Recorder:
        self._thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._stop.set()
        self._thread.join(30)
        self.read_store()

    def note(self, what: str) -> None:
        """Record an action of the test."""
        self.history.actions.append((time.time(), what))

    def read_store(self) -> None:
        """Read all versions of the control object and all events."""
        store = paths.cluster_dir(self._cluster) / "store"
        self._read_generations()
        self.history.events = [json.loads(path.read_text()) for path in sorted((store / "audit").glob("[!.]*.json"))]

    def _read_generations(self) -> None:
        """Add the new versions. The store keeps only the newest ones."""
        known = self.history.generations
        present = generations(paths.cluster_dir(self._cluster) / "store" / "control")
        self.history.generations = [one for one in known if present and one.number < present[0].number] + present

    def _watch(self) -> None:
        with ThreadPoolExecutor(8) as pool:
            while not self._stop.is_set():
                began = time.monotonic()
                self.history.samples.append(self._sample(pool))
                if len(self.history.samples) % SAMPLES_PER_READ == 0:
                    self._read_generations()
                self._stop.wait(max(0.0, PERIOD - (time.monotonic() - began)))

    def _sample(self, pool: ThreadPoolExecutor) -> Sample:
        folder = paths.cluster_dir(self._cluster)
        with contextlib.suppress(Exception):  # a record is being changed; the next sample has it
            sizes = {group.name: group.size for group in records.load_groups(folder)}
            hosts = records.load_hosts(folder)
            seen = tuple(pool.map(lambda one: self._host(one, one.slot > sizes.get(one.group, one.slot)), hosts))
            return Sample(time.time(), seen)
        return Sample(time.time(), ())

    def _host(self, record: HostRecord, unwanted: bool) -> Host:
        before = self._hurts(record.hostname)
        engine = ask(record)
        return Host(
            record.hostname, record.instance, record.role, state.running(record),
            before | self._hurts(record.hostname), unwanted, root_of(record), engine,
        )  # fmt: skip


def root_of(record: HostRecord) -> str:
    """Return the digest of the swarm's CA on the disk of a running host, or ""."""
    try:
        found = ca_digests(Path(f"/proc/{state.init_pid(record)}/root", ROOT_CA).read_text())
    except OSError:
        return ""
    return " ".join(digest[:12] for digest in found)


def engine_of(record: HostRecord, patience: float = PATIENCE) -> api.Engine | None:
    """Return the host's engine, or None if the host is off."""
    pid = state.init_pid(record)
    return api.Engine(f"/proc/{pid}/root/run/docker.sock", patience) if pid else None


def ask(record: HostRecord) -> Engine | None:
    """Return the present state of the host's engine, or None if it does not respond in time."""
    engine = engine_of(record)
    try:
        swarm = engine.info()["Swarm"] if engine else None
    except (api.EngineError, KeyError):
        return None
    if swarm is None:
        return None
    seats = _seats(engine) if engine and swarm.get("ControlAvailable") else None
    return Engine(
        swarm.get("LocalNodeState") or "",
        swarm.get("NodeID") or "",
        (swarm.get("Cluster") or {}).get("ID") or "",
        seats,
    )


def _seats(engine: api.Engine) -> tuple[Seat, ...] | None:
    try:
        found = nodes.read(engine)
    except api.EngineError:
        return None
    return tuple(
        Seat(one.id, one.role, one.state, one.member, one.reachability == "reachable", one.leader) for one in found
    )


def generations(folder: Path) -> list[Generation]:
    """Return all versions of the control object in a directory, oldest first."""
    found = []
    for path in folder.glob("control.*.json"):
        with contextlib.suppress(FileNotFoundError):  # the store has just deleted an old one
            control: dict[str, Any] = json.loads(path.read_text())
            found.append(Generation(int(path.name.split(".")[1]), path.stat().st_mtime, control))
    return sorted(found, key=lambda one: one.number)


def inits(hostname: str, journal: str) -> list[tuple[float, str]]:
    """Return the time and host of each `swarm init` in a journal of the format short-iso-precise or short-unix."""
    found = []
    for line in journal.splitlines():
        if "swarm init on" in line:
            stamp = line.split(" ", 1)[0]
            at = float(stamp) if stamp.replace(".", "").isdigit() else datetime.fromisoformat(stamp).timestamp()
            found.append((at, hostname))
    return found
