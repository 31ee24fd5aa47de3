"""The cost of what an unfinished `down` has left on a cloud."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Protocol, runtime_checkable

from bootstrap.model.cluster import Cluster, Pool, Size
from bootstrap.model.resource import Resource
from bootstrap.model.summary import Cost, CostItem, Span
from bootstrap.providers.base import Instance


@runtime_checkable
class PricesRemains(Protocol):
    """A provider whose cloud bills what `down` could not delete."""

    def estimate_remains(self, left: Sequence[Resource], *, with_machines: bool = True) -> Cost:
        """Return the cost of these resources, and of the machines that still run. Only the latter need the cloud."""


def estimate_with_machines(cluster: Cluster, machines: Iterable[Instance], estimate: Callable[[Cluster], Cost]) -> Cost:
    """Return what `estimate` gives for a copy of the cluster whose pools have only these machines, and no data disks.

    The machines of a pool that has left the inventory have no price.
    """
    counts = Counter(machine.pool for machine in machines if machine.state != "stopped")

    def resize(pool: Pool) -> Pool:
        count = counts.pop(pool.name, 0)
        return replace(pool, size=Size(count, count, count), warm=0, data=None)

    cost = estimate(replace(cluster, managers=resize(cluster.managers), pools=tuple(map(resize, cluster.pools))))
    items = list(cost.items)
    for pool, count in counts.items():
        names = (f"the machines of {pool}",)
        items.append(CostItem(names, "machine", Span(count, count), pool, unpriced=names))
    return replace(cost, items=tuple(items))
