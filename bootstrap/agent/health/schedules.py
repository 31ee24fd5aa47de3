"""What the `schedule` of a pool means for health: services that it has stopped are no problem."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator, Sequence

from bootstrap.agent.health import Facts, Note, once, shorten_list
from bootstrap.agent.health.node_values import describe_new, may_meet
from bootstrap.agent.health.observed import SwarmView
from bootstrap.agent.protocol.control import NO_CONTROL, Schedule
from bootstrap.agent.protocol.report import Unplaced
from bootstrap.agent.protocol.schedule import (
    Limits,
    find_limits,
    find_next_change,
    list_changes,
    list_unknown_zones,
)

_REMOVAL_TIME = 300.0  # seconds in which the leader removes the machines above a pool's maximum


def _now(facts: Facts) -> float:
    return facts.view.now if isinstance(facts.view, SwarmView) else time.time()


@once
def list_schedules(facts: Facts) -> dict[str, Schedule]:
    """Return the schedules of the last `up`, by pool."""
    pools = (facts.control or NO_CONTROL)["pools"]
    return {name: pool["schedule"] for name, pool in pools.items() if "schedule" in pool}


@once
def is_held_down(facts: Facts, pool: str) -> bool:
    """Return whether the pool has all the machines that its schedule gives it now, and these are fewer than usual."""
    schedule = list_schedules(facts).get(pool)
    if not schedule:
        return False
    limits = find_limits(schedule, _now(facts))
    size = facts.sizes.get(pool, 0)
    is_capped = limits.maximum < schedule["max"] and size >= limits.maximum
    return is_capped or (size == 0 and _is_off(facts, pool, limits))


def _is_off(facts: Facts, pool: str, limits: Limits) -> bool:
    """Return whether these limits empty a pool that has machines at other times, since no task makes it grow."""
    schedule = list_schedules(facts)[pool]
    is_ever_on = schedule["min"] > 0 or any(window["min"] for window in schedule["windows"])
    return is_ever_on and limits.minimum == 0 and "scale" not in (facts.control or NO_CONTROL)["pools"][pool]


def _list_suitable(facts: Facts, rules: Sequence[str]) -> list[str]:
    """Return the pools with a schedule whose new machines may meet these constraints."""
    scheduled = (pool for pool in facts.outline.pools if pool.name in list_schedules(facts))
    active = (pool for pool in scheduled if pool.availability == "active")
    return [pool.name for pool in active if may_meet(rules, describe_new(facts, pool, disk=""))]


def find_stopping_pool(facts: Facts, unplaced: Unplaced | None) -> str | None:
    """Return the pool whose schedule keeps these tasks from running, or None."""
    if not unplaced or unplaced["is_global"]:
        return None
    return next((pool for pool in _list_suitable(facts, unplaced["constraints"]) if is_held_down(facts, pool)), None)


@once
def list_stopped(facts: Facts) -> dict[str, str]:
    """Return the services of the inventory whose tasks wait because of a schedule, each with that pool."""
    stopped = {}
    for stack in facts.stacks:
        for late in stack["waiting"]:
            pool = find_stopping_pool(facts, late["unplaced"])
            if pool and not late["paused"]:
                stopped[late["name"]] = pool
    return stopped


@once
def _time_since_raise(facts: Facts, pool: str) -> float:
    """Return the seconds since the schedule has last raised a lowered maximum, or started the pool; infinite if it has not."""
    schedule = list_schedules(facts)[pool]
    now = _now(facts)
    ages = []
    for change in list_changes(schedule, now):
        is_raised = change.before.maximum < min(change.after.maximum, schedule["max"])
        is_started = _is_off(facts, pool, change.before) and change.after.minimum > 0
        if change.at <= now and (is_raised or is_started):
            ages.append(now - change.at)
    return min(ages, default=math.inf)


def without_stop(facts: Facts, seconds: float, rules: Sequence[str] = ()) -> float:
    """Return how many of the `seconds` that tasks have waited have passed since a schedule has let them run again."""
    return min([seconds, *(_time_since_raise(facts, pool) for pool in _list_suitable(facts, rules))])


def describe_stop(facts: Facts, pool: str, services: str) -> Note:
    """Return the note that the tasks of these services wait for the pool's schedule."""
    message = f"the schedule of pool {pool} has stopped tasks of {services}"
    return Note("schedule_stopped", None, message, f"to run them earlier, change its `schedule`, then run `{facts.up}`")


def note_schedules(facts: Facts) -> Iterator[Note]:
    """Yield each schedule's next change, the services that it has stopped, and what keeps it from being applied."""
    events = f"`{facts.command('events')}` lists all changes"
    for pool, schedule in list_schedules(facts).items():
        if unknown := list_unknown_zones(schedule):
            message = f"the schedule of pool {pool} has no effect: the time zone {unknown[0]} is unknown"
            yield Note("scaling_failed", None, message, advise_zone(facts.up), subject=f"schedule {pool}")
            continue
        limits = find_limits(schedule, _now(facts))
        change = find_next_change(schedule, _now(facts))
        if change:
            message = f"the schedule of pool {pool} allows {limits} now, and {change.after} from {change.time}"
            yield Note("schedule", None, message, events)
        if stopped := [name for name, cause in list_stopped(facts).items() if cause == pool]:
            yield describe_stop(facts, pool, shorten_list(stopped))
        yield from _note_surplus(facts, pool, limits)


def advise_zone(up: str) -> str:
    """Return the cure for a zone that a manager does not know. `up` is that command."""
    return f"use the zone's present name, such as Asia/Kolkata for Asia/Calcutta, or UTC; then run `{up}`"


def _note_surplus(facts: Facts, pool: str, limits: Limits) -> Iterator[Note]:
    size = facts.sizes.get(pool, 0)
    earlier = find_limits(list_schedules(facts)[pool], _now(facts) - _REMOVAL_TIME)
    is_shrinking = any(machine.pool == pool and machine.state == "terminating" for machine in facts.instances)
    if size > max(limits.maximum, earlier.maximum) and not is_shrinking:
        staying = "a node stays if it has data, runs a job, is down, or if you have drained or promoted it"
        message = f"pool {pool} has the size {size}, although its schedule allows {limits}: {staying}"
        yield Note("schedule_exceeded", None, message, f"`{facts.command('status', '--services')}` shows what runs")
