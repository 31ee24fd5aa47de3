"""Check a host before `up` changes it: its cluster, its engine's settings, and an address for the swarm."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from typing import Any

from bootstrap.errors import BootstrapError
from bootstrap.inventory.providers.ssh import SshSettings
from bootstrap.model.cluster import Cluster
from bootstrap.providers.ssh.fleet import ADOPT, TAKE_OUT
from bootstrap.providers.ssh.installation import find_missing_client
from bootstrap.providers.ssh.lockout import find_lockout
from bootstrap.providers.ssh.paths import DAEMON
from bootstrap.providers.ssh.scripts import FORGET_BY_HAND
from bootstrap.providers.ssh.state import Facts, FleetState, HostState, pool_for

ADVERTISE_HINT = (
    "set the host's `advertise` to one of them, or `ssh.network.advertise` to the address range of the hosts' network"
)
NAT_HINT = (
    "an address that a router forwards to the host (NAT) is not supported: connect the hosts with a private network "
    "or a VPN, and set the host's `advertise` or `ssh.network.advertise` to its address or range there"
)


def check_ownership(cluster: Cluster, hosts: tuple[HostState, ...], uid: str = "") -> None:
    """Raise BootstrapError for a host of another cluster or swarm, with another role or with a duplicate machine ID.

    `uid` is the UID of this cluster, or "" if none is known, as before the first `up`.
    """
    names: dict[str, str] = {}  # host names by machine ID
    for host in hosts:
        if host.facts is None:
            continue
        _check_cluster(cluster, host, uid)
        is_foreign = host.facts.swarm and not host.facts.identity
        if is_foreign and host.entry is not None and cluster.foreign not in {ADOPT, TAKE_OUT}:
            what = f"the host already belongs to another swarm ({host.facts.swarm})"
            fix = "add `--adopt` to manage that swarm and its services, or `--leave-foreign` to remove the host from it"
            raise BootstrapError(what, where=host.name, fix=fix, code="foreign_swarm")
        _check_role(cluster, host)
        twin = names.setdefault(host.facts.machine, host.name)  # the first host with this machine ID
        if twin != host.name:
            what = f"the host has the same /etc/machine-id as {twin}; hosts that are cloned from one image often do"
            fix = "run `rm -f /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup` on one of them, then reboot it"
            raise BootstrapError(what, where=host.name, fix=fix, code="machine_id")


def _check_role(cluster: Cluster, host: HostState) -> None:
    """Raise BootstrapError if a member of the swarm, or of the swarm to adopt, has another role in the inventory."""
    facts = host.reported
    role = ""
    fix = "remove it from the inventory, run `bootstrap up`, then add it again in its new role"
    if facts.progress == "joined":
        role = facts.identity.get("role", "")
    elif cluster.foreign == ADOPT and not facts.identity:
        role = facts.foreign_role
        fix = "correct the inventory, or run `docker node promote` or `docker node demote` first"
    if role and host.entry is not None and role != str(host.role):
        what = f"the host is a {role} of the swarm, but a {host.role} in the inventory"
        raise BootstrapError(what, where=host.name, fix=fix, code="role")


def check_name(cluster: Cluster, state: FleetState) -> None:
    """Raise BootstrapError if the hosts belong to a cluster with another name.

    `state.control` is the newest copy of the cluster's record on any host, and `state.keeper` the host that has it.
    """
    owner = state.control["name"] or cluster.name
    if state.keeper is not None and owner != cluster.name:
        fix = (
            f"correct the addresses in this inventory, or use the inventory of {owner}; if {owner} was deleted while this "
            f"host was off, run `{FORGET_BY_HAND}` on it as root, then run the same command again"
        )
        what = f"the host belongs to the cluster {owner}"
        raise BootstrapError(what, where=state.keeper.name, fix=fix, code="foreign_cluster")


def _check_cluster(cluster: Cluster, host: HostState, uid: str) -> None:
    """Raise BootstrapError if the host belongs to another cluster, or to an earlier one of the same name."""
    facts = host.reported
    owner = facts.identity.get("cluster", cluster.name)
    if owner != cluster.name:
        if host.entry is None:
            return  # the host has moved to that cluster, so this cluster only has to forget it
        fix = (
            f"remove the host from {owner} first, with the inventory of that cluster; if this was done while the host was "
            f"off, or {owner} does not exist any more, run `{FORGET_BY_HAND}` on the host as root, then run the same command again"
        )
        raise BootstrapError(
            f"the host belongs to the cluster {owner}", where=host.name, fix=fix, code="foreign_cluster"
        )
    other = str(facts.control["uid"] or facts.identity.get("uid") or uid)  # the host's UID, if it has one
    if other != uid:
        if uid:
            contrast = f"the managers of this inventory belong to {uid}"
        else:
            contrast = "no manager of this inventory belongs to it"
        what = f"the host belongs to another cluster of the same name (uid {other}); {contrast}"
        fix = (
            "add a manager of that cluster to the inventory again; if all of them are lost, run "
            f"`bootstrap recover {cluster.file} --from BACKUP`; if you do not need that cluster any more, run "
            f"`{FORGET_BY_HAND}` on this host as root, then run the same command again"
        )
        raise BootstrapError(what, where=host.name, fix=fix, code="foreign_cluster")


def find_incompatible_setting(facts: Facts) -> tuple[str, str] | None:
    """Return (problem, advice) for an engine setting that rules out swarm mode and that `up` does not change, or None.

    An engine that is installed as a snap is refused too. It has its own settings and service, and a second engine would
    take over the firewall rules of its containers.
    """
    if facts.identity or not facts.answers:  # `up` has prepared the host already, or its engine does not respond
        return None
    if str(facts.engine.get("DockerRootDir")).startswith("/var/snap/"):
        fix = "save the data of its containers, run `snap remove docker`, then the same command again; it installs an engine"
        return "the engine is a snap, which bootstrap cannot manage", fix
    if has_live_restore(facts) and facts.daemon.get("live-restore") is not True:
        fix = (
            "remove `--live-restore` from the host's docker.service, restart the engine, and run the same command again"
        )
        return "the engine is started with --live-restore, which swarm mode does not support", fix
    if str(_firewall_backend(facts).get("Driver", "")).startswith("nftables"):
        fix = (
            f"remove `firewall-backend` from the host's {DAEMON} or docker.service, restart the engine, "
            "and run the same command again"
        )
        return (
            "the engine uses the firewall backend nftables, which lacks the chain DOCKER-USER that bootstrap needs",
            fix,
        )
    return None


def has_live_restore(facts: Facts) -> bool:
    """Return whether live-restore is on. If daemon.json sets it, `up` switches it off without stopping containers."""
    return bool(facts.engine.get("LiveRestoreEnabled"))


def check_engine_settings(hosts: Iterable[HostState]) -> None:
    """Raise BootstrapError for the first host of the inventory whose engine cannot join a swarm."""
    for host in hosts:
        if host.facts is None or host.entry is None:
            continue
        if problem := find_incompatible_setting(host.facts):
            what, fix = problem
            raise BootstrapError(what, where=host.name, fix=fix, code="engine_settings")


def check_docker(cluster: Cluster, hosts: Iterable[HostState]) -> None:
    """Raise BootstrapError for the first host on which Docker would cut off ssh, or would stay without its client."""
    for host in hosts:
        if host.facts is None or host.entry is None:
            continue
        pool = pool_for(cluster, host)
        if problem := find_lockout(host.facts, pool.docker.daemon):
            what, fix = problem
            raise BootstrapError(what, where=host.name, fix=fix, code="engine_settings")
        if problem := find_missing_client(host.facts, pool):
            what, fix = problem
            raise BootstrapError(what, where=host.name, fix=fix, code="tool_missing")


def _firewall_backend(facts: Facts) -> Mapping[str, Any]:
    backend = facts.engine.get("FirewallBackend")
    return backend if isinstance(backend, Mapping) else {}


def advertised_address(settings: SshSettings, host: HostState) -> str:
    """Return the address at which the other nodes reach the host.

    It is the first of these that applies: the host's own `advertise`, its address in the range `ssh.network.advertise`,
    its address in its present swarm, the address that ssh connects to, or its only address. Addresses on the host's
    bridges count if a setting selects them or if there are no others.

    The address of a member is kept as long as the inventory allows it, because changing it means leaving the swarm.
    Raises BootstrapError if the choice is unclear, or if a member would get another address.
    """
    joined_address = _joined_with(host, "address")
    host_advertise = host.entry.advertise if host.entry else None
    if joined_address and _is_allowed(joined_address, host, settings.network.advertise, exactly=host_advertise):
        return joined_address
    chosen = _configured_address(settings, host)
    if chosen and joined_address and chosen != joined_address:
        fix = f"keep {joined_address}, or remove the host from the inventory, run `bootstrap up`, then add it again"
        what = f"the host's address in the swarm is {joined_address} and cannot be changed to {chosen}"
        raise BootstrapError(what, where=host.name, fix=fix, code="address_moves")
    if chosen:
        return chosen
    if host.reported.address in _all_addresses(host):
        return host.reported.address
    if host.ssh_target.address in _all_addresses(host):
        return host.ssh_target.address
    present = _without_prefix(host.reported.addresses) or _all_addresses(host)
    if not present:
        raise _address_error(host, "the host has no IPv4 address", "give it one that the other hosts can reach")
    if len(present) != 1:
        raise _address_error(
            host, f"the host has several addresses, and none is selected for the swarm: {', '.join(present)}"
        )
    return present[0]


def data_path_address(settings: SshSettings, host: HostState) -> str:
    """Return the host's address for overlay traffic; "" if the traffic uses the advertised address."""
    if settings.network.data_path in {None, settings.network.advertise}:
        return ""
    joined_address = _joined_with(host, "data_path")
    if joined_address and _is_allowed(joined_address, host, settings.network.data_path):
        return joined_address
    return _address_in(host, str(settings.network.data_path), "correct `ssh.network.data_path`")


def _joined_with(host: HostState, key: str) -> str:
    """Return the `address` or `data_path` with which the host has joined the swarm; "" if it is no member."""
    if host.reported.progress != "joined":
        return ""
    return str(host.reported.identity.get(key) or "")


def _configured_address(settings: SshSettings, host: HostState) -> str:
    """Return the address that the inventory selects; "" if it selects none."""
    if host.entry is not None and host.entry.advertise:
        if host.entry.advertise not in _all_addresses(host):
            present = ", ".join(_all_addresses(host)) or "none"
            raise _address_error(
                host, f"the host does not have the address {host.entry.advertise}; it has: {present}", NAT_HINT
            )
        return host.entry.advertise
    if not (network := settings.network.advertise):
        return ""
    has_address = any(_is_allowed(address, host, network) for address in _all_addresses(host))
    return _address_in(host, network, ADVERTISE_HINT if has_address else NAT_HINT)


def _is_allowed(address: str, host: HostState, network: str | None, exactly: str | None = None) -> bool:
    """Return whether the host has the address, and the inventory allows it.

    It must be `exactly` that one if this is set, and otherwise in `network`. Without both, any address is allowed.
    """
    inside = network is None or IPv4Address(address) in IPv4Network(network)
    return address in _all_addresses(host) and (address == exactly if exactly else inside)


def _all_addresses(host: HostState) -> list[str]:
    """Return all addresses except those of Docker's own bridges."""
    return _without_prefix((*host.reported.addresses, *host.reported.bridges))


def _without_prefix(addresses: Sequence[str]) -> list[str]:
    return [str(IPv4Interface(address).ip) for address in addresses]


def _address_in(host: HostState, network: str, fix: str) -> str:
    """Return the host's only address in the range. Raises BootstrapError with `fix` if it has none or several."""
    inside = [address for address in _all_addresses(host) if IPv4Address(address) in IPv4Network(network)]
    if len(inside) != 1:
        present = ", ".join(_all_addresses(host))
        raise _address_error(
            host, f"the host must have one address in {network}, but has {len(inside)} (of: {present})", fix
        )
    return inside[0]


def _address_error(host: HostState, what: str, fix: str = ADVERTISE_HINT) -> BootstrapError:
    return BootstrapError(what, where=host.name, fix=fix, code="E041")
