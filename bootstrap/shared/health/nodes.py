"""Health rules for nodes that are not ready, have no machine, or keep failing."""

from __future__ import annotations

from collections.abc import Iterator

from bootstrap.shared.protocol.control import NO_CONTROL, timer
from bootstrap.shared.protocol.names import LABEL_INSTANCE, is_suspended
from bootstrap.shared.protocol.outline import Role
from bootstrap.shared.protocol.status import NodeStatus

from . import (
    DURING_RUN,
    FLAP_MEMORY,
    RESTART_TIME,
    SETTLE_TIME,
    Facts,
    Passing,
    Problem,
    doing,
    grace,
    longest,
    node_subject,
    shorten_list,
    time_left,
    uptime,
)
from .observed import Instance

_BOOT_STEPS = {"boot", "engine", "joining"}  # values of a machine's `step` before the last one, "joined"
# The engine is in no swarm; the managers notice some seconds later that it has left.
_STEPS_BEFORE_JOIN = {"boot", "engine"}
UPKEEP_TIME = 300.0  # seconds in which the leader makes a small change, even if it is new
_FLAP_OUTAGES = 4  # a node flaps after this many outages, each soon after the previous one
_FLAP_TIME = 900.0  # seconds over which those outages must be spread


def readiness(facts: Facts) -> Iterator[Problem]:
    """Yield a problem for each node that has no machine or is not ready, and for each unreachable manager."""
    unknown = []
    for node in facts.nodes:
        machine = facts.machine(node["instance"])
        if machine is None:
            yield _without_machine(facts, node)
        elif machine.state == "stopped" or machine.fault is not None:
            continue  # machine_faults.py reports the cause
        elif node["state"] == "unknown" and not _is_booting(machine):
            unknown.append(node)
        elif node["state"] != "ready" or machine.step in _STEPS_BEFORE_JOIN:
            yield _not_ready(facts, node, machine)
        elif machine.role is Role.WORKER and node["reachability"] is None:
            continue  # also if it was promoted, which node_settings.py reports
        elif node["role"] == "manager" and node["reachability"] != "reachable":
            fix = f"run `{facts.command('doctor')}` to check its ports, and `{facts.command('logs', node['hostname'])}`"
            message = "the other managers cannot reach it"
            yield Problem("manager_unreachable", node["hostname"], message, fix, allow_restart(facts, node))
    if unknown:
        yield describe_unknown(facts, unknown)


def flapping(facts: Facts) -> Iterator[Problem]:
    """Yield a problem for each node that fails again and again, although each outage ends by itself.

    This blocks no command.
    """
    for node in facts.nodes:
        if not node["instance"]:
            continue
        name = node["hostname"]
        trouble = facts.troubles.get(node_subject(name))  # its recent outages, as a manager has counted them
        if trouble and trouble["count"] >= _FLAP_OUTAGES and trouble["lasted_s"] >= _FLAP_TIME:
            message = f"it was down or has restarted its engine {trouble['count']} times in {trouble['lasted_s'] // 60} minutes"
            read_log = f"run `{facts.command('logs', name)}` to see the cause, and `{facts.command('doctor')}` to check its network"
            fix = f"{read_log}; this ends after {FLAP_MEMORY / 60:.0f} minutes without an outage"
            yield Problem("node_flapping", name, message, fix)


def allow_restart(facts: Facts, node: NodeStatus) -> Passing:
    """Return how long a node may be unresponsive before it needs a person.

    It may be starting, or the managers may be restarting it on purpose, as for a backup.
    """
    advice = facts.wait_or(facts.command("logs", node["hostname"]))
    planned_change = (facts.control or NO_CONTROL)["change"]  # names the manager that is being changed, if any
    change_age = facts.control_age if planned_change and planned_change["node_id"] == node["id"] else None
    after_start = facts.settling(node, advice)
    after_change = grace(RESTART_TIME, change_age, advice=advice)
    return longest(after_start, after_change)


def _age_of_absence(facts: Facts, node: NodeStatus) -> float | None:
    """Return the seconds since the swarm noticed that the node is absent; None if unknown.

    The result is 0 while the swarm still lists the node as ready, which it does for up to half a minute.
    """
    return 0.0 if node["state"] == "ready" else facts.node_age(node)


def removal_left(facts: Facts, age: float | None) -> float:
    """Return the seconds that the leader still has to remove a node that failed `age` seconds ago."""
    dead_after = timer(facts.control or NO_CONTROL, "dead")  # seconds for which the leader waits for a failed node
    return time_left(dead_after + UPKEEP_TIME, age)


def _without_machine(facts: Facts, node: NodeStatus) -> Problem:
    """Return the problem of a node without a machine of this cluster: its machine is gone, or belongs to another cluster."""
    remove = facts.command("remove", node["id"])
    was_ours = LABEL_INSTANCE in node["labels"]  # the leader sets this label on the cluster's own nodes
    if was_ours or node["state"] == "down":
        seconds_left = removal_left(facts, _age_of_absence(facts, node))
        # `outlook` ends the message. While the leader's repairs (`facts.upkeep`) are paused, `leader_fix` is the
        # command that resumes them, and `leader_passing` is None.
        outlook, leader_fix, leader_passing = facts.by_leader("removes the node automatically", seconds_left)
        instance = node["labels"].get(LABEL_INSTANCE)
        has_rejoined = bool(instance) and any(other["instance"] == instance for other in facts.nodes)
        what = "has joined again as another node" if has_rejoined else "no longer exists"
        symptom = f"the machine of node {node['id'][:12]} {what}"
        fix = remove if facts.upkeep else f"run `{leader_fix}`; to remove the node now, run `{remove}`"
        passing = Passing(seconds_left) if leader_passing else DURING_RUN
        return Problem("ghost", node["hostname"], f"{symptom}; {outlook}", fix, passing, symptom=symptom)
    fix = f"if it does not belong here, run `{remove}`"
    if not node["address"]:  # it has just joined, so its machine is not known yet
        message = f"node {node['id'][:12]} has not reported its address yet"
        return Problem(
            "node_not_ready", node["hostname"], message, fix, Passing(time_left(UPKEEP_TIME, facts.node_age(node)))
        )
    message = f"node {node['id'][:12]} at {node['address']} is not a machine of this cluster"
    # The provider can list a new machine later than it joins.
    return Problem("stranger", node["hostname"], message, fix, grace(SETTLE_TIME, facts.node_age(node)))


def _not_ready(facts: Facts, node: NodeStatus, machine: Instance) -> Problem:
    """Return the problem of a node whose machine is starting or being deleted, or whose engine does not respond."""
    name = node["hostname"]
    if _is_booting(machine):
        message = f"its machine is starting ({doing(machine)}); it rejoins automatically"
        seconds_left = time_left(facts.timeouts(machine.pool).boot, uptime(machine), _age_of_absence(facts, node))
        passing = Passing(seconds_left, facts.wait_or(facts.command("logs", name)))
        return Problem("node_not_ready", name, message, cure_late_machine(facts, machine), passing)
    restart = facts.command("ssh", name, "--", "systemctl", "restart", "docker")
    message = f"its engine does not respond to the managers (state {node['state']}, node {node['id'][:12]})"
    if machine.state == "terminating":
        message = "its machine is being deleted"
        seconds_left = time_left(facts.timeouts(machine.pool).drain, _age_of_absence(facts, node))
        return Problem("node_not_ready", name, message, facts.command("remove", node["id"]), Passing(seconds_left))
    fix = f"run `{facts.command('logs', name)}` to see the cause, then `{restart}`"
    return Problem("node_not_ready", name, message, fix, allow_restart(facts, node))


def cure_late_machine(facts: Facts, machine: Instance, *options: str) -> str:
    """Return the fix for a machine that does not join. `options` are added to the suggested `logs` command."""
    is_ssh = facts.outline.by_hosts
    again = facts.up if is_ssh else facts.command("replace", machine.hostname)
    return f"run `{facts.command('logs', machine.hostname, *options)}` to see the cause; if correcting it is not enough, run `{again}`"


def _is_booting(machine: Instance) -> bool:
    return machine.state == "pending" or machine.step in _BOOT_STEPS


def describe_unknown(facts: Facts, nodes: list[NodeStatus]) -> Problem:
    """Return one problem for all these nodes, which have not reported to a new leader yet."""
    names = [node["hostname"] for node in nodes]
    alone = len(names) == 1
    whose = "its state" if alone else f"the state of {shorten_list(names)}"
    message = f"{whose} is not known yet: a new leader waits for a report from every node"
    doctor = facts.command("doctor")
    passing = Passing(time_left(UPKEEP_TIME, *map(facts.node_age, nodes)), facts.wait_or(doctor))
    return Problem("node_not_ready", names[0] if alone else None, message, doctor, passing)


def find_stopped_containers(facts: Facts) -> Iterator[Problem]:
    """Yield a problem for each node on which a planned restart has left containers outside the swarm stopped.

    An upgrade of the engine starts them at its end, so they are no problem while it has the node suspended.
    """
    suspended = {node["hostname"] for node in facts.nodes if is_suspended(node["labels"])}
    for name, state in facts.reports_by_name.items():
        if state["stopped"] and name not in suspended:
            message = f"these containers have not run since its engine was restarted: {shorten_list(state['stopped'])}"
            start = facts.command("ssh", name, "--", "docker", "start", "--", *state["stopped"])
            fix = f"run `{start}`, and correct what it reports; remove those that you no longer need"
            yield Problem("containers_stopped", name, message, fix, DURING_RUN)
