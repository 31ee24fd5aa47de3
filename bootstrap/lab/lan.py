"""Create, check and delete a LAN as a whole.

Its parts are its record, its namespace with the bridge, this machine's forwarding and firewall rules, and the process
of its services. `create` and `start` add whichever are missing.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from contextlib import suppress
from ipaddress import IPv4Network
from pathlib import Path

from bootstrap.checkpoint import reach
from bootstrap.errors import BootstrapError
from bootstrap.lab import cgroups, command, host, network, paths, records, sysctl
from bootstrap.lab.records import HostRecord, LanRecord

PACKAGE_ROOT = Path(__file__).parents[2]  # added to PYTHONPATH, because `bootstrap` may not be installed
SERVICES = "services"  # name of the services' control group; no host has it, because host names contain a hyphen
START_TIMEOUT = 30.0  # seconds for the services to start on a busy machine; 0.3 on an idle one
FILES = ("services.pid", "services.ready", "services.log", network.PARTITION, "fabric.json")
BRIDGES = Path("/proc/sys/net/bridge")  # exists if the kernel module br_netfilter is loaded
SYSTEMD = Path("/run/systemd/system")  # exists if this machine runs systemd, see sd_booted(3)
# Asks each supervisor to shut its host down, then waits for all of them.
# A supervisor is recognized by its working directory, because another process can have its old process ID.
POWER_OFF = (
    "for host in hosts/*; do pid=$(cat $host/supervisor.pid); [ /proc/$pid/cwd -ef $host ] && kill $pid; done; "
    "for host in hosts/*; do while [ /proc/$(cat $host/supervisor.pid)/cwd -ef $host ]; do sleep 1; done; done"
)


def create(cluster: str, uid: str, avoid: Sequence[str] = ()) -> LanRecord:
    """Create the network of a cluster with a free subnet, and start its services. Existing parts are kept.

    `avoid` contains CIDRs that the subnet must not overlap, such as the swarm's address pool. Raises BootstrapError if
    no subnet is free, or if another cluster has the same name.
    """
    with sysctl.locked():
        record = _record(cluster, uid, avoid)
        reach("fabric.recorded")
        _start(record)  # with the lock held, because the next run looks for free subnets
    return record


def _record(cluster: str, uid: str, avoid: Sequence[str]) -> LanRecord:
    """Return the network's record, which is created if it is missing."""
    folder = paths.cluster_dir(cluster)
    record = records.load_lan(folder)
    if record is None:
        record = _new(cluster, uid, network.choose(_taken(avoid)))
        records.save_lan(folder, record)
    if record.uid != uid:
        what = f"another local cluster has the same name (uid {record.uid})"
        fix = "use another name, or delete that cluster with `bootstrap down`"
        raise BootstrapError(what, where=cluster, fix=fix, code="not_ours")
    return record


def check_name(cluster: str) -> None:
    """Raise BootstrapError if a cluster of this name runs, but its records are not in our directory."""
    if not paths.cluster_dir(cluster).exists() and network.namespaces(cluster):
        raise BootstrapError(
            f"another cluster of this name is running, but has no records in {paths.root()}",
            where=cluster,
            fix="use another name, or run `bootstrap down` with the cluster's own BOOTSTRAP_LOCAL_DIR; if that directory"
            " was deleted, create it again first",
            code="not_ours",
        )


def _new(cluster: str, uid: str, subnet: IPv4Network) -> LanRecord:
    return LanRecord(cluster, uid, str(subnet), gateway=str(subnet[1]), machine=str(subnet[2]), created=records.now())


def restore(member: HostRecord) -> None:
    """Write the lost record of a network again, for its existing hosts. `member` is one of them."""
    subnet = IPv4Network(f"{member.address}/{network.PREFIX_LENGTH}", strict=False)
    records.save_lan(paths.cluster_dir(member.cluster), _new(member.cluster, member.uid, subnet))


def _taken(avoid: Sequence[str]) -> list[IPv4Network]:
    """Return the ranges of this machine, of all recorded clusters, and those in `avoid`."""
    others = (records.load_lan(paths.cluster_dir(name)) for name in paths.clusters())
    recorded = [record.subnet for record in others if record is not None]
    return [*network.in_use(), *(IPv4Network(subnet, strict=False) for subnet in [*recorded, *avoid])]


def start(cluster: str) -> None:
    """Create the missing parts of the network, for example after a reboot of the machine, and start its services.

    Running hosts are not affected.
    """
    record = records.require_lan(paths.cluster_dir(cluster))
    with sysctl.locked():
        _start(record)


def _start(record: LanRecord) -> None:
    """Create the missing parts, and start the services unless they run. The caller holds the machine's lock."""
    if not network.has_bridge(record.cluster):
        cgroups.Group(record.cluster, SERVICES).destroy()  # they may still run in a deleted namespace
    fresh = network.build(record)
    reach("fabric.built")
    load_modules()
    sysctl.change(sysctl.FORWARD, "1")
    reach("fabric.forwarding")
    add_rules(record)
    reach("fabric.open")
    if fresh:  # a new namespace lacks the rules of a partition that `bootstrap local` has simulated
        network.apply_partition(record.cluster)
    if not _serving(record):
        _serve(record)


def power_off_with_machine(cluster: str) -> None:
    """Let this machine's systemd shut the hosts down before it shuts the machine down.

    Otherwise it sends SIGTERM to all of their processes at once. An engine then waits for its containerd until it is
    killed. If the unit exists, nothing changes.
    """
    _ask_systemd(
        "systemd-run",
        "--quiet",
        "--collect",
        "--remain-after-exit",
        f"--unit={_unit(cluster)}",
        f"--description=Hosts of the local cluster {cluster}",
        f"--property=WorkingDirectory={paths.cluster_dir(cluster)}",
        f"--property=ExecStop=/bin/sh -c '{_resume(cluster)}{POWER_OFF}'",
        "true",
    )


def _resume(cluster: str) -> str:
    """Return the shell commands that resume all hosts, because a paused host cannot shut down."""
    commands = ""
    for tree in cgroups.hierarchies():
        folder = tree.path / cgroups.TOP / cluster
        if tree.unified:
            commands += f"echo 0 | tee {folder}/*/cgroup.freeze; "
        elif "freezer" in tree.controllers:
            commands += f"echo THAWED | tee {folder}/*/freezer.state; "
    return commands


def _unit(cluster: str) -> str:
    return f"bootstrap-local-{cluster}.service"


def _ask_systemd(*argv: str) -> None:
    """Run a command of this machine's systemd, if it has one. Errors are ignored, because hosts work without the unit."""
    if SYSTEMD.is_dir():
        with suppress(BootstrapError):
            command.attempt(argv)


def load_modules() -> None:
    """Load the kernel modules that the hosts' engines need for overlay networks and the routing mesh, but cannot load."""
    if not command.available("modprobe"):
        return
    command.attempt(["modprobe", "-q", "ip_vs"])
    if BRIDGES.exists():
        return
    command.attempt(["modprobe", "-q", "br_netfilter"])
    # This machine's own bridges stay unfiltered; hosts have their own values.
    for setting in BRIDGES.glob("bridge-nf-call-*"):
        setting.write_text("0")


def others_forward() -> bool:
    """Return whether other programs may need `ip_forward`: an engine, or a bridge of virtual machines or containers."""
    bridges = command.attempt(["ip", "-j", "link", "show", "type", "bridge"]).stdout
    return docker_manages_firewall() or any(json.loads(bridges or "[]"))


def running(cluster: str) -> bool:
    """Return whether all parts of the network exist and its services run."""
    record = records.load_lan(paths.cluster_dir(cluster))
    if record is None or not _serving(record):
        return False
    return network.is_complete(record) and has_rules(record) and sysctl.read(sysctl.FORWARD) == "1"


def connects(cluster: str) -> bool:
    """Return whether the hosts can use the network and its services. Faster than `running`, since waits repeat it."""
    record = records.load_lan(paths.cluster_dir(cluster))
    return record is not None and _serving(record) and network.is_complete(record)


def destroy(cluster: str) -> None:
    """Delete the network with all its hosts, if they exist.

    Files in the cluster's directory that the lab did not create (groups, store, keys) stay.
    """
    folder = paths.cluster_dir(cluster)
    cgroups.Group(cluster, SERVICES).destroy()  # first, because they may be starting a host
    for hostname in paths.hostnames(cluster):
        host.discard(cluster, hostname)
    for name in cgroups.names(cluster):
        cgroups.Group(cluster, name).destroy()
    _ask_systemd("systemctl", "stop", _unit(cluster))
    reach("fabric.ended")
    with sysctl.locked():
        remove_rules(cluster)
        reach("fabric.closed")
        network.tear_down(cluster)
        reach("fabric.torn")
        cgroups.remove_cluster(cluster)
        reach("fabric.ungrouped")
        for name in FILES:
            (folder / name).unlink(missing_ok=True)
        reach("fabric.forgotten")
        sysctl.restore(keep={sysctl.FORWARD} if others_forward() else ())
    for empty in (folder / "hosts", folder):
        with suppress(OSError):
            empty.rmdir()


def _serving(record: LanRecord) -> bool:
    """Return whether the services run."""
    is_ready = (paths.cluster_dir(record.cluster) / "services.ready").exists()
    return is_ready and bool(cgroups.Group(record.cluster, SERVICES).pids())


def _serve(record: LanRecord) -> None:
    """Start the services. They enter the LAN's network namespace themselves."""
    folder = paths.cluster_dir(record.cluster)
    group = cgroups.Group(record.cluster, SERVICES)
    ready = folder / "services.ready"
    log = folder / "services.log"
    group.destroy()
    group.make()
    reach("fabric.grouped")
    ready.unlink(missing_ok=True)
    # The shell joins the control group by writing 0 to each `cgroup.procs` in DOORS, then becomes the services.
    enter = 'for door in $DOORS; do echo 0 >"$door"; done; exec "$@"'
    namespace = paths.NAMESPACES / paths.lan_namespace(record.cluster)
    daemon = [sys.executable, "-m", "bootstrap.lab.services", str(folder), str(namespace)]
    doors = " ".join(str(door) for door in group.procs_files(cgroups.INSIDE))
    environment = {"DOORS": doors, "PYTHONPATH": str(PACKAGE_ROOT), "BOOTSTRAP_CACHE_DIR": str(paths.images())}
    command.detach(["sh", "-c", enter, "sh", *daemon], log, environment)
    reach("fabric.detached")
    # First wait for the process to appear. Only then does an empty group mean that it has failed.
    command.wait(lambda: bool(group.pids()), timeout=START_TIMEOUT)
    command.wait(lambda: ready.exists() or not group.pids(), timeout=START_TIMEOUT)
    if not ready.exists():
        raise command.start_error("the services of the network did not start", record.cluster, log)


def table(cluster: str) -> str:
    """Return the name of the cluster's nftables table."""
    return f"bootstrap-{cluster}"


def comment(cluster: str) -> str:
    """Return the comment that marks our rules in other programs' iptables chains."""
    return f"bootstrap:{cluster}"


def ruleset(record: LanRecord) -> str:
    """Return the nftables script that creates or replaces the table."""
    name = f"ip {table(record.cluster)}"
    masquerading = (
        f'ip saddr {record.subnet} ip daddr != {record.subnet} oifname != "{network.cable(record.cluster)}" masquerade'
    )
    chain = f"chain postrouting {{ type nat hook postrouting priority 100; policy accept; {masquerading}; }}"
    return f"table {name}\ndelete table {name}\ntable {name} {{\n{chain}\n}}\n"


def allowed(cluster: str) -> list[list[str]]:
    """Return the iptables rules that allow the hosts' traffic if the machine drops forwarded packets by default."""
    mark = ["-m", "comment", "--comment", comment(cluster)]
    back = ["-m", "conntrack", "--ctstate", "RELATED,ESTABLISHED"]
    return [
        ["-i", network.cable(cluster), *mark, "-j", "ACCEPT"],
        ["-o", network.cable(cluster), *back, *mark, "-j", "ACCEPT"],
    ]


def masquerade(record: LanRecord) -> list[str]:
    """Return the iptables rule that replaces the table on a machine without nft."""
    mark = ["-m", "comment", "--comment", comment(record.cluster)]
    return ["-s", record.subnet, "!", "-d", record.subnet, *mark, "-j", "MASQUERADE"]


def add_rules(record: LanRecord) -> None:
    """Create the missing rules. The caller sets the sysctl `ip_forward`."""
    if command.available("nft"):
        if not _has_table(record):
            command.run(["nft", "-f", "-"], stdin=ruleset(record))
    elif command.available("iptables"):
        _insert_rule("nat", "POSTROUTING", masquerade(record))
    else:
        raise command.missing("nft")
    chain = _guarded_chain()
    if chain:
        for rule in allowed(record.cluster):
            _insert_rule("filter", chain, rule)


def has_rules(record: LanRecord) -> bool:
    """Return whether the nftables table and the rules that allow forwarding exist, as far as they are needed."""
    if command.available("nft") and not _has_table(record):
        return False
    chain = _guarded_chain()
    return not chain or all(_has_rule("filter", chain, rule) for rule in allowed(record.cluster))


def remove_rules(cluster: str) -> None:
    if command.available("nft"):
        command.attempt(["nft", "delete", "table", "ip", table(cluster)])
    if not command.available("iptables"):
        return
    for iptables_table in ("nat", "filter"):
        for rule in select_rules(command.attempt(["iptables", "-w", "-t", iptables_table, "-S"]).stdout, cluster):
            command.attempt(["iptables", "-w", "-t", iptables_table, "-D", *rule])


def select_rules(listing: str, cluster: str) -> list[list[str]]:
    """Return the rules of this cluster in the output of `iptables -S`, each as the words after `-A`."""
    lines = (line.replace('"', "").split() for line in listing.splitlines() if line.startswith("-A "))
    return [words[1:] for words in lines if comment(cluster) in words]


def _has_table(record: LanRecord) -> bool:
    """Return whether the cluster's nftables table exists, and is for its present subnet."""
    result = command.attempt(["nft", "-j", "list", "table", "ip", table(record.cluster)])
    return result.code == 0 and _mentions(json.loads(result.stdout), record.subnet.split("/")[0])


def _mentions(value: object, address: str) -> bool:
    """Return whether a JSON value has the address in one of its texts, at any depth."""
    if isinstance(value, dict):
        return any(_mentions(item, address) for item in value.values())
    if isinstance(value, list):
        return any(_mentions(item, address) for item in value)
    return isinstance(value, str) and address in value


def _guarded_chain() -> str:
    """Return the chain for rules that allow traffic; "" if the machine does not drop forwarded packets by default."""
    if not command.available("iptables"):
        return ""
    if docker_manages_firewall():
        return "DOCKER-USER"
    policy = command.attempt(["iptables", "-w", "-S", "FORWARD"]).stdout
    return "FORWARD" if "-P FORWARD DROP" in policy else ""


def docker_manages_firewall() -> bool:
    """Return whether a Docker engine manages this machine's firewall. It then needs `ip_forward` too."""
    return command.available("iptables") and command.attempt(["iptables", "-w", "-S", "DOCKER-USER"]).code == 0


def _has_rule(iptables_table: str, chain: str, rule: list[str]) -> bool:
    return command.attempt(["iptables", "-w", "-t", iptables_table, "-C", chain, *rule]).code == 0


def _insert_rule(iptables_table: str, chain: str, rule: list[str]) -> None:
    if not _has_rule(iptables_table, chain, rule):
        command.run(["iptables", "-w", "-t", iptables_table, "-I", chain, *rule])
