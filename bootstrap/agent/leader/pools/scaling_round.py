"""What the leader knows in one round of scaling.py."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Mapping, Sequence, Set
from typing import NamedTuple

from bootstrap.agent.leader.nodes.gate import list_voters
from bootstrap.agent.leader.tasks.layout import Layout
from bootstrap.agent.providers.metadata import Machine
from bootstrap.agent.swarm.identity import machine_of
from bootstrap.agent.swarm.nodes import Node
from bootstrap.shared.guard import refuse_deletion
from bootstrap.shared.protocol.control import Control
from bootstrap.shared.protocol.names import LABEL_HOLD, LABEL_POOL


class Candidate(NamedTuple):
    """A node that could be removed, with its machine."""

    node: Node
    machine: Machine


class Round(NamedTuple):
    """The state of the cluster, as it was read at the beginning of a round. Times are those of the monotonic clock."""

    began: float
    tasks_read: float  # when the tasks were read
    control: Control  # the cluster's shared document
    own_id: str  # the leader's node ID
    machines: Mapping[str, Machine]  # the provider's list, by instance
    candidates: dict[str, Candidate]  # by node ID
    settled: bool  # the leader has not changed lately, and swarm and provider agree about most machines
    staying: set[str]  # the IDs of the nodes that are ready, and whose machine is not being terminated
    leaving: dict[str, str]  # the pool of each node whose machine is being terminated, by node ID
    read_layout: Callable[[], Layout]  # returns where the tasks run; reads the nodes' reports of their volumes
    # Returns whether a node would have the last copy of some data if these other nodes were gone.
    has_last_copy: Callable[[str, Set[str]], bool]


def list_resized(control: Control) -> set[str]:
    """Return the names of the pools whose size the leader changes."""
    return {name for name, pool in control["pools"].items() if pool.get("scale") or pool.get("schedule")}


def find_candidates(
    names: Container[str], all_nodes: Sequence[Node], machines: Mapping[str, Machine]
) -> dict[str, Candidate]:
    """Return the nodes of these pools that may be removed, by ID. A node that a person drained, paused or promoted stays."""
    able = {}
    listed = dict(machines)
    voters = list_voters(all_nodes)
    for node in all_nodes:
        machine = machine_of(node, listed)
        if not machine or machine.pool not in names or machine.state != "running" or LABEL_HOLD in node.labels:
            continue
        if not refuse_deletion(voters, machine.instance, machine.address):
            able[node.id] = Candidate(node, machine)
    return able


def list_leaving(all_nodes: Iterable[Node], machines: Mapping[str, Machine]) -> dict[str, str]:
    """Return the pool by node ID, for the nodes that the cloud is about to terminate, and that may still have tasks."""
    taken = {key for key, machine in machines.items() if machine.taken_by or machine.state == "terminating"}
    leaving = (node for node in all_nodes if node.instance in taken or (node.leaving and node.state != "down"))
    return {node.id: node.labels.get(LABEL_POOL, "") for node in leaving}
