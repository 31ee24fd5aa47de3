"""A fake store, metadata service and clock, and a cluster of agents that use them."""

from __future__ import annotations

import io
import pickle
import random
import shutil
import tempfile
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from bootstrap.agent.base.files import Paths
from bootstrap.agent.context import Clock, Context
from bootstrap.agent.loops.reconcile import Reconciler
from bootstrap.agent.providers.metadata import RESERVE, SPOT, Machine, Metadata, MetadataUnavailable
from bootstrap.agent.store import NO_GENERATION, StaleWrite, Store, StoreUnavailable, parse_stored
from bootstrap.agent.store import control as rules
from bootstrap.agent.this_node import observe
from bootstrap.shared.protocol.control import NO_CONTROL, Control, parse_control, timer
from bootstrap.shared.protocol.report import Generation
from tests.agent.fake_engine import FakeEngine
from tests.agent.fake_mangle import WithFirewall
from tests.agent.fake_swarm import World, copy_of

TIMERS = {"stable": 18, "dead": 20, "settle": 20, "takeover": 30}
SWARM = {
    "address_pool": "10.200.0.0/16",
    "subnet_size": 24,
    "data_path_port": 4789,
    "autolock": False,
    "cert_expiry": 360000,
}


def _nothing() -> None:
    """The default of `FakeClock.meanwhile`."""


class FakeClock(Clock):
    """A clock that only advances when a caller sleeps."""

    def __init__(self) -> None:
        self.time = 1000.0
        self.meanwhile: Callable[[], None] = _nothing  # called during each sleep, to simulate other machines

    def now(self) -> float:
        return self.time

    def wall(self) -> float:
        return 1_767_225_600.0 + self.time  # since 2026-01-01, when the fake swarms were created

    def sleep(self, seconds: float) -> None:
        self.time += seconds
        self.meanwhile()


class NoService(WithFirewall):
    """A machine without systemd."""

    def state(self) -> str:
        return "inactive"

    def restart(self, *, reload_units: bool = True) -> None: ...

    def reload(self) -> None: ...

    def retry_start(self) -> None: ...

    def begin_upkeep(self, *, manager: bool) -> None: ...

    def restart_agent(self, version: str, units: Sequence[str]) -> None: ...

    def check(self, text: str) -> str:
        return ""

    def program(self) -> str:
        return ""

    def failure(self) -> str:
        return ""

    def fails_to_start(self) -> bool:
        return False

    def is_refused(self, node_id: str) -> bool:
        return False

    def reaches(self, address: str, port: int) -> bool:
        return False


class EngineService(NoService):
    """Stops and starts a fake engine."""

    def __init__(self, engine: FakeEngine) -> None:
        self._engine = engine
        self._is_stopped = False

    def stop(self) -> None:
        self._engine.up = False
        self._is_stopped = True

    def restart(self, *, reload_units: bool = True) -> None:
        if self._is_stopped:
            self._is_stopped = False
            self._engine.start()


class MemoryStore(Store):
    """A control object and secrets. `outcomes` are the results of the next swaps; after them, all succeed.

    ok | stale | unknown_applied | unknown_lost | unavailable; `down` makes every call fail.
    """

    def __init__(self) -> None:
        self.control = parse_control(None)
        self.generation = 0
        self.secrets: dict[tuple[str, str], list[str]] = {}
        self.outcomes: deque[str] = deque()
        self.down = False
        self.history: list[Control] = []
        self.audit: list[dict[str, Any]] = []
        self.health: dict[str, dict[str, Any]] = {}
        self.backed_up: dict[str, bytes] = {}
        self.rotation_request: dict[str, Any] | None = None
        self.has_folder = True  # false: like a swarm store without a folder for backups

    def read(self) -> tuple[Control, Generation]:
        self._must_answer()
        stored = {} if self.control == NO_CONTROL else copy_of(self.control)
        return parse_stored(stored, "memory"), self.generation or NO_GENERATION

    def swap(self, control: Control, generation: Generation) -> Generation:
        self._must_answer()
        outcome = self.outcomes.popleft() if self.outcomes else "ok"
        if outcome in ("unknown_lost", "unavailable"):
            raise StoreUnavailable(outcome)
        if outcome == "stale" or generation != self.generation:
            raise StaleWrite
        self.control, self.generation = copy_of(control), self.generation + 1
        self.history.append(self.control)
        if outcome == "unknown_applied":
            raise StoreUnavailable(outcome)
        return self.generation

    def read_secret(self, role: str, name: str, version: str) -> str:
        self._must_answer()
        versions = self.secrets.get((role, name), [])
        if int(version) > len(versions):
            raise StoreUnavailable("no such version")
        return versions[int(version) - 1]

    def write_secret(self, role: str, name: str, value: str) -> str:
        self._must_answer()
        versions = self.secrets.setdefault((role, name), [])
        versions.append(value)
        return str(len(versions))

    def record(self, event: dict[str, Any]) -> None:
        self._must_answer()
        self.audit.append(copy_of(event))

    def events(self) -> list[dict[str, Any]]:
        self._must_answer()
        return sorted(copy_of(self.audit), key=lambda event: str(event["time"]))

    def beat(self, instance: str, facts: Mapping[str, Any]) -> None:
        self._must_answer()
        self.health[instance] = copy_of(facts)

    def beats(self) -> dict[str, dict[str, Any]]:
        self._must_answer()
        health: dict[str, dict[str, Any]] = copy_of(self.health)
        return health

    def forget_beat(self, instance: str) -> None:
        self._must_answer()
        self.health.pop(instance, None)

    def read_rotation_request(self) -> dict[str, Any] | None:
        self._must_answer()
        return self.rotation_request

    def keeps_backups(self) -> bool:
        return self.has_folder

    def save_backup(self, name: str, content: bytes) -> None:
        self._must_answer()
        if name in self.backed_up:
            raise StoreUnavailable("the backup already exists")
        self.backed_up[name] = content

    def backups(self) -> list[str]:
        self._must_answer()
        return sorted(self.backed_up)

    def read_backup(self, name: str) -> bytes:
        self._must_answer()
        return self.backed_up[name]

    def delete_backup(self, name: str) -> None:
        self._must_answer()
        self.backed_up.pop(name, None)

    def _must_answer(self) -> None:
        if self.down:
            raise StoreUnavailable("down")


class StoreView(Store):
    """One host's connection to the shared store, so that a test can change it."""

    def __init__(self, store: MemoryStore) -> None:
        self._store = store

    def _reach(self) -> MemoryStore:
        return self._store

    def read(self) -> tuple[Control, Generation]:
        return self._reach().read()

    def swap(self, control: Control, generation: Generation) -> Generation:
        return self._reach().swap(control, generation)

    def read_secret(self, role: str, name: str, version: str) -> str:
        return self._reach().read_secret(role, name, version)

    def write_secret(self, role: str, name: str, value: str) -> str:
        return self._reach().write_secret(role, name, value)

    def record(self, event: dict[str, Any]) -> None:
        self._reach().record(event)

    def events(self) -> list[dict[str, Any]]:
        return self._reach().events()

    def beat(self, instance: str, facts: Mapping[str, Any]) -> None:
        self._reach().beat(instance, facts)

    def beats(self) -> dict[str, dict[str, Any]]:
        return self._reach().beats()

    def forget_beat(self, instance: str) -> None:
        self._reach().forget_beat(instance)

    def read_rotation_request(self) -> dict[str, Any] | None:
        return self._reach().read_rotation_request()

    def keeps_backups(self) -> bool:
        return self._reach().keeps_backups()

    def save_backup(self, name: str, content: bytes) -> None:
        self._reach().save_backup(name, content)

    def backups(self) -> list[str]:
        return self._reach().backups()

    def read_backup(self, name: str) -> bytes:
        return self._reach().read_backup(name)

    def delete_backup(self, name: str) -> None:
        self._reach().delete_backup(name)


class FakeMetadata(Metadata):
    """The provider's list of machines, shared by all hosts; `down` makes every call fail.

    `kept` has one entry for each time that a group was asked to wait; `released` are machines that may be terminated.
    `arrived` has the states in which this machine ended the wait of a group that `waits` for it. A machine whose own field
    `waits` is set does not know whether it is in reserve, and the list does not have it as long as it is.
    """

    has_spot_notice = False  # only this machine sees it
    rejoins = True
    registries = ""

    def __init__(self, machines: dict[str, Machine], instance: str, kept: list[str], released: list[str]) -> None:
        self._machines = machines
        self._instance = instance
        self._kept = kept
        self._released = released
        self.down = self.finished = False
        self.waits = True
        self.arrived = list[str]()

    def identity(self) -> Machine:
        if self.down or self._instance not in self._machines:
            raise MetadataUnavailable("down")
        me = self._machines[self._instance]
        if self.has_spot_notice:
            return me._replace(state="terminating", taken_by=SPOT)
        return me._replace(state=RESERVE) if me.waits and me.state == "running" else me

    def machines(self, known: Iterable[str] = ()) -> dict[str, Machine]:
        if self.down:
            raise MetadataUnavailable("down")
        return {key: one for key, one in self._machines.items() if not (one.waits and one.state == RESERVE)}

    def starts(self) -> None:
        return None

    def protect(self) -> None:
        pass

    def keep(self, machine: Machine) -> None:
        if self.down:
            raise MetadataUnavailable("down")
        self._kept.append(machine.instance)

    def release(self, machine: Machine) -> None:
        if self.down:
            raise MetadataUnavailable("down")
        self._released.append(machine.instance)

    def finish(self) -> None:
        self.finished = True

    def arrive(self) -> bool:
        if self.waits:
            self.arrived.append(self.identity().state)
        return self.waits


class Host:
    """A machine with an engine and an agent."""

    kind_of_view: type[StoreView] = StoreView

    def __init__(self, cluster: Cluster, machine: Machine, root: Path) -> None:
        self.instance = machine.instance
        self.engine = FakeEngine(cluster.world, machine.address, machine.instance)
        self.metadata = FakeMetadata(cluster.machines, machine.instance, cluster.kept, cluster.released)
        config: dict[str, Any] = {
            "cluster": "prod",
            "role": machine.role,
            "pool": machine.pool,
            "availability": "active",
            "swarm": SWARM,
            "daemon": {},
        }
        self.view = self.kind_of_view(cluster.store)
        self.context = Context(
            config,
            Paths(str(root)),
            self.engine,
            self.view,
            self.metadata,
            cluster.clock,
            random.Random(7),
            EngineService(self.engine),
        )
        self.engine.ca_file = self.place_of_ca()
        self.restart()

    def place_of_ca(self) -> Path:
        """The file of the CA that the engine trusts."""
        return Path(self.context.swarm_dir) / "certificates" / "swarm-root-ca.crt"

    def restart(self) -> None:
        """Start the agent again; the engine keeps running."""
        self.agent = Reconciler(self.context)

    @property
    def joined(self) -> bool:
        state = observe(self.context)
        return state.state == "active" and self.engine.home is not None


class Cluster:
    """A control object, its machines, and a clock."""

    kind_of_host: type[Host] = Host
    timers: Mapping[str, int] = TIMERS

    def __init__(self, root: Path, managers: int = 3, workers: int = 0) -> None:
        self.root = root
        self.world = World()
        self.store = MemoryStore()
        self.clock = FakeClock()
        self.world.wall = self.clock.wall
        self.machines: dict[str, Machine] = {}
        self.hosts: dict[str, Host] = {}
        self.kept: list[str] = []
        self.released: list[str] = []
        pools = {
            "managers": {"labels": {}, "availability": "active"},
            "web": {"labels": {"tier": "web"}, "availability": "active"},
        }
        self.store.swap(
            rules.new("uid-1", "prod", managers_target=managers, pools=pools, timers=self.timers), NO_GENERATION
        )
        for _ in range(managers):
            self.boot("manager")
        for _ in range(workers):
            self.boot("worker")

    def boot(self, role: str) -> Host:
        number = len(self.world.engines) + 1
        pool = "managers" if role == "manager" else "web"
        name = f"i-{number:02d}"
        machine = Machine(name, f"prod-{number}", role, pool, "a", f"10.91.0.{number}", "running", "prod", "uid-1")
        self.machines[name] = machine
        self.hosts[name] = self.kind_of_host(self, machine, self.root / name)
        return self.hosts[name]

    def say(self, instance: str, state: str) -> None:
        """Set the provider's state of an instance; "terminated" removes it from the list."""
        if state == "terminated":
            del self.machines[instance]
        else:
            self.machines[instance] = self.machines[instance]._replace(state=state)

    def take(self, instance: str) -> None:
        """Its group is about to terminate it, and waits."""
        self.machines[instance] = self.machines[instance]._replace(state="terminating", taken_by="prod-group")

    def end_released(self) -> None:
        """Terminate the released machines."""
        for instance in self.released:
            if instance in self.hosts:
                self.terminate(instance)
        self.released.clear()

    def speak(self) -> None:
        """Send the managers' health reports."""
        for host in self.hosts.values():
            if host.engine.up and host.agent.upkeep is not None:
                host.agent.upkeep._heartbeat.beat()

    def slow_down_samples(self, monkeypatch: Any) -> None:
        """Let each reading of the health reports take almost the pause between two samples."""
        store = self.leader.context.store
        read = store.beats

        def read_slowly() -> Any:
            self.clock.sleep(timer(self.store.control, "stable") / 7)
            return read()

        monkeypatch.setattr(store, "beats", read_slowly)

    def terminate(self, instance: str) -> None:
        self.hosts.pop(instance).engine.up = False
        self.say(instance, "terminated")

    def run(self, seconds: float, *, skip: tuple[str, ...] = ()) -> None:
        """Run one tick of every agent every 3 seconds."""
        end = self.clock.now() + seconds
        while self.clock.now() < end:
            for name, host in list(self.hosts.items()):
                if name not in skip and host.engine.up:
                    host.agent.tick()
            self.end_released()
            self.clock.sleep(3.0)

    @property
    def control(self) -> Control:
        return self.store.control

    @property
    def leader(self) -> Host:
        swarm = self.world.swarms[self.control["swarm_id"]]
        engine = self.world.engine_of(self.world.leader(swarm))
        assert engine is not None
        return self.hosts[engine.instance]

    def nodes(self) -> dict[str, dict[str, Any]]:
        """The swarm's nodes by instance."""
        listed = self.leader.engine.nodes()
        return {one["Description"]["Hostname"]: one for one in listed}


def formed_cluster(root: Path, managers: int = 3, workers: int = 0, seconds: float = 60) -> Cluster:
    """A cluster whose agents have run for that time. It is created once per process and then copied."""
    key = (managers, workers, seconds)
    if key not in _FORMED:
        first = Path(tempfile.mkdtemp(prefix="bootstrap-formed."))
        try:
            cluster = Cluster(first, managers, workers)
            cluster.run(seconds)
            files = {path.relative_to(first): path.read_bytes() for path in first.rglob("*") if path.is_file()}
        finally:
            shutil.rmtree(first)
        assert files, "a fixture keeps the files in memory, so other tests would get a cluster without them"
        target = io.BytesIO()
        _Pickler(target, first).dump(cluster)
        _FORMED[key] = (target.getvalue(), files)
    pickled, files = _FORMED[key]
    for path, content in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_bytes(content)
    copy: Cluster = _Unpickler(io.BytesIO(pickled), root).load()
    return copy


_FORMED: dict[tuple[int, int, float], tuple[bytes, dict[Path, bytes]]] = {}


class _Pickler(pickle.Pickler):
    """Leaves out the cluster's folder, so that each copy has its own."""

    def __init__(self, target: io.BytesIO, root: Path) -> None:
        super().__init__(target, pickle.HIGHEST_PROTOCOL)
        self._root = str(root)

    def persistent_id(self, value: object) -> tuple[bool, str] | None:
        if isinstance(value, (str, Path)) and str(value).startswith(self._root):
            return isinstance(value, Path), str(value)[len(self._root) :]
        return None


class _Unpickler(pickle.Unpickler):
    def __init__(self, source: io.BytesIO, root: Path) -> None:
        super().__init__(source)
        self._root = str(root)

    def persistent_load(self, key: tuple[bool, str]) -> str | Path:
        is_path, rest = key
        return Path(self._root + rest) if is_path else self._root + rest
