"""Whether the project's quotas allow the network and the address that the cluster still lacks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from bootstrap.clouds.gcp.api import Gcp
from bootstrap.clouds.gcp.errors import NO_ADDRESS_HINT, NO_NETWORK_HINT, GcpError
from bootstrap.model.cluster import Cluster
from bootstrap.model.finding import Finding
from bootstrap.providers.base import Instance
from bootstrap.providers.fleet import missing_machines
from bootstrap.providers.gcp.context import GcpContext
from bootstrap.providers.gcp.network.load_balancer import Address, ForwardingRule, existing_balancer, wanted_balancer
from bootstrap.providers.gcp.network.vpc import Network, Router, Subnetwork, existing_network, wanted_network
from bootstrap.providers.quotas import Need

_REQUEST_HINT = "request a higher quota in the Google Cloud console (IAM & Admin, Quotas)"


class _Quota(NamedTuple):
    """A quota of Compute Engine. Each resource of these `kinds` uses one of it."""

    metric: str
    kinds: tuple[str, ...]
    is_regional: bool = False


# The project has quotas for addresses under the same names, but they apply only to global addresses. Google counts the
# load balancer's address once for each forwarding rule, and Cloud NAT's automatic address for both quotas.
_QUOTAS = (
    _Quota("NETWORKS", (Network.kind,)),
    _Quota("SUBNETWORKS", (Subnetwork.kind,)),
    _Quota("ROUTERS", (Router.kind,)),
    _Quota("STATIC_ADDRESSES", (Address.kind, Router.kind), is_regional=True),
    _Quota("IN_USE_ADDRESSES", (ForwardingRule.kind, Router.kind), is_regional=True),
)


def check_network_quotas(
    cluster: Cluster, context: GcpContext, list_instances: Callable[[], Iterable[Instance]]
) -> Iterator[Finding]:
    """Yield a finding for each quota of which the cluster needs more. Raises GcpError."""
    missing = _count_missing(cluster, context)
    for quota in _QUOTAS:
        amount = sum(missing[kind] for kind in quota.kinds)
        if not amount:
            continue
        public = _count_public_machines(cluster, list_instances()) if quota.metric == "IN_USE_ADDRESSES" else 0
        alternative = _advise_addresses(missing, public) if quota.is_regional else NO_NETWORK_HINT
        yield from _check(context.gcp, quota, amount + public, alternative)


def list_checked_metrics(cluster: Cluster, context: GcpContext) -> set[str]:
    """Return the quotas that `check_network_quotas` checks, together with what the missing machines use of them."""
    missing = _count_missing(cluster, context)
    return {quota.metric for quota in _QUOTAS if any(missing[kind] for kind in quota.kinds)}


def _count_missing(cluster: Cluster, context: GcpContext) -> Counter[str]:
    """Count the parts of the network and of the load balancer that do not exist yet, by kind."""
    wanted = [*wanted_network(cluster, context), *wanted_balancer(cluster, context)]
    present = {resource.key for resource in (*existing_network(context), *existing_balancer(cluster, context))}
    return Counter(resource.kind for resource in wanted if resource.key not in present)


def _advise_addresses(missing: Counter[str], public_machines: int) -> str:
    """Return how to need fewer addresses. `missing` has the number of new resources by kind."""
    if public_machines > 1:
        return "remove `public: true`, so that the machines share the one address of Cloud NAT"
    if missing[Address.kind] or missing[ForwardingRule.kind]:
        return NO_ADDRESS_HINT
    return "free one for Cloud NAT (`gcloud compute addresses list` and `gcloud compute instances list` show them)"


def _count_public_machines(cluster: Cluster, instances: Iterable[Instance]) -> int:
    """Count the missing machines with public addresses. These count for the same quota as NAT and the load balancer."""
    present = Counter(machine.pool for machine in instances)
    return sum(count for pool, count in missing_machines(cluster, present) if pool.public)


def _check(gcp: Gcp, quota: _Quota, amount: int, alternative: str) -> Iterator[Finding]:
    """Yield whether the quota has room for `amount` more; nothing if Google does not list it."""
    place = gcp.region if quota.is_regional else gcp.project
    path = f"regions/{place}" if quota.is_regional else f"projects/{place}"
    need = Need(f"{quota.metric} in {place}", amount, alternative)
    try:
        listed = gcp.get(path).get("quotas") or ()
    except GcpError as error:
        yield need.warn_unreadable(error)
        return
    for raw in listed:
        if raw["metric"] == quota.metric and raw["limit"] >= 0:  # a negative limit means none
            yield need.check(int(raw["limit"]), int(raw["usage"]), _REQUEST_HINT)
