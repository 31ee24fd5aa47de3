"""One table of list prices for each cloud. The inventory's `prices` override its rows, with the same names and units."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple

HOURS_PER_MONTH = 730  # as the clouds' own calculators count
# Every ten seconds, a manager writes its health report to the bucket, and lists those of all managers.
THOUSAND_REQUESTS_PER_MANAGER = 2 * 360 * HOURS_PER_MONTH / 1000  # in a month


class Part(NamedTuple):
    """Something besides a machine that a cloud bills. `label` names it in a plan."""

    label: str
    price: float
    is_hourly: bool  # otherwise the price is for a month


@dataclass(frozen=True)
class PriceList:
    """The prices of one region. `table` is the generated file with the machine types, which is read on first use."""

    region: str
    currency: str
    table: Path
    parts: Mapping[str, Part]

    @property
    def machines(self) -> Mapping[str, float]:
        """The price of each machine type for an hour, on demand."""
        prices: Mapping[str, float] = self._content["machines"]
        return prices

    @property
    def date(self) -> str:
        """The day on which the table's source got its prices from the cloud."""
        return str(self._content["date"])

    @cached_property
    def _content(self) -> Any:
        return json.loads(self.table.read_bytes())
