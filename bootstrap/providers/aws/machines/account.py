"""Whether the account may start the cluster's missing machines: its vCPU quota, and the types of the Free plan.

`doctor` and `up` call `check_limits`. Only on-demand machines of the standard families count for this quota, but those
of the whole account in the region, not just the cluster's. `cluster.groups` has the pools including the managers, and
`pool.machines` a pool's machine types, the preferred one first.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from math import ceil
from typing import Any

from bootstrap.clouds import ONLY_IF_NEW
from bootstrap.clouds.aws import Aws, AwsError
from bootstrap.model.cluster import Cluster, Pool
from bootstrap.model.finding import Finding, fail, ok, warn
from bootstrap.providers.aws.context import CLUSTER, POOL, tags_of
from bootstrap.providers.fleet import missing_machines

VCPU_QUOTA_CODE = "L-1216C47A"  # "Running On-Demand Standard instances", in vCPUs: 5 in a new account, in some only 1
TRIAL_VCPUS = 2  # of the manager in the inventory of `init --trial`, and so of the smallest cluster
FREE_PLAN_MAX_QUOTA = 16  # vCPUs: with a quota up to this, the account may be on the Free plan
BATCH_SIZE = 100  # machine types per call
_STANDARD = re.compile(r"(?!dl|hpc|inf|mac|trn)[acdhimrtz]")  # the families in this quota
_TRIAL_HINT = "; `bootstrap init --provider aws --trial trial.yml` writes an inventory that fits a new account"
Types = Mapping[str, Mapping[str, Any]]  # EC2's descriptions by machine type
Missing = Sequence[tuple[Pool, int]]  # pools with the number of their missing machines


def check_limits(cluster: Cluster, aws: Aws) -> Iterator[Finding]:
    """Yield the findings `quota` and `free-plan`. There are none if no machine is missing. Raises AwsError."""
    states = {"Name": "instance-state-name", "Values": ["pending", "running"]}
    reservations = aws.list_all("ec2", "describe_instances", "Reservations", Filters=[states])
    running = [raw for reservation in reservations for raw in reservation["Instances"]]
    present: Counter[str] = Counter()  # the cluster's machines by pool
    for raw in running:
        tags = tags_of(raw)
        if tags.get(CLUSTER) == cluster.name:
            present[str(tags.get(POOL))] += 1
    missing = missing_machines(cluster, present)
    if not missing:
        return
    on_demand = [str(raw["InstanceType"]) for raw in running if raw.get("InstanceLifecycle") != "spot"]
    wanted_types = {machine for pool in cluster.groups for machine in pool.machines}
    types = _describe_types(aws, wanted_types.union(on_demand))
    quota = _find_quota(aws)
    used = sum(_vcpus(types, machine) for machine in on_demand)
    # A new cluster gets the hint to try the smallest inventory, unless even that exceeds the quota.
    fits_nothing = not present and quota is not None and quota - used < TRIAL_VCPUS
    trial = "" if present or fits_nothing else _TRIAL_HINT
    if quota is not None:
        # The quota to request is what is in use, spare room, and what `_check_quota` finds missing.
        request = partial(_request_quota, aws.region, used + _count_spare(cluster, types, present))
        yield _check_quota(missing, types, quota, used, request=request, trial=None if fits_nothing else trial)
    pools = [pool for pool, _ in missing] if present else cluster.groups
    excluded = {}  # by pool, its machine types that the Free plan lacks
    for pool in pools:
        excluded[pool.name] = [kind for kind in pool.machines if not types[kind].get("FreeTierEligible")]
    if any(excluded.values()):
        yield from _check_plan(missing, excluded, _find_plan(aws), quota, trial)


def _check_quota(
    missing: Missing, types: Types, quota: int, used: int, *, request: Callable[[int], str], trial: str | None
) -> Finding:
    """Return whether the missing machines fit into `quota` vCPUs, of which `used` are in use.

    It fails only if the smallest type of each pool does not fit either, since a group can choose that one.
    `request` returns the advice for the missing vCPUs. `trial` is a hint to append to the advice, or None if even the
    smallest cluster does not fit.
    """
    needs = {}  # vCPUs by pool, with its first machine type
    least = 0  # vCPUs of all pools, with their smallest types
    for pool, count in missing:
        on_demand = _on_demand(pool, count)
        needs[pool.name] = _vcpus(types, pool.machines[0]) * on_demand
        least += min(_vcpus(types, machine) for machine in pool.machines) * on_demand
    total = sum(needs.values())
    free = max(0, quota - used)
    details = ", ".join(f"{name} {number}" for name, number in needs.items())
    what = f"the missing machines need {total} vCPUs ({details}); the account may run {quota}, and runs {used}"
    if total <= free:
        return ok("quota", what)
    if least <= free:
        return warn("quota", what, f"list smaller types first, or {request(total)}{trial or ''}")
    if trial is None:
        fix = f"{request(total)}; if AWS declines, ask AWS Support, or, {ONLY_IF_NEW}, try another region"
    else:
        fix = f"remove machines with {least - free} vCPUs from the inventory, or {request(total)}{trial}"
    return fail("quota", what, fix)


def _count_spare(cluster: Cluster, types: Types, present: Mapping[str, int]) -> int:
    """Return the vCPUs for the first machine of each pool that starts empty, and for the machine that `roll` adds."""
    sizes = {pool.name: _vcpus(types, pool.machines[0]) * _on_demand(pool, 1) for pool in cluster.groups}
    spare = max(sizes.values())
    for pool in cluster.pools:
        if pool.size.maximum and not pool.size.desired and not present.get(pool.name):
            spare += sizes[pool.name]
    return spare


def _request_quota(region: str, others: int, missing: int) -> str:
    """Return the advice to request a quota of `others` + `missing` vCPUs."""
    command = (
        f"aws service-quotas request-service-quota-increase --region {region} --service-code ec2 "
        f"--quota-code {VCPU_QUOTA_CODE} --desired-value {others + missing}"
    )
    return f"request more, with room for `roll`: `{command}`"


def _check_plan(
    missing: Missing, excluded: Mapping[str, Sequence[str]], plan: str | None, quota: int | None, trial: str
) -> Iterator[Finding]:
    """Yield a finding if the account is, or may be, on the Free plan.

    `excluded` has each pool's types that the Free plan lacks. It fails if a missing machine has no other type.
    """
    named = " or ".join(f"{', '.join(kinds)} for '{pool}'" for pool, kinds in excluded.items() if kinds)
    fix = f"choose t3.small or m7i-flex.large, or upgrade to the Paid plan{trial}"
    if plan == "FREE":
        report = fail if any(len(excluded[pool.name]) == len(pool.machines) for pool, _ in missing) else warn
        yield report("free-plan", f"the account is on AWS's Free plan, which cannot start {named}", fix)
    elif plan is None and quota is not None and quota <= FREE_PLAN_MAX_QUOTA:
        what = f"an account on AWS's Free plan cannot start {named}"
        yield warn("free-plan", what, f"if your account has this plan, {fix}")


def _find_quota(aws: Aws) -> int | None:
    """Return the quota in vCPUs. None without permission, or if the region has no Service Quotas."""
    try:
        answer = aws.call("service-quotas", "get_service_quota", ServiceCode="ec2", QuotaCode=VCPU_QUOTA_CODE)
    except AwsError:
        return None
    return int(answer["Quota"]["Value"])


def _find_plan(aws: Aws) -> str | None:
    """Return FREE or PAID.

    None without permission, or if AWS has no active plan for the account, as in an organization.
    """
    try:
        state = aws.call("freetier", "get_account_plan_state")
    except AwsError:
        return None
    plan = state.get("accountPlanType")
    return plan if plan == "PAID" or state.get("accountPlanStatus") == "ACTIVE" else None


def _describe_types(aws: Aws, machines: set[str]) -> Types:
    names = sorted(machines)
    described = []
    for start in range(0, len(names), BATCH_SIZE):
        params = {"InstanceTypes": names[start : start + BATCH_SIZE]}
        described += aws.list_all("ec2", "describe_instance_types", "InstanceTypes", **params)
    return {str(raw["InstanceType"]): raw for raw in described}


def _vcpus(types: Types, machine: str) -> int:
    """Return the vCPUs that count for this quota. Other machine families have their own quotas."""
    return int(types[machine]["VCpuInfo"]["DefaultVCpus"]) if _STANDARD.match(machine) else 0


def _on_demand(pool: Pool, count: int) -> int:
    """Return how many of `count` machines are on-demand instances: the base, and a share of the rest."""
    if not pool.spot:
        return count
    base = min(count, pool.spot.get("on_demand_base", 0))
    return base + ceil((count - base) * (100 - pool.spot.get("percent", 0)) / 100)
