"""A manager that was frozen during a demotion continues after its lease was ended: all interleavings."""

from __future__ import annotations

import itertools
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from bootstrap.agent.context import Context
from bootstrap.agent.leader.nodes import deletion
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm import lease as leases
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.lease import LEASE_TTL, LeaseBreaker
from tests.agent.fake_swarm import Swarm, copy_of
from tests.agent.living import LivingCluster
from tests.agent.process import HOLD, Process

# who holds the lease, who leads, who changes the membership after it
FROZEN = "i-02"
BREAKER = "i-01"
NEXT = "i-03"
ITS_AIM = "i-04"
NEXT_AIM = "i-05"


class Scene:
    """Five managers. One is frozen during a demotion, the leader ends its lease, a third starts another demotion."""

    def __init__(self, cluster: LivingCluster) -> None:
        self.cluster = cluster
        swarm = cluster.published
        assert swarm is not None
        self.swarm: Swarm = swarm
        self._before = copy_of([swarm.nodes, swarm.raft, cluster.store.control])
        self.uncovered: list[str] = []
        cluster.witness = self._witness

    def begin(self) -> None:
        """Restore the initial state."""
        self.swarm.nodes, self.swarm.raft, self.cluster.store.control = copy_of(self._before)
        self.swarm.demoting.clear()
        self.uncovered.clear()
        del self.cluster.store.history[1:]

    def id_of(self, instance: str) -> str:
        return self.cluster.hosts[instance].engine.node_id

    def _witness(self, process: Process, method: str, path: str, body: Any, _: Any) -> Callable[[], None] | None:
        if method != "POST" or body.get("Role") != "worker" or path.split("/")[2] in self.swarm.demoting:
            return None
        return lambda: self._demoted(process, path.split("/")[2])

    def _demoted(self, process: Process, node_id: str) -> None:
        """Record a demotion that no current lease covers."""
        if node_id in self.swarm.demoting and (self.cluster.control["change"] or {}).get("node_id") != node_id:
            self.uncovered.append(process.host.instance)

    def demotes(self, by: str, aim: str) -> Callable[[Context], None]:
        """A verb that removes a manager unless another one is being demoted."""

        def gate(context: Context) -> str | None:
            found = nodes.read(context.engine)
            moving = [one for one in found if one.member and one.role == "worker" and one.id != self.id_of(aim)]
            return "another change is under way" if moving else None

        def verb(context: Context) -> None:
            node = nodes.find(nodes.read(context.engine), self.id_of(aim))
            if node is not None and node.member:
                deletion.demote_and_remove(context, node, self.id_of(by), lambda: gate(context), force=True)

        return verb

    def breaks(self, context: Context) -> None:
        """The leader ends the old lease; then the next manager changes the membership."""
        breaker = LeaseBreaker(context)
        control = context.store.read()[0]
        breaker.check(control, self.id_of(BREAKER))
        breaker._seen_since = context.clock.now() - LEASE_TTL
        breaker.check(control, self.id_of(BREAKER))
        self.demotes(NEXT, NEXT_AIM)(context)


@pytest.fixture
def scene(tmp_path: Path) -> Iterator[Scene]:
    cluster = LivingCluster(tmp_path, 5)
    assert not cluster.healed(60)
    try:
        yield Scene(cluster)
    finally:
        cluster.end()


def schedules() -> Iterator[tuple[int, int, int]]:
    """(calls of the holder, calls of the leader, calls of the holder) until both are done."""
    return itertools.product(range(1, 15), range(16), range(6))


def play(scene: Scene, first: int, second: int, third: int) -> None:
    """Freeze the holder after some calls, then the leader after some of its own, then continue both in turns."""
    scene.begin()
    holder = scene.cluster.hosts[FROZEN].begin(scene.demotes(FROZEN, ITS_AIM), 2 * first)
    leader = scene.cluster.hosts[BREAKER].begin(scene.breaks, 2 * second)
    holder.resume((2 * third, HOLD))
    for one in (leader, holder, leader, holder):
        while one.busy:
            one.resume()
            if one.sleeps_until:  # it waits for a role, and the other may go on
                break
    for one in (holder, leader):
        one.kill()


@pytest.mark.parametrize("step", [11, pytest.param(1, marks=pytest.mark.slow)])
def test_no_interleaving_allows_a_late_demotion(scene: Scene, step: int) -> None:
    """The normal run plays every eleventh one."""
    wrong = []
    fenced = broken = 0
    for schedule in itertools.islice(schedules(), 0, None, step):
        play(scene, *schedule)
        wrong += [(schedule, who) for who in scene.uncovered]
        history = scene.cluster.store.history
        broken += any((one["change"] or {}).get("broken") for one in history)
        fenced += len(scene.swarm.raft) == 4
    assert wrong == []
    assert broken > 100 // step, "the sweep has to break leases"
    assert fenced > 100 // step, "and to refuse late demotions"


def no_bump(patch: pytest.MonkeyPatch) -> None:
    """The leader ends the lease without a write to the node."""
    patch.setattr(leases, "fence", lambda context, node_id: None)


def no_mark(patch: pytest.MonkeyPatch) -> None:
    """The holder does not see that its lease is marked as broken."""
    patch.setattr(rules, "must_hold", lambda control, lease_id: control.get("change") or {})


def fresh_version(patch: pytest.MonkeyPatch) -> None:
    """The version is read after the guard was asked."""
    real = nodes.change
    patch.setattr(nodes, "change", lambda engine, node_id, edit, version=None: real(engine, node_id, edit))


@pytest.mark.parametrize("mutant", [no_bump, no_mark, fresh_version], ids=lambda one: str(one.__name__))
def test_each_part_of_the_fence_is_needed(
    scene: Scene, mutant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without any one of the three steps, some interleaving allows a late demotion."""
    mutant(monkeypatch)
    order = list(schedules())
    random.Random(1).shuffle(order)

    def caught(schedule: tuple[int, int, int]) -> bool:
        play(scene, *schedule)
        return bool(scene.uncovered)

    assert any(caught(one) for one in order)
