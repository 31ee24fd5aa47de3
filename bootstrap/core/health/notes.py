"""Find the notes of `bootstrap status`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from bootstrap.apps.facts import InventoryFacts
from bootstrap.core.health.spread import pool_notes, rescheduling_notes
from bootstrap.core.migrations.steps import list_pending
from bootstrap.model.cluster import Cluster, Packages
from bootstrap.model.engines import NEWEST_ENGINE, engine_of, flaws, split_incompatible
from bootstrap.model.logs import LOG_FILE_LIMITS, limits_logs
from bootstrap.shared.health import DURING_RUN, Note, addresses, placement, shorten_list, upkeep
from bootstrap.shared.health.quorum import quorum_returning
from bootstrap.shared.health.stacks import missing_ipsec, stack_notes
from bootstrap.shared.health.uncounted import note_uncounted
from bootstrap.shared.protocol.config import missing_log_limits
from bootstrap.shared.protocol.control import FORMED, NO_CONTROL, Control
from bootstrap.shared.protocol.names import is_suspended
from bootstrap.shared.protocol.report import ANYWHERE
from bootstrap.shared.protocol.status import NodeStatus
from bootstrap.swarm.agents import INSTALL_NEWER, is_superseded, list_other_agents
from bootstrap.swarm.view import Silence, View

_NEW_MANAGER_GRACE = 60.0  # seconds after which a new manager should have booted, joined and reported its health


def notes(facts: InventoryFacts) -> Iterator[Note]:
    """Yield all notes of a status."""
    yield from configuration_notes(facts)
    yield from _note_unknown_facts(facts)
    yield from _note_wrong_descriptions(facts)
    yield from _note_other_agents(facts)
    yield from _upgrade_notes(facts)
    yield from _note_migrations(facts)
    yield from upkeep.late_rotation(facts)
    yield from upkeep.missing_backup(facts)
    yield from _idle(facts)
    yield from note_uncounted(facts)
    yield from upkeep.repairs(facts)
    yield from upkeep.scaling(facts)
    yield from addresses.note_filling(facts)
    yield from _reserve(facts)
    yield from stack_notes(facts)
    yield from rescheduling_notes(facts)
    yield from missing_ipsec(facts)
    yield from incompatible_engines({node["hostname"]: node["engine"] for node in facts.nodes})


def configuration_notes(facts: InventoryFacts) -> Iterator[Note]:
    """Yield the notes that follow from the cluster's stored record and the inventory. A plan shows them too."""
    control = facts.control or NO_CONTROL
    if control["reconcile"] is False:
        effect = "join tokens are not rotated, new nodes get no tasks, and lost nodes are not removed"
        message = f"automatic upkeep is paused: {effect}"
        yield Note("reconcile_off", None, message, facts.command("reconcile", "on"))
    yield from _manager_replacement(facts, control)
    yield from pool_notes(facts)
    yield from default_with_flaws(facts.cluster, facts.control)
    yield from _unlimited_logs(facts)


def _manager_replacement(facts: InventoryFacts, control: Control) -> Iterator[Note]:
    """Yield a note while the cluster has an additional manager, because one is being replaced."""
    replacing = control["surge"]  # the machine of the manager that is being replaced, or None
    if not replacing:
        return
    place = f" in zone {replacing['zone']}" if replacing["zone"] else ""
    since = f"a manager{place} is being replaced since {replacing['since']}"
    again = facts.command("replace", str(replacing["hostname"]))
    has_autoscaling = any("scale" in pool for pool in control["pools"].values())
    stays = "; until then, idle machines of the pools are not removed" if has_autoscaling else ""
    message = f"{since}; when the new one is in service, the additional manager is removed with its machine{stays}"
    fix = f"if that run was interrupted, continue it with `{facts.up}` or `{again}`"
    yield Note("replacing", replacing["hostname"], message, fix)


def _unlimited_logs(facts: InventoryFacts) -> Iterator[Note]:
    """Yield a note if the log files of containers have no limit.

    This only affects a cluster that an earlier release of bootstrap has created. It gets no default limit, because a
    change of the engines' settings restarts them.
    """
    groups = facts.cluster.groups  # the managers and all pools of workers
    engines = []  # the `docker` settings of each host, or else of each pool
    for pool in groups:
        engines += [host.docker or pool.docker for host in pool.hosts]
    if not engines:  # the inventory lists no hosts
        engines = [pool.docker for pool in groups]
    is_from_earlier_release = not limits_logs(facts.control)
    if is_from_earlier_release and any(missing_log_limits(docker.daemon, LOG_FILE_LIMITS) for docker in engines):
        unless = ", unless its host sets one" if facts.cluster.by_hosts else ""
        message = f"the log file of a container has no limit{unless}, so it can fill the disk"
        options = ", ".join(f'{key}: "{value}"' for key, value in LOG_FILE_LIMITS.items())
        line = f"docker: {{daemon: {{log-opts: {{{options}}}}}}}"
        fix = f"add `{line}` to the inventory, then run `{facts.up}`, which restarts one engine at a time"
        yield Note("logs_unlimited", None, message, fix)


def _note_migrations(facts: InventoryFacts) -> Iterator[Note]:
    control = facts.control or NO_CONTROL
    if control["phase"] == FORMED and list_pending(control):
        message = "the cluster is not migrated to this release of bootstrap yet, so `roll` and the commands that change stacks stop"
        yield Note("not_migrated", None, message, f"run `{facts.up}`, which migrates it")


def _note_unknown_facts(facts: InventoryFacts) -> Iterator[Note]:
    """Yield notes about the facts that could not be read."""
    is_denied = isinstance(facts.view, Silence) and facts.view.is_denied  # reported as the problem `no_node_access`
    if (facts.control or NO_CONTROL)["phase"] != FORMED or is_denied:
        return
    if not isinstance(facts.view, View):
        hidden = "nodes, networks, stacks, live tokens and reachable managers"
        message = f"{hidden} are unknown, because no manager responds with a quorum"
        yield Note(
            "unseen", None, message, f"run `{facts.command('doctor')}` to check each machine", quorum_returning(facts)
        )
        return
    reports = facts.view.document["health"]  # by the instance ID of each manager
    managers = (node for node in facts.nodes if node["role"] == "manager" and _is_old_enough(facts, node))
    silent = [node["hostname"] for node in managers if node["instance"] not in reports]
    if silent:
        message = f"these managers have not reported their health yet: {', '.join(silent)}"
        yield Note("unseen", None, message, facts.wait)
    if facts.document["tokens"]["published_is_live"] is None:
        yield Note("unseen", None, "it is unknown whether the published join token is valid", facts.wait)


def _idle(facts: InventoryFacts) -> Iterator[Note]:
    """Yield a note if all nodes are drained or paused, and no pool adds machines for waiting tasks."""
    grows = any(pool.follows_tasks for pool in facts.cluster.pools)
    if facts.nodes and not grows and not any(node["availability"] == "active" for node in facts.nodes):
        fix = f"run `{facts.command('undrain', 'NODE')}`, or set `availability: active` in the inventory"
        # What a task without constraints would wait for; None if that is unknown.
        cause = placement.find_cause(facts, ANYWHERE)
        passing = cause.passing if cause else DURING_RUN
        yield Note("no_capacity", None, "no node accepts tasks: all are drained or paused", fix, passing)


def _reserve(facts: InventoryFacts) -> Iterator[Note]:
    """Yield a note for each pool with a *reserve*: stopped, prepared machines that start first when the pool grows."""
    for pool, counts in (facts.document["reserve"] or {}).items():
        late = "" if counts["ready"] >= counts["wanted"] else "; the others are being prepared"
        message = f"pool {pool} has {counts['ready']} of {counts['wanted']} machines in reserve{late}"
        yield Note("reserve", None, message, facts.wait if late else "they start when the pool grows")


def _is_old_enough(facts: InventoryFacts, node: NodeStatus) -> bool:
    """Return whether the node's machine is old enough to have reported its health."""
    machine = facts.machine(node["instance"])
    return machine is not None and machine.age >= _NEW_MANAGER_GRACE


def _note_wrong_descriptions(facts: InventoryFacts) -> Iterator[Note]:
    """Yield a note for each node that the swarm shows with another node's description.

    Swarm's placement by hostname relies on that description; bootstrap does not.
    """
    if not isinstance(facts.view, View):
        return
    for node in facts.view.nodes:
        if node["described_as"]:
            message = f"the swarm shows node {node['id'][:12]} with the hostname and labels of another node; its agent corrects this"
            fix = f"{facts.wait}; until then, placement by hostname can choose the wrong node"
            yield Note("misdescribed", facts.names.get(node["id"], node["hostname"]), message, fix)


def _note_other_agents(facts: InventoryFacts) -> Iterator[Note]:
    """Yield one note about the nodes whose agent has another version, and about what the status lacks because of that."""
    view = facts.view
    if not isinstance(view, View) or not (others := list_other_agents(view)):
        return
    names = shorten_list(facts.names.get(node["id"], node["hostname"]) for node in others)
    has_no_reports = any(node["id"] == view.document["node_id"] for node in others)  # a sent agent has answered
    unchecked = (
        f"full disks, network faults and stalled agents may go undetected on {'any node' if has_no_reports else 'them'}"
    )
    if is_superseded(view):
        yield Note("agent_newer", None, f"a newer version of bootstrap manages {names}, so {unchecked}", INSTALL_NEWER)
    else:
        yield Note("old_agent", None, f"these nodes have an old agent: {names}; {unchecked}", f"run `{facts.up}`")


def _upgrade_notes(facts: InventoryFacts) -> Iterator[Note]:
    """Yield a note for each node that `roll --in-place` has drained to upgrade its engine."""
    for node in facts.nodes:
        if is_suspended(node["labels"]):
            again = facts.command("roll", "--in-place")
            fix = f"if that run was interrupted, continue it with `{again}`, and add --reboot if it had that option"
            yield Note("upgrading", node["hostname"], "it is drained while its engine is upgraded", fix)


def incompatible_engines(engines: Mapping[str, str]) -> Iterator[Note]:
    """Yield a note if encrypted networks do not work between some nodes. `engines` is the version by hostname."""
    groups = split_incompatible(engines.values())  # two lists of versions; both are empty if all work together
    if all(groups):
        first, second = (_describe(engines, versions) for versions in groups)
        message = f"encrypted overlay networks do not work between {first} and {second}"
        fix = f"install the same engine version on all nodes; {NEWEST_ENGINE} is the newest tested one"
        yield Note("engine_mix", None, message, fix)


def _describe(engines: Mapping[str, str], versions: list[str]) -> str:
    """Return a text such as `engine 29.1.3 (m1, m2)`."""
    names = shorten_list(name for name, version in engines.items() if version in versions)
    return f"engine {' and '.join(versions)} ({names})"


def default_with_flaws(cluster: Cluster, control: Control | None) -> Iterator[Note]:
    """Yield a note if new machines get a Docker version with known flaws.

    If the inventory sets no version, a cluster keeps the one that it was created with.
    """
    version = engine_of(control)
    engines = (pool.docker for pool in cluster.groups)
    uses_default = any(docker.packages is Packages.DOCKER_CE and docker.version is None for docker in engines)
    if uses_default and (known_flaws := flaws(version)):
        message = f"new machines get engine {version}, because the cluster was created with it: {known_flaws[0]}"
        fix = f'set `docker: {{version: "{NEWEST_ENGINE}"}}` in the inventory, then run `bootstrap roll`'
        yield Note("engine_old", None, message, fix)
