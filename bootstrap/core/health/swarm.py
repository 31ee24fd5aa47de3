"""Checks of the swarm as a whole: its quorum, sizes, zones and tokens."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from bootstrap.agent.protocol.control import CLAIMED, DESTROYED, EMPTY, FORMED, NO_CONTROL, RECOVERING
from bootstrap.core.health import Facts, Problem, doing, shorten_list
from bootstrap.model.cluster import MANAGERS, Role
from bootstrap.model.status import NodeStatus
from bootstrap.providers.base import Instance
from bootstrap.swarm.view import Silence

STEPS = ("boot", "engine", "joining", "joined")
PHASES = {
    EMPTY: "no manager has started to create it",
    CLAIMED: "the first manager is creating it",
    RECOVERING: "a manager is recovering it",
    FORMED: "it was created",
    DESTROYED: "a `down` has started",
}  # of the control object, in words


def missing_control(facts: Facts) -> Iterator[Problem]:
    if facts.instances:
        fix = f"run `{facts.command('down')}`, then `{facts.up}`"
        yield Problem(
            "control_lost", None, "its machines exist, but the control object that identifies their swarm is gone", fix
        )
    else:
        yield Problem("no_cluster", None, "the cluster does not exist yet", facts.up)


def unresponsive(facts: Facts) -> Iterator[Problem]:
    """The swarm is being created or deleted, or has lost its quorum."""
    phase = (facts.control or NO_CONTROL)["phase"]
    outside = facts.view.outside if isinstance(facts.view, Silence) else frozenset()
    if phase == FORMED and outside and all(machine.hostname in outside for machine in _managers(facts)):
        message = f"all managers of the swarm are lost, and new ones wait ({facts.view})"
        yield Problem("no_quorum", None, message, facts.command("recover", "--from", "BACKUP"))
    elif phase == FORMED:
        yield Problem("no_quorum", None, f"no manager responds with a quorum ({facts.view})", _restore_quorum(facts))
    elif phase == RECOVERING:
        backup = (facts.control or NO_CONTROL)["restoring"]
        again = facts.command("recover", *(("--from", backup) if backup else ()))
        yield Problem("no_quorum", None, "the quorum is lost, and a `recover` has started and not finished yet", again)
    elif phase == DESTROYED:
        yield Problem("going", None, "a `down` has started and not finished yet", facts.command("down"))
    else:
        yield _forming_problem(facts, str(phase))


def lost_quorum(facts: Facts) -> Iterator[Problem]:
    """A leader that still responds although it has lost the majority. It steps down after some seconds."""
    quorum = facts.document["quorum"]
    seats = [node for node in facts.nodes if node["role"] == "manager" and node["reachability"] is not None]
    left = sum(not _is_lost(facts, node) for node in seats)
    if left < quorum["needed"]:
        counts = f"{left} of {quorum['managers']} managers are reachable, {quorum['needed']} are needed"
        yield Problem(
            "no_quorum", None, f"the quorum is lost: {counts}; the swarm cannot change", _restore_quorum(facts)
        )
    elif not any(node["leader"] for node in seats):
        what = "the managers are electing a leader; until then the swarm cannot change"
        yield Problem("no_leader", None, what, facts.wait_or(facts.command("doctor")))


def _is_lost(facts: Facts, node: NodeStatus) -> bool:
    """Whether the manager is lost. The swarm may notice it half a minute later than the provider."""
    machine = facts.machine(node["instance"])
    if node["reachability"] == "unreachable":
        return True
    if machine is None or machine.state == "stopped":
        return machine is not None
    return machine.fault is not None and machine.fault.alone and len(_managers(facts)) > 1


def _restore_quorum(facts: Facts) -> str:
    """How to restore the quorum.

    If enough managers are running, wait for an election. Otherwise end faults first, then start machines that are off.
    """
    managers = _managers(facts)
    lifts = list(dict.fromkeys(machine.fault.fix for machine in managers if machine.fault is not None))
    if any(machine.state == "stopped" for machine in managers) and facts.up not in lifts:
        lifts.append(facts.up)  # last, because `up` does not wait while faults prevent a quorum
    if _down(facts):  # this changes nothing on managers whose engine runs
        lifts.append(facts.command("exec", "--role", "manager", "--", "systemctl", "start", "docker"))
    commands = "; ".join(f"`{lift}`" if lift.startswith("bootstrap ") else lift for lift in lifts)
    lost = f"if most managers are lost permanently, run `{facts.command('recover')}`"
    if lifts and not _enough(facts, managers):
        by_itself = all(machine.state != "stopped" for machine in managers) and not facts.cluster.by_hosts
        return "; ".join(lifts) if by_itself else f"run {commands}; {lost}"
    if isinstance(facts.view, Silence) and facts.view.locked:
        return (
            f"{facts.wait}, as the managers unlock themselves; if the problem remains, run `{facts.command('unlock')}`"
        )
    if lifts:
        return f"{facts.wait} while the others elect a leader; if the problem remains: {commands}"
    look = facts.command("logs", managers[0].hostname if managers else "NODE")
    wait = f"{facts.wait}, in case of an election; if the problem remains, run `{look}`"
    if _all_broken(facts, managers):  # also during an election: without a leader, an engine reports only `error`
        restart = facts.command("exec", "--role", "manager", "--", "systemctl", "restart", "docker")
        return f"{wait}; correct what the engines report, then restart them: `{restart}`; {lost}"
    return f"{wait}; {lost}"


def _enough(facts: Facts, managers: list[Instance]) -> bool:
    """Whether a majority of the managers runs with its engine and has no fault."""
    needed: int = facts.document["quorum"]["needed"]
    down = _down(facts)
    able = (machine for machine in managers if machine.state == "running" and machine.fault is None)
    return sum(machine.hostname not in down for machine in able) >= needed


def _all_broken(facts: Facts, managers: list[Instance]) -> bool:
    """Whether the engine of every manager is in the state `error`, which does not end by itself."""
    broken = facts.view.broken if isinstance(facts.view, Silence) else frozenset()
    return bool(managers) and broken >= {machine.hostname for machine in managers}


def _down(facts: Facts) -> frozenset[str]:
    """The managers whose engine does not run. An election does not start them."""
    return facts.view.down if isinstance(facts.view, Silence) else frozenset()


def _forming_problem(facts: Facts, phase: str) -> Problem:
    slow = [machine for machine in _managers(facts) if machine.state in {"pending", "running"}]
    steps = ", ".join(f"{machine.hostname} {doing(machine)}" for machine in slow)
    message = f"the swarm does not exist yet: {PHASES.get(phase, phase)}" + (f"; {steps}" if steps else "")
    # A cloud's machine starts by itself; a host of the inventory needs a run of `up`.
    if not slow or (facts.cluster.by_hosts and not slow[0].step):
        return Problem("forming", None, message, facts.up)
    first = min(slow, key=lambda machine: STEPS.index(machine.step) if machine.step in STEPS else 0)
    return Problem("forming", None, message, facts.wait_or(facts.command("logs", first.hostname)))


def _managers(facts: Facts) -> list[Instance]:
    return [machine for machine in facts.instances if machine.role is Role.MANAGER]


def sizes(facts: Facts) -> Iterator[Problem]:
    for pool, wanted in facts.sizes.items():
        have = sum(1 for node in facts.nodes if node["pool"] == pool and node["instance"])
        if have < wanted:
            yield _short(facts, pool, have, wanted)
        elif have > wanted:
            yield _long(facts, pool, have, wanted)


def _long(facts: Facts, pool: str, have: int, wanted: int) -> Problem:
    """If the group has already chosen the machines that it terminates, the leader removes their nodes."""
    message = f"pool {pool} has {have} nodes instead of {wanted}"
    ours = [machine for node in facts.nodes if node["pool"] == pool and (machine := facts.machine(node["instance"]))]
    leaving = [machine.hostname for machine in ours if machine.state == "terminating"]
    if have - len(leaving) > wanted or not facts.upkeep:
        return Problem("pool_long", None, message, facts.up)
    return Problem("pool_long", None, f"{message}: {shorten_list(leaving)} will be drained and removed", facts.wait)


def _short(facts: Facts, pool: str, have: int, wanted: int) -> Problem:
    """If enough machines exist, those that have not joined are the cause."""
    joined, coming = {node["instance"] for node in facts.nodes}, {"pending", "running"}
    machines = (machine for machine in facts.instances if machine.pool == pool)
    late = [machine for machine in machines if machine.state in coming and machine.id not in joined]
    message = f"pool {pool} has {have} of {wanted} nodes"
    if have + len(late) < wanted:
        why = facts.lacking().get(pool)
        return _refused(facts, f"{message}: {why}") if why else Problem("pool_short", None, message, facts.up)
    fix = facts.wait_or(facts.command("logs", late[0].hostname, *_boot(late[0])))
    if pool == MANAGERS and not facts.upkeep:
        seats = "the leader must remove a lost manager before a new one can join"
        fix = f"run `{facts.command('reconcile', 'on')}`, because {seats}; {fix}"
    return Problem("pool_short", None, f"{message}: {_late(late)}{_replacement(facts, pool)}", fix)


def _replacement(facts: Facts, name: str) -> str:
    """What the leader does about machines that do not join (bootstrap/agent/leader/unjoined.py)."""
    pool = facts.cluster.pool(name)
    if pool is None or not pool.follows_tasks or not facts.upkeep:
        return ""
    return "; the leader replaces a machine that never joins, unless most machines of the pool fail"


def refused_machines(facts: Facts) -> Iterator[Problem]:
    """Pools with too few machines, if no manager responds and the nodes cannot be counted."""
    for message in describe_refusals(facts.lacking()):
        yield _refused(facts, message)


def describe_refusals(lacking: Mapping[str, str]) -> list[str]:
    """One sentence for each pool that the provider gives too few machines. `lacking` has its reasons."""
    return [f"pool {pool} has too few machines: {why}" for pool, why in lacking.items()]


def _refused(facts: Facts, message: str) -> Problem:
    return Problem(
        "pool_short", None, message, f"correct the cause; the cloud then tries again automatically; {facts.wait}"
    )


def _late(machines: Sequence[Instance]) -> str:
    """Machines that are still booting, and those that joined but are not in the swarm any more."""
    booting = (machine for machine in machines if machine.step != "joined")
    coming = shorten_list(f"{machine.hostname} ({doing(machine)}, {machine.age:.0f} s old)" for machine in booting)
    lost = shorten_list(machine.hostname for machine in machines if machine.step == "joined")
    groups = (("not joined yet", coming), ("joined before, but not in the swarm now", lost))
    return "; ".join(f"{what}: {names}" for what, names in groups if names)


def _boot(machine: Instance) -> tuple[str, ...]:
    return () if machine.step == "joined" else ("--boot",)


def spread(facts: Facts) -> Iterator[Problem]:
    zones = facts.document["zones"]
    counts = {zone: zones[zone]["managers"] for zone in facts.cluster.zones}
    if counts and max(counts.values()) - min(counts.values()) > 1:
        shown = ", ".join(f"{zone} {count}" for zone, count in counts.items())
        yield Problem("zones", None, f"the managers are not evenly spread across the zones: {shown}", facts.up)


def tokens(facts: Facts) -> Iterator[Problem]:
    if facts.document["tokens"]["published_is_live"] is not False:
        return
    who, fix = facts.by_leader("publishes the current one within a minute")
    message = f"new machines cannot join, because the published join token is not the swarm's; {who}"
    yield Problem("token_stale", None, message, fix)
