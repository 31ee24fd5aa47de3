"""The order in which `roll` renews machines: one first, then the managers one at a time, then the
workers in batches.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from bootstrap.core.operations.remove import Member


@dataclass(frozen=True)
class OutdatedMember(Member):
    """A machine that differs from new ones of its pool. `why` is the difference.

    `begun`: an interrupted run has taken it out of service for its upgrade.
    """

    why: str = ""
    begun: bool = False

    @property
    def pool(self) -> str:
        return self.instance.pool if self.instance else ""

    @property
    def leads(self) -> bool:
        return bool(self.node and self.node["leader"])

    def __str__(self) -> str:
        return f"{self.name} (leader)" if self.leads else self.name


Step = list[OutdatedMember]  # the machines that are renewed at the same time


def next_step(left: Sequence[OutdatedMember], batches: Mapping[str, int], *, first: bool) -> Step:
    """Return the machines to renew next. `batches` has the number of workers to renew at the same time, by pool.

    Machines that do not work come before all others, because renewing them interrupts nothing. The `first` step of a
    run renews a single machine, a worker if there is one: if this fails, all others stay as they are.
    """
    managers = sorted((member for member in left if member.manager), key=lambda member: (member.leads, member.name))
    workers = [member for member in left if not member.manager]
    if broken := [member for member in (*managers, *workers) if member.begun or not member.works]:
        return broken[:1]
    if first and workers:
        return workers[:1]
    if managers:
        return managers[:1]
    return [member for member in workers if member.pool == workers[0].pool][: batches[workers[0].pool]]


def all_steps(left: Sequence[OutdatedMember], batches: Mapping[str, int]) -> list[Step]:
    """Return all steps in their order, as long as the leader stays the same."""
    steps: list[Step] = []
    while left:
        steps.append(next_step(left, batches, first=not steps))
        left = [member for member in left if member not in steps[-1]]
    return steps
