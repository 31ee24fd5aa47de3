"""Scale pools in: terminate the machines whose nodes have not been needed for the pool's idle time.

A node is *spare* if it has no tasks to reschedule, or if they fit on the other nodes. The leader's autoscaler
(scaling.py) calls `Shrinking.run` in each *round*, one pass of its loop, that has made no other change. It passes:

- `view`: the nodes and machines at the start of the round. Its `candidates` are the nodes that may be removed, each
  with its machine, and its `control` is the cluster's shared document with the settings of the pools.
- `state`: the free resources of each node (`rooms`), the tasks that swarm could not place (`waiting`), and the nodes
  with tasks that must not be rescheduled (`occupied`).

A `key` is the ID of a node. This module only asks the cloud to terminate machines. The cloud then waits until the
leader has drained and removed their nodes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from bootstrap.agent.context import Context
from bootstrap.agent.data_guard import list_kept_machines
from bootstrap.agent.protocol.control import MAX_LEAVING, Control, count_share

from . import spare
from .batches import choose_batch
from .capacity import Pool
from .departure_steps import time_to_drain
from .idle_times import IdleTimes
from .resizer import Resizer
from .scaling_decisions import Decisions
from .scaling_round import Candidate, Round
from .workload import State

MAX_REMOVALS = 10  # machines without tasks that one round removes from a pool at most
_RESCHEDULING_SHARE = 0.75  # the share of `timeouts.drain` within which a batch of nodes should be emptied


class Shrinking:
    """Remembers since when each node is spare, and removes the nodes that have been spare for long enough."""

    def __init__(self, context: Context, idle_times: IdleTimes, decisions: Decisions, resizer: Resizer) -> None:
        self._context = context
        self._idle_times = idle_times
        self._decisions = decisions
        self._resizer = resizer
        self._spare_since: dict[str, float] = {}  # node ID -> since when the node is not needed
        self.removable: set[str] = set()  # IDs of the nodes that are removed if they stay idle

    def forget(self) -> None:
        self._spare_since = {}

    def run(self, view: Round, state: State, pools: list[Pool]) -> bool:
        """Remove the nodes that are due. Returns whether the cloud has accepted the round's last removal; False if none.

        Nodes without tasks are removed at once. Those with tasks are only removed while no task waits and no other node
        is being emptied, and in one pool per round. Raises EngineError without a quorum.
        """
        now = self._context.clock.now()
        surplus = {pool.name: _count_surplus(view.control, pool) for pool in pools}
        # Only nodes that stay offer room for the tasks of others.
        state = state._replace(rooms={key: room for key, room in state.rooms.items() if key in view.staying})
        task_counts = self._update_spare(view, state, surplus, now)
        empty = {key for key, count in task_counts.items() if not count}
        may_reschedule = not view.is_emptying and not state.waiting
        has_removed = False
        for pool in pools:
            due = self._list_due(view, pool, task_counts, now)
            if not due:
                continue
            leaving: Sequence[str] = [key for key in due if key in empty]
            if leaving:
                leaving = leaving[: min(surplus[pool.name], MAX_REMOVALS)]
                reason_template = "no tasks on {}"
            elif may_reschedule:
                leaving = _choose_busy(view, state, pool, due, surplus[pool.name], empty=empty)
                if not leaving:
                    continue
                may_reschedule = False  # in one pool at a time
                reason_template = "the tasks of {} fit elsewhere"
            else:
                continue
            if self._resizer.prepare_removal(view):  # False if machines must not be removed now, as after an election
                has_removed = self._remove(view, pool, leaving, reason_template)
        return has_removed

    def _update_spare(self, view: Round, state: State, surplus: Mapping[str, int], now: float) -> Mapping[str, int]:
        """Update `_spare_since` and `removable`. Returns the number of tasks to reschedule, by spare node ID."""
        zones = _list_zones(view, surplus)
        task_counts = spare.find_spare(state, zones, self._spare_since)
        self.removable = set(task_counts)
        still_spare = set(task_counts)
        # While another node is emptied, some tasks count twice, so a spare node can briefly look needed. It keeps its
        # idle time, unless it now has tasks that must stay.
        if view.is_emptying:
            still_spare |= self._spare_since.keys() & (zones.keys() - state.occupied)
        self._spare_since = {key: self._spare_since.get(key, now) for key in still_spare}
        return task_counts

    def _list_due(self, view: Round, pool: Pool, spare_ids: Iterable[str], now: float) -> list[str]:
        """Return the pool's nodes that were spare for its whole idle time, in the order of their removal.

        The result is empty if the pool has grown in that time.
        """
        idle = view.control["pools"][pool.name]["scale"]["idle"]
        cutoff = now - self._idle_times.required(pool.name, idle)
        spare_for_long = [key for key in spare_ids if self._spare_since[key] <= cutoff]
        due = _sort_for_removal(spare_for_long, pool, view.candidates)
        return [] if self._idle_times.grown_at(pool.name) > cutoff else due

    def _remove(self, view: Round, pool: Pool, ids: Sequence[str], reason_template: str) -> bool:
        """Record the decision, and have these nodes' machines terminated. Returns whether no call failed.

        In `reason_template`, `{}` stands for the names of the nodes.
        """
        leaving = [view.candidates[key] for key in ids]
        names = ", ".join(chosen.node.hostname for chosen in leaving[:MAX_REMOVALS])
        if len(leaving) > MAX_REMOVALS:
            names += f" and {len(leaving) - MAX_REMOVALS} more"
        self._decisions.record(pool, pool.size - len(leaving), reason_template.format(names), view.own_id)
        self._idle_times.note_removal(pool.name)
        return self._resizer.terminate(view, pool, [chosen.machine for chosen in leaving])


def _count_surplus(control: Control, pool: Pool) -> int:
    """Return how many machines the pool may lose; the number can be negative.

    The pool must keep its minimum, and the size that its CPU usage asks for (`pool.load`).
    """
    minimum: int = control["pools"][pool.name]["scale"]["min"]
    working = pool.size - pool.late  # machines that do not work do not count towards the minimum
    return working - max(minimum, pool.load)


def _list_zones(view: Round, surplus: Mapping[str, int]) -> dict[str, str]:
    """Return "pool/zone" by node ID, for the candidates in pools with a surplus whose removal loses no data."""
    with_data = list_kept_machines(view.control, view.machines)
    zones = {}
    for node_id, (_, machine) in view.candidates.items():
        if surplus.get(machine.pool, 0) > 0 and machine.instance not in with_data:
            zones[node_id] = f"{machine.pool}/{machine.zone}"
    return zones


def _sort_for_removal(ids: Iterable[str], pool: Pool, candidates: Mapping[str, Candidate]) -> list[str]:
    """Return the nodes among `ids` that belong to the pool, in the order of their removal.

    The order keeps the pool's zones equally large. Within a zone, the newest node comes first.
    """
    zones = {key: machine.zone for key, (_, machine) in candidates.items() if machine.pool == pool.name}
    newest = sorted((key for key in ids if key in zones), key=lambda key: candidates[key].node.created, reverse=True)
    return spare.sort_by_zone(newest, zones, Counter(zones.values()))


def _choose_busy(view: Round, state: State, pool: Pool, due: list[str], most: int, *, empty: set[str]) -> Sequence[str]:
    """Return the `due` nodes with tasks that are removed together; [] if their tasks may not fit elsewhere.

    At most `most` nodes are chosen, and no more than a tenth of the pool or its `max_unavailable`. The `empty` nodes
    offer no room for the tasks, because they will be removed too.
    """
    pool_limit = view.control["unavailable"].get(pool.name, MAX_LEAVING)
    most = min(most, count_share(MAX_LEAVING, pool.size), count_share(pool_limit, pool.size))
    batch = due[:1]
    if most > 1:
        batch = choose_batch(
            view.read_layout(), due, most, _RESCHEDULING_SHARE * time_to_drain(view.control, pool.name)
        )
    return spare.choose_fitting(state, batch, due[1:], empty)
