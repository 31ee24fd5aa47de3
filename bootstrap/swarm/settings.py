"""The settings that `up` changes in a running swarm: the swarm's options, then the settings of each engine.

Each engine publishes its present settings in a label.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, ClassVar, Self, cast

from bootstrap.awaiting import awaiting
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster
from bootstrap.model.inventory_keys import (
    DAEMON_KEYS,
    InventoryKey,
)
from bootstrap.model.resource import SETTINGS_DIFFER, Disruption, OnlyUpdated, Outdated
from bootstrap.model.substituted import restore_written
from bootstrap.model.units import spell_duration
from bootstrap.providers.base import Instance, Provider
from bootstrap.remote.agent import Agent, ask_dockerd
from bootstrap.shared.protocol import report, verbs
from bootstrap.shared.protocol.config import needs_restart
from bootstrap.shared.protocol.control import NO_CONTROL, timer
from bootstrap.shared.protocol.documents import parse_object
from bootstrap.shared.protocol.names import MAX_RESTART_GRACE
from bootstrap.shared.protocol.report import LateService, NodeReport
from bootstrap.shared.protocol.requests import Configure
from bootstrap.swarm.rescheduling import report_interrupted, vacate
from bootstrap.swarm.view import View, observe

OPTIONS_TIMEOUT = 300.0  # seconds: the unlock key may be stored by a command of the user
RESTART_TIMEOUT = 300.0  # seconds for an engine to stop, start and rejoin the swarm
READY_TIMEOUT = 60.0  # seconds until the managers see the node with its new settings
POLL_INTERVAL = 0.5  # seconds
LABEL_POLL_INTERVAL = 2.0  # seconds: several nodes wait for their labels at the same time
MIN_GOOD_CHECKS = 3  # consecutive successful checks


@dataclass(frozen=True)
class SwarmOptions(OnlyUpdated):
    """The options of a swarm that can be changed after its creation.

    There is a field for each key of `report.SwarmOptions`. `depends` has the managers' hosts, which must first get the
    user's commands that store the unlock key.
    """

    kind: ClassVar[str] = "swarm"
    inventory_keys: ClassVar[Mapping[str, InventoryKey]] = {
        "autolock": InventoryKey("swarm.autolock"),
        "cert_expiry": InventoryKey("swarm.cert_expiry", spell_duration),
    }

    autolock: bool
    cert_expiry: int  # seconds
    agent: Agent = field(compare=False, repr=False, kw_only=True)

    def update(self, old: Self) -> None:
        """Apply the options. If the unlock key cannot be stored, autolock stays off and BootstrapError is raised."""
        del old
        options = {key: getattr(self, key) for key in report.SwarmOptions.__annotations__}
        self.agent.call(verbs.CONFIGURE_SWARM, document=cast("report.SwarmOptions", options), timeout=OPTIONS_TIMEOUT)


def changed_options(
    cluster: Cluster, view: View, leader: Agent, depends: tuple[str, ...] = ()
) -> tuple[list[SwarmOptions], list[SwarmOptions]]:
    """Return (wanted, existing). Options that the inventory does not set stay as they are."""
    existing = SwarmOptions(cluster.name, **view.swarm["options"], agent=leader, depends=depends)
    keys = cluster.swarm.chosen & report.SwarmOptions.__annotations__.keys()
    chosen: dict[str, Any] = {key: getattr(cluster.swarm, key) for key in keys}
    return [replace(existing, **chosen)], [existing]


@dataclass(frozen=True)
class NodeSettings(OnlyUpdated):
    """The settings of one node's engine. A change restarts it, so `depends` has the previous node; the leader is last."""

    kind: ClassVar[str] = "node"
    inventory_keys: ClassVar[Mapping[str, InventoryKey]] = DAEMON_KEYS
    disruptive: ClassVar[Mapping[str, Disruption]] = {"daemon": Disruption.RESTART}

    daemon: Mapping[str, Any] = field(metadata={"by_key": True})  # the inventory's `docker.daemon`
    id: str = field(compare=False, repr=False, kw_only=True)  # of the node
    agent: Agent = field(compare=False, repr=False, kw_only=True)
    # Reads the nodes from a manager; empty if none responds.
    look: Callable[[], Sequence[NodeReport]] = field(compare=False, repr=False, kw_only=True)
    group: str = field(default="", compare=False, repr=False, kw_only=True)  # the node's pool
    say: Callable[[str], None] = field(default=lambda _: None, compare=False, repr=False, kw_only=True)
    reschedule_tasks: Callable[[], None] = field(default=lambda: None, compare=False, repr=False, kw_only=True)
    read_periods: Callable[[], Mapping[str, int | None]] = field(default=dict, compare=False, repr=False, kw_only=True)
    # Reads the services that lack tasks, by name.
    late: Callable[[], Mapping[str, LateService]] = field(default=dict, compare=False, repr=False, kw_only=True)
    healthy: float = field(default=600.0, compare=False, repr=False, kw_only=True)  # seconds to wait for the services
    clock: Callable[[], float] = field(default=time.monotonic, compare=False, repr=False, kw_only=True)
    # Seconds that a manager may wait before its restart, until the previous manager is stable.
    patience: float = field(compare=False, repr=False, kw_only=True)
    sleep: Callable[[float], None] = field(default=time.sleep, compare=False, repr=False, kw_only=True)

    def update(self, old: Self) -> None:
        """Reschedule the node's tasks, apply the settings, and return when the node and its services run again.

        If the engine does not start with them, the agent restores the old ones, and BootstrapError is raised.
        """
        del old
        self._check()
        self.agent.call(verbs.CHECK_CONTAINERS)
        before = self.late()
        self.say(f"{self.name}: rescheduling its tasks")
        self.reschedule_tasks()
        self.say(f"{self.name}: restarting its engine")
        self._restart()
        self.say(f"{self.name}: waiting for the node and its services")
        for _ in range(round(READY_TIMEOUT / POLL_INTERVAL)):
            if self._is_seen():
                return self._await_tasks(before)
            self.sleep(POLL_INTERVAL)
        raise BootstrapError(
            "the engine was restarted with its new settings, but the node is not ready",
            where=self.name,
            fix="see `bootstrap status`, then run the same command again",
            code="not_ready",
        )

    def _restart(self) -> None:
        document = Configure(daemon=self.daemon, periods=self.read_periods())
        options = ("--timeout", str(self.patience))
        timeout = self.patience + MAX_RESTART_GRACE + 2 * RESTART_TIMEOUT
        try:
            with awaiting(f"the last tasks of {self.name} to stop, and for its engine to restart"):
                self.agent.call(verbs.CONFIGURE, *options, document=document, timeout=timeout)
        except BootstrapError as error:
            error.what = restore_written(error.what, self.daemon)  # shows variables instead of their values
            raise

    def _check(self) -> None:
        """Raise BootstrapError if dockerd would not start with the settings. Running containers are not affected."""
        if why := ask_dockerd(self.agent.runner, "check", self.daemon).get("why"):
            raise BootstrapError(
                f"the engine refuses these settings: {why}",
                where=self.name,
                fix="correct `docker.daemon` in the inventory, then run the same command again; nothing was changed",
                code="daemon_refused",
            )

    def _await_tasks(self, before: Mapping[str, LateService]) -> None:
        """Return when all services have their tasks again, except those that already lacked some in `before`.

        The wait is needed because the next engine to restart may run their remaining tasks. Raises BootstrapError if a
        service takes too long, or still fails after a minute.
        """
        begun = self.clock()
        good_checks = 0
        while good_checks < MIN_GOOD_CHECKS:  # right after the restart, managers can still show dead tasks as running
            late = (service for name, service in self.late().items() if name not in before)
            # `ended` has the nodes on which tasks have ended without an error. Such tasks only count on this node.
            lost = [service for service in late if not service["ended"] or self.id in service["ended"]]
            good_checks = 0 if lost else good_checks + 1
            waited = self.clock() - begun
            is_failing = waited > READY_TIMEOUT and any(service["error"] for service in lost)
            if lost and (waited > self.healthy or is_failing):
                services = (
                    f"{service['name']} runs {service['running']} of {service['desired']} tasks: {service['error']}"
                    for service in lost
                )
                what = f"services fail since the engine was restarted: {'; '.join(services)}"
                fix = "correct the settings or the service, then run the same command again; no other engine restarted"
                raise BootstrapError(what, where=self.name, fix=fix, code="tasks_lost")
            self.sleep(POLL_INTERVAL)

    def _is_seen(self) -> bool:
        """Return whether the managers see the node as ready and with the new settings."""
        node = next((node for node in self.look() if node["id"] == self.id), None)
        return node is not None and node["state"] == "ready" and settings_of(node) == self.daemon


@dataclass(frozen=True)
class AgentSettings(OnlyUpdated):
    """The settings of a node on which only `cleanup` or settings within `logs` change, which needs no restart.

    The fields are those of `NodeSettings`. It `depends` on the networks and stacks, because a stack can have the new
    log server.
    """

    kind: ClassVar[str] = "node"
    inventory_keys: ClassVar[Mapping[str, InventoryKey]] = DAEMON_KEYS

    daemon: Mapping[str, Any] = field(metadata={"by_key": True})
    id: str = field(compare=False, repr=False, kw_only=True)
    agent: Agent = field(compare=False, repr=False, kw_only=True)
    look: Callable[[], Sequence[NodeReport]] = field(compare=False, repr=False, kw_only=True)
    sleep: Callable[[float], None] = field(default=time.sleep, compare=False, repr=False, kw_only=True)

    def update(self, old: Self) -> None:
        """Apply the settings, and return when the managers see them, which takes up to 20 seconds."""
        del old
        self.agent.call(verbs.CONFIGURE_LOGS, document=Configure(daemon=self.daemon), timeout=RESTART_TIMEOUT)
        for _ in range(round(READY_TIMEOUT / LABEL_POLL_INTERVAL)):
            if any(node["id"] == self.id and settings_of(node) == self.daemon for node in self.look()):
                return
            self.sleep(LABEL_POLL_INTERVAL)
        what = "the managers do not see the node's new settings"
        fix = "see `bootstrap status`, then run the same command again"
        raise BootstrapError(what, where=self.name, fix=fix, code="not_ready")


_Settings = NodeSettings | AgentSettings


def changed_settings(
    cluster: Cluster,
    view: View,
    provider: Provider,
    instances: Sequence[Instance],
    leaving: Collection[str],
    *,
    say: Callable[[str], None] = lambda _: None,
) -> tuple[list[_Settings], list[_Settings]]:
    """Return (wanted, existing) for engines whose settings differ from the inventory: workers first, the leader last.

    `leaving` has the hostnames of the machines that will be deleted, which are skipped. Nodes that are off or not ready
    are left for a later `up`, and so are engines that do not report their settings because an older agent started them.
    """
    networks_and_stacks = (
        *(f"network/{net.name}" for net in cluster.networks),
        *(f"stack/{stack.name}" for stack in cluster.stacks),
    )
    wanted: list[_Settings] = []
    existing: list[_Settings] = []
    look = partial(_nodes, provider, instances)
    for machine, node, daemon in _differing(cluster, view, instances, leaving):
        if machine.hostname in {settings.name for settings in wanted}:
            continue
        agent = Agent(provider.runner(machine), machine.hostname)
        if not needs_restart(settings_of(node), daemon):
            wanted.append(
                AgentSettings(
                    machine.hostname, daemon, id=node["id"], agent=agent, look=look, depends=networks_and_stacks
                )
            )
        else:
            timeouts = (cluster.pool(machine.pool) or cluster.managers).timeouts
            restarts = [settings.key for settings in wanted if isinstance(settings, NodeSettings)]
            # The host must know the address from which this run logs in, before its engine takes new ranges.
            host_key = [f"host/{machine.hostname}"] if cluster.by_hosts else []
            restart = NodeSettings(
                machine.hostname,
                daemon,
                id=node["id"],
                agent=agent,
                look=look,
                group=machine.pool,
                say=say,
                reschedule_tasks=partial(_reschedule_tasks, view, node, timeouts.drain, say),
                read_periods=partial(view.agent.call, verbs.GRACE_PERIODS),
                late=partial(_late, provider, instances),
                healthy=float(timeouts.healthy),
                patience=_turn_timeout(view),
                depends=(*networks_and_stacks, *host_key, *restarts[-1:]),
            )
            wanted.append(restart)
        existing.append(replace(wanted[-1], daemon=settings_of(node)))
    return wanted, existing


def _reschedule_tasks(view: View, node: NodeReport, timeout: float, say: Callable[[str], None]) -> None:
    report_interrupted(vacate(view.agent, node["id"], timeout), node["hostname"], say)


def outdated_settings(cluster: Cluster, view: View, instances: Sequence[Instance]) -> list[Outdated]:
    """Return an entry for each machine whose engine's settings differ from the inventory."""
    names = {machine.hostname for machine, _, _ in _differing(cluster, view, instances, ())}
    return [Outdated(name, SETTINGS_DIFFER) for name in sorted(names)]


def _differing(
    cluster: Cluster, view: View, instances: Sequence[Instance], leaving: Collection[str]
) -> Iterator[tuple[Instance, NodeReport, dict[str, Any]]]:
    """Yield (machine, node, wanted settings) in the order in which the engines are changed."""
    # The managers need some time to notice that a node is off, so the machine's own state counts.
    running = (instance for instance in instances if instance.state == "running")
    staying = {instance.id: instance for instance in running if instance.hostname not in leaving}
    changeable = []
    for node in view.nodes:
        if node["instance"] in staying and node["state"] == "ready" and node["daemon"]:
            changeable.append(node)
    changeable.sort(key=lambda node: (node["role"] == "manager", bool(node["leader"]), node["hostname"], node["id"]))
    for node in changeable:
        machine = staying[node["instance"] or ""]
        want = _wanted_settings(cluster, machine)
        if want is not None and want != settings_of(node):
            yield machine, node, want


def settings_of(node: NodeReport) -> dict[str, Any]:
    """Return the settings that the node's engine reports, or {} if they are not valid JSON."""
    return parse_object(node["daemon"]) or {}


def _wanted_settings(cluster: Cluster, machine: Instance) -> dict[str, Any] | None:
    """Return the machine's `docker.daemon` in JSON types, for comparison; None if the inventory lacks its pool."""
    pool = cluster.pool(machine.pool)
    if pool is None:
        return None
    return {key: _to_json(value) for key, value in pool.docker_of(machine.hostname).daemon.items()}


def _to_json(value: Any) -> Any:
    """Return the value with dicts and lists as its only containers.

    Strings stay the same objects, so that a plan can show one that contains a variable as it was written.
    """
    if isinstance(value, Mapping):
        return {key: _to_json(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_to_json(item) for item in value]
    return value


def _nodes(provider: Provider, instances: Sequence[Instance]) -> Sequence[NodeReport]:
    """Ask a manager for the present nodes; empty if none responds."""
    view = observe(provider, provider.control(), instances)
    return view.nodes if isinstance(view, View) else ()


def _late(provider: Provider, instances: Sequence[Instance]) -> Mapping[str, LateService]:
    """Return the services of stacks that lack tasks, by name; {} if no manager responds."""
    view = observe(provider, provider.control(), instances)
    late: dict[str, LateService] = {}
    if isinstance(view, View):
        for stack in view.stacks:
            late.update({service["name"]: service for service in stack["waiting"]})
    return late


def _turn_timeout(view: View) -> float:
    """Return the seconds that a manager may wait for its restart, because the previous one must be stable first."""
    return 60.0 + 4 * timer(view.document["control"] or NO_CONTROL, "stable")
