"""Check the top-level keys of an inventory: version, provider, managers, swarm, registries and networks.

The first two checks get the raw YAML tree, and drop a faulty key so that the rest can be validated.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator
from functools import lru_cache

from bootstrap.inventory.diagnostics import Flaw, Report, nearest
from bootstrap.inventory.draft import Draft, Range
from bootstrap.inventory.providers import NAMES
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.schema.document import VERSION, SwarmBlock
from bootstrap.inventory.schema.groups import PoolBlock
from bootstrap.inventory.tree import Loc, Map, Scalar, plain
from bootstrap.inventory.values import NOTHING

_MANAGERS_HINT = "add `managers: {count: 3}`, or hosts on ssh"
_SWARM_PORTS = {2377: "reserved for the managers", 7946: "reserved for the nodes' communication"}


def check_version(root: Map, report: Report) -> bool:
    """Report a missing or unknown `version`. Return True if it is too new, so that the rest cannot be checked."""
    entry = root.entries.get("version")
    value = entry.node.value if entry and isinstance(entry.node, Scalar) else None
    if entry is None:
        report.add(Flaw("E011", ("version",), "'version' is missing", f"start with `version: {VERSION}`"))
        return False
    if not isinstance(value, int) or isinstance(value, bool) or 1 <= value <= VERSION:
        return False
    newer = value > VERSION
    hint = "install a newer bootstrap" if newer else f"write `version: {VERSION}`"
    report.add(
        Flaw("E011", ("version",), f"unknown version {quoted(value)}, this bootstrap supports 1 and {VERSION}", hint)
    )
    report.drop([("version",)])
    return newer


def check_empty_managers(root: Map, report: Report) -> None:
    """Report an empty `managers`, which would otherwise be reported as a value of the wrong type."""
    entry = root.entries.get("managers")
    if entry is not None and plain(entry.node) in (NOTHING, "", {}, []):
        report.add(Flaw("E030", ("managers",), "'managers' is empty", _MANAGERS_HINT))
        report.drop([("managers",)])


def check_document(draft: Draft) -> Iterator[Flaw]:
    """Yield the flaws of the required keys, of `swarm` and `registries`, and of the provider's own block."""
    yield from _check_provider(draft)
    if draft.file.cluster is None:
        yield Flaw("E023", ("cluster",), "'cluster' is missing", "add a name, for example `cluster: prod`")
    if draft.file.managers is None:
        yield Flaw("E030", ("managers",), "'managers' is missing", _MANAGERS_HINT)
    yield from _check_swarm(draft)
    yield from _check_registries(draft)
    if draft.provider is not None and draft.settings is not None:
        yield from draft.provider.check(draft, draft.settings)


def _check_provider(draft: Draft) -> Iterator[Flaw]:
    name = draft.file.provider
    if name is None:
        yield Flaw("E059", ("provider",), "'provider' is missing", f"use one of {', '.join(NAMES)}")
    elif draft.provider is None:
        guess = nearest(name, list(NAMES))
        hint = f"did you mean '{guess}'?" if guess else f"use one of {', '.join(NAMES)}"
        yield Flaw("E059", ("provider",), f"unknown provider {quoted(name)}", hint)
    for other in NAMES:
        if draft.provider and other != name and getattr(draft.file, other) is not None:
            what = f"settings for '{other}', but the provider is '{name}'"
            yield Flaw("E059", (other,), what, "remove the block, or change the provider", at_key=True)


def _check_swarm(draft: Draft) -> Iterator[Flaw]:
    swarm = draft.file.swarm
    if swarm is None:
        return
    port = swarm.data_path_port
    if port in _SWARM_PORTS:
        yield Flaw(
            "E042", ("swarm", "data_path_port"), f"port {port} is {_SWARM_PORTS[port]}", "remove the key to use 4789"
        )
    elif not 1024 <= port <= 49151:
        yield Flaw("E042", ("swarm", "data_path_port"), f"{port} is out of range", "write 1024 to 49151")
    if swarm.autolock and draft.provider and draft.provider.by_hosts and swarm.unlock_key is None:
        hint = "add swarm.unlock_key: {save: [COMMAND, …], load: [COMMAND, …]}"
        yield Flaw("E020", ("swarm", "unlock_key"), "'unlock_key' is missing: autolock on ssh requires it", hint)


def _check_registries(draft: Draft) -> Iterator[Flaw]:
    """Check that each login has a user name and a password, or needs none."""
    cloud_pattern = draft.provider.registries if draft.provider else None
    for name, login in (draft.file.registries or {}).items():
        missing = [key for key in ("username", "password") if getattr(login, key) is None]
        is_of_cloud = bool(cloud_pattern and re.fullmatch(cloud_pattern, name))
        if len(missing) == 1 or (missing and not is_of_cloud):
            what = f"'{missing[0]}' is missing"
            hint = "add username and password: {env: NAME}; only the registries of the cluster's own cloud need neither"
            yield Flaw("E020", ("registries", name), what, hint)


POOL: Loc = ("swarm", "address_pool")
# Ranges that overlay networks cannot use, because hosts, engines or internet providers use them.
RESERVED_RANGES = (
    Range("0.0.0.0/8", "this network"),
    Range("127.0.0.0/8", "loopback"),
    Range("169.254.0.0/16", "link-local addresses and metadata services"),
    Range("100.64.0.0/10", "carrier-grade NAT"),
    Range("172.17.0.0/16", "docker0"),
    Range("224.0.0.0/4", "multicast"),
    Range("240.0.0.0/4", "reserved addresses"),
)


def check_address_ranges(draft: Draft) -> Iterator[Flaw]:
    """Report every pair of overlapping ranges once."""
    swarm = draft.file.swarm or SwarmBlock()
    yield from _check_address_pool(swarm)
    written = "address_pool" in swarm.written
    pool = Range(swarm.address_pool, "the overlay networks", POOL if written else None)
    taken = [*RESERVED_RANGES, *(draft.provider.ranges(draft) if draft.provider else ())]
    yield from _check_overlap(pool, taken)
    taken.append(pool)
    for name, network in (draft.file.networks or {}).items():
        if network.subnet:
            subnet = Range(network.subnet, f"network '{name}'", ("networks", name, "subnet"))
            yield from _check_overlap(subnet, taken)
            taken.append(subnet)
    yield from _check_host_addresses(draft, pool)


def _check_address_pool(swarm: SwarmBlock) -> Iterator[Flaw]:
    prefix = int(swarm.address_pool.rpartition("/")[2])
    if prefix > swarm.subnet_size:
        what = f"a /{prefix} is too small for subnets of /{swarm.subnet_size}"
        yield Flaw("E040", POOL, what, "use a larger range, or a larger subnet_size")


def _check_overlap(subnet: Range, taken: list[Range]) -> Iterator[Flaw]:
    network = _network(subnet.cidr)
    for other in taken:
        if network.overlaps(_network(other.cidr)):
            what = f"{subnet.cidr} ({subnet.owner}) overlaps {other.cidr} ({other.owner})"
            yield Flaw("E040", subnet.loc or other.loc or POOL, what, "use ranges that do not overlap")


def _check_host_addresses(draft: Draft, pool: Range) -> Iterator[Flaw]:
    network = _network(pool.cidr)
    for loc, host in draft.hosts():
        for key in ("address", "advertise"):
            value = getattr(host, key)
            if value and _inside(value, network):
                what = f"{value} is inside {pool.cidr} ({pool.owner})"
                yield Flaw("E040", (*loc, key), what, "use another swarm.address_pool")


@lru_cache(maxsize=4096)  # up to a thousand networks are compared with each other
def _network(cidr: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    return ipaddress.ip_network(cidr)


def _inside(value: str, network: ipaddress.IPv4Network | ipaddress.IPv6Network) -> bool:
    """Return whether the value is an address in this network. False for a DNS name."""
    try:
        return ipaddress.ip_address(value) in network
    except ValueError:
        return False


def check_reserve(draft: Draft) -> Iterator[Flaw]:
    """Warn about `warm` in a pool that cannot have machines in reserve.

    Only called for files without errors, because errors are more important.
    """
    supports_reserve = draft.provider is not None and "warm" not in draft.provider.ignored_keys
    for name, pool in (draft.file.pools or {}).items():
        if pool.warm and supports_reserve and _is_mixed(pool):
            what = (
                "'warm' has no effect, because a pool with spot machines or several machine types cannot have a reserve"
            )
            hint = "remove it, or use one machine type and no spot machines"
            yield Flaw("W080", ("pools", name, "warm"), what, hint)


def _is_mixed(pool: PoolBlock) -> bool:
    """Return whether the pool has several machine types or spot machines.

    Such a pool cannot have a reserve: AWS does not offer that in every region, and Google does not wait until a spot
    machine is drained.
    """
    return len(pool.machines or ()) > 1 or bool(pool.spot and pool.spot.percent)
