"""Check that the internet can reach the entry nodes, which are those of the pool `https.pool`."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_network

from bootstrap.inventory.diagnostics import Flaw
from bootstrap.inventory.draft import Draft, Group, InventoryProvider
from bootstrap.inventory.schema.groups import PoolBlock
from bootstrap.inventory.tree import Loc, where
from bootstrap.model.https import ENTRY_PORTS, INTERNET
from bootstrap.model.naming import is_group_id


def check_entry(draft: Draft) -> Iterator[Flaw]:
    """Yield errors if the entry nodes are unreachable or cannot get their load balancer, and warnings about their pool.

    Yields nothing without `https` or without a known provider.
    """
    block = draft.file.https
    provider = draft.provider
    if block is None or provider is None or draft.settings is None:
        return
    if block.load_balancer and not provider.has_firewall:
        what = f"provider '{provider.name}' cannot create a load balancer"
        yield Flaw("E138", ("https", "load_balancer"), what, "remove it, and point DNS to the entry nodes")
    for name, loc, group in draft.groups():  # the managers and each pool
        if name != block.pool:
            continue
        if isinstance(group, PoolBlock) and not block.load_balancer:
            yield from _check_autoscale(name, group, provider)
        if not provider.has_firewall:
            continue
        is_reachable = block.load_balancer or group.target_groups or provider.is_public(group, draft.settings)
        if not is_reachable:
            what = f"the internet cannot reach pool '{name}': its machines have only private addresses"
            hint = f"set https.load_balancer: true, or {where(loc)}.public: true"
            yield Flaw("E137", ("https", "pool"), what, hint)
        yield from _check_sources(loc, group)


def _check_autoscale(name: str, pool: PoolBlock, provider: InventoryProvider) -> Iterator[Flaw]:
    """Warn of an autoscaled pool, unless the provider ignores `autoscale` or the user has a load balancer for it."""
    key = "schedule" if pool.schedule and not pool.autoscale else "autoscale"
    if getattr(pool, key) is None or key in provider.ignored_keys or (pool.target_groups and provider.has_firewall):
        return
    what = "the entry nodes are autoscaled without a load balancer, so DNS misses new nodes and keeps removed ones"
    hint = "give the pool a fixed `count`"
    if provider.has_firewall:
        hint = f"set https.load_balancer: true, or {hint}"
    yield Flaw("W096", ("pools", name, key), what, hint)


def _check_sources(loc: Loc, group: Group) -> Iterator[Flaw]:
    """Warn of each rule in `open` that limits port 80 or 443 to some sources, since `https` opens them to all anyway.

    Only security groups and IPv4 ranges count as such sources.
    """
    for index, rule in enumerate(group.open or ()):
        sources = {source for source in rule.from_ if is_group_id(source) or ip_network(source).version == 4}
        if (rule.port, rule.protocol) in ENTRY_PORTS and sources and INTERNET not in sources:
            what = f"this does not restrict {rule.port}/{rule.protocol}: https opens it to all addresses"
            hint = "remove this entry of 'open', and limit a site's clients with `remote_ip` in its snippet"
            yield Flaw("W095", (*loc, "open", index, "from"), what, hint)
