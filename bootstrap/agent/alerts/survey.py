"""Gather on a manager the facts that the command line gets from the provider."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from bootstrap.agent.context import Context
from bootstrap.agent.errors import Unavailable
from bootstrap.agent.files import read_file
from bootstrap.agent.health import Facts, parse_time
from bootstrap.agent.health.observed import Instance, Silence, SwarmView
from bootstrap.agent.health.status import describe_cluster, unlisted_machines
from bootstrap.agent.metadata import Machine, list_machines
from bootstrap.agent.protocol.control import Control
from bootstrap.agent.protocol.names import LABEL_ZONE
from bootstrap.agent.protocol.outline import MANAGERS, Outline, Role
from bootstrap.agent.store.control import stamp

_STATES = ("pending", "running", "stopped", "terminating")


class Surveyor:
    """A manager does not know when a machine or a run has started, so it takes the time at which it first saw them."""

    def __init__(self, context: Context, outline: Outline) -> None:
        self._context, self._outline = context, outline
        self._started: dict[str, float] | None = None  # by instance
        self._run_since: float | None = None

    def survey(self, control: Control, view: SwarmView | Silence) -> Facts:
        machines = list_machines(self._context.metadata)
        nodes = view.nodes if isinstance(view, SwarmView) else []
        unlisted = sorted({node["labels"].get(LABEL_ZONE, "") for node in nodes}) if machines is None else []
        instances = unlisted_machines(view, (), unlisted) if machines is None else self._describe(machines, view)
        sizes = self._find_sizes(instances) if machines is not None else {}
        document = describe_cluster(self._outline, instances, sizes, control, view, reserve={})
        document["running"] = self._find_run()
        return Facts(self._outline, document, sizes, control, view, instances, unlisted=unlisted)

    def _describe(self, machines: Mapping[str, Machine], view: SwarmView | Silence) -> list[Instance]:
        """On a cloud, a stopped worker without a node is in its pool's reserve."""
        now = self._context.clock.wall()
        joined = {node["instance"]: node["joined_at"] for node in (view.nodes if isinstance(view, SwarmView) else ())}
        listed = [machine for machine in machines.values() if machine.state in _STATES and machine.role]
        if self._outline.on_cloud:
            listed = [
                machine
                for machine in listed
                if machine.state != "stopped" or machine.instance in joined or machine.role == Role.MANAGER
            ]
        known = self._guess_starts(machines, joined, now) if self._started is None else self._started
        self._started = {
            machine.instance: known.get(machine.instance, now) for machine in listed if machine.state != "stopped"
        }
        return [
            Instance(
                machine.instance, machine.hostname, Role(machine.role), machine.pool, machine.zone, machine.address,
                "terminating" if machine.taken_by else machine.state, now - self._started.get(machine.instance, 0.0), disk=machine.disk,
            )
            for machine in listed
        ]  # fmt: skip

    def _guess_starts(
        self, machines: Mapping[str, Machine], joined: Mapping[str | None, str | None], now: float
    ) -> dict[str, float]:
        """For the first list. Without a quorum, the machines may have started together with this one."""
        if joined:
            return {instance: parse_time(at) for instance, at in joined.items() if instance and at}
        uptime = read_file(self._context.paths.at("/proc/uptime")).partition(" ")[0]
        return dict.fromkeys(machines, now - float(uptime or 0))

    def _find_sizes(self, instances: Sequence[Instance]) -> dict[str, int]:
        """Only a leader that changes the sizes of pools may read them. Else a pool may have any size within its limits."""
        known = self._ask_sizes() if any(pool.follows_tasks for pool in self._outline.pools) else {}
        sizes = {MANAGERS: self._outline.groups[0].size.desired}
        for pool in self._outline.pools:
            present = sum(machine.pool == pool.name and machine.state == "running" for machine in instances)
            sizes[pool.name] = min(max(known.get(pool.name, present), pool.size.minimum), pool.size.maximum)
        return sizes

    def _ask_sizes(self) -> dict[str, int]:
        try:
            return self._context.metadata.sizes()
        except Unavailable:
            return {}

    def _find_run(self) -> dict[str, str] | None:
        """The run's command is unknown. It counts as a `roll`, which may take longest."""
        try:
            busy = self._context.metadata.is_busy()
        except Unavailable:
            busy = self._run_since is not None
        self._run_since = (self._run_since or self._context.clock.wall()) if busy else None
        return {"what": "roll", "since": stamp(self._run_since)} if self._run_since else None
