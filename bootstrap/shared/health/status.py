"""Describe the nodes, pools and quorum as the status does, and find the problems that every cluster can have."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

from bootstrap.shared.guard import can_lose, majority
from bootstrap.shared.protocol.control import FORMED, NO_CONTROL, Control, last_backup_time
from bootstrap.shared.protocol.names import LABEL_HOLD, LABEL_INSTANCE, LABEL_POOL, LABEL_ZONE
from bootstrap.shared.protocol.outline import MANAGERS, Outline, PoolOutline, Role
from bootstrap.shared.protocol.report import NodeReport
from bootstrap.shared.protocol.schedule import find_limits
from bootstrap.shared.protocol.status import NodeStatus, PoolStatus, Quorum, Status, UnjoinedMachine
from bootstrap.shared.protocol.text import format_stamp
from bootstrap.shared.protocol.times import parse_time

from . import (
    Facts,
    Problem,
    addresses,
    boots,
    homes,
    machine_faults,
    manager_reports,
    node_settings,
    nodes,
    pool_sizes,
    quorum,
    splits,
    stacks,
    swarm,
)
from .observed import Instance, Silence, SwarmView, known_managers
from .uncounted import list_exempt


def describe_cluster(
    cluster: Outline,
    instances: Sequence[Instance],
    sizes: Mapping[str, int],
    control: Control | None,
    view: SwarmView | Silence,
    *,
    reserve: Mapping[str, Mapping[str, int]],
) -> Status:
    """Return the status without its problems and notes, and without what only the command line knows.

    The keys for those parts have empty values, which the callers fill in. `sizes` has the present size of each pool,
    and `reserve` is {pool: {"wanted": N, "ready": N}}.
    """
    answered = view if isinstance(view, SwarmView) else None
    nodes = _list_nodes(view, instances)
    joined = {node["instance"] for node in nodes}
    unjoined = []
    for machine in instances:
        if machine.id in joined or _is_for_reserve(machine, reserve):
            continue
        if answered or _may_be_booting(machine, control):
            unjoined.append(_describe_unjoined(machine))
    now = answered.now if answered else time.time()
    deployed = answered.stacks if answered else []
    return {
        "cluster": cluster.name,
        "provider": "",
        "swarm_id": control["swarm_id"] if control else None,
        "epoch": control["epoch"] if control else None,
        "healthy": False,
        "problems": [],
        "notes": [],
        "quorum": _count_quorum(nodes, instances) if answered else _describe_quorum(len(known_managers(control)), 0),
        "zones": _count_by_zone(cluster, nodes),
        "pools": {pool.name: _describe_pool(pool, sizes, control, now) for pool in cluster.groups},
        "nodes": nodes,
        "services": None,  # see core/health/services.py
        "unjoined": unjoined,
        "reserve": {pool: dict(counts) for pool, counts in reserve.items()},
        "disks": [],
        "homes": [],
        "releases": [stack["release"] for stack in deployed if stack["release"]],
        "images": [],
        "resources": None,  # see core/health/resources.py
        "backups": [],
        "outdated": [],
        "tokens": _describe_tokens(control, answered),
        "last_backup": last_backup_time(control or NO_CONTROL),
        "https": None,
        "running": None,
    }


def _list_nodes(view: SwarmView | Silence, instances: Sequence[Instance]) -> list[NodeStatus]:
    """Return the nodes with their usage, sorted by role and name; [] if no manager responds."""
    if not isinstance(view, SwarmView):
        return []
    states = view.swarm["machines"]
    nodes = describe_nodes(view.nodes, instances)
    for node in nodes:
        if node["id"] in states:
            node["usage"] = states[node["id"]]["usage"]
    return sorted(nodes, key=lambda node: (node["role"], node["hostname"], node["id"]))


def unlisted_machines(view: SwarmView | Silence, listed: Iterable[Instance], zones: Collection[str]) -> list[Instance]:
    """Return the machines in `zones` that the provider does not list, as the swarm's nodes describe them."""
    known = {machine.id for machine in listed}
    if not isinstance(view, SwarmView) or not zones:
        return []
    machines = {}
    for node in view.nodes:
        labels = node["labels"]
        instance = node["instance"]
        if instance and instance not in known and labels.get(LABEL_ZONE) in zones:
            machines[instance] = Instance(
                id=instance,
                hostname=node["hostname"],
                role=Role(node["role"]),
                pool=labels.get(LABEL_POOL, ""),
                zone=labels[LABEL_ZONE],
                address=node["address"],
                state="unknown",
                age=0.0,
            )
    return list(machines.values())


def describe_nodes(raws: Sequence[NodeReport], instances: Sequence[Instance]) -> list[NodeStatus]:
    """Return the status of every node, combined with its machine from `instances`.

    A wiped machine joins again as a new node, so several nodes can name one machine. Only the likeliest one gets it.
    """
    known = {machine.id: machine for machine in instances}
    owners: dict[str, NodeReport] = {}
    for raw in sorted(raws, key=lambda raw: _rank(raw, known.get(str(raw["instance"])))):
        owners.setdefault(str(raw["instance"]), raw)
    machines = {raw["id"]: known.get(instance) for instance, raw in owners.items()}
    return [_describe_node(raw, machines.get(raw["id"])) for raw in raws]


def _rank(raw: NodeReport, machine: Instance | None) -> tuple[bool, bool, bool]:
    """Return a sort key: the smallest value is most likely the node of the machine that is running now."""
    elsewhere = machine is not None and raw["address"] != machine.address
    return raw["state"] == "down", elsewhere, raw["state"] != "ready"


def _describe_node(raw: NodeReport, instance: Instance | None) -> NodeStatus:
    """Return the status of a node. Its name, pool and zone come from the provider's machine, if it has one."""
    labels = dict(raw["labels"])
    pool = instance.pool if instance else labels.get(LABEL_POOL)
    return {
        "id": raw["id"],
        "hostname": instance.hostname if instance else raw["hostname"],
        "role": raw["role"],
        "pool": MANAGERS if raw["role"] == "manager" else pool,
        "zone": instance.zone if instance else labels.get(LABEL_ZONE),
        "instance": instance.id if instance else None,
        "address": raw["address"],
        "state": raw["state"],
        "availability": raw["availability"],
        "leader": bool(raw["leader"]),
        "reachability": raw["reachability"],
        "engine": plain_version(raw["engine"]),
        "arch": raw["arch"],
        "labels": labels,
        "hold": LABEL_HOLD in labels,
        "joined_at": raw["joined_at"],
        "machine": describe_machine(instance) if instance else None,
        "resources": None,
        "tasks": None,
        "usage": None,
    }


def describe_machine(machine: Instance) -> str:
    """Return one word for the machine's state at the provider, such as `running`, `off` or `paused`.

    The swarm may notice a failure half a minute later than the provider.
    """
    if machine.state == "stopped":
        return "off"
    return machine.fault.word if machine.fault is not None else machine.state


def plain_version(version: str) -> str:
    """Return the engine's version without its build.

    `26.1.5+dfsg1` is Debian's build of 26.1.5, and scripts compare the plain version.
    """
    return version.partition("+")[0]


def _count_quorum(nodes: Sequence[NodeStatus], instances: Sequence[Instance]) -> Quorum:
    """Count the managers. One whose machine is off, cut off or gone is not reachable, even before the swarm notices."""
    # After a recovery, former managers can still have the role, but no place in the quorum.
    managers = [node for node in nodes if node["role"] == "manager" and node["reachability"] is not None]
    reachable = 0
    for node in managers:
        is_gone = node["machine"] is None and LABEL_INSTANCE in node["labels"]
        if node["reachability"] == "reachable" and not is_gone and not quorum.is_lost(node, instances):
            reachable += 1
    return _describe_quorum(len(managers), reachable)


def _describe_quorum(managers: int, reachable: int) -> Quorum:
    return {
        "managers": managers,
        "reachable": reachable,
        "needed": majority(managers),
        "can_lose": can_lose(managers, reachable),
    }


def _count_by_zone(cluster: Outline, nodes: Sequence[NodeStatus]) -> dict[str, dict[str, int]]:
    """Return the numbers of managers and workers, by zone."""
    zones = {zone: {"managers": 0, "workers": 0} for zone in cluster.zones}
    for node in nodes:
        if node["zone"] in zones:
            zones[node["zone"]]["managers" if node["role"] == "manager" else "workers"] += 1
    return zones


def _describe_pool(pool: PoolOutline, sizes: Mapping[str, int], control: Control | None, now: float) -> PoolStatus:
    size = sizes.get(pool.name, pool.size.desired)
    schedule = (control or NO_CONTROL)["pools"].get(pool.name, {}).get("schedule")
    limits = find_limits(schedule, now) if schedule else pool.size
    return {"size": size, "min": limits.minimum, "max": limits.maximum, "follows_tasks": pool.follows_tasks}


def _may_be_booting(machine: Instance, control: Control | None) -> bool:
    """Return whether the machine may not have joined yet, as far as this is known without a manager.

    `machine.step` is the progress of its first boot, and is empty on a cloud. Such a machine may have joined if the
    swarm exists (FORMED).
    """
    may_have_joined = not machine.step and (control or NO_CONTROL)["phase"] == FORMED
    return machine.state == "pending" or (
        machine.state == "running" and machine.step != "joined" and not may_have_joined
    )


def _is_for_reserve(machine: Instance, reserve: Mapping[str, Any]) -> bool:
    """Return whether the machine may be shutting down because it is prepared for the reserve of its pool."""
    return machine.pool in reserve and machine.state == "terminating"


def _describe_unjoined(machine: Instance) -> UnjoinedMachine:
    return {
        "instance": machine.id,
        "hostname": machine.hostname,
        "pool": machine.pool,
        "zone": machine.zone,
        "state": machine.state,
        "age_s": round(machine.age),
        "machine": describe_machine(machine),
    }


def _describe_tokens(control: Control | None, view: SwarmView | None) -> dict[str, Any]:
    return {
        "rotated_at": (control or NO_CONTROL)["rotated_at"],
        "published_is_live": view.document["published_is_live"] if view else None,
        "next_rotation": _find_next_rotation(control or NO_CONTROL, view),
    }


def _find_next_rotation(control: Control, view: SwarmView | None) -> str | None:
    """Return the time at which the leader will rotate the older of the two join tokens.

    None without a schedule, without a swarm, while `reconcile off` pauses the leader's work, or if a token's age is
    unknown.
    """
    interval = control["rotate_every"]
    if not interval or not control["reconcile"] or control["phase"] != FORMED:
        return None
    created = view.swarm["created_at"] if view else None
    times = []
    for role in Role:
        pointer = control["secrets"].get(role)
        stamp = (pointer.get("at") if pointer else None) or control["rotated_at"] or created
        if stamp is None:
            return None
        times.append(parse_time(stamp))
    return format_stamp(min(times) + interval)


def find_problems(facts: Facts, drift: Iterable[Problem] = ()) -> list[Problem]:
    """Return the cluster's problems. A missing cluster or control object hides all other problems.

    `drift` has the differences from the inventory, which only the command line can find.
    """
    if facts.control is None:
        return list(swarm.missing_control(facts))
    if isinstance(facts.view, Silence) or facts.control["phase"] != FORMED:
        of_machines = [
            *machine_faults.unlisted(facts),
            *machine_faults.machines(facts),
            *boots.find_failed_boots(facts),
        ]
        return [*splits.split(facts), *swarm.unresponsive(facts), *of_machines, *pool_sizes.refused_machines(facts)]
    of_swarm: list[Problem] = []
    for check in CHECKS:
        of_swarm.extend(check(facts))
    exempt = list_exempt(facts)
    of_swarm = [problem for problem in of_swarm if problem.node not in exempt]
    return [*of_swarm, *drift, *stacks.services(facts)]


CHECKS: tuple[Callable[[Facts], Iterator[Problem]], ...] = (
    splits.split,
    quorum.lost_quorum,
    machine_faults.unlisted,
    machine_faults.machines,
    boots.find_failed_boots,
    pool_sizes.sizes,
    nodes.readiness,
    manager_reports.managers,
    node_settings.roles,
    node_settings.addresses,
    node_settings.availability,
    node_settings.labels,
    pool_sizes.spread,
    swarm.tokens,
    addresses.find_full_ingress,
    homes.find_lost,
    homes.find_left,
    nodes.find_stopped_containers,
)
