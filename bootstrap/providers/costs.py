"""Estimate the monthly cost of a cluster on a cloud, from its list prices and the inventory's `prices`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol, runtime_checkable

from bootstrap.inventory.prices import HOURS_PER_MONTH, PriceList
from bootstrap.model.cluster import Cluster, Pool
from bootstrap.model.resource import Resource
from bootstrap.model.summary import NOTHING, Cost, CostItem, Span
from bootstrap.providers.fleet import reserve_of


@runtime_checkable
class HasCost(Protocol):
    """A provider whose cloud bills what it creates."""

    def estimate_cost(self, wanted: Sequence[Resource]) -> Cost:
        """Return the cost of the cluster with the resources that `desired` has returned. The cloud is not contacted."""

    def estimate_present_cost(self, existing: Sequence[Resource]) -> Cost:
        """Return the cost of the resources that `existing` has returned, with the same prices."""


class Price(NamedTuple):
    """What one machine or part costs in a month."""

    monthly: float
    currency: str
    is_list_price: bool


@dataclass
class Estimate:
    """Counts the parts of a cluster, and prices them. `own` are the inventory's `prices`, in its `currency`.

    A part is anything that is billed besides machines, such as a NAT gateway or a GiB of a disk type. A provider counts
    its parts, and then calls `finish`.
    """

    cluster: Cluster
    listed: PriceList
    own: Mapping[str, float]
    currency: str
    _counts: dict[str, Span] = field(default_factory=dict)

    def count(self, part: str, least: float, most: float | None = None) -> None:
        """Add this many of a part. Without `most`, their number does not depend on the sizes of the pools."""
        added = Span(least, least if most is None else most)
        self._counts[part] = self._counts.get(part, NOTHING).plus(added)

    def count_requests(self) -> None:
        """Add the requests to the cluster's bucket, most of which are the managers' health reports."""
        self.count("bucket-requests", self.cluster.managers.size.minimum, self.cluster.managers.size.maximum)

    def count_disks(self, boot_disk: Callable[[Pool], tuple[int, str]], data_type: str) -> None:
        """Add the GiB of all disks. `boot_disk` returns a size and a type, and `data_type` is the default for data."""
        for pool in self.cluster.groups:
            size, kind = boot_disk(pool)
            stopped = reserve_of(pool)  # stopped spare machines have boot disks too
            self.count(kind, size * (pool.least_with_spare + stopped), size * (pool.size.maximum + stopped))
            if pool.data:
                self.count(pool.data.type or data_type, pool.data.size * len(pool.disks))

    def finish(self) -> Cost:
        """Return the cost of the pools' machines and of all parts that were counted."""
        items = [self._price_machines(pool) for pool in self.cluster.groups if pool.size.maximum]
        for part, count in self._counts.items():
            if count.most:
                items.append(self._price_part(part, count))
        return Cost(tuple(items), self.listed.region, self.listed.date)

    def _price_machines(self, pool: Pool) -> CostItem:
        """Price a pool, from `min` and `spare` of the cheapest type to `max` of the dearest. Spot counts as on demand."""
        count = Span(pool.least_with_spare, pool.size.maximum)
        label = " or ".join(pool.machines)
        prices: dict[str, Price] = {}
        for machine in pool.machines:
            if price := self._find_price(machine):
                prices[machine] = price
        if len({price.currency for price in prices.values()}) > 1:  # they cannot be compared
            prices = {machine: price for machine, price in prices.items() if not price.is_list_price}
        unpriced = tuple(machine for machine in pool.machines if machine not in prices)
        if unpriced:
            return CostItem(pool.machines, label, count, pool.name, unpriced=unpriced)
        cheapest = min(prices.values())
        dearest = max(prices.values())
        monthly = Span(count.least * cheapest.monthly, count.most * dearest.monthly)
        is_listed = any(price.is_list_price for price in prices.values())
        return CostItem(pool.machines, label, count, pool.name, monthly, cheapest.currency, is_list_price=is_listed)

    def _price_part(self, name: str, count: Span) -> CostItem:
        price = self._find_price(name)
        if price is None:  # only the type of a disk can be missing from the table
            return CostItem((name,), f"GiB of {name}", count, unpriced=(name,))
        label = self.listed.parts[name].label
        monthly = count.times(price.monthly)
        return CostItem((name,), label, count, None, monthly, price.currency, is_list_price=price.is_list_price)

    def _find_price(self, name: str) -> Price | None:
        """Return the monthly price of a part or machine type: the inventory's, else the list price, else None."""
        part = self.listed.parts.get(name)
        factor = HOURS_PER_MONTH if part is None or part.is_hourly else 1
        if name in self.own:
            return Price(self.own[name] * factor, self.currency, is_list_price=False)
        listed = part.price if part else self.listed.machines.get(name)
        if listed is None:
            return None
        return Price(listed * factor, self.listed.currency, is_list_price=True)
