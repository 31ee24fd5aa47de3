"""Random tests of removals: by an operator, by the leader, and by groups that terminate machines."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from hypothesis import strategies as st
from hypothesis.stateful import initialize, precondition, rule

from bootstrap.agent.leader.nodes import removal
from bootstrap.agent.providers.metadata import Machine as Listed
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm.lease import LEASE_TTL
from tests.agent.living import INFINITY, LivingHost
from tests.agent.machine import CALL, HOST, Machine
from tests.agent.process import Process
from tests.agent.promotion import promote, with_scaled_pool
from tests.agent.removal_judge import RemovalJudge

MOST = 9  # maximum number of machines in one run
FORMING = 120.0  # seconds
DEMOTING = 200  # rounds in which an abandoned lease ends, and the promoted workers are demoted


class Guard(Machine):
    """A cluster of three to five managers, of which one may be in removal."""

    judge: RemovalJudge

    @initialize(managers=st.integers(3, 5), workers=st.integers(0, 1))
    def formed(self, managers: int, workers: int) -> None:
        """All machines have joined, and the leader is settled."""
        self.begin_formed(managers, workers, FORMING, 14)
        self.judge = RemovalJudge(self.cluster)
        self.cluster.witness = self.witness

    def witness(self, process: Process, method: str, path: str, body: Any, query: Any) -> Callable[[], None] | None:
        """See living.Witness."""
        return self.judge.witness(process, method, path, body, query)

    def ends_well(self) -> None:
        """Removed machines are terminated, as the command line does; all others are members."""
        for verb in [verb for host in self.cluster.hosts.values() for verb in host.verbs]:
            verb.kill()
        removed = set(self.cluster.control.get("removed", []))
        for name, host in list(self.cluster.hosts.items()):
            if host.engine.node_id in removed and len(self.cluster.hosts) > 1:
                self.cluster.terminate(name)
        self.wish(sum(host.context.role == "manager" for host in self.cluster.hosts.values()))
        super().ends_well()

    @rule(number=HOST, leaver=HOST, calls=st.one_of(st.none(), CALL))
    def remove(self, number: int, leaver: int, calls: int | None) -> None:
        """An operator removes a node through one of the managers; the verb may be frozen."""
        host = self.host(number)
        node_id = self.host(leaver).engine.node_id
        if host.engine.up and node_id:
            host.begin(lambda context: removal.remove(context, node_id, 60), calls)

    @rule(number=HOST, killed=st.booleans())
    def go_on(self, number: int, killed: bool) -> None:
        """Kill or continue a frozen verb."""
        for verb in self.host(number).verbs:
            if killed:
                verb.kill()
        self.host(number).go_on(held_too=True)

    @rule(wanted=st.sampled_from([1, 3, 3, 5]))
    def wish(self, wanted: int) -> None:
        """Change the wanted number of managers."""
        rules.swap(self.cluster.store, lambda now: {**now, "managers_target": wanted}, "cli")

    @rule(number=HOST, rounds=st.integers(1, 4))
    def flap(self, number: int, rounds: int) -> None:
        """Disconnect a host for some rounds."""
        engine = self.host(number).engine
        engine.linked = not engine.linked
        self.calm(rounds)
        engine.linked = not engine.linked

    @rule(number=HOST, away=st.integers(12, 16), late=st.integers(1, 4))
    def come_back(self, number: int, away: int, late: int) -> None:
        """Disconnect a host until it is almost dead, and let swarm show its return late."""
        engine = self.host(number).engine
        engine.linked = False
        self.calm(away)
        engine.linked = True
        self.cluster.world.late.add(engine.node_id)
        self.calm(late)
        self.cluster.world.late.discard(engine.node_id)

    @rule(number=HOST, leaver=HOST, calls=CALL)
    def overtaken(self, number: int, leaver: int, calls: int) -> None:
        """Freeze a removal until its lease was ended, then continue it."""
        self.remove(number, leaver, calls)
        self.calm(4)
        self.cluster.clock.sleep(LEASE_TTL)
        self.calm(4)
        self.go_on(number, killed=False)

    @rule(number=HOST)
    def fill(self, number: int) -> None:
        """Fill a host's disk or free it. Its engine still looks healthy."""
        host = self.host(number)
        host.full_since = self.cluster.clock.now() if host.full_since == INFINITY else INFINITY

    @rule(rounds=st.sampled_from([3, 8]))
    def calm(self, rounds: int) -> None:
        """Let enough time pass for the guard's windows."""
        for _ in range(rounds):
            self.cluster.round()

    @precondition(lambda self: len(self.cluster.world.engines) < MOST)
    @rule(number=HOST)
    def replace(self, number: int) -> None:
        """Terminate an instance and start another one."""
        host = self.host(number)
        if not self.would_end_the_quorum(host):
            self.cluster.terminate(host.instance)
            self.cluster.boot(host.context.role)


class Departure(Guard):
    """A machine ends when it is released, or when its group's time is over. A person may promote workers at any time."""

    _promotes_next: LivingHost | None = None

    def ends_well(self) -> None:
        """I13: after the last fault, no promoted worker keeps its group waiting."""
        self._promotes_next = None
        self.cluster.healed(0)
        for _ in range(DEMOTING):
            if self._list_awaited():
                self.cluster.round()
        assert not self._list_awaited(), f"I13: never demoted: {self._list_awaited()}"
        self._elect(lambda host: host.context.role == "manager")  # a promoted leader lets no new manager join
        super().ends_well()

    def _list_awaited(self) -> list[str]:
        """The promoted workers whose group waits, if all other members of raft work."""
        swarm = self.cluster.published
        if swarm is None or not all(self.cluster.world.alive(swarm, one) for one in swarm.raft):
            return []
        promoted = [host.instance for host in self._list_workers() if host.engine.node_id in swarm.raft]
        return [one for one in promoted if self.cluster.machines[one].taken_by and len(swarm.raft) > 1]

    def _list_workers(self) -> list[LivingHost]:
        return [host for host in self.cluster.hosts.values() if host.context.role == "worker"]

    def _worker(self, number: int) -> LivingHost:
        """One of the workers; a new one if there is none."""
        if not self._list_workers():
            self.cluster.boot("worker")
            self.calm(4)
        workers = self._list_workers()
        return workers[number % len(workers)]

    def _elect(self, is_preferred: Callable[[LivingHost], bool]) -> None:
        preferred = {host.engine.node_id for host in self.cluster.hosts.values() if is_preferred(host)}
        if swarm := self.cluster.published:
            swarm.raft.sort(key=lambda one: one not in preferred)

    def would_end_the_quorum(self, host: LivingHost) -> bool:
        """Promoted workers cannot continue without any manager either."""
        raft = host.engine.home.raft if host.engine.home else []
        managers = [one for one in self.cluster.hosts.values() if one.context.role == "manager"]
        is_last = [one for one in managers if one.engine.node_id in raft] == [host]
        return is_last or super().would_end_the_quorum(host)

    def witness(self, process: Process, method: str, path: str, body: Any, query: Any) -> Callable[[], None] | None:
        if method == "POST" and path.startswith("/nodes") and self._promotes_next:
            promote(self.cluster, self._promotes_next)
            self._promotes_next = None
        return super().witness(process, method, path, body, query)

    @rule(number=HOST, leads=st.booleans(), taken=st.booleans())
    def promote(self, number: int, leads: bool, taken: bool) -> None:
        """A person promotes a worker. It may be elected, and its group may choose it."""
        host = self._worker(number)
        promote(self.cluster, host)
        if leads:
            self._elect(lambda other: other is host)
        if taken:
            self.cluster.take(host.instance)

    @rule(number=HOST, promotes=st.booleans())
    def shrink(self, number: int, promotes: bool) -> None:
        """The leader removes idle workers from now on. A person may promote one just before the next write to a node."""
        worker = self._worker(number)
        rules.swap(self.cluster.store, with_scaled_pool, "cli")
        for host in self.cluster.hosts.values():
            vars(host.metadata).update(sizes=self._count_workers, terminate=partial(self._terminate, host))
        self._promotes_next = worker if promotes else None
        self.calm(8)

    def _count_workers(self) -> dict[str, int]:
        return {"web": sum(not self.cluster.machines[host.instance].taken_by for host in self._list_workers())}

    def _terminate(self, leader: LivingHost, machine: Listed) -> None:
        if machine.instance in self.cluster.hosts:
            self.judge.terminates(leader.process, self.cluster.hosts[machine.instance])
            self.cluster.take(machine.instance)

    @rule(number=HOST)
    def reclaim(self, number: int) -> None:
        """The cloud takes a spot worker back, and tells only that machine."""
        host = self._worker(number)
        host.metadata.has_spot_notice = True
        host.tick()
        host.metadata.has_spot_notice = False
        if not self.would_end_the_quorum(host):
            self.cluster.terminate(host.instance)

    @rule(number=HOST, calls=CALL, other=HOST, event=st.sampled_from(["promotion", "reboot", "healing"]))
    def meanwhile(self, number: int, calls: int, other: int, event: str) -> None:
        """While an agent is frozen at some call, a person promotes a worker, a host reboots, or the network heals."""
        self.freeze(number, calls)
        frozen = self.host(number)
        if event == "promotion":
            self.promote(other, leads=False, taken=False)
        elif event == "reboot":
            self.power(other, off=False, disk="kept")
        else:
            for host in self.cluster.hosts.values():
                host.engine.linked = True
        if frozen.held:
            frozen.process.resume()

    @precondition(lambda self: len(self.cluster.world.engines) < MOST)
    @rule(number=HOST, replaced=st.booleans())
    def take(self, number: int, replaced: bool) -> None:
        """A group is about to terminate a machine, and may start another one at once."""
        host = self.host(number)
        if len(self.cluster.hosts) > 1:
            self.cluster.take(host.instance)
            if replaced:
                self.cluster.boot(host.context.role)

    @rule(number=HOST)
    def lose_patience(self, number: int) -> None:
        """A group that was not asked to wait terminates its machine."""
        host = self.host(number)
        if self.cluster.machines[host.instance].taken_by and not self.would_end_the_quorum(host):
            self.cluster.terminate(host.instance)
