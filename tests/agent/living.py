"""The hosts of the random tests: they can lose power, connections and answers, and their agents can be paused."""

from __future__ import annotations

import re
import sys
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any, ClassVar

import pytest

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.loops.reconcile import Reconciler
from bootstrap.agent.member import boot
from bootstrap.agent.providers.metadata import Machine
from bootstrap.agent.swarm import heartbeat
from bootstrap.shared.protocol.control import FORMED
from tests.agent.fake_swarm import Swarm
from tests.agent.fakes import TIMERS, Cluster, Host
from tests.agent.memory_files import MemoryFiles, MemoryPath
from tests.agent.poor_view import PoorView
from tests.agent.process import Process

ROUND = 1.5  # seconds between two ticks of the same agent
INFINITY = float("inf")
# Called before each call to an engine, with its method, path, body and query. The function that it returns is called
# afterwards.
Witness = Callable[[Process, str, str, Any, Any], "Callable[[], None] | None"]


def _nothing(*_: Any) -> None:
    """The default witness, which checks nothing."""


class Log:
    """Replaces the agents' stderr. They survive their own programming errors and only log them, so these are kept."""

    BUG = re.compile(r"\b(Attribute|Index|Key|Type|Value)Error: ")

    def __init__(self) -> None:
        self.bugs: list[str] = []

    def write(self, text: str) -> None:
        if self.BUG.search(text):
            self.bugs.append(text)

    def flush(self) -> None: ...


class LivingHost(Host):
    """A host that can be off and whose agent can be paused. `replies` are the results of the next writes to its engine.

    ok | lost (not done, no answer) | applied (done, no answer)
    """

    kind_of_view = PoorView
    view: PoorView
    process: Process
    boots = 0

    def __init__(self, cluster: LivingCluster, machine: Machine, root: Path) -> None:
        self.clock = cluster.clock
        self.replies = deque[str]()
        self.off = False
        self.booting = False
        self.cluster = cluster
        self.verbs = list[Process]()
        self.full_since = INFINITY
        super().__init__(cluster, machine, root)

    def place_of_ca(self) -> Any:
        """The file is in memory, like all files of these hosts."""
        return MemoryPath(self.cluster.files, str(super().place_of_ca()))

    def restart(self) -> None:
        """Start the agent again; on a new host, the boot comes first."""
        if self.boots:
            self.process.kill()
            self._begin_agent()
        else:
            self.power_on()

    def _begin_agent(self) -> None:
        self.process = Process(self)
        self.agent = Reconciler(self.process.context)

    def power_off(self) -> None:
        """Cut the power."""
        for process in (self.process, *self.verbs):
            process.kill()
        self.verbs.clear()
        self.off = True
        self.booting = False
        self.engine.up = False

    def power_on(self) -> None:
        """Boot; the engine starts when the agent has prepared it."""
        self.off, self.booting, self.engine.up, self.boots = False, True, False, self.boots + 1
        boot_id = self.context.paths.at("/proc/sys/kernel/random/boot_id")
        self.cluster.files.replace(boot_id, f"boot-{self.boots}")
        self.process = Process(self)
        self.process.start(lambda: boot.run(self.process.context))
        self._end_boot()

    def _end_boot(self) -> None:
        if not self.process.busy:
            self.booting = False
            self.engine.start()
            self._begin_agent()

    def lose_disk(self) -> None:
        """Delete everything that the machine remembered. Only while it is off."""
        self.cluster.files.remove(self.context.swarm_dir)
        self.cluster.files.remove(self.context.paths.state)

    @property
    def disk(self) -> tuple[int, int]:
        """Free and total bytes."""
        return (0 if self.full_since < INFINITY else 50 << 30), 100 << 30

    @property
    def held(self) -> bool:
        """True while its agent is frozen during a call."""
        return self.process.busy and not self.booting

    def tick(self, kill_after: int | None = None) -> None:
        """Run one tick of the agent, or continue its boot. It may be killed after so many half calls, and restarts."""
        if self.booting:
            self.process.resume()
            self._end_boot()
        elif not self.off and not self.held:
            self.process.run(self.agent.tick, kill_after)
            if self.process.dead:
                self._begin_agent()

    def hold(self, after: int) -> None:
        """Start a tick, and freeze the agent after so many half calls."""
        if not (self.off or self.process.busy):
            self.process.start(self.agent.tick, after)

    def begin(self, verb: Callable[[Context], Any], hold_after: int | None = None) -> Process:
        """Run a verb of the agent on this host."""
        process = Process(self)
        process.start(lambda: verb(process.context), hold_after)
        self.verbs = [one for one in (*self.verbs, process) if one.busy]
        return process

    def go_on(self, *, held_too: bool = False) -> None:
        """Continue the verbs whose sleep is over, and with `held_too` also the frozen ones."""
        for one in list(self.verbs):
            if (0 < one.sleeps_until <= self.clock.now()) or (held_too and not one.sleeps_until):
                one.resume()
        self.verbs = [one for one in self.verbs if one.busy]

    def ask_engine(self, process: Process, method: str, path: str, body: Any, query: dict[str, Any]) -> Any:
        """A request of a process on this host to its engine."""
        reply = self.replies.popleft() if method != "GET" and self.replies else "ok"
        if reply == "lost":
            raise EngineError("no answer from the engine", kind="down")
        judged = self.cluster.witness(process, method, path, body, query)
        answer = self.engine.request(method, path, body, **query)
        if judged:
            judged()
        if reply == "applied":
            raise EngineError("no answer from the engine", kind="down")
        return answer

    def heal(self) -> None:
        """End all faults of this host."""
        self.view.down = False
        self.metadata.down = False
        self.view.outcomes.clear()
        self.replies.clear()
        self.engine.linked = True
        self.engine.init_dies = ""
        self.engine.dials_back = True
        if self.off:
            self.power_on()
        self.full_since = INFINITY
        while self.held:
            self.process.resume()
        self.go_on(held_too=True)


class LivingCluster(Cluster):
    """A cluster of such hosts."""

    kind_of_host = LivingHost
    timers: ClassVar = {**TIMERS, "stable": 10}  # these agents run twice as often
    hosts: dict[str, LivingHost]  # type: ignore[assignment]

    def __init__(self, root: Path, managers: int = 3, workers: int = 0) -> None:
        self.witness: Witness = _nothing
        self.forced: Swarm | None = None  # that of a manager which a person has forced
        self.sides_meet = False  # the network between that manager and the others has returned
        self.files = MemoryFiles()
        self.log = Log()
        self._above = len(str(root)) + 1
        self._stand_in()
        super().__init__(root, managers, workers)

    def _stand_in(self) -> None:
        """Replace the agents' files, disks and log."""
        self._patch = pytest.MonkeyPatch()
        self._patch.setattr(sys, "stderr", self.log)
        self._patch.setattr(heartbeat, "disk", lambda path: self.hosts[path[self._above :].partition("/")[0]].disk)
        self.files.install(self._patch)

    def __getstate__(self) -> dict[str, Any]:
        return {key: value for key, value in vars(self).items() if key != "_patch"}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        self._stand_in()

    def boot(self, role: str) -> LivingHost:
        """Add a machine."""
        return self.hosts[super().boot(role).instance]

    def terminate(self, instance: str) -> None:
        """Terminate the instance and delete its disk."""
        self.hosts[instance].power_off()
        super().terminate(instance)

    def force_by_hand(self, host: LivingHost) -> None:
        """A person runs `docker swarm init --force-new-cluster` on a manager that is cut off."""
        self.forced = host.engine.force_apart()
        self.forced_in = self.control["epoch"]
        self.forced_host = host

    def connect_sides(self) -> None:
        """The network returns."""
        self.sides_meet = True
        self.world.meet(self.forced)

    def end_released(self) -> None:
        """I10: the leader releases no machine that has a seat."""
        raft = self.published.raft if self.published else []
        for host in (self.hosts[one] for one in self.released if one in self.hosts):
            assert host.engine.node_id not in raft, f"I10: {host.instance} is released with its seat"
        super().end_released()

    def end(self) -> None:
        """Stop all threads."""
        self._patch.undo()
        for host in self.hosts.values():
            host.power_off()

    def round(self) -> None:
        """Run one tick of each agent."""
        if self.sides_meet:
            self.world.meet(self.forced)
        for host in list(self.hosts.values()):
            host.tick()
            if host.verbs:
                host.go_on()
        if self.sides_meet:
            self.world.take_in(self.forced)
        self.end_released()
        self.clock.sleep(ROUND)

    def healed(self, seconds: float) -> list[str]:
        """End all faults and wait for so many seconds. Returns the hosts that are still not members."""
        self.store.down = False
        self.world.late.clear()
        for host in self.hosts.values():
            host.heal()
        end = self.clock.now() + seconds
        while self.clock.now() < end and self.outside() and not self._waits_for_a_person():
            self.round()
        return self.outside()

    def _waits_for_a_person(self) -> bool:
        """Whether all machines run and there still is no quorum, which no agent can change."""
        swarm = self.published
        booting = any(host.booting for host in self.hosts.values())
        if self.forced and self.forced.is_apart and self.world.quorate(self.forced):
            return False
        return swarm is not None and not booting and not self.world.quorate(swarm)

    def outside(self) -> list[str]:
        """The hosts that are not full members of the published swarm."""
        return [name for name, host in self.hosts.items() if not self.is_member(host)]

    def is_member(self, host: LivingHost) -> bool:
        """Whether the host is a member of the published swarm; a manager also needs its raft seat."""
        home = host.engine.home
        node_id = host.engine.node_id
        if not host.engine.reachable or home is None or home is not self.published:
            return False
        return node_id in home.nodes and (host.context.role == "worker" or node_id in home.raft)

    @property
    def published(self) -> Swarm | None:
        """The published swarm, or None. That of a forced manager replaces the former one when it is published alone."""
        ids = {manager["node_id"] for manager in self.control["managers"]}
        if (
            self.forced
            and self.forced.is_apart
            and self.control["epoch"] > self.forced_in
            and ids == {*self.forced.raft}
        ):
            self.world.continue_with(self.forced)
        swarm_id = self.control["swarm_id"] if self.control["phase"] == FORMED else None
        return self.world.swarms[swarm_id] if swarm_id else None
