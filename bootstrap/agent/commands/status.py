"""Build the agent's status report: all that this node knows, quickly even if parts of the cluster are down.

A part that cannot be read is None or empty, and its error is added to the report's `problems`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar, cast

from bootstrap.agent import this_node
from bootstrap.agent.alerts import stored as stored_alerts
from bootstrap.agent.alerts.troubles import TROUBLES
from bootstrap.agent.backups import schedule
from bootstrap.agent.backups.stored import CONFIGS
from bootstrap.agent.base.errors import AgentError
from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.leader import duties
from bootstrap.agent.leader.tokens import swarm_settings
from bootstrap.agent.loop_runner import list_stalled
from bootstrap.agent.member.steps import next_step
from bootstrap.agent.providers.metadata import Machine, list_machines
from bootstrap.agent.reports.inbox import INBOX
from bootstrap.agent.stacks.conflicts import published_ports
from bootstrap.agent.stacks.record import read_deployed
from bootstrap.agent.stacks.report import describe_stacks
from bootstrap.agent.stacks.stopped import is_stopped
from bootstrap.agent.store import NO_GENERATION
from bootstrap.agent.swarm import addresses, networks, nodes, split
from bootstrap.agent.swarm.heartbeat import is_full, room
from bootstrap.agent.swarm.identity import identify, is_foreign
from bootstrap.agent.swarm.nodes import Machines
from bootstrap.agent.swarm.services import Service
from bootstrap.agent.swarm.specs import ports_of
from bootstrap.agent.swarm.watch import load_recent, time_without_quorum
from bootstrap.agent.this_node import Local, observe
from bootstrap.shared.health.space import advise_space
from bootstrap.shared.protocol.actions import DONE, JOIN
from bootstrap.shared.protocol.constraints import list_named
from bootstrap.shared.protocol.control import NO_CONTROL, Control, exists, stored_form
from bootstrap.shared.protocol.machine import StalledLoop
from bootstrap.shared.protocol.report import (
    Beat,
    DiskSpace,
    Failure,
    NetworkReport,
    NodeFacts,
    NodeReport,
    Report,
    ServiceReport,
    SwarmReport,
)
from bootstrap.shared.protocol.schedule import list_unknown_zones

T = TypeVar("T")
# Seconds per call to the engine. The engine waits for a leader for up to 20 s, but fails at once if it has had none for
# 10 s. So a lost quorum causes no lasting delay, and a busy manager can be given time.
_FIRST_CALL_TIMEOUT = 2.0  # until the engine has answered once
_CALL_TIMEOUT = 10.0


def answer(context: Context, local: bool) -> dict[str, Any]:
    """Return the report for the command line, with the control object in the form in which it is stored.

    `local` is the `local_only` of `report`.
    """
    document = report(context, context.agent, local)
    control = document["control"]
    return {**document, "control": stored_form(control) if control else None}


def report(context: Context, version: str, local_only: bool = False) -> Report:
    """Return the status report. `version` is that of the agent.

    With `local_only`, neither the store nor the other managers are asked. This sets the deadline of `context.engine`.
    """
    problems: list[Failure] = []
    engine_state = _try(problems, lambda: _observe_patiently(context))
    context.engine.deadline = _CALL_TIMEOUT if engine_state else _FIRST_CALL_TIMEOUT
    local = engine_state or Local("error")
    stored = None if local_only else _try(problems, context.store.read)
    control, generation = stored or (NO_CONTROL, NO_GENERATION)
    machine = _try(problems, context.metadata.identity)
    # Without the engine's state, it is unknown whether this node has joined.
    if engine_state and machine and exists(control) and not local_only:
        _explain_membership(problems, control, local, machine)
    swarm = None
    tokens_are_live = None
    if local.control_available and not local_only:  # the engine is a manager
        # If the metadata service has just failed to identify this machine, it is not asked again.
        machines = list_machines(context.metadata) if machine else None
        swarm, tokens_are_live = _describe_swarm(context, problems, control, machines, local.node_id)
    swarm_nodes = swarm["nodes"] if swarm else []
    own_node = next((node for node in swarm_nodes if node["id"] == local.node_id), None)
    has_encrypted_network = swarm and any(network["encrypted"] for network in swarm["networks"])
    return {
        "agent": version,
        "instance": machine.instance if machine else this_node.recall(context).get("instance"),
        "hostname": own_node["hostname"] if own_node else context.metadata.own_name(),
        "role": context.role,
        "state": local.state,
        "node_id": local.node_id or None,
        "leader": bool(own_node and own_node["leader"]),
        "control_available": local.control_available,
        "control": control if exists(control) else None,
        "generation": generation,
        "published_is_live": tokens_are_live,
        "swarm": swarm,
        "now": context.clock.wall(),
        "quorum_lost_s": None if swarm or local_only else time_without_quorum(context),
        "split": split.load(context) if swarm else split.recall(context, control),
        "ipsec": networks.has_ipsec(context.paths.run) if has_encrypted_network else None,
        "disk": _measure_disk(context),
        "health": _describe_health(context, problems, control, swarm) if exists(control) else {},
        "problems": problems,
    }


def _observe_patiently(context: Context) -> Local:
    """Return the engine's state. A slow manager is asked again, with more time. Raises EngineError."""
    context.engine.deadline = _FIRST_CALL_TIMEOUT
    try:
        return observe(context)
    except EngineError as error:
        if error.timed_out and context.service.fails_to_start():
            raise EngineError("the engine does not start", kind="down") from None
        if not error.timed_out or context.role != "manager":
            raise
    context.engine.deadline = _CALL_TIMEOUT
    return observe(context)


def _describe_swarm(
    context: Context, problems: list[Failure], control: Control, machines: Machines, own_id: str
) -> tuple[SwarmReport | None, bool | None]:
    """Return (the swarm as the managers see it, whether it accepts the join tokens in the cluster's store).

    The second value is None if this is another swarm than the cluster's. After an error of the engine, as without a
    quorum, both are None, and the error is added to `problems`.
    """
    engine = context.engine
    try:
        all_nodes = identify(control, nodes.read(engine), machines)
        swarm = engine.swarm()
        services = read_deployed(engine)
        alerts = stored_alerts.read(engine)
        backups = CONFIGS.read(engine)
        overlays = networks.read(engine, context.config["cluster"])
        backup_state = None
        if backups:
            backup_state = schedule.describe(backups, context.clock.wall(), INBOX.list_recent().values())
        document: SwarmReport = {
            "id": swarm["ID"],
            "created_at": swarm.get("CreatedAt"),
            "changed_at": swarm.get("UpdatedAt"),
            "options": swarm_settings.options(swarm),
            "fixed": swarm_settings.fixed(swarm),
            "nodes": [_describe_node(node) for node in sorted(all_nodes, key=lambda node: node.hostname)],
            "networks": overlays,
            "addresses": [
                addresses.count_use(engine, raw, services, len(all_nodes)) for raw in addresses.list_networks(engine)
            ],
            "stacks": describe_stacks(engine, services),
            "services": _describe_services(services, [network for network in overlays if network["ours"]]),
            # The services that the leader has changed for a while, as to reschedule their tasks.
            "moving": sorted(service.name for service in services if service.moving and not is_stopped(service.spec)),
            "counts": {
                "services": len(services),
                "replicated": sum(service.replicas > 1 for service in services),
            },
            "machines": {node.id: state for node in all_nodes if (state := INBOX.state(node.id))},
            "last_unmanaged": {key: places for key, places in INBOX.list_unmanaged().items() if not INBOX.get(key)},
            "loops": _describe_loops(all_nodes, own_id),
            "alerts": stored_alerts.describe(alerts, context.clock.wall()) if alerts else None,
            "backups": backup_state,
            "troubles": TROUBLES.describe(context.clock.now()),
        }
    except EngineError as error:
        problems.append(_describe_problem(error))
        return None, None
    schedules = (pool["schedule"] for pool in control["pools"].values() if "schedule" in pool)
    if unknown := {zone for pool_schedule in schedules for zone in list_unknown_zones(pool_schedule)}:
        document["unknown_zones"] = sorted(unknown)
    if control["swarm_id"] != swarm["ID"]:
        return document, None
    return document, duties.tokens_are_live(control, swarm)


def _describe_loops(all_nodes: list[nodes.Node], own_id: str) -> dict[str, list[StalledLoop]]:
    """Return the agents' loops that hang or fail, by node ID.

    This manager's own loops are read directly, because its report loop may be one of them.
    """
    stalled = {}
    for node in all_nodes:
        loops = list_stalled() if node.id == own_id else INBOX.list_stalled(node.id)
        if loops:
            stalled[node.id] = loops
    return stalled


def _describe_services(services: list[Service], ours: list[NetworkReport]) -> list[ServiceReport]:
    """Return the services that publish ports, use a network in `ours`, or name nodes in their constraints."""
    described = []
    for service in services:
        entry: ServiceReport = {
            "name": service.name,
            "stack": service.stack,
            "ports": published_ports(ports_of(service.spec)),
            "networks": [network["name"] for network in ours if networks.is_used(network, service)],
            "nodes": list_named(service.template.constraints),
        }
        if entry["ports"] or entry["networks"] or entry["nodes"]:
            described.append(entry)
    return described


def _describe_health(
    context: Context, problems: list[Failure], control: Control, swarm: SwarmReport | None
) -> dict[str, Beat]:
    """Return the last heartbeat that each manager has written to the store, by instance ID.

    Each gets the key `ailing`: why the manager is not healthy, "" if it is, or None if that is unknown. It comes from
    this node's main loop, because the age of a heartbeat can only be judged over time. A full disk is added to
    `problems`, unless the manager's heartbeats have stopped.
    """
    heartbeats = _try(problems, context.store.beats) or {}
    from_main_loop = load_recent(context)
    health = dict[str, Beat]()
    names = {node["instance"]: node["hostname"] for node in swarm["nodes"]} if swarm else {}
    instances = [manager["instance"] for manager in control["managers"] if manager["instance"] in heartbeats]
    for instance in sorted(instances):
        heartbeat = heartbeats[instance]
        ailing = from_main_loop["ailing"].get(instance, "") if from_main_loop else None
        health[instance] = {**heartbeat, "ailing": ailing}
        free = int(heartbeat.get("disk_free") or 0)
        total = int(heartbeat.get("disk_total") or 0)
        if is_full(free, total) and "silent" not in (ailing or ""):
            problems.append(_describe_full_disk(names.get(instance, instance), free, total))
    return health


def _describe_full_disk(hostname: str, free: int, total: int) -> Failure:
    what = f"the disk is full: {free >> 20} of {total >> 20} MiB are free"
    fix = f"{advise_space(f'bootstrap ssh FILE {hostname}')}; the node then recovers by itself"
    return {"code": "disk_full", "what": what, "where": hostname, "fix": fix}


def _describe_node(node: nodes.Node) -> NodeReport:
    """Return the node's entry in the report: its fields that NodeFacts names, and some derived values."""
    facts = cast("NodeFacts", {key: getattr(node, key) for key in NodeFacts.__annotations__})
    # While a service keeps crashing on a node, swarm updates that node all the time. So `pinned` remembers the node's
    # state and the time of its last real change, which counts as long as the state is the same.
    pinned_state, pinned_time = TROUBLES.pinned.get(node.id, (None, ""))
    changed = pinned_time if pinned_state == describe_state(node) else node.changed
    return {
        **facts,
        "docker_hostname": node.docker_hostname,
        "daemon": node.daemon,
        "emptying": node.emptying,
        "leaving": node.leaving,
        # Set if swarm shows the description of another machine for this node: the instance ID of that machine.
        "described_as": node.claim if is_foreign(node) else None,
        "agents": nodes.agent_versions(node),
        "joined_at": f"{node.created[:19]}Z" if node.created else None,
        "changed_at": changed or None,
    }


def describe_state(node: nodes.Node) -> object:
    """Return a value that differs after a real change of the node, but not if only its tasks' networks have changed."""
    report = INBOX.get(node.id)
    engine_started = report["engine_started"] if report else None
    # The value is only compared with an earlier one. The cleared fields change with each write, or with who reads it.
    return node._replace(version=0, changed="", instance=None, sure=False), engine_started


def _explain_membership(problems: list[Failure], control: Control, local: Local, me: Machine) -> None:
    """Add a problem unless this node is a member of the cluster's swarm."""
    step = next_step(control, local, me)  # what the agent would do next to become a member
    if step.action == JOIN:
        step = step._replace(why="it has left the swarm, or never joined")
    if step.action != DONE:
        what = f"{step.action}: {step.why}"
        problems.append({"code": "not_joined", "what": what, "where": me.hostname, "fix": step.fix, "reason": step.why})


def _try(problems: list[Failure], look: Callable[[], T]) -> T | None:
    """Return what `look` returns. If it raises AgentError, add that to `problems` and return None."""
    try:
        return look()
    except AgentError as error:
        problems.append(_describe_problem(error))
        return None


def _describe_problem(error: AgentError) -> Failure:
    return {"code": error.code, "what": error.what, "where": error.where, "fix": error.fix}


def _measure_disk(context: Context) -> DiskSpace:
    free, total = room(context)
    return {"free_bytes": free, "total_bytes": total}
