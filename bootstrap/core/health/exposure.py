"""Notes of a plan that exposes the entry nodes on a cloud: the ports that it opens, and the cost of a load balancer."""

from __future__ import annotations

from collections.abc import Iterator

from bootstrap.core.health import Note
from bootstrap.model.cluster import Cluster
from bootstrap.model.https import ENTRY_PORTS
from bootstrap.model.resource import Action, Change, Plan
from bootstrap.providers.entry import HasBalancerCost, OpensPorts


def exposure_notes(cluster: Cluster, plan: Plan) -> Iterator[Note]:
    """What the changes of this plan mean for the sites."""
    pool = cluster.https.pool if cluster.https else ""
    opened = {port for change in plan.changes for port in _opened_ports(change, pool)} if pool else set()
    if ports := [text for port, protocol in ENTRY_PORTS if (text := f"{port}/{protocol}") in opened]:
        what = f"pool {pool} is opened to the internet on {', '.join(ports)}"
        yield Note("ports_opened", None, what, "the sites of `https` need this; UDP is for HTTP/3")
    for change in plan.changes:
        if not isinstance(change.resource, HasBalancerCost):
            continue
        if change.action is Action.CREATE:
            what = f"load balancer: {change.resource.describe_balancer_cost()}"
            yield Note("cost", None, what, f"after `up`, `bootstrap status {cluster.file}` shows its address for DNS")
        elif change.action is not Action.UPDATE and pool:
            what = "the load balancer is deleted, and its address cannot be restored"
            fix = f"after `up`, point the sites' DNS records to what `bootstrap status {cluster.file}` shows"
            yield Note("address_released", None, what, fix)


def _opened_ports(change: Change, pool: str) -> set[str]:
    """Empty for a deletion, whose `resource` is the old one."""
    return _public_ports(change.resource, pool) - _public_ports(change.old, pool)


def _public_ports(resource: object, pool: str) -> set[str]:
    return set(resource.public_ports(pool)) if isinstance(resource, OpensPorts) else set()
