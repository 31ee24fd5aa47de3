"""Build the summary that `up` and `down` show above their changes. On a cloud, a plan lists only groups, so the summary
adds the machines that will be deleted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from bootstrap.core.plan.listing import Listed
from bootstrap.core.reads import locate
from bootstrap.model.cluster import MANAGERS, Cluster, Pool, spread
from bootstrap.model.summary import PoolSummary, Summary
from bootstrap.providers.base import ChoosesZones, Instance, Provider
from bootstrap.providers.costs import HasCost


def summarize_up(cluster: Cluster, provider: Provider, listed: Listed, *, has_changes: bool) -> Summary:
    """Return the summary for `up`: the inventory's pools, the estimated cost, and how many workers are deleted.

    If the plan `has_changes`, and they change the cost, the summary also has the present cost.
    """
    # `placed` returns the cluster with its zones, which the provider chooses if the inventory names none.
    zones = provider.placed().zones if isinstance(provider, ChoosesZones) else cluster.zones
    pools = tuple(_summarize_pool(pool, zones) for pool in cluster.groups)
    summary = Summary(cluster.provider, locate(provider), pools, surplus=_count_surplus(cluster, listed.instances))
    if not isinstance(provider, HasCost):
        return summary
    cost = provider.estimate_cost(listed.desired)
    former = provider.estimate_present_cost(listed.existing) if has_changes else cost
    differs = former.items and former.amounts != cost.amounts
    return replace(summary, cost=cost, former_cost=former if differs else None)


def _count_surplus(cluster: Cluster, machines: Sequence[Instance]) -> dict[str, tuple[int, int]]:
    """Return {pool: (machines too many, machines running)} for worker pools above the inventory's maximum."""
    running = Counter(machine.pool for machine in machines if machine.state == "running" and machine.pool != MANAGERS)
    surplus = {}
    for name, count in sorted(running.items()):
        pool = cluster.pool(name)
        allowed = pool.size.maximum if pool else 0
        if count > allowed:
            surplus[name] = (count - allowed, count)
    return surplus


def summarize_down(cluster: Cluster, provider: Provider) -> Summary:
    """Return the summary for `down`. Its `doomed` has the hostnames of the machines that are not stopped, by pool.

    `doomed` is only filled on a cloud, because the plans of other providers already list each host.
    """
    location = locate(provider)  # the cloud's account and region; None for other providers
    running: dict[str, list[str]] = {}
    if location is not None:
        for machine in provider.instances():
            if machine.state != "stopped":
                running.setdefault(machine.pool, []).append(machine.hostname)
    return Summary(cluster.provider, location, doomed=running)


def _summarize_pool(pool: Pool, zones: Sequence[str]) -> PoolSummary:
    by_zone = _count_managers(pool, zones) if pool.name == MANAGERS else {}
    spot = pool.spot["percent"] if pool.spot else 0
    return PoolSummary(pool.name, pool.size.minimum, pool.size.maximum, pool.machines, pool.image, spot, by_zone)


def _count_managers(managers: Pool, zones: Sequence[str]) -> dict[str, int]:
    """Return the number of managers in each zone that has some."""
    if not managers.hosts:
        return {zone: count for zone, count in spread(managers.size.desired, zones).items() if count}
    counts: dict[str, int] = {}
    for host in managers.hosts:
        if host.zone:
            counts[host.zone] = counts.get(host.zone, 0) + 1
    return counts
