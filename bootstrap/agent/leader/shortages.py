"""Pools that get no machines from their cloud. Their tasks go to other pools, and then the request is withdrawn."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from bootstrap.agent.context import Context
from bootstrap.agent.errors import Attempts, Unavailable
from bootstrap.agent.protocol.names import LABEL_POOL

from .capacity import Pool, list_waiting_for
from .workload import State

_ROUND_SECONDS = 30.0  # by which a request can be older than the round that first counts it


class Shortages:
    """What it remembers is lost with the leader. Then a request stays, and its machine is removed when it is idle."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._attempts = Attempts(context.clock.now)
        self._waited: dict[str, set[str]] = {}  # starved pool -> IDs of the services that have waited for it

    def count_refused(self, pool: str, since: float) -> int:
        """How many machines the cloud has refused, of those awaited `since` a monotonic time. 0 if it does not say."""
        clock = self._context.clock
        try:
            return self._context.metadata.count_refused(pool, clock.wall() - (clock.now() - since) - _ROUND_SECONDS)
        except Unavailable as error:
            self._attempts.log_error("a pool that gets no machine is only detected after `timeouts.boot`", error)
            return 0

    def withdraw(self, pool: str, least: int) -> int | None:
        """See Metadata. A failure does not keep other pools from shrinking, and the next round tries again."""
        try:
            return self._context.metadata.withdraw(pool, least)
        except Unavailable as error:
            self._attempts.log_error("cannot withdraw the request for machines", error)
            return None

    def find_relieved(self, state: State, pools: Iterable[Pool]) -> Iterator[Pool]:
        """The starved pools whose waiting tasks have all found a node, and now run in another pool."""
        for pool in pools:
            waited = self._waited.pop(pool.name, set())
            if not pool.starved:
                continue
            waiting = list_waiting_for(state, pool)
            self._waited[pool.name] = waited | waiting
            if not waiting and waited & _list_elsewhere(state, pool.name):
                yield pool


def _list_elsewhere(state: State, pool: str) -> set[str]:
    """The IDs of the services that have tasks outside the pool."""
    others = (node for node, room in state.rooms.items() if room.facts.get(f"node.labels.{LABEL_POOL}") != pool)
    return {need.service for node in others for need in state.movable.get(node, ())}
