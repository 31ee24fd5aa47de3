"""Follow the workers whose machine runs, but is no working node: since when, and whether it has data."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from bootstrap.agent.context import Context
from bootstrap.agent.leader.data.data_of_down import find_data
from bootstrap.agent.providers.metadata import Machine
from bootstrap.agent.reports.inbox import INBOX
from bootstrap.agent.swarm.identity import machine_of
from bootstrap.agent.swarm.nodes import Node
from bootstrap.shared.protocol.boots import BootFailure
from bootstrap.shared.protocol.control import Control
from bootstrap.shared.protocol.machine import MachineReport
from bootstrap.shared.protocol.times import parse_time

from .unjoined import MAX_ROUND_GAP

UNKNOWN_DATA = "it is not known whether it has data"
_MEMORY_GAP = 300.0  # seconds without a round in which a machine may have joined, got data and left unnoticed
_REPORT_TTL = 120.0  # seconds for which a report describes a node that then goes down


@dataclass(eq=False)
class Worker:
    """What the leader knows about one machine."""

    machine: Machine
    born: float  # when its node was created, or else when it was first listed; in seconds since 1970
    data: str  # why it counts as having data; "" if it is known to have none
    nodes: list[Node] = field(default_factory=list)
    judged: str = ""  # the result of `_describe` for the nodes to which `data` applies
    was_ready: bool = False  # whether this leader has seen it ready since `data` was last found out
    is_watched: bool = False  # whether this leader has seen it in an earlier round
    is_uncounted: bool = False  # a person has set it aside in the cloud, or it belongs to another group
    failure: BootFailure | None = None  # the step of its boot that has failed, if it has not joined
    running_step: str = ""  # the step that has begun last, likewise
    since: float | None = None  # since when it has been running without a working node, by the monotonic clock

    @property
    def is_up(self) -> bool:
        return any(node.state != "down" for node in self.nodes)


class BrokenWorkers:
    """The machines of the pools, as of the last `update`.

    The times are only in memory, so a new leader gives each machine its full time again. What is known about data
    cannot be found out later, so `control["broken"]` keeps it for the next leader. What neither knows counts as data.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._workers: dict[str, Worker] = {}  # by instance
        self._reports: dict[str, tuple[float, MachineReport]] = {}  # by node ID, each with the time of its round
        self._last = float("-inf")  # the time of the last update

    def update(self, control: Control, all_nodes: list[Node], machines: Mapping[str, Machine]) -> list[Worker]:
        """Return the broken workers, the one that has been broken longest first. Raises EngineError."""
        now = self._context.clock.now()
        is_watching = now - self._last <= _MEMORY_GAP
        if not is_watching:
            self._workers = {}
        if now - self._last > MAX_ROUND_GAP:
            for worker in self._workers.values():
                worker.since = None
        self._keep_reports(now)
        are_new = is_watching or self._is_swarm_new()
        listed = [machine for machine in machines.values() if machine.role != "manager"]
        self._workers = {machine.instance: self._recall(control, machine, is_new=are_new) for machine in listed}
        self._last = now
        self._assign_nodes(all_nodes)
        self._judge_data(control, all_nodes)
        for worker in self._workers.values():
            worker.is_watched = True
            if worker.is_up or worker.machine.state != "running":
                worker.since = None
            elif worker.since is None:
                worker.since = now
        broken = [worker for worker in self._workers.values() if worker.since is not None]
        return sorted(broken, key=lambda worker: (worker.since, worker.born))

    def restart_timers_of_down(self) -> None:
        """Give each node that is down its full time again."""
        for worker in self._workers.values():
            if worker.nodes:
                worker.since = None

    def note_replaced(self, machine: Machine) -> None:
        """Take the machine for a new one from now on, since its successor can have the same instance ID."""
        self._workers[machine.instance] = Worker(machine, self._context.clock.wall(), data="")

    def _keep_reports(self, now: float) -> None:
        """Keep each node's last report for a while, and for as long as the node is down."""
        down = {node.id for worker in self._workers.values() if worker.judged for node in worker.nodes}
        kept = {key: entry for key, entry in self._reports.items() if key in down or now - entry[0] < _REPORT_TTL}
        self._reports = kept | {key: (now, report) for key, report in INBOX.list_recent().items()}

    def _is_swarm_new(self) -> bool:
        created = parse_time(self._context.engine.swarm()["CreatedAt"])
        return abs(self._context.clock.wall() - created) <= _MEMORY_GAP

    def _recall(self, control: Control, machine: Machine, *, is_new: bool) -> Worker:
        """Return what this leader or an earlier one knows. `is_new` says that an unknown machine has just started."""
        worker = self._workers.get(machine.instance)
        if worker:
            worker.machine = machine
            return worker
        born = self._context.clock.wall()
        stored = control["broken"].get(machine.instance)
        if stored:
            return Worker(machine, born, stored["data"], judged=stored["nodes"])
        return Worker(machine, born, "" if is_new else UNKNOWN_DATA)

    def _assign_nodes(self, all_nodes: list[Node]) -> None:
        """Give each worker its nodes. A node that is not identified for certain also counts for its address."""
        for worker in self._workers.values():
            worker.nodes = []
        for node in all_nodes:
            owners = [self._workers[node.instance]] if node.instance in self._workers else []
            if not (node.sure and node.instance):
                others = (worker for worker in self._workers.values() if worker not in owners)
                owners += [worker for worker in others if worker.machine.has(node.address)]
            for worker in owners:
                worker.nodes.append(node)
                if node.created:
                    worker.born = min(worker.born, parse_time(node.created))

    def _judge_data(self, control: Control, all_nodes: list[Node]) -> None:
        """Find the data of the workers whose nodes have gone down or changed. Only then are the tasks read."""
        changed = []
        for worker in self._workers.values():
            own = {worker.machine.instance: worker.machine}
            if worker.is_up:
                worker.data = UNKNOWN_DATA  # this remains if a person removes its node
                worker.judged = ""
                worker.was_ready |= any(node.state == "ready" for node in worker.nodes)
            elif worker.judged == _describe(worker.nodes):
                continue
            elif not worker.is_watched or not all(machine_of(node, own) for node in worker.nodes):
                worker.data = worker.data or UNKNOWN_DATA  # it may have been up unnoticed
                worker.was_ready = False
            elif worker.was_ready or not worker.data:
                changed.append(worker)
        asked = {node.id for worker in changed for node in worker.nodes}
        if not asked:
            return
        down = {node.id for node in all_nodes if node.state == "down"}
        reports = {key: report for key, (_, report) in self._reports.items()}
        services = find_data(self._context.engine, control, asked, down, reports)
        for worker in changed:
            names = [services[node.id] for node in worker.nodes if node.id in services]
            worker.data = f"it may have data of service {names[0]}" if names else ""
            self._add_unmanaged(worker, reports)
            worker.judged = _describe(worker.nodes)
            worker.was_ready = False

    def _add_unmanaged(self, worker: Worker, reports: Mapping[str, MachineReport]) -> None:
        """Add the data of containers outside the swarm, which only the node's own report shows."""
        reported = [reports[node.id]["unmanaged"] for node in worker.nodes if node.id in reports]
        known = [places for places in reported if places is not None]
        containers = [place["container"] for places in known for place in places.values()]
        if containers and not worker.data:
            worker.data = f"it may have data of container {min(containers)}, which runs outside the swarm"
        elif worker.was_ready and not known:
            worker.data = worker.data or UNKNOWN_DATA


def _describe(nodes: list[Node]) -> str:
    """Return a text that changes if one of the nodes has been up in the meantime, as each change gives it a new version."""
    return " ".join(sorted(f"{node.id}:{node.version}" for node in nodes))
