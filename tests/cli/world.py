"""The machines on which the commands are tested. The inventory is read, and the session runs, as in production."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

from bootstrap.core.session import Session, open_session
from bootstrap.errors import BootstrapError, LockedError
from bootstrap.model.resource import Resource
from bootstrap.providers.base import Fault, Instance, LockInfo, SshTarget
from bootstrap.remote.agent import AGENT_COMMAND
from bootstrap.remote.runner import Result, Terminal
from bootstrap.swarm.containers import LIST_COMMAND
from tests.fakes import provider
from tests.fakes.clock import FakeClock

BOOT_TIME = 2.0  # seconds from the first machine until the swarm has formed
OLD_NETWORK = {
    "name": "old",
    "ours": True,
    "encrypted": False,
    "attachable": False,
    "internal": True,
    "subnet": "10.200.8.0/24",
}


@dataclass
class World(provider.World):
    """It also logs the provider's calls, and lets a test fail or delay them."""

    clock: FakeClock = field(default_factory=FakeClock)
    log: list[str] = field(default_factory=list)
    sizes: dict[str, int] = field(default_factory=dict)  # by group, if `scale` has set one
    fails: frozenset[str] = frozenset()  # log lines that fail
    on: dict[str, Callable[[], None]] = field(default_factory=dict)  # called when that line is logged
    answers: dict[str, Result] = field(default_factory=dict)  # by hostname, or by the command's first word
    rotation: Result | None = None  # the answer of `rotate`
    shell_code: int = 0
    formed_at: float | None = None  # seconds on the clock
    election_ends: float = 0.0  # likewise
    down_until: dict[str, float] = field(default_factory=dict)  # by hostname: seconds until its node is ready
    states: dict[str, str] = field(default_factory=dict)  # by hostname, of machines that do not run
    hidden_zones: tuple[str, ...] = ()  # that the provider cannot list
    hurt: dict[str, Fault] = field(default_factory=dict)  # by hostname, what was done to it

    def touch(self, line: str) -> None:
        """Record a call, and fail if the test asks for it."""
        self.log.append(line)
        self.on.get(line, lambda: None)()
        if line in self.fails:
            raise BootstrapError("the cloud said no", where=line, fix="ask it again", code="refused")

    def open(self, path: Path, **how: Any) -> Session:
        """`open_session` with the machines of this world."""
        with patch("bootstrap.core.session.open_provider", lambda cluster, _: Provider(cluster, self, self.sizes)):
            return replace(open_session(path, **how), clock=self.clock)

    @property
    def is_booting(self) -> bool:
        return self.formed_at is not None and self.clock.now() < self.formed_at

    def switch_on(self, slot) -> None:
        super().switch_on(slot)
        self.nodes = dict(sorted(self.nodes.items()))  # the first manager leads
        if self.formed_at is None:
            self.formed_at = self.clock.now() + BOOT_TIME

    def elect(self, hostname: str) -> None:
        self.nodes = {hostname: self.nodes[hostname], **self.nodes}

    def status(self, hostname: str) -> dict[str, Any]:
        self.electing = self.clock.now() < self.election_ends
        for name in self.down_until.keys() & self.nodes.keys():
            self.nodes[name]["state"] = "down" if self.clock.now() < self.down_until[name] else "ready"
        report = super().status(hostname)
        return {**report, "swarm": None, "control_available": False} if self.is_booting else report


@dataclass(frozen=True)
class Host(provider.FakeHost):
    def create(self) -> None:
        self.world.touch(f"create {self.key}")
        super().create()

    def delete(self) -> None:
        self.world.touch(f"delete {self.key}")
        super().delete()


def _with_log(resources: Sequence[Resource]) -> list[Resource]:
    return [Host(**vars(own)) if own.kind == "host" else own for own in resources]


@dataclass(frozen=True)
class Provider(provider.FakeProvider):
    """Each read is the line `look` in the log."""

    def desired(self, replacing=None) -> Sequence[Resource]:
        return _with_log(super().desired(replacing))

    def existing(self, *, purge: bool = False) -> Sequence[Resource]:
        self.world.touch("look")
        return _with_log(super().existing())

    def ejected(self) -> Sequence[Resource]:
        return self.existing()

    def control(self):
        self.world.touch("look")
        control = super().control()
        return {**control, "phase": "EMPTY"} if control and self.world.is_booting else control

    def instances(self) -> Sequence[Instance]:
        world = self.world
        world.touch("look")
        step = "engine" if world.is_booting else "joined"
        return [
            replace(own, step=step, state=world.states.get(own.hostname, own.state), fault=world.hurt.get(own.hostname))
            for own in super().instances()
        ]

    @contextmanager
    def partial_lists(self) -> Iterator[Sequence[str]]:
        yield self.world.hidden_zones

    def set_size(self, pool: str, size: int) -> None:
        self.world.touch(f"size {pool} {size}")
        super().set_size(pool, size)

    def runner(self, instance: Instance) -> Runner:
        return Runner(self.world, instance.hostname)

    def ssh_target(self, instance: Instance) -> SshTarget:
        return SshTarget("root", instance.address, 22, f"ssh-ed25519 {instance.hostname}", Path("/keys/id"))

    def shell(self, instance: Instance, argv: Sequence[str], terminal: Terminal) -> int:
        self.world.touch(f"shell {instance.hostname} {list(argv)}")
        return self.world.shell_code

    def scripts(self) -> Mapping[str, str]:
        return {pool.name: f"#!/bin/sh\necho {pool.name}\n" for pool in self.cluster.groups}

    @contextmanager
    def locked(self, what: str, *, timeout: float = 0.0) -> Iterator[LockInfo]:
        self.world.touch(f"lock {what.split(maxsplit=1)[0]} {timeout:.0f}")
        if holder := self.world.lock:
            holding = f"locked by {holder.who} since {holder.since}: {holder.what} (id {holder.id})"
            raise LockedError(holding, where=self.cluster.name, fix="wait, or --lock-timeout 5m", code="E110")
        try:
            with super().locked(what) as lock:
                yield lock
        finally:
            self.world.log.append("unlock")


@dataclass(frozen=True)
class Runner(provider.FakeRunner):
    """Commands other than the agent's get the answers that the world has for the host or the command."""

    def run(self, argv: Sequence[str], *, stdin: str = "", timeout: float = 60.0) -> Result:
        world = self.world
        if argv == LIST_COMMAND or tuple(argv[:3]) == AGENT_COMMAND or stdin.startswith('{"agent"'):
            result = super().run(argv, stdin=stdin)
            if "rotate" not in argv:
                return result
            return world.rotation if world.rotation.code else self.answer(["rotate"], json.loads(world.rotation.stdout))
        world.touch(f"run {self.hostname} {list(argv)}")
        return world.answers.get(self.hostname) or world.answers.get(argv[0]) or Result(0, "ok\n")

    def stop(self) -> None:
        self.world.touch(f"stop {self.hostname}")
