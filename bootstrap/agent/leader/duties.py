"""Decide what the leader has to do. These functions only compute; the callers act on the results.

`machines` is None if the provider gave no answer. A node with LABEL_HOLD is held: see labels.py.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from bootstrap.agent.providers.metadata import GONE, Machine
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm.identity import holders, machine_of
from bootstrap.agent.swarm.nodes import Machines, Node
from bootstrap.agent.swarm.watch import History
from bootstrap.agent.this_node import fingerprint, root_digest
from bootstrap.shared.protocol.control import Control, FormerLabels, Held, RaftMember
from bootstrap.shared.protocol.names import (
    LABEL_FORMER,
    LABEL_HOLD,
    LABEL_INSTANCE,
    LABEL_POOL,
    LABEL_POOL_KEYS,
    is_suspended,
)


def managers(nodes: list[Node]) -> list[RaftMember]:
    """Return the members of the raft group as they are published, sorted by node ID."""
    members = sorted((node for node in nodes if node.member), key=lambda node: node.id)
    return [{"instance": node.instance or "", "node_id": node.id, "address": node.address} for node in members]


def published_facts(control: Control, nodes: list[Node], swarm: dict[str, Any]) -> rules.Published:
    """Return the values to publish besides managers and secrets.

    `established` becomes true once two nodes are ready, and never becomes false again.
    """
    established = control["established"] or sum(node.state == "ready" for node in nodes) > 1
    held = awaited_successors(control, [node.labels for node in nodes])
    return {"ca_digest": root_digest(swarm) or control["ca_digest"], "established": established, "held": held}


def is_published(control: Control, nodes: list[Node], swarm: dict[str, Any], live: Mapping[str, Any]) -> bool:
    """Return whether the control object is up to date. `live` has the swarm's secrets by key; `fp` is a fingerprint."""
    published = {key: (control["secrets"].get(key) or {}).get("fp") for key in live}
    return (
        published == {key: secret.fp for key, secret in live.items()}
        and rules.refresh(control, managers(nodes), published_facts(control, nodes, swarm)) == control
    )


def tokens_are_live(control: Control, swarm: dict[str, Any]) -> bool:
    """Return whether the published join tokens are those that the swarm accepts."""
    live = {role: fingerprint(swarm["JoinTokens"][role.title()]) for role in ("worker", "manager")}
    return all((control["secrets"].get(role) or {}).get("fp") == fp for role, fp in live.items())


def stale_seats(control: Control, nodes: list[Node], machines: Machines) -> dict[str, Any]:
    """Return the seats to free, as instance -> node ID or None.

    A seat is stale if its node is gone or belongs to another machine, or if its machine disappeared before it joined.
    """
    present = {node.id for node in nodes}
    instance_by_node = holders(control, machines or {})
    stale = {}
    for instance, seat in control["seats"].items():
        node_id = seat["node_id"]
        if node_id is None:
            is_gone = machines is not None and not _exists(instance, machines)
        else:
            is_gone = node_id not in present
        belongs_to_other = machines is not None and instance_by_node.get(node_id or "", instance) != instance
        if is_gone or belongs_to_other:
            stale[instance] = node_id
    return stale


def started_machines(control: Control, nodes: list[Node], machines: Machines) -> list[str]:
    """Return the instances that wait for the leader's permission to join, and may have it.

    A cloud's group also starts machines only to prepare them and stop them again, as a reserve. On GCP, a machine
    cannot find out whether it is one of those, so it waits. The provider's list leaves out the reserve, so each waiting
    machine in it may join. Without that list, the published instances are returned unchanged.
    """
    if machines is None:
        return list(control["started"])
    joined = {node.instance for node in nodes if node.state != "down"}  # a node that is down may have to rejoin
    waiting = {instance for instance, machine in machines.items() if machine.waits and machine.state not in GONE}
    return sorted(waiting - joined)


def list_labels_of_people(node: Node) -> dict[str, str]:
    """Return the labels that people have set on the node: all except bootstrap's own and those of its pool."""
    of_pool = node.labels.get(LABEL_POOL_KEYS, "").split(",")
    return {key: value for key, value in node.labels.items() if not key.startswith("bootstrap.") and key not in of_pool}


def keep_labels(control: Control, node: Node) -> Control:
    """Return the control object with the labels that people have set on this node, which is about to be removed."""
    instance = node.labels.get(LABEL_INSTANCE)
    labels = list_labels_of_people(node)
    if not (instance and labels):
        return control
    return {**control, "labelled": {**control["labelled"], instance: {"node_id": node.id, "labels": labels}}}


def find_awaited_labels(control: Control, nodes: list[Node], machines: Machines) -> dict[str, FormerLabels]:
    """Return the entries of `labelled` whose machine may still exist, and whose labels are not restored yet."""
    # LABEL_FORMER has the ID of the removed node whose labels a node has received.
    restored = {node.labels.get(LABEL_FORMER) for node in nodes}
    awaited = {}
    for instance, kept in control["labelled"].items():
        may_exist = machines is None or _exists(instance, machines)
        if may_exist and kept["node_id"] not in restored:
            awaited[instance] = kept
    return awaited


def _exists(instance: str, machines: Mapping[str, Machine]) -> bool:
    return instance in machines and machines[instance].state != "terminated"


def awaited_successors(control: Control, labels: Iterable[Mapping[str, str]]) -> dict[str, Held]:
    """Return the entries of `held` whose successor has not joined yet. `labels` has the labels of each node.

    The command `roll` adds entries for the machines that it replaces, and the leader adds the results of `find_held`. A
    successor gets the availability, and its label LABEL_HOLD ends with ":INSTANCE" of the machine that it replaces.
    """
    ended = set()  # the instances that need no successor any more
    for node_labels in labels:
        _, _, succeeded = node_labels.get(LABEL_HOLD, "").partition(":")
        ended.add(succeeded)  # this node is the successor of that instance
        # The node is not held any more: the operator has changed their mind. LABEL_POOL excludes new nodes, which on
        # ssh have LABEL_INSTANCE before the leader labels them.
        if LABEL_POOL in node_labels and LABEL_HOLD not in node_labels:
            ended.add(node_labels.get(LABEL_INSTANCE, ""))
    return {old: held for old, held in control["held"].items() if old not in ended}


def find_held(node: Node) -> dict[str, Held]:
    """Return {instance: entry for `held`} if an operator has set the node's availability, else {}.

    A node that is only suspended for an upgrade of its engine does not count.
    """
    instance = node.labels.get(LABEL_INSTANCE)
    if not instance or LABEL_HOLD not in node.labels or is_suspended(node.labels):
        return {}
    return {instance: {"place": "", "availability": node.availability}}


def predecessor(awaited: Mapping[str, Held], hostname: str, pool: str) -> str | None:
    """Return the instance in `awaited` that a new machine with this name and pool replaces, or None."""
    return next((old for old, held in awaited.items() if held["place"] in (hostname, pool)), None)


def wanted_availability(control: Control, pool: str, instance: str) -> str:
    """Return the availability that the inventory sets for a machine, else for its pool, else "active"."""
    of_machine = control["machines"].get(instance, {}).get("availability")
    return str(of_machine or control["pools"].get(pool, {}).get("availability", "active"))


def without_disk(control: Control, machines: Machines) -> list[tuple[Machine, str]]:
    """Return the running machines that wait for their data disk, each with the disk's ID."""
    waiting = []
    for machine in (machines or {}).values():
        disk = control["disks"].get(machine.disk, {})
        if machine.state == "running" and not machine.disk_id and "id" in disk:
            waiting.append((machine, disk["id"]))
    return waiting


def arrived(nodes: list[Node], machines: Machines) -> list[Machine]:
    """Return the new machines that are in service, while their cloud group still waits to be told so."""
    serving = {node.instance for node in nodes if node.state == "ready" and LABEL_POOL in node.labels}
    return [machine for machine in (machines or {}).values() if machine.awaited_by and machine.instance in serving]


def end_blank(control: Control, machine: Machine) -> Control:
    """Clear the flag `blank` of the machine's data disk in `control`, so it is never formatted again. Return `control`.

    The flag stays if the machine still has an earlier disk of that name attached. If the provider does not say which
    disk is attached (`disk_id` is ""), the flag is cleared, which is the safe choice.
    """
    entry = control["disks"].get(machine.disk, {})
    if entry.get("blank") and machine.disk_id in ("", entry["id"]):
        entry["blank"] = False
    return control


def to_promote(control: Control, nodes: list[Node], machines: Machines) -> list[Node]:
    """Return the former managers to promote again: those demoted by hand or by an aborted removal.

    The result is [] if there are enough managers, or while a manager is being demoted or restarted (`change`).
    """
    demoted = _find_half_removed(control, nodes)
    if control["change"] or sum(node.member for node in nodes) >= control["managers_target"]:
        return []
    return [node for node in nodes if node.id in demoted and node.state == "ready" and _is_manager(node, machines)]


def _is_manager(node: Node, machines: Machines) -> bool:
    """Return whether the node runs on a manager's machine, and is not held."""
    machine = machine_of(node, machines)
    if machine is None or LABEL_HOLD in node.labels:
        return False
    return machine.role == "manager" and machine.state == "running"


def _find_half_removed(control: Control, nodes: list[Node]) -> set[str]:
    """Return the IDs of managers that were demoted but not removed, because the process that did it failed."""
    return find_seatless(control, nodes) & {node.id for node in nodes if node.role == "worker"}


def find_seatless(control: Control, nodes: list[Node]) -> set[str]:
    """Return the IDs of nodes that have a seat in the control object but are not in the raft group, except held ones."""
    seats = {seat["node_id"] for seat in control["seats"].values()}
    return {node.id for node in nodes if node.id in seats and not node.member and LABEL_HOLD not in node.labels}


def dead_managers(nodes: list[Node], machines: Machines, history: History) -> list[Node]:
    """Return the managers that do not respond. The caller must still check whether their removal is safe.

    Managers whose machine is terminating are left out, because the command line removes the nodes that it terminates.
    """
    bad = [node for node in nodes if node.member and history.is_bad(node.id)]
    return [node for node in bad if state_of(node, machines) != "terminating"]


def state_of(node: Node, machines: Machines) -> str:
    """Return the state of the node's machine; "" if it is not listed."""
    machine = (machines or {}).get(node.instance or "")
    return machine.state if machine else ""
