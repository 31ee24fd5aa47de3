"""Decide on which machine each node of the swarm runs, and which nodes cannot return."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from bootstrap.agent.providers.metadata import Machine
from bootstrap.shared.protocol.control import Control
from bootstrap.shared.protocol.names import LABEL_INSTANCE

from .nodes import Machines, Node


def identify(control: Control, nodes: Iterable[Node], machines: Machines = None) -> list[Node]:
    """Return the nodes with `instance` and `sure`, and with a corrected hostname if the swarm shows another node's.

    No single source shows which machine a node runs on:

    1. A seat is reliable, but only managers have one.
    2. The engine's label with its instance (`Node.claim`) can belong to another node. A manager that becomes the leader
       while it forwards a worker's session takes that session for its own. The swarm then shows the worker's hostname
       and engine labels for the manager, until the manager's engine opens a new session. Its node ID and address stay
       right.
    3. A worker's address is only the source address of its connection. It may be a second address of the machine, or
       that of a router (NAT). So it is compared with all addresses that the provider has on record for a machine.
    4. The node label `bootstrap.instance` can only be written by managers. They write it if the address matches, or if
       the command line has asked the machine itself for its node ID over SSH.
    """
    seated = holders(control, machines or {})
    return [_identified(node, seated.get(node.id), machines or {}) for node in nodes]


def holders(control: Control, machines: Mapping[str, Machine]) -> dict[str, str]:
    """Return the instance of each manager that has a seat, by node ID.

    If two seats have the same node ID, the seat whose address matches the provider's list wins.
    """
    instances: dict[str, str] = {}
    for instance, seat in control["seats"].items():
        has_address = instance in machines and machines[instance].address == seat["address"]
        if seat["node_id"] and (has_address or seat["node_id"] not in instances):
            instances[seat["node_id"]] = instance
    return instances


def named_instances(control: Control, nodes: Iterable[Node] = ()) -> set[str]:
    """Return every instance that a seat or a node names. A provider's list that lacks any of them may be outdated."""
    named = set(control["seats"])
    for node in nodes:
        names = (node.instance, node.claim, node.labels.get(LABEL_INSTANCE))
        named.update(name for name in names if name)
    return named


def machine_of(node: Node, machines: Machines) -> Machine | None:
    """Return the provider's record of an identified node; None unless the provider confirms that the node runs there."""
    machine = (machines or {}).get(node.instance or "")
    if machine is None or not (machine.has(node.address) or node.labels.get(LABEL_INSTANCE) == machine.instance):
        return None
    return machine


def proven_gone(control: Control, nodes: list[Node], machines: Machines) -> set[str]:
    """Return the IDs of the nodes that cannot return.

    Their machine is terminated, has joined again as another node, or has marked its seat as `lost` to say that it has
    left the swarm.
    """
    lost = {seat["node_id"] for seat in control["seats"].values() if seat.get("lost")}
    alike: dict[str, list[Node]] = {}  # by instance and by address, as comparing all nodes would take long
    for node in nodes:
        for key in {node.instance, node.address}:
            if key:
                alike.setdefault(key, []).append(node)
    gone = set()
    for node in nodes:
        similar = alike.get(node.instance or "", []) + alike.get(node.address, [])
        if node.id in lost or _is_gone(node, similar, machines):
            gone.add(node.id)
    return gone


def _is_gone(node: Node, alike: list[Node], machines: Machines) -> bool:
    """Return whether the node's machine is terminated, or has joined again as one of the nodes in `alike`."""
    machine = (machines or {}).get(node.instance or "")
    if node.sure and machines is not None and (machine is None or machine.state == "terminated"):
        return True
    return any(other.created > node.created and _replaces(other, node, machines) for other in alike)


def _replaces(newer: Node, node: Node, machines: Machines) -> bool:
    """Return whether `newer` is on the same machine as the older `node`. Each join of a machine creates a new node.

    - Without the provider's list, both instance and address must be equal.
    - If the provider does not confirm the machine of `newer`, the answer is False.
    - If that machine has the address of `newer`, it is enough that `node` certainly has the same instance. The same
      address is enough too, unless `node` certainly has a machine of its own.
    - If only a label confirms that machine, as behind NAT, `node` must certainly have the same instance. In addition,
      the addresses must be equal, or `newer` must be ready while `node` is down.
    """
    same_instance = node.instance is not None and newer.instance == node.instance
    same_address = newer.address == node.address
    if machines is None:
        return same_instance and same_address
    machine = machine_of(newer, machines)
    if machine is None:
        return False
    if machine.has(newer.address):
        if same_instance and node.sure:  # its address may have changed
            return True
        has_own_machine = node.sure and node.instance in machines  # behind that machine's NAT, nodes share its address
        return same_address and not has_own_machine
    has_taken_over = newer.state == "ready" and node.state == "down"
    return same_instance and node.sure and (same_address or has_taken_over)


def is_foreign(node: Node) -> bool:
    """True if the swarm shows another node's description for this identified node."""
    return bool(node.claim and node.instance) and node.claim != node.instance


def _identified(node: Node, seat_instance: str | None, machines: Mapping[str, Machine]) -> Node:
    """Return the node with `instance` and `sure`. If it has another node's description, those fields are reset.

    `seat_instance` is the instance of the node's seat, or None if it has no seat.
    """
    instance = seat_instance
    sure = True
    if not seat_instance:
        instance, sure = _identify_by_labels(node, machines)
    known = node._replace(instance=instance, sure=sure)
    if not is_foreign(known):
        return known
    machine = machines.get(instance or "")
    hostname = machine.hostname if machine else node.hostname
    return known._replace(hostname=hostname, docker_hostname="", daemon=None, agent=None, reclaimed="", former="")


def _identify_by_labels(node: Node, machines: Mapping[str, Machine]) -> tuple[str | None, bool]:
    """Return (instance or None, whether it is certain), judging by the node's label and the engine's label.

    If exactly one of the labelled machines has the node's address, that machine wins. Otherwise the labels must not
    contradict each other, and one label alone is not certain if the node's address belongs to another machine.
    """
    label = node.labels.get(LABEL_INSTANCE)
    named = {name for name in (label, node.claim) if name}
    with_address = [name for name in named if name in machines and machines[name].has(node.address)]
    if len(with_address) == 1:
        return with_address[0], True
    if len(named) != 1:
        return None, False
    has_known_address = any(machine.has(node.address) for machine in machines.values())
    is_sure = label == node.claim or not has_known_address
    return named.pop(), is_sure
