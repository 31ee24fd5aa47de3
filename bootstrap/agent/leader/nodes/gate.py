"""The only place where the leader lets the cloud delete a machine.

A person can promote any worker at any time, so each call first asks the guard about raft's present members, whatever
the machine's pool.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from bootstrap.agent.base.errors import Refused
from bootstrap.agent.context import Context
from bootstrap.agent.providers.metadata import Machine
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.identity import identify
from bootstrap.agent.swarm.nodes import Node
from bootstrap.shared import guard
from bootstrap.shared.protocol.control import Control


def terminate(context: Context, control: Control, machines: Mapping[str, Machine], machine: Machine) -> None:
    """Ask the machine's group to terminate it. Raises Refused if the guard forbids that.

    A promotion can still follow the check. But the group waits for `release`, and departures.py demotes the node.
    """
    _require_no_voter(context, control, machines, machine)
    context.metadata.terminate(machine)


def replace(context: Context, control: Control, machines: Mapping[str, Machine], machine: Machine) -> None:
    """Ask the machine's group to replace it. Raises Refused if the guard forbids that.

    This is only for machines whose node is down or missing, and so cannot enter raft after the check.
    """
    _require_no_voter(context, control, machines, machine)
    context.metadata.replace(machine)


def release(context: Context, control: Control, machines: Mapping[str, Machine], machine: Machine) -> None:
    """End the wait of the group that terminates the machine. Raises Refused if the guard forbids that.

    This follows the removal of the node, which the leader only begins once the node has left raft.
    """
    if machine.state != "terminated":
        _require_no_voter(context, control, machines, machine)
    context.metadata.release(machine)


def list_voters(identified: Iterable[Node]) -> list[guard.Voter]:
    """Return the members of raft. A promoted worker is none while the managers cannot reach its port 2377."""
    return [guard.Voter(node.hostname, node.instance, node.address) for node in identified if node.member]


def _require_no_voter(context: Context, control: Control, machines: Mapping[str, Machine], machine: Machine) -> None:
    managers = identify(control, map(nodes.parse, context.engine.managers()), dict(machines))
    why = guard.refuse_deletion(list_voters(managers), machine.instance, machine.address)
    if why:
        raise Refused(f"cannot delete the machine: {why}", where=machine.hostname, code="guard")
