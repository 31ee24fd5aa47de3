"""Decide which labels and which availability each node should have. Pure functions.

If an operator changes a node's availability, the node is held (LABEL_HOLD): that choice lasts, even if the machine is
replaced.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from bootstrap.agent.leader.duties import (
    awaited_successors,
    list_labels_of_people,
    predecessor,
    state_of,
    wanted_availability,
)
from bootstrap.agent.providers.metadata import GONE, Machine
from bootstrap.agent.swarm.identity import machine_of
from bootstrap.agent.swarm.nodes import APPLIED, DEADLINE, Machines, Node
from bootstrap.shared.protocol.control import Control, Held
from bootstrap.shared.protocol.names import (
    LABEL_DISK,
    LABEL_FORMER,
    LABEL_HOLD,
    LABEL_INSTANCE,
    LABEL_NAME,
    LABEL_POOL,
    LABEL_POOL_KEYS,
    LABEL_ZONE,
    is_suspended,
)


class LabelChange(NamedTuple):
    """The labels and the availability that a node should have."""

    node: Node
    labels: dict[str, str]
    availability: str


def label_changes(control: Control, nodes: list[Node], machines: Machines) -> list[LabelChange]:
    """Return the nodes whose labels or availability have to change. A new node is only included when it is ready.

    Each node gets the labels of its pool and its machine, and the availability of the inventory unless it is held. A
    new node can also inherit a hold, and get back the labels of its machine's earlier node.
    A node is new if it lacks LABEL_POOL.
    For example, an operator drains the node of machine i-1, and the leader sets LABEL_HOLD to `by-hand`. When i-1 is
    replaced, `control["held"]` keeps its availability. Its successor is drained too, and gets `by-hand:i-1`.
    """
    changes = []
    inheritable = _list_inheritable(control, nodes, machines)
    for node in nodes:
        machine = machine_of(node, machines)
        # A machine without a pool is a placeholder for one that the provider's list lacks (metadata.MissingMachines).
        # A node is `reclaimed` if the cloud is terminating its machine.
        if machine is None or not machine.pool or machine.state in GONE or node.reclaimed:
            continue
        is_new = LABEL_POOL not in node.labels
        if is_new and node.state != "ready":
            continue
        inventory_availability = wanted_availability(control, machine.pool, machine.instance)
        availability, state_labels = _choose_availability(control, node, inventory_availability)
        inherited = _take_hold(nodes, machine, inheritable) if is_new else None
        if inherited:
            availability, hold = inherited
            state_labels = {APPLIED: inventory_availability, LABEL_HOLD: hold}
        merged = _merge_labels(node, machine, _labels_of_pool(control, machine))
        labels = {**_find_former_labels(control, nodes, node), **merged, **state_labels}
        if labels != node.labels or availability != node.availability:
            changes.append(LabelChange(node, labels, availability))
    return changes


def _list_inheritable(control: Control, nodes: list[Node], machines: Machines) -> dict[str, Held]:
    """Return the holds that a new node can inherit now, by the instance ID of the held machine.

    Each has the `availability`, and in `place` the hostname or the pool of the expected successor.
    """
    awaited = awaited_successors(control, [node.labels for node in nodes])
    # A worker leaves before its successor joins. While it is there, new machines of its pool are additional ones.
    workers = [node for node in nodes if node.role == "worker" and state_of(node, machines) not in ("", *GONE)]
    for worker in workers:
        if LABEL_POOL in worker.labels:
            awaited.pop(worker.labels.get(LABEL_INSTANCE, ""), None)
    return awaited


def _choose_availability(control: Control, node: Node, desired: str) -> tuple[str, dict[str, str]]:
    """Return the node's availability, and the labels to add that record it.

    The availability of the inventory is applied once. If an operator changes it afterwards, or had set it before the
    swarm was adopted, the node gets the label `bootstrap.hold` and keeps it.
    """
    if LABEL_HOLD in node.labels:
        # After a machine has joined again, the label names the machine itself. That suffix is removed, or the machine
        # would count as its own successor when it is replaced.
        instance = node.labels.get(LABEL_INSTANCE)
        if node.labels[LABEL_HOLD] == f"by-hand:{instance}" and instance not in control["held"]:
            return node.availability, {LABEL_HOLD: "by-hand"}
        return node.availability, {}
    hold = {} if node.availability == desired else {LABEL_HOLD: "by-hand"}
    if node.id in control["adopted"] and APPLIED not in node.labels:
        return node.availability, {APPLIED: desired, **hold}
    if node.labels.get(APPLIED) != desired:
        return desired, {APPLIED: desired}
    return node.availability, hold


def _take_hold(nodes: Iterable[Node], machine: Machine, inheritable: dict[str, Held]) -> tuple[str, str] | None:
    """Return (availability, value of LABEL_HOLD) that a new node inherits from a held node, or None.

    The node inherits from the last node of its own machine, or else from a machine in `inheritable`. That machine is
    then removed from `inheritable`, so that it has only one successor. The hold of a suspended node is not inherited,
    because the upgrade would only end the hold on the old node.
    """
    earlier_nodes = [
        node for node in nodes if LABEL_POOL in node.labels and node.labels.get(LABEL_INSTANCE) == machine.instance
    ]
    last = max(earlier_nodes, key=lambda node: node.created, default=None)
    if last and LABEL_HOLD in last.labels and not is_suspended(last.labels):
        return last.availability, last.labels[LABEL_HOLD]
    if machine.instance in inheritable:  # the machine joins again, and its earlier node was removed
        held_instance: str | None = machine.instance
    else:
        held_instance = predecessor(inheritable, machine.hostname, machine.pool)
    if not held_instance:
        return None
    return inheritable.pop(held_instance)["availability"], f"by-hand:{held_instance}"


def _labels_of_pool(control: Control, machine: Machine) -> dict[str, str]:
    """Return the labels that the inventory sets for the machine's pool, and for the machine itself."""
    of_machine = control["machines"].get(machine.instance, {}).get("labels", {})
    return {**control["pools"].get(machine.pool, {}).get("labels", {}), **of_machine}


def _merge_labels(node: Node, machine: Machine, of_pool: dict[str, str]) -> dict[str, str]:
    """Return the node's labels, with those of its pool and those that describe its machine brought up to date."""
    # LABEL_POOL_KEYS lists the labels that came from the inventory, so that they can be removed when it drops them.
    earlier_keys = [key for key in node.labels.get(LABEL_POOL_KEYS, "").split(",") if key]
    # DEADLINE says when the cloud terminates the machine. It is dropped, since the cloud can start the machine again.
    dropped = {*earlier_keys, LABEL_POOL_KEYS, LABEL_DISK, DEADLINE}
    labels = {key: value for key, value in node.labels.items() if key not in dropped}
    labels.update(of_pool)
    labels[LABEL_POOL] = machine.pool
    labels[LABEL_ZONE] = machine.zone
    labels[LABEL_INSTANCE] = machine.instance
    labels[LABEL_NAME] = machine.hostname
    if machine.disk:
        labels[LABEL_DISK] = machine.disk
    if of_pool:
        labels[LABEL_POOL_KEYS] = ",".join(sorted(of_pool))
    return labels


def _find_former_labels(control: Control, nodes: Iterable[Node], node: Node) -> dict[str, str]:
    """Return the labels that people had set on the earlier node of a machine that has joined again with the same disk.

    `node.former` is the ID of the earlier node, as the engine reports it; it can arrive after the join. The labels are
    read from that node if it is still listed, else from `control["labelled"]`, where its removal has saved them. The
    result includes LABEL_FORMER, so that they are given back only once. It is {} if there is nothing to give back.
    A machine with another disk gets none, because a label can attract a database.
    """
    if not node.former or node.labels.get(LABEL_FORMER) == node.former:
        return {}
    kept = control["labelled"].get(node.instance or "")
    labels = kept["labels"] if kept and kept["node_id"] == node.former else {}
    for old in nodes:
        if old.id == node.former and old.labels.get(LABEL_INSTANCE) == node.instance:
            labels = list_labels_of_people(old)
    return {**labels, LABEL_FORMER: node.former} if labels else {}
