"""Whether the project's quotas allow the machines that a cluster lacks.

`doctor` and `up` call `check_quota`. A metric is Google's name of a quota, such as CPUS or SSD_TOTAL_GB. For each pool
with missing machines, a `_Demand` has what they use of each metric. If a new cluster does not fit, the advice names a
smaller size that does.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from bootstrap.clouds.gcp.api import Gcp
from bootstrap.clouds.gcp.errors import GcpError
from bootstrap.model.cluster import MANAGERS, Cluster, Pool
from bootstrap.model.finding import Finding, fail, ok
from bootstrap.providers.fleet import missing_machines
from bootstrap.providers.gcp.machines.offers import DISK_TYPE, disk_of, machine_type, zones_of

SHARED_QUOTA_SERIES = frozenset({"e2", "n1", "custom", "f1", "g1"})  # series of machine types that share the quota CPUS
SPOT_QUOTA = "PREEMPTIBLE_CPUS"  # quota for the vCPUs of spot machines; 0 until you request one
GLOBAL_QUOTA = "CPUS_ALL_REGIONS"  # the only one that machines use outside of their region
_UNITS = {"INSTANCES": "instances", "IN_USE_ADDRESSES": "public addresses"}
_TRIAL_HINT = "`bootstrap init --provider gcp --trial trial.yml` writes a cluster for a new project"
Quota = Mapping[str, Any]  # Google's `metric`, `limit` and `usage`


@dataclass(frozen=True)
class _Demand:
    """What the `count` missing machines of a pool need.

    `each` is the amount that one machine uses, and `data` the amount for all new data disks. Both are keyed by metric.
    """

    pool: Pool
    count: int
    each: Mapping[str, int]
    data: Mapping[str, int]

    def amount(self, metric: str) -> int:
        return self.count * self.each.get(metric, 0) + self.data.get(metric, 0)


def check_quota(
    cluster: Cluster, gcp: Gcp, present: Mapping[str, int], disks: Collection[str], skipped: Collection[str]
) -> Iterator[Finding]:
    """Yield a finding for each known quota that the missing machines use.

    `present` has the number of machines by pool, `disks` the names of the existing data disks. `skipped` has the
    metrics that the network uses too, and whose check includes the machines.
    """
    missing = missing_machines(cluster, present)
    if not missing:
        return
    quotas = _read_quotas(gcp, f"regions/{gcp.region}")
    quotas += [quota for quota in _read_quotas(gcp, f"projects/{gcp.project}") if quota["metric"] == GLOBAL_QUOTA]
    has_spot_quota = any(quota["metric"] == SPOT_QUOTA and quota["limit"] for quota in quotas)
    quotas = [quota for quota in quotas if quota["limit"] >= 0]  # a negative limit means none
    quotas = [quota for quota in quotas if quota["metric"] not in skipped]
    demands = []
    for pool, count in missing:
        each = _needs(gcp, cluster, pool, separate=has_spot_quota and bool(pool.spot))
        demands.append(_Demand(pool, count, each, _data(pool, disks)))
    for quota in quotas:
        if not any(demand.amount(quota["metric"]) for demand in demands):
            continue
        what = _describe(quota, demands, gcp.project if quota["metric"] == GLOBAL_QUOTA else gcp.region)
        if _fits(demands, [quota]):
            yield ok("quota", what)
        else:
            yield fail("quota", what, _advise(quota["metric"], () if present else demands, quotas))


def _read_quotas(gcp: Gcp, path: str) -> list[Quota]:
    """Return the quotas of a region or project; none if the user may not read them."""
    try:
        return list(gcp.get(path).get("quotas") or ())
    except GcpError as error:
        if error.code != "gcp_denied":
            raise
        return []


def _needs(gcp: Gcp, cluster: Cluster, pool: Pool, *, separate: bool) -> dict[str, int]:
    """Return what one machine of the pool uses of each quota.

    `separate` is true for spot machines if they have a quota of their own: then their vCPUs count for no other one.
    """
    cpus = _count_cpus(machine_type(gcp, pool.machines[0], zones_of(gcp, cluster, pool)[0]))
    size, kind = disk_of(pool)
    metrics = (SPOT_QUOTA,) if separate else (quota_of(pool.machines[0]), GLOBAL_QUOTA)
    needs = dict.fromkeys(metrics, cpus)
    return {**needs, _disk_quota(kind): size, "INSTANCES": 1, "IN_USE_ADDRESSES": 1 if pool.public else 0}


def _count_cpus(kind: Mapping[str, object]) -> int:
    """Return the vCPUs of a machine type that count for quotas. A type with GPUs needs only a quota for these.

    Users measure 1 for a type that gets a part of a vCPU, although it shows 2. No such figure is known for e2-medium.
    """
    if kind.get("accelerators"):
        return 0
    if kind.get("isSharedCpu") and kind["name"] != "e2-medium":
        return 1
    return int(str(kind["guestCpus"]))


def _data(pool: Pool, existing: Collection[str]) -> dict[str, int]:
    """Return the size of the pool's data disks that do not exist yet, by quota."""
    if not pool.data:
        return {}
    new = set(pool.disks).difference(existing)
    return {_disk_quota(pool.data.type or DISK_TYPE): len(new) * pool.data.size}


def quota_of(machine: str) -> str:
    """Return the quota that the vCPUs of a machine type count for. Newer series have their own."""
    series = machine.partition("-")[0]
    return "CPUS" if series in SHARED_QUOTA_SERIES else f"{series.upper()}_CPUS"


def _disk_quota(kind: str) -> str:
    return {"pd-standard": "DISKS_TOTAL_GB", "hyperdisk-balanced": "HDB_TOTAL_GB"}.get(kind, "SSD_TOTAL_GB")


def _fits(demands: Sequence[_Demand], quotas: Sequence[Quota]) -> bool:
    """Return whether all these quotas have enough left for the sum of the demands."""
    for quota in quotas:
        amount = sum(demand.amount(quota["metric"]) for demand in demands)
        if amount and quota["usage"] + amount > quota["limit"]:
            return False
    return True


def _describe(quota: Quota, demands: Sequence[_Demand], where: str) -> str:
    metric = quota["metric"]
    limit = int(quota["limit"])
    used = int(quota["usage"])
    needs = {demand.pool.name: demand.amount(metric) for demand in demands if demand.amount(metric)}
    unit = _UNITS.get(metric, "GB of disks" if metric.endswith("_GB") else "vCPUs")
    details = ", ".join(f"{name} {number}" for name, number in needs.items())
    needed = f"the missing machines need {sum(needs.values())} {unit} ({details})"
    return f"{needed}; the quota {metric} in {where} is {limit}, of which {used} are in use"


def _advise(metric: str, demands: Sequence[_Demand], quotas: Sequence[Quota]) -> str:
    """Return the fix for a quota that is too low.

    `demands` is empty for an existing cluster, which gets only general advice. For a new cluster, the fix names a
    smaller size if one fits.
    """
    request = f"request a higher quota for {metric} in the Google Cloud console"
    reduce = f"use fewer or smaller {'disks' if metric.endswith('_GB') else 'machines'}"
    if not demands:
        return f"{request}, or {reduce}"
    fix = f"{_find_smaller_size(demands, quotas) or reduce}, or {request} (not possible during the free trial)"
    one_manager = [replace(demand, count=1) for demand in demands if demand.pool.name == MANAGERS]
    return f"{fix}; {_TRIAL_HINT}" if _fits(one_manager, quotas) else fix


def _find_smaller_size(demands: Sequence[_Demand], quotas: Sequence[Quota]) -> str:
    """Return advice such as "write `count: 2` for 'web'" with which all quotas suffice, or "" if there is none.

    The smallest reduction of one pool is chosen. The managers are reduced only if no worker pool can be.
    """
    options = []  # (is for managers, machines fewer, advice), so that the smallest is the best
    for demand in demands:
        if demand.data:
            continue
        is_managers = demand.pool.name == MANAGERS
        step = 2 if is_managers else 1  # their number stays odd
        for count in range(1, demand.count, step):
            reduced = [replace(other, count=count) if other is demand else other for other in demands]
            if _fits(reduced, quotas):
                options.append((is_managers, demand.count - count, _describe_size(demand.pool, count)))
    if not options:
        return ""
    _, _, advice = min(options)
    return advice


def _describe_size(pool: Pool, count: int) -> str:
    """Return the advice with which the pool starts with `count` machines."""
    size = pool.size
    keys = []
    if size.fixed:
        keys.append("count")
    else:
        if size.minimum > count:
            keys.append("min")
        if size.desired > size.minimum:
            keys.append("desired")
    settings = " and ".join(f"`{key}: {count}`" for key in keys)
    return f"write {settings} for '{pool.name}'"
