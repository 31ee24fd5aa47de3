"""Checks every demotion and removal against the real state of the cluster, and against what the process could know.

It does not use `guard.py`. A process knows what it saw when it last read the nodes. If a manager failed after that,
only the engine's own rule protects the quorum.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any

from tests.agent.fake_swarm import Swarm
from tests.agent.living import LivingCluster, LivingHost
from tests.agent.process import Process

WINDOW = 8.0  # seconds without a failed sample until a manager is stable, slightly less than the agents require
DEAD = 16.0  # seconds for which a manager must have been unreachable before it is removed, likewise
FRESH = 3.0  # seconds after which all managers know a health report
HEARD = 12.0  # seconds after which all managers know of a full disk


class Look:
    """What one process saw of the managers: when, which had a seat, and which were unhealthy."""

    def __init__(self, now: float, members: frozenset[str], unwell: frozenset[str], target: int) -> None:
        self.now = now
        self.members = members
        self.unwell = unwell
        self.target = target


class RemovalJudge:
    """Checks all calls to the engines of a cluster."""

    def __init__(self, cluster: LivingCluster) -> None:
        self._cluster = cluster
        self._looks: dict[Process, deque[Look]] = {}
        self._last_calls: dict[Process, tuple[str, str]] = {}  # to the engine
        self._words: dict[str, tuple[int, float]] = {}  # instance -> the number of its last report, and its time
        self.demoted: dict[str, Process] = {}  # managers that are being demoted, and by which process

    def witness(self, process: Process, method: str, path: str, body: Any, query: Any) -> Callable[[], None] | None:
        """See living.Witness."""
        swarm = process.host.engine.home
        self._last_calls[process] = (method, path)
        if swarm and path == "/swarm/leave" and process.host.metadata.has_spot_notice:
            assert process.host.engine.node_id not in swarm.raft, "I14: a spot worker leaves with its seat"
        if swarm is None or not path.startswith("/nodes"):
            return None
        if (method, path) == ("GET", "/nodes"):
            self._look(process, swarm)
        elif method == "DELETE":
            self._removes(process, swarm, path.split("/")[2])
        elif method == "POST":
            node_id = path.split("/")[2]
            if body["Role"] == "worker" and node_id in set(swarm.raft) - swarm.demoting:
                if int(query["version"]) != swarm.nodes[node_id]["Version"]["Index"]:
                    return None  # swarm refuses it, such as a label for a worker that was promoted meanwhile
                if process.host.context.role == "worker":
                    return self._resigns(process, node_id)
                return self._demotes(process, swarm, node_id)
        return None

    def terminates(self, process: Process, host: LivingHost) -> None:
        """I12: the leader terminates no machine with a seat, unless the promotion came after its very last call."""
        swarm = self._cluster.published
        node_id = host.engine.node_id
        if swarm and node_id in swarm.raft:
            has_looked = self._last_calls[process] == ("GET", "/nodes")
            is_surprise = has_looked and node_id not in self._looks[process][-1].members
            assert is_surprise, f"I12: {host.instance} is terminated with its seat"

    def _look(self, process: Process, swarm: Swarm) -> None:
        now = self._cluster.clock.now()
        members = frozenset(swarm.raft)
        self._listen(now)
        unwell = frozenset(one for one in members if not self._is_well(swarm, one, now) or self._full(one, now))
        looks = self._looks.setdefault(process, deque(maxlen=100))
        looks.append(Look(now, members, unwell, int(self._cluster.control["managers_target"])))

    def _listen(self, now: float) -> None:
        for instance, facts in self._cluster.store.health.items():
            if self._words.get(instance, (0, 0.0))[0] != facts["n"]:
                self._words[instance] = (facts["n"], now)

    def _is_well(self, swarm: Swarm, node_id: str, now: float) -> bool:
        """Whether it is alive as far as a process can know: swarm shows it, or its agent has just reported."""
        world = self._cluster.world
        if not world.alive(swarm, node_id) or node_id not in world.late:
            return world.alive(swarm, node_id)
        engine = world.engine_of(node_id)
        instance = engine.instance if engine else ""
        led = self._cluster.store.health.get(instance, {}).get("led")
        return bool(led == node_id) and now - self._words[instance][1] <= FRESH

    def _full(self, node_id: str, now: float) -> bool:
        engine = self._cluster.world.engine_of(node_id)
        host = self._cluster.hosts.get(engine.instance) if engine else None
        return host is not None and host.context.role == "manager" and host.full_since <= now - HEARD

    def _resigns(self, process: Process, node_id: str) -> None:
        """A worker's machine gets no lease and no health reports, so it may only demote its own node before its end."""
        host = process.host
        is_doomed = host.metadata.has_spot_notice or self._cluster.machines[host.instance].taken_by
        assert node_id == host.engine.node_id, f"{host.instance} demotes another node"
        assert is_doomed, f"{host.instance} demotes itself although it stays"
        self.demoted[node_id] = process

    def _demotes(self, process: Process, swarm: Swarm, node_id: str) -> Callable[[], None]:
        looks = self._looks[process]
        last = looks[-1]
        unwell = frozenset[str]().union(*(one.unwell for one in looks if one.now >= last.now - WINDOW)) & last.members
        rest = last.members - {node_id}
        name = f"{node_id[:4]} of {len(last.members)} by {process.host.instance}"
        assert len(last.members - unwell) >= len(last.members) // 2 + 1, f"{name}: no healthy majority to commit it"
        assert len(rest - unwell) >= len(rest) // 2 + 1, f"{name}: the healthy ones lose the quorum"
        others = {one for one in swarm.demoting if self.demoted.get(one) is not process} - {node_id}
        assert not others, f"{name}: two changes at a time"
        if not self._was_dead(looks, swarm, node_id):
            self._live(process, last, rest, unwell, name)

        def done() -> None:
            self.demoted[node_id] = process
            lease = self._cluster.control["change"] or {}
            assert lease.get("node_id") == node_id, f"{name}: no lease covers it any more"

        return done

    def _live(self, process: Process, last: Look, rest: frozenset[str], unwell: frozenset[str], name: str) -> None:
        assert process is not process.host.process, f"{name}: the upkeep removes a live manager"
        assert not rest & unwell, f"{name}: a live one goes while another is not well"
        assert len(rest) >= last.target, f"{name}: fewer than the {last.target} that are wanted"
        assert len(rest) >= 3 or last.target == 1, f"{name}: two managers survive no loss"

    def _was_dead(self, looks: deque[Look], swarm: Swarm, node_id: str) -> bool:
        """Whether its machine is gone or will be, it has another identity, or it was unhealthy for a long time."""
        engine = self._cluster.world.engine_of(node_id)
        if engine is None or engine.instance not in self._cluster.hosts or engine.home is not swarm:
            return True
        if self._cluster.machines[engine.instance].taken_by:
            return True
        well = [one.now for one in looks if node_id not in one.unwell]
        since = max(well, default=looks[0].now)
        return looks[-1].now - since >= DEAD

    def _removes(self, process: Process, swarm: Swarm, node_id: str) -> None:
        if process is process.host.process and node_id not in self.demoted:
            name = f"{node_id[:4]} by {process.host.instance}"
            engine = self._cluster.world.engine_of(node_id)
            machine = self._cluster.machines.get(engine.instance) if engine else None
            taken = machine is not None and machine.taken_by
            assert taken or not self._cluster.world.alive(swarm, node_id), f"{name}: the upkeep removes a live node"
