"""The links and addresses of a LAN, and its simulated partitions.

The LAN is a network namespace with a bridge, on which each host has a port. The cable is a veth pair that links the
bridge to this machine.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, suppress
from ipaddress import IPv4Address, IPv4Network

from bootstrap.checkpoint import reach
from bootstrap.errors import BootstrapError
from bootstrap.lab import command, paths, records
from bootstrap.lab.records import LanRecord
from bootstrap.model.naming import short_hash

BRIDGE = "br0"
UPLINK = "up0"  # the LAN's end of the link to this machine
METADATA = "169.254.169.254/32"
PREFIX_LENGTH = 20  # prefix length of a cluster's subnet, enough for 4,000 hosts
RANGES = (
    *(IPv4Network(f"10.{second}.0.0/16") for second in range(91, 200)),
    *(IPv4Network(f"172.{second}.0.0/16") for second in range(24, 32)),  # for networks with a VPN that uses 10.0.0.0/8
)
PARTITION = "partition.json"  # in the cluster's directory
TABLE = "bridge partition"  # of nftables, in the LAN's namespace
Groups = list[list[str]]  # hostnames


def choose(taken: Iterable[IPv4Network]) -> IPv4Network:
    """Return the first subnet that does not overlap with `taken`. Raises BootstrapError if all are in use."""
    used = list(taken)
    for wide in RANGES:
        for subnet in wide.subnets(new_prefix=PREFIX_LENGTH):
            if not any(subnet.overlaps(other) for other in used):
                return subnet
    raise BootstrapError(
        "all address ranges for local clusters are in use (10.91.0.0 to 10.199.255.255, 172.24.0.0/13)",
        where="this machine",
        fix="find the route or VPN that covers them with `ip -4 route show table all` and remove it, "
        "or delete another local cluster",
        code="no_subnet",
    )


def in_use() -> list[IPv4Network]:
    """Return the address ranges of this machine's routes and addresses."""
    routes = parse_routes(command.run(["ip", "-j", "-4", "route", "show", "table", "all"]))
    return [*routes, *parse_addresses(command.run(["ip", "-j", "-4", "addr"]))]


def parse_routes(text: str) -> list[IPv4Network]:
    """Return the ranges in the JSON of `ip -j -4 route`, without the default route."""
    subnets = [str(route.get("dst", "default")) for route in json.loads(text or "[]")]
    default = {"default", "0.0.0.0/0", "0.0.0.0/1", "128.0.0.0/1"}  # VPNs write it as two halves
    return [IPv4Network(subnet, strict=False) for subnet in subnets if subnet not in default]


def parse_addresses(text: str) -> list[IPv4Network]:
    """Return the ranges in the JSON of `ip -j -4 addr`. Links that are down have no route, but may come up again."""
    ranges = []
    for link in json.loads(text or "[]"):
        for address in link.get("addr_info", ()):
            if "local" in address:
                ranges.append(IPv4Network(f"{address['local']}/{address['prefixlen']}", strict=False))
    return ranges


def cable(cluster: str) -> str:
    """Return the name of this machine's end of the link to the LAN."""
    return f"bs-{short_hash(cluster)}"


def port(address: str) -> str:
    """Return the name of a host's port in the LAN, for example `h0-11` for 10.91.0.11."""
    _, _, third, fourth = address.split(".")
    return f"h{third}-{fourth}"


def mac(address: str) -> str:
    """Return the MAC for an address. It is always the same, so neighbour entries stay valid if the host is replaced."""
    return "02:00:" + ":".join(f"{byte:02x}" for byte in IPv4Address(address).packed)


def has_bridge(cluster: str) -> bool:
    return _has(["-n", paths.lan_namespace(cluster), "link", "show", "dev", BRIDGE])


def build(record: LanRecord) -> bool:
    """Create the missing parts of the network. Returns whether the namespace is new."""
    namespace = paths.lan_namespace(record.cluster)
    fresh = not has_bridge(record.cluster)
    if fresh:
        _make_lan(record, namespace)
        reach("network.bridge")
    if not _has(["link", "show", "dev", cable(record.cluster)]):
        _make_cable(record, namespace)
    if not is_complete(record):
        reach("network.linked")
        _forward(record, namespace)
    return fresh


def _make_lan(record: LanRecord, namespace: str) -> None:
    command.attempt(["ip", "netns", "del", namespace])
    # The kernel deletes the former namespace, and with it the link to this machine, only after a delay.
    command.attempt(["ip", "link", "del", cable(record.cluster)])
    command.run(["ip", "netns", "add", namespace])
    reach("network.namespace")
    # The bridge gets a fixed MAC, because otherwise it takes that of its lowest port, which changes with the hosts.
    # It gets its final name last, so that a bridge with this name is complete.
    steps = f"""\
link set lo up
link add making address {mac(record.gateway)} type bridge forward_delay 0
addr add {record.gateway}/{_prefix(record)} dev making
addr add {METADATA} dev making
link set making name {BRIDGE}
link set {BRIDGE} up
"""
    command.run(["ip", "-n", namespace, "-batch", "-"], stdin=steps)


def _make_cable(record: LanRecord, namespace: str) -> None:
    link = cable(record.cluster)
    command.attempt(["ip", "-n", namespace, "link", "del", UPLINK])
    peer = ["type", "veth", "peer", "name", UPLINK, "netns", namespace]
    command.run(["ip", "link", "add", link, "address", mac(record.machine), *peer])
    reach("network.cable")
    command.run(["ip", "link", "set", link, "alias", f"bootstrap cluster {record.cluster}"])


def _forward(record: LanRecord, namespace: str) -> None:
    """Connect the link to the bridge, and route the traffic to other networks through this machine."""
    link = cable(record.cluster)
    command.run(["ip", "-n", namespace, "link", "set", UPLINK, "master", BRIDGE, "up"])
    command.run(["ip", "addr", "replace", f"{record.machine}/{_prefix(record)}", "dev", link])
    command.run(["ip", "link", "set", link, "up"])
    reach("network.plugged")
    # Redirects are off, because hosts always use the gateway. The route is added last; `is_complete` checks it.
    settings = f"ip link set {BRIDGE} up; cd /proc/sys/net/ipv4; echo 1 >ip_forward; echo 0 >conf/all/send_redirects; echo 0 >conf/{BRIDGE}/send_redirects"
    enter = ["nsenter", f"--net={paths.NAMESPACES / namespace}"]
    command.run([*enter, "sh", "-ec", settings])
    command.run(["ip", "-n", namespace, "route", "replace", "default", "via", record.machine])


def _prefix(record: LanRecord) -> int:
    return IPv4Network(record.subnet).prefixlen


def _has(query: list[str]) -> bool:
    """Return whether `ip` succeeds with these arguments, and so has found what they ask for."""
    return command.attempt(["ip", *query]).code == 0


def is_complete(record: LanRecord) -> bool:
    """Return whether all parts of the network exist and are up."""
    namespace = paths.lan_namespace(record.cluster)
    routes = command.attempt(["ip", "-n", namespace, "route", "show", "default"])
    link = command.attempt(["ip", "-o", "-4", "addr", "show", "dev", cable(record.cluster), "up"])
    return f"via {record.machine} " in routes.stdout and f" {record.machine}/" in link.stdout


def namespaces(cluster: str) -> list[str]:
    return sorted(path.name for path in paths.NAMESPACES.glob(f"{paths.namespace_prefix(cluster)}*"))


def tear_down(cluster: str) -> None:
    """Delete all namespaces of the cluster and the link, if they exist."""
    if _has(["link", "show", "dev", cable(cluster)]):
        command.run(["ip", "link", "del", cable(cluster)])
        reach("network.unplugged")
    for name in namespaces(cluster):
        command.run(["ip", "netns", "del", name])


def partition(cluster: str, groups: Sequence[Sequence[str]]) -> None:
    """Simulate a network partition: hosts of different groups cannot reach each other until `end_partition`.

    `groups` contains hostnames. Hosts without a group, and those created later, reach all others, and all hosts reach the
    gateway with metadata, DNS and the internet. An existing partition is replaced.
    """
    if not command.available("nft"):  # checked before the partition is recorded, because `status` shows the record
        raise command.missing("nft")
    with _locked(cluster):
        _save_partition(cluster, [list(group) for group in groups])
        apply_partition(cluster)


def current_partition(cluster: str) -> Groups:
    """Return the hostnames of each group of the recorded partition; [] if there is none."""
    try:
        groups: Groups = json.loads((paths.cluster_dir(cluster) / PARTITION).read_text())["groups"]
    except FileNotFoundError:
        return []
    except (ValueError, KeyError, TypeError) as error:
        fix = "run `bootstrap local heal FILE` to end the partition"
        where = str(paths.cluster_dir(cluster) / PARTITION)
        raise BootstrapError(
            "cannot read the record of the partition", where=where, fix=fix, code="record_broken"
        ) from error
    return groups


def leave_partition(cluster: str, hostname: str) -> None:
    """Remove a host from the partition. The partition ends if fewer than two groups are left."""
    with _locked(cluster):
        before = current_partition(cluster)
        after = []
        for group in before:
            after.append([name for name in group if name != hostname])
        if after != before:
            _save_partition(cluster, after)
            apply_partition(cluster)


def end_partition(cluster: str) -> None:
    with _locked(cluster):
        (paths.cluster_dir(cluster) / PARTITION).unlink(missing_ok=True)
        apply_partition(cluster)


def apply_partition(cluster: str) -> None:
    """Apply the recorded partition, after a change or when the LAN or a host's port is new.

    The firewall rules are on the LAN's bridge and match the hosts' ports, so they survive reboots of hosts.
    """
    namespace = paths.NAMESPACES / paths.lan_namespace(cluster)
    groups = current_partition(cluster)
    if not namespace.exists() or (not groups and not command.available("nft")):
        return  # the rules are applied when the LAN is created
    command.run(["nsenter", f"--net={namespace}", "nft", "-f", "-"], stdin=partition_script(_ports(cluster, groups)))


def partition_script(groups: Sequence[Sequence[str]]) -> str:
    """Return the nft script that replaces the table atomically. `groups` contains the names of ports."""
    start = f"table {TABLE}\ndelete table {TABLE}\n"
    if not groups:
        return start
    rules = "".join(f"    {rule}\n" for rule in _rules(groups))
    hook = "type filter hook forward priority 0;"
    return f"{start}table {TABLE} {{\n  chain between {{\n    {hook}\n{rules}  }}\n}}\n"


def _rules(groups: Sequence[Sequence[str]]) -> Iterator[str]:
    """Yield for each group the rule that drops its packets to all other groups."""
    for group in groups:
        others: list[str] = []
        for other in groups:
            if other is not group:
                others += other
        yield f"iifname {_names(group)} oifname {_names(others)} drop"


def _names(ports: Sequence[str]) -> str:
    return "{ " + ", ".join(f'"{port}"' for port in ports) + " }"


def _ports(cluster: str, groups: Groups) -> Groups:
    """Return the ports of the hosts in each group; [] if fewer than two groups have hosts."""
    known = {host.hostname: port(host.address) for host in records.load_hosts(paths.cluster_dir(cluster))}
    parted = []
    for group in groups:
        ports = [known[name] for name in group if name in known]
        if ports:
            parted.append(ports)
    return parted if len(parted) > 1 else []


def _save_partition(cluster: str, groups: Groups) -> None:
    file = paths.cluster_dir(cluster) / PARTITION
    parted = [group for group in groups if group]
    if len(parted) > 1:
        records.write(file, {"groups": parted})
    else:
        with suppress(FileNotFoundError):
            file.unlink()


def _locked(cluster: str) -> AbstractContextManager[None]:
    """Allow only one change at a time. Raises BootstrapError if the cluster does not exist."""
    what = "the cluster does not exist"
    fix = "run `bootstrap up`"
    return records.locked(paths.cluster_dir(cluster), BootstrapError(what, where=cluster, fix=fix, code="no_cluster"))
