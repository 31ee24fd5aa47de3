"""Checks of the inventory's managers and pools: sizes, zones, hosts and machines."""

from __future__ import annotations

import ipaddress
import re
from collections import Counter
from collections.abc import Iterator
from operator import itemgetter

from bootstrap.inventory.diagnostics import Flaw, nearest
from bootstrap.inventory.draft import Draft, Group, InventoryProvider
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.schema.document import SwarmBlock
from bootstrap.inventory.schema.groups import MAX_MACHINES, AutoscaleBlock, HostBlock, PoolBlock
from bootstrap.inventory.tree import Loc
from bootstrap.model.cluster import MANAGERS, METRICS_PORT, spread
from bootstrap.shared.guard import majority
from bootstrap.shared.protocol.machine import MAX_WORKERS, REPORT_PORT

MANY_MANAGERS = 7
BEYOND_LIMIT = (
    f"only {MAX_WORKERS} are supported: the managers may miss the reports of others, and drain nodes too late"
)
FEWER_WORKERS = "use larger machines, or several clusters"
MAX_MANAGERS = 9


def check_sizes(draft: Draft) -> Iterator[Flaw]:
    """Check the size of each group, and the highest number of machines of all together."""
    sizes: list[tuple[int, Loc]] = [(0, ())]  # the highest number of machines of each group, with its path
    for name, loc, group in draft.groups():
        yield from _check_size_keys(draft, loc, group)
        if isinstance(group, PoolBlock):
            yield from _check_name(name, loc)
            if group.hosts is None and not (draft.provider and draft.provider.by_hosts):
                yield from _check_pool_size(loc, group)
        else:
            yield from _check_managers(draft, loc, group)
        sizes.append((_count_most(group), loc))
    total = sum(size for size, _ in sizes)
    workers = sum(size for size, loc in sizes if loc[:1] == ("pools",))
    _, largest = max(sizes, key=itemgetter(0))
    if total > MAX_MACHINES:
        yield Flaw("E080", largest, f"{total} machines are too many", f"use at most {MAX_MACHINES}")
    elif workers > MAX_WORKERS:
        yield Flaw(
            "W187", largest, f"the pools allow {workers} workers, but {BEYOND_LIMIT}", FEWER_WORKERS, is_remark=True
        )


def _count_most(group: Group) -> int:
    """Return the highest number of machines that the group can have."""
    if group.hosts:
        return len(group.hosts)
    if isinstance(group, PoolBlock) and group.max:
        return max([group.max, *(entry.max or 0 for entry in group.schedule or ())])
    return group.count or 0


def _check_size_keys(draft: Draft, loc: Loc, group: Group) -> Iterator[Flaw]:
    """Check that groups have hosts on ssh, and numbers on other providers."""
    if draft.provider is None:
        return
    numbers = [key for key in ("count", "min", "max", "desired") if getattr(group, key, None) is not None]
    if not draft.provider.by_hosts and group.hosts is not None:
        hint = "set count, or use provider: ssh"
        yield Flaw("E059", (*loc, "hosts"), f"'hosts' requires ssh, but the provider is '{draft.provider.name}'", hint)
    if draft.provider.by_hosts:
        for key in numbers:
            yield Flaw("E037", (*loc, key), f"'{key}' is not possible on ssh", "list the machines under 'hosts'")
        if group.hosts is None and not numbers:
            yield Flaw("E037", loc, "'hosts' is missing", "list the machines under 'hosts'")


def _check_managers(draft: Draft, loc: Loc, group: Group) -> Iterator[Flaw]:
    by_hosts = group.hosts is not None
    count = len(group.hosts) if group.hosts is not None else group.count
    place = (*loc, "hosts" if by_hosts else "count")
    if count is None:
        if draft.provider is None or not draft.provider.by_hosts:
            yield Flaw("E030", loc, "'count' is missing", "add an odd number, for example `count: 3`")
    elif count == 0:
        yield Flaw("E030", place, "a cluster needs managers", "use 1, 3, 5 or 7")
    elif count > MAX_MANAGERS:
        what = f"{count} managers are too many"
        yield Flaw("E032", place, what, f"use at most {MAX_MANAGERS}, because more slow down all changes")
    elif count % 2 == 0 and not draft.file.allow_even:
        what = f"{count} managers do not tolerate more failures than {count - 1}"
        yield Flaw("E031", place, what, f"use {count - 1} or {count + 1}, or set allow_even: true at the top level")
    elif count == 1:
        yield Flaw("W031", place, "a single manager tolerates no failure", "use 3 in production", is_remark=True)
    elif count > MANY_MANAGERS:
        what = f"{count} managers slow down all changes"
        yield Flaw("W032", place, what, "use 5 to tolerate two failures, or 7 to tolerate three", is_remark=True)


def _check_name(name: str, loc: Loc) -> Iterator[Flaw]:
    if name == MANAGERS or name.startswith(f"{MANAGERS}-"):
        yield Flaw("E023", loc, f"pool name '{name}' is reserved for the managers", "choose another name")


def _check_pool_size(loc: Loc, pool: PoolBlock) -> Iterator[Flaw]:
    limits = [key for key in ("min", "max", "desired") if getattr(pool, key) is not None]
    if pool.count is not None:
        for key in limits:
            yield Flaw("E037", (*loc, key), f"'{key}' and 'count' are both set", "use either count, or min and max")
    elif pool.min is None and pool.max is None and not limits:
        yield Flaw("E037", loc, "the pool has no size", "set count, or min and max")
    elif pool.min is None or pool.max is None:
        missing = "min" if pool.min is None else "max"
        yield Flaw("E037", loc, f"'{missing}' is missing", "set both min and max, or count")
    else:
        yield from _check_limits(loc, pool, pool.min, pool.max)
    if pool.autoscale is not None:
        yield from _check_autoscale((*loc, "autoscale"), pool, pool.autoscale)


def _check_autoscale(loc: Loc, pool: PoolBlock, rule: AutoscaleBlock) -> Iterator[Flaw]:
    if pool.max is None:
        yield Flaw("E037", loc, "'autoscale' requires min and max", "set min and max")
    if rule.cpu is None and not rule.tasks:
        yield Flaw("E020", loc, "'cpu' or 'tasks' is missing", "write {cpu: 60}, {tasks: true}, or both")
    elif rule.idle is not None and not rule.tasks:
        yield Flaw("W021", (*loc, "idle"), "'idle' has no effect without 'tasks'", "add tasks: true, or remove it")
    if rule.spare is not None and not rule.tasks:
        yield Flaw("E020", (*loc, "spare"), "'spare' requires 'tasks'", "add tasks: true, or remove it")


def _check_limits(loc: Loc, pool: PoolBlock, least: int, most: int) -> Iterator[Flaw]:
    if least > most:
        yield Flaw("E037", (*loc, "min"), f"min {least} is greater than max {most}", "set min to at most max")
    elif most == 0:
        yield Flaw("E037", (*loc, "max"), "max is 0", "set it to at least 1")
    elif pool.desired is not None and not least <= pool.desired <= most:
        yield Flaw("E037", (*loc, "desired"), f"desired {pool.desired} is out of range", f"write {least} to {most}")


_ZONES_HINT = "spread them across three zones, or set single_zone: true"


def check_zones(draft: Draft) -> Iterator[Flaw]:
    """Check that the swarm keeps its quorum if one zone fails."""
    if draft.provider is None or draft.settings is None or draft.file.managers is None:
        return
    if draft.provider.by_hosts:
        yield from _check_host_zones(draft)
    elif draft.file.managers.count and draft.zones:
        shares = Counter(spread(draft.file.managers.count, draft.zones))  # the number of managers by zone
        yield from _check_majority(draft, shares, ("managers", "count"))


def _check_host_zones(draft: Draft) -> Iterator[Flaw]:
    """Check the zones of managers that are listed as hosts: all or none have one, and no zone has a majority."""
    block = draft.file.managers
    managers = block.hosts if block and block.hosts else ()
    named = [host.zone for host in managers if host.zone]
    place: Loc = ("managers", "hosts")
    if named and len(named) < len(managers):
        index = next(index for index, host in enumerate(managers) if not host.zone)
        yield Flaw(
            "E034", (*place, index), "'zone' is missing, but other managers have one", "set the zone of every manager"
        )
    elif named:
        yield from _check_majority(draft, Counter(named), place)
    elif len(managers) > 1 and draft.file.single_zone is None:
        what = "no manager has a zone, so all count as one zone"
        yield Flaw("W033", place, what, "set the zone of each manager, or single_zone: true")
    elif len(managers) > 1 and not draft.file.single_zone:
        yield Flaw("E033", place, "all managers are in one zone", _ZONES_HINT)


def _check_majority(draft: Draft, shares: Counter[str], place: Loc) -> Iterator[Flaw]:
    """Report a zone that has a majority of the managers. `shares` has their number in each zone."""
    used = {zone: number for zone, number in shares.items() if number}
    total = sum(used.values())
    (zone, most) = max(used.items(), key=lambda share: share[1])
    if total == 1 or most < majority(total) or draft.file.single_zone:
        return
    code = "W033" if len(used) == 2 else "E033"
    what = f"zone '{zone}' has {most} of {total} managers, so the swarm loses its quorum if the zone fails"
    yield Flaw(code, place, what, _ZONES_HINT)


def check_duplicate_hosts(draft: Draft) -> Iterator[Flaw]:
    """Report hosts with the same name, address or advertise address."""
    seen: dict[tuple[str, str], Loc] = {}
    default_port = getattr(draft.settings, "port", 22)
    for loc, host in draft.hosts():
        for kind, key, value in _identities(host, default_port):
            first = seen.setdefault((kind, value), (*loc, key))
            if first != (*loc, key):
                yield Flaw("E024", (*loc, key), f"duplicate {kind} '{value}'", "list each host once", other=first)


def _identities(host: HostBlock, default_port: int) -> Iterator[tuple[str, str, str]]:
    """Yield the kind, the key and the normalized value of everything that must be unique among the hosts.

    Two ports of an address can be two machines.
    """
    port = f":{host.port}" if host.port and host.port != default_port else ""
    yield "address", "address", normal(host.address) + port
    if host.name:
        yield "name", "name", host.name
    if host.advertise:
        yield "advertise address", "advertise", normal(host.advertise)


def normal(address: str) -> str:
    """Return the normalized address: IPv6 shortened, names in lowercase and without a final dot."""
    try:
        return str(ipaddress.ip_address(address))
    except ValueError:
        return address.lower().removesuffix(".")


_ENGINE_PORTS = (2375, 2376, 2377, 7946)
_INTERNET = ("0.0.0.0/0", "::/0")


def check_machines(draft: Draft) -> Iterator[Flaw]:
    """Check images, machine types, open ports and pools that start empty, and report keys that the provider ignores."""
    if draft.provider is None:
        return
    for loc, layer in draft.layers():
        for key in sorted(draft.provider.ignored_keys & layer.written):
            hint = "remove it"
            if key == "warm":
                hint += ": only groups on aws and gcp have machines in reserve"
            yield Flaw("W021", (*loc, key), f"'{key}' has no effect on {draft.provider.name}", hint)
        if layer.image and "image" not in draft.provider.ignored_keys:
            yield from _check_image(draft.provider, (*loc, "image"), layer.image)
    for _, loc, group in draft.groups():
        yield from _check_machine_types(draft.provider, loc, group)
        yield from _check_open_ports(draft, loc, group)
        if isinstance(group, PoolBlock):
            yield from _check_empty_pool(draft.provider, loc, group)


def _check_empty_pool(provider: InventoryProvider, loc: Loc, pool: PoolBlock) -> Iterator[Flaw]:
    """Report a pool that scales only on CPU usage and may shrink to 0 machines, from where it would never grow."""
    rule = pool.autoscale
    if provider.measures_cpu and pool.min == 0 and rule and rule.cpu and not rule.tasks:
        what = "without machines the pool has no CPU usage, so it never grows from 0"
        yield Flaw("W035", (*loc, "min"), what, "write min: 1, or add tasks: true to autoscale")


def _check_image(provider: InventoryProvider, loc: Loc, image: str) -> Iterator[Flaw]:
    if provider.known_image(image):
        return
    guess = nearest(image, list(provider.families))
    if guess:
        hint = f"did you mean '{guess}'?"
    else:
        hint = f"use one of {', '.join(provider.families)}, {provider.image_forms}"
    yield Flaw("E035", loc, f"{quoted(image)} is not a valid image on {provider.name}", hint)


def _check_machine_types(provider: InventoryProvider, loc: Loc, group: Group) -> Iterator[Flaw]:
    many = getattr(group, "machines", None)
    if group.machine and many:
        yield Flaw("E022", (*loc, "machine"), "'machine' and 'machines' are both set", "remove one of the two")
    places: list[tuple[Loc, str]] = [((*loc, "machines", index), name) for index, name in enumerate(many or ())]
    if group.machine:
        places.append(((*loc, "machine"), group.machine))
    for place, machine in places:
        if provider.machine_type and not re.fullmatch(provider.machine_type, machine, re.ASCII):
            hint = f"use a value such as {provider.default_machine}"
            yield Flaw("E035", place, f"{quoted(machine)} is not a valid machine type on {provider.name}", hint)


def _check_open_ports(draft: Draft, loc: Loc, group: Group) -> Iterator[Flaw]:
    data_path = (draft.file.swarm or SwarmBlock()).data_path_port
    for index, rule in enumerate(group.open or ()):
        place = (*loc, "open", index)
        is_world = any(cidr in _INTERNET for cidr in rule.from_)
        if rule.port in _ENGINE_PORTS or (rule.port == data_path and rule.protocol == "udp"):
            hint = "remove it: the ports of the engine and the swarm cannot be opened"
            yield Flaw("E042", (*place, "port"), f"port {rule.port} is used by the swarm", hint)
        elif rule.port == REPORT_PORT and not isinstance(group, PoolBlock):
            what = f"port {rule.port} is used by the managers' agents"
            yield Flaw("E042", (*place, "port"), what, "remove it: only the nodes may reach this port")
        elif rule.port == METRICS_PORT and is_world and not isinstance(group, PoolBlock):
            what = "the metrics of the managers' engines are open to the whole internet"
            yield Flaw("E042", (*place, "from"), what, "list the address ranges that need access")
        elif rule.port == 22 and is_world:
            what = "SSH is open to the whole internet"
            yield Flaw("E057", (*place, "from"), what, "list the address ranges that need access")
