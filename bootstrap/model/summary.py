"""What a person needs to know before a plan is applied: where it acts, which machines it has, and what they cost."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple


@dataclass(frozen=True)
class Location:
    """Where a cluster on a cloud is. `account` is the ID of an account or a project, and `kind` says which."""

    kind: str
    account: str
    region: str

    def __str__(self) -> str:
        return f"{self.kind} {self.account}, region {self.region}"


class Span(NamedTuple):
    """An amount with all pools at their `min`, and at their `max`."""

    least: float
    most: float

    def plus(self, other: Span) -> Span:
        return Span(self.least + other.least, self.most + other.most)

    def times(self, factor: float) -> Span:
        return Span(self.least * factor, self.most * factor)


NOTHING = Span(0, 0)


@dataclass(frozen=True)
class CostItem:
    """One line of an estimate: `count` times the machines of `pool`, or a part such as NAT gateways.

    `names` are its keys in the inventory's `prices`. If some of them are `unpriced`, `monthly` is None.
    """

    names: tuple[str, ...]
    label: str
    count: Span
    pool: str | None = None
    monthly: Span | None = None
    currency: str | None = None
    unpriced: tuple[str, ...] = ()
    is_list_price: bool = False


@dataclass(frozen=True)
class Cost:
    """The estimate for a month. The list prices in it are those of `region` at `date`."""

    items: tuple[CostItem, ...]
    region: str
    date: str

    @property
    def totals(self) -> dict[str, Span]:
        """The sum of the items that have a price, for each currency."""
        totals: dict[str, Span] = {}
        for item in self.items:
            if item.monthly is not None and item.currency is not None:
                totals[item.currency] = totals.get(item.currency, NOTHING).plus(item.monthly)
        return totals

    @property
    def unpriced(self) -> list[str]:
        """The machine types and parts that the totals lack."""
        names: set[str] = set()
        for item in self.items:
            names.update(item.unpriced)
        return sorted(names)

    @property
    def amounts(self) -> tuple[object, ...]:
        """What is compared to tell whether two estimates differ: the totals in cents, and the items without a price."""
        cents = {unit: (round(total.least, 2), round(total.most, 2)) for unit, total in self.totals.items()}
        return cents, {(item.pool, item.names, item.count) for item in self.items if item.unpriced}


@dataclass(frozen=True)
class PoolSummary:
    """The managers or a pool of workers. `machines` are its machine types."""

    name: str
    minimum: int
    maximum: int
    machines: tuple[str, ...]
    image: str | None
    spot_percent: int = 0
    zones: Mapping[str, int] = field(default_factory=dict)  # only of the managers: their number in each zone


@dataclass(frozen=True)
class Summary:
    """The beginning of a plan. Only clusters on a cloud have a `location` and a `cost`."""

    provider: str
    location: Location | None = None
    pools: tuple[PoolSummary, ...] = ()
    cost: Cost | None = None
    former_cost: Cost | None = None  # of what exists, if the plan changes the cost of a cluster that has some
    doomed: Mapping[str, list[str]] = field(default_factory=dict)  # for `down`: the running machines by pool
    # For `up`, by pool: how many machines its group deletes, of how many that run. The plan has only the group.
    surplus: Mapping[str, tuple[int, int]] = field(default_factory=dict)
