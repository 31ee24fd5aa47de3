"""The steps of a year, in their order. Each quarter ends with a sample of the old machines, and then a roll."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import NamedTuple

QUARTERS = 4


class Step(NamedTuple):
    kind: str
    number: int  # among the steps of its kind, from 1
    quarter: int  # from 1


@dataclass(frozen=True)
class Year:
    """How often each thing happens. `validity` is that of the sites' certificates, in seconds."""

    deploy: int = 300
    rotate: int = 365
    replace: int = 30
    elect: int = 20
    renew: int = 8  # of the nodes' certificates, and at least as many of the sites'
    roll: int = 4
    sample: int = 32
    quarters: int = QUARTERS
    validity: int = 570  # Caddy renews five minutes before the end


FULL = Year()
SHORT = Year(deploy=4, rotate=6, replace=1, elect=1, renew=1, roll=0, sample=2, quarters=2, validity=360)
KINDS = ("deploy", "rotate", "replace", "elect", "renew", "sample", "roll")
# When a step is due within its share of the quarter. Samples and rolls are at its end.
_PHASES = {"deploy": 0.5, "rotate": 0.5, "replace": 0.4, "elect": 0.6, "renew": 0.9, "sample": 1.0, "roll": 1.0}


def list_steps(year: Year) -> list[Step]:
    return [step for quarter in range(1, year.quarters + 1) for step in _list_quarter(year, quarter)]


def _list_quarter(year: Year, quarter: int) -> list[Step]:
    timed = []
    for order, kind in enumerate(KINDS):
        before, last = (getattr(year, kind) * ended // year.quarters for ended in (quarter - 1, quarter))
        count = last - before
        timed += [((n + _PHASES[kind]) / count, order, Step(kind, before + n + 1, quarter)) for n in range(count)]
    return [step for _, _, step in sorted(timed)]


def group_steps(steps: list[Step]) -> list[tuple[Step, list[Step]]]:
    """Each step with the rotations that run beside it. These wait for the next deployment, or the end of the quarter."""
    groups: list[tuple[Step, list[Step]]] = []
    waiting: list[Step] = []
    for step in steps:
        if step.kind == "rotate":
            waiting.append(step)
            continue
        if step.kind == "sample":
            groups += [(rotation, []) for rotation in waiting]
        groups.append((step, waiting if step.kind == "deploy" else []))
        if step.kind in {"deploy", "sample"}:
            waiting = []
    return groups + [(rotation, []) for rotation in waiting]


def find_remaining(year: Year, attempts: list[dict]) -> list[Step]:
    """The steps without a successful attempt."""
    done = {(one["kind"], one["number"]) for one in attempts if not one["error"]}
    return [step for step in list_steps(year) if (step.kind, step.number) not in done]


def count_done(attempts: list[dict]) -> Counter[str]:
    return Counter(kind for kind, _ in {(one["kind"], one["number"]) for one in attempts if not one["error"]})
