"""Check that `swarm.address_pool` has a subnet for each overlay network. Docker would create the others without one."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Network

from bootstrap.inventory.diagnostics import Flaw
from bootstrap.model.cluster import Cluster
from bootstrap.model.https import STACK


def check_subnets(cluster: Cluster) -> Iterator[Flaw]:
    """Yield a flaw, which stops `up`, if the networks of the inventory and its stacks need more subnets than the pool has."""
    pool = IPv4Network(cluster.swarm.address_pool, strict=False)
    size = cluster.swarm.subnet_size
    if pool.prefixlen > size:  # another check reports that
        return
    networks = _list_networks(cluster)
    taken: set[int] = set()  # the numbers of the pool's subnets that a network's own `subnet` overlaps
    for subnets in networks.values():
        for subnet in subnets:
            taken.update(_list_overlapped(pool, size, subnet))
    needed = len(taken) + sum(not subnets for subnets in networks.values())
    available = 1 << (size - pool.prefixlen)
    if needed > available:
        what = f"address_pool {pool} has {available} subnets of /{size}, but the networks need {needed} with `ingress`"
        hint = "give some networks a `subnet` outside it, or create the swarm with a larger range or subnet_size"
        loc = ("swarm", "address_pool") if "address_pool" in cluster.swarm.chosen else ()
        yield Flaw("W188", loc, what, hint)


def _list_networks(cluster: Cluster) -> dict[str, tuple[str, ...]]:
    """Return the subnets that each overlay network names, by its name in the swarm."""
    networks: dict[str, tuple[str, ...]] = {"ingress": ()}  # an existing one may be smaller than `cluster.ingress`
    if cluster.https:
        networks[f"{STACK}_link"] = ()
    for shared in cluster.networks:
        networks[shared.name] = (shared.subnet,) if shared.subnet else ()
    for stack in cluster.stacks:
        for name, network in stack.networks.items():
            if network.driver in {"", "overlay"}:
                networks.setdefault(name, network.subnets)
    return networks


def _list_overlapped(pool: IPv4Network, size: int, subnet: str) -> range:
    try:
        own = IPv4Network(subnet, strict=False)
    except ValueError:  # it is for IPv6, or Docker refuses it
        return range(0)
    first = max(own.network_address, pool.network_address)
    last = min(own.broadcast_address, pool.broadcast_address)
    return range(int(first) >> (32 - size), (int(last) >> (32 - size)) + 1)
