"""How the internet reaches the entry nodes on a cloud: what a provider offers, and what all clouds share."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, ClassVar, Protocol, runtime_checkable

from bootstrap.model.cluster import Cluster, Pool
from bootstrap.model.https import ENTRY_PORTS, INTERNET
from bootstrap.model.resource import Resource
from bootstrap.providers.fleet import Machine

CHECK_INTERVAL = 5  # seconds between two health checks
CHECK_TIMEOUT = 4  # seconds
CHECK_THRESHOLD = 2  # failed checks until a load balancer stops using a node, and successful ones until it starts
DRAIN_TIMEOUT = 30  # seconds for the open connections of a machine that its group deletes


@runtime_checkable
class HasDnsTargets(Protocol):
    """A provider whose entry nodes are not reached at `Instance.address`, which is private."""

    def dns_targets(self, without: Collection[str] = ()) -> Sequence[str]:
        """Return where the DNS records of the sites must point. Empty if there is no such address yet.

        With `https.load_balancer`, this is the load balancer's DNS name (for a CNAME record) or its IP address. Otherwise
        these are the public IP addresses of the entry nodes, `without` the machines with these hostnames.
        """


@runtime_checkable
class OpensPorts(Protocol):
    """A resource with firewall rules."""

    def public_ports(self, pool: str) -> Collection[str]:
        """Return the ports of this pool that it opens to the whole internet, such as `443/tcp`."""


class BalancerAddress(Resource):
    """The resource of the cluster's load balancer that has the address for DNS."""

    affects_cost: ClassVar[bool] = True


def open_ports(cluster: Cluster, pool: Pool) -> tuple[Mapping[str, Any], ...]:
    """Return the pool's `open`, and in the same form the ports of the entry nodes.

    A load balancer keeps the clients' addresses, so they are open to all addresses behind one too.
    """
    rules = list(pool.open)
    if cluster.https and cluster.https.pool == pool.name:
        for port, protocol in ENTRY_PORTS:
            rules.append({"port": port, "protocol": protocol, "from": [INTERNET]})
    return tuple(rules)


def balanced_pool(cluster: Cluster) -> str | None:
    """Return the name of the pool behind the cluster's own load balancer; None if the inventory wants no load balancer."""
    return cluster.https.pool if cluster.https and cluster.https.load_balancer else None


def entry_machines(cluster: Cluster, machines: Iterable[Machine], without: Collection[str]) -> list[Machine]:
    """Return the machines of the entry pool that run and are not leaving, `without` those with these hostnames."""
    pool = cluster.https.pool if cluster.https else None
    entries = []
    for machine in machines:
        instance = machine.instance
        if instance.pool == pool and instance.state == "running" and instance.hostname not in without:
            entries.append(machine)
    return entries


def describe_check(target: str, interval: int, timeout: int, healthy: int, unhealthy: int) -> str:
    """Return a health check as plans show it. `target` is its protocol, port and path."""
    return f"{target} every {interval} s, timeout {timeout} s, healthy after {healthy}, unhealthy after {unhealthy}"
