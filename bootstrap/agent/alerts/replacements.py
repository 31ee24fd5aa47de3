"""Notice that a group has replaced a machine by itself."""

from __future__ import annotations

from bootstrap.agent.health import Facts, node_subject, shorten_list
from bootstrap.agent.protocol.names import LABEL_INSTANCE
from bootstrap.agent.protocol.status import NodeStatus

from .stored import Ledger, LostMachine

_LOST_TTL = 86400.0  # seconds for which a successor is awaited
_GATHER_TIME = 900.0  # seconds in which other lost machines are awaited, and by which a successor can be early


def follow_machines(
    facts: Facts, ledger: Ledger, now: float, earlier: Facts | None = None
) -> tuple[dict[str, LostMachine], list[str]]:
    """The new value of `lost`, and the events to send. `earlier` are the facts of the last round.

    What happens to a machine during a run is the work of a person.
    """
    if facts.unlisted:
        return ledger["lost"], []
    if facts.document["running"]:
        return {key: machine for key, machine in ledger["lost"].items() if facts.machine(key) is None}, []
    working = {node["instance"] for node in facts.nodes if _works(node)}
    lost = {
        key: machine
        for key, machine in ledger["lost"].items()
        if (key not in working or _is_recreated(facts, key, now - machine["at"])) and now - machine["at"] < _LOST_TTL
    }
    for node in (*(node for node in facts.nodes if _is_lost(facts, node)), *_find_removed(facts, earlier)):
        instance = node["instance"] or node["labels"].get(LABEL_INSTANCE)
        if instance and instance not in working:
            lost.setdefault(instance, {"hostname": node["hostname"], "pool": node["pool"] or "", "at": now})
    # The message waits for the all-clear of the machine's own incident, and until its node is removed.
    awaited = {subject for incident in ledger["incidents"] for subject in incident["subjects"]}
    awaited |= {node_subject(node["hostname"]) for node in facts.nodes if not node["instance"]}
    done = {
        key
        for key, machine in lost.items()
        if _is_replaced(facts, key, machine, now) and node_subject(machine["hostname"]) not in awaited
    }
    if now < ledger["muted_until"] or any(now - lost[key]["at"] < _GATHER_TIME for key in lost.keys() - done):
        return lost, []
    return {key: lost[key] for key in lost.keys() - done}, _describe([lost[key] for key in sorted(done)])


def _works(node: NodeStatus) -> bool:
    return node["state"] == "ready" and node["machine"] in ("running", "unknown")


def _is_lost(facts: Facts, node: NodeStatus) -> bool:
    """A machine that an autoscaler stops is drained first, and one of a fixed pool never leaves without a reason."""
    pool = facts.outline.pool(node["pool"] or "")
    if pool is None or not (facts.outline.on_cloud or pool.follows_tasks):
        return False
    has_failed = node["state"] == "down" and node["availability"] != "drain"
    return has_failed or (pool.size.fixed and node["machine"] in (None, "terminating"))


def _find_removed(facts: Facts, earlier: Facts | None) -> list[NodeStatus]:
    """The nodes of fixed pools that have left since the last round. Draining a node with few tasks takes only seconds."""
    if earlier is None or earlier.document["running"] or not facts.outline.on_cloud:
        return []
    fixed = {pool.name for pool in facts.outline.groups if pool.size.fixed}
    present = {node["id"] for node in facts.nodes}
    return [node for node in earlier.nodes if _works(node) and node["pool"] in fixed and node["id"] not in present]


def _is_recreated(facts: Facts, instance: str, lost_for: float) -> bool:
    """Whether a new machine has the ID of the lost one. After a reboot, the node would not be new."""
    machine = facts.machine(instance)
    ages = (facts.age(node["joined_at"]) for node in facts.nodes if node["instance"] == instance and _works(node))
    is_new = facts.outline.on_cloud and machine is not None and machine.age <= lost_for + _GATHER_TIME
    return is_new and any(age is not None and age <= lost_for for age in ages)


def _is_replaced(facts: Facts, instance: str, machine: LostMachine, now: float) -> bool:
    members = [node for node in facts.nodes if node["pool"] == machine["pool"] and _works(node)]
    ages = (facts.age(node["joined_at"]) for node in members)
    is_new = any(age is not None and age <= now - machine["at"] + _GATHER_TIME for age in ages)
    is_gone = facts.machine(instance) is None or _is_recreated(facts, instance, now - machine["at"])
    return is_gone and is_new and len(members) >= facts.sizes.get(machine["pool"], 0)


def _describe(machines: list[LostMachine]) -> list[str]:
    names = shorten_list(machine["hostname"] for machine in machines)
    if len(machines) > 1:
        return [f"{len(machines)} machines were replaced automatically: {names}"]
    return [f"machine {names} was replaced automatically"] if machines else []
