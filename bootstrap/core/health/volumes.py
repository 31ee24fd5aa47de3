"""Which nodes lose their tasks by a plan, and the notes about their data and their services."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from bootstrap.agent.health import Note
from bootstrap.agent.protocol.names import LABEL_DISK
from bootstrap.agent.protocol.status import NodeStatus
from bootstrap.model.cluster import Availability, Cluster
from bootstrap.model.resource import Plan
from bootstrap.swarm.moves import Absence, describe_closed_ports, describe_interruptions
from bootstrap.swarm.node import Node
from bootstrap.swarm.settings import NodeSettings
from bootstrap.swarm.view import View
from bootstrap.swarm.volumes import Fate, describe_volumes, fate_of_leaving


def volume_notes(
    cluster: Cluster, view: View, nodes: Sequence[NodeStatus], plan: Plan, sizes: Mapping[str, int] | None = None
) -> Iterator[Note]:
    """A note for each of these nodes of a status that loses its tasks and has data. `sizes` replace those of pools."""
    for fate, emptied in _find_emptied(cluster, nodes, plan, sizes or {}).items():
        for name, sentence in describe_volumes(view, emptied, fate):
            yield Note("volumes", name, sentence, "copy the data first if the services need it")


def interruption_notes(
    cluster: Cluster, view: View, nodes: Sequence[NodeStatus], plan: Plan, sizes: Mapping[str, int] | None = None
) -> Iterator[Note]:
    """The same for each service that is interrupted on these nodes, or on those whose engines restart."""
    emptied = _find_emptied(cluster, nodes, plan, sizes or {})
    restarted = {change.resource.id for change in plan.changes if isinstance(change.resource, NodeSettings)}
    certain = [Absence([node for fate, group in emptied.items() if fate is not Fate.AT_RISK for node in group])]
    certain += [Absence([node], restart=True) for node in nodes if node["id"] in restarted]
    fix = "to avoid this, give the service a second replica or `update_config.order: start-first`, and room on another node"
    for name, sentence in describe_interruptions(view, certain):
        yield Note("interrupted", name, sentence, fix)
    for name, sentence in describe_interruptions(view, [Absence([node]) for node in emptied.get(Fate.AT_RISK, ())]):
        yield Note("interrupted", name, f"if the pool's group chooses this machine, {sentence}", fix)


def closed_port_notes(cluster: Cluster, view: View, plan: Plan) -> Iterator[Note]:
    """A note for each node whose engine restarts. The stacks are deployed before that, so their new ports count too."""
    names = [change.resource.name for change in plan.changes if isinstance(change.resource, NodeSettings)]
    coming = (port for stack in cluster.stacks for ports in stack.ports.values() for port in ports)
    for name, sentence in describe_closed_ports(view, names, coming):
        yield Note("ports_closed", name, sentence, "send clients to the other nodes meanwhile, or choose a quiet time")


def _find_emptied(
    cluster: Cluster, nodes: Sequence[NodeStatus], plan: Plan, sizes: Mapping[str, int]
) -> dict[Fate, list[NodeStatus]]:
    """The nodes by the fate of their data. A cloud's group chooses by itself which machines it deletes, except with disks."""
    removed = {change.resource.id for change in plan.changes if isinstance(change.resource, Node)}
    staying = Counter(node["pool"] for node in nodes if node["id"] not in removed and node["instance"])
    by_fate: dict[Fate, list[NodeStatus]] = {}
    for node in nodes:
        pool = cluster.pool(node["pool"] or "")
        disk = node["labels"].get(LABEL_DISK) if pool and pool.data and not cluster.by_hosts else None
        if node["id"] in removed or (pool is None and node["instance"]) or (pool and disk and disk not in pool.disks):
            by_fate.setdefault(fate_of_leaving(cluster), []).append(node)
        elif (
            pool
            and node["role"] == "worker"
            and not disk
            and staying[pool.name] > sizes.get(pool.name, pool.size.maximum)
        ):
            by_fate.setdefault(Fate.AT_RISK, []).append(node)
        elif pool and pool.availability is Availability.DRAIN and node["availability"] != "drain":
            by_fate.setdefault(Fate.STAYS, []).append(node)
    return by_fate
