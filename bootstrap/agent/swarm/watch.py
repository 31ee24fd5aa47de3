"""Sample the managers over time, and ask the guard whether one may be removed now."""

from __future__ import annotations

import contextlib
import json
import os
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Set
from typing import Any

from bootstrap.agent.base.errors import RETRYABLE, Refused
from bootstrap.agent.base.files import read_file, replace_file
from bootstrap.agent.context import Context
from bootstrap.shared import guard
from bootstrap.shared.protocol.control import Control, exists, timer
from bootstrap.shared.protocol.report import Beat

from . import nodes
from .heartbeat import Heartbeat, Heartbeats
from .identity import identify
from .nodes import Machines, Node
from .split import describe_raft, find_left_behind

MIN_SAMPLES = 6  # minimum number of samples in a window


class History:
    """Samples of the nodes. All times are in seconds of the monotonic clock."""

    def __init__(self, window: float) -> None:
        self.window = window
        self._samples: deque[tuple[float, frozenset[str]]] = deque()  # the time, and the IDs of the healthy managers
        self._bad_since: dict[str, float] = {}  # by node ID
        self._responding_since: dict[str, float] = {}  # by node ID: see `responding_for`
        self._last_sample = float("-inf")
        self._unbroken_since = 0.0  # the first sample after the last lapse
        self.leader = ""
        self.leader_since = 0.0

    @property
    def pause(self) -> float:
        """Seconds between two samples, so that a window has enough of them."""
        return self.window / MIN_SAMPLES

    @property
    def due(self) -> float:
        """The time of the next sample."""
        return self._last_sample + self.pause

    def add(
        self, now: float, nodes: Iterable[Node], ailing: Set[str] = frozenset(), back: Set[str] = frozenset()
    ) -> None:
        """Add a sample.

        `ailing` are the IDs of managers that swarm shows as healthy although they are not. `back` are the IDs of
        managers that report contact with a leader: they count as working even while swarm still shows them as down.
        """
        nodes = list(nodes)
        if self._is_gap(now):
            self.lapse()
            self._forget_times()
        if not self._samples:
            self._unbroken_since = now
        self._last_sample = now
        healthy = {node.id for node in nodes if node.member and node.is_healthy}
        self._samples.append((now, frozenset(healthy - ailing)))
        # Samples are kept for a window, and half a pause more, since they are not taken exactly on time.
        while self._samples and self._samples[0][0] < now - self.window - self.pause / 2:
            self._samples.popleft()
        leader = next((node.id for node in nodes if node.leader), "")
        if leader != self.leader:
            self.leader = leader
            self.leader_since = now
        self._update_bad_since(now, nodes, back)

    def _is_gap(self, now: float) -> bool:
        return now - self._last_sample > 3 * self.pause

    def _forget_times(self) -> None:
        """After a gap in the samples, older times prove nothing."""
        self._bad_since = {}
        self._responding_since = {}

    def export(self) -> dict[str, Any]:
        """Return the samples as JSON, for `fill_gap`."""
        samples = [(time, sorted(healthy)) for time, healthy in self._samples]
        leader = (self.leader, self.leader_since)
        return {"window": self.window, "since": self._unbroken_since, "samples": samples, "leader": leader}

    def fill_gap(self, now: float, exported: Mapping[str, Any]) -> None:
        """Add the samples that another history has taken since our last one, if it has had no lapse since then.

        Samples from before our first one are never used. They can miss a quick restart that the caller has just caused.
        """
        if not self._samples or exported.get("window") != self.window or exported["since"] > self._last_sample:
            return
        if self._is_gap(now):
            self._forget_times()  # the other samples say nothing about them
        leader, leader_since = exported["leader"]
        if leader_since > self._last_sample:  # there was an election, even if the same manager leads again
            self.leader = leader
            self.leader_since = leader_since
        for time, healthy in exported["samples"]:
            if self._last_sample < time <= now:
                self._samples.append((time, frozenset(healthy)))
                self._last_sample = time

    def lapse(self) -> None:
        """Discard the samples after a gap, such as a time without a quorum. The next leader counts as a new one."""
        self._samples.clear()
        self.leader = ""

    def _update_bad_since(self, now: float, nodes: list[Node], back: Set[str]) -> None:
        """Update the times from which `bad_for` and `responding_for` count."""
        present = {node.id for node in nodes}
        self._bad_since = {key: since for key, since in self._bad_since.items() if key in present}
        responding = {node.id for node in nodes if node.state == "down" and node.reachability == "reachable"} - back
        self._responding_since = {key: self._responding_since.get(key, now) for key in responding}
        for node in nodes:
            if node.id in back:
                self._bad_since.pop(node.id, None)
            elif node.state == "down" or node.has_never_connected or (node.member and not node.is_healthy):
                self._bad_since.setdefault(node.id, now)
            elif node.is_healthy:  # not in the state "unknown", which all nodes have after a change of the leader
                self._bad_since.pop(node.id, None)

    def stable(self, now: float) -> frozenset[str]:
        """Return the node IDs of the managers that were healthy in every sample; empty until a window is full."""
        recent = [(time, healthy) for time, healthy in self._samples if time >= now - self.window - self.pause / 2]
        if len(recent) < MIN_SAMPLES:
            return frozenset()
        oldest_time, _ = recent[0]
        if now - oldest_time < self.window - self.pause:
            return frozenset()
        return frozenset.intersection(*(healthy for _, healthy in recent))

    def bad_for(self, node_id: str, now: float) -> float:
        """Return for how many seconds a node has been down, or a manager unhealthy, without a break; 0 if it is not."""
        since = self._bad_since.get(node_id)
        return now - since if since is not None else 0.0

    def responding_for(self, node_id: str, now: float) -> float:
        """Return for how many seconds a manager has been down while its raft node responded; 0 if it was not."""
        return now - self._responding_since.get(node_id, now)

    def is_bad(self, node_id: str) -> bool:
        """True if the last conclusive sample showed the node as down, or the manager as unhealthy."""
        return node_id in self._bad_since

    def leader_age(self, now: float) -> float:
        """Return for how many seconds the leader has been the same; 0 if there is none."""
        return now - self.leader_since if self.leader else 0.0


class Watch:
    """Samples the nodes and reads the managers' health reports. `heartbeat` also sends ours with each sample.

    A manager is *bad* while swarm shows it as down or unreachable, and *dead* once it has been bad for the `dead`
    timer. It is *ailing* if its own reports say that it is unhealthy, whatever swarm shows. Except on ssh, a worker's
    machine may not write such reports, so a worker that a person has promoted needs none.

    The parameter `proven` has the IDs of the nodes whose machine is certainly gone.
    """

    def __init__(self, context: Context, control: Control, heartbeat: Heartbeat | None = None) -> None:
        self._context = context
        self._heartbeat = heartbeat
        self.control = control  # records which machine each manager's node runs on
        self.history = History(timer(control, "stable"))
        self._heartbeats = Heartbeats(self.history.pause)
        self._instances: dict[str, str] = {}  # of the managers in the last sample, by node ID
        self.ailing: dict[str, str] = {}  # instance -> why it is not healthy
        self.on_reports: Callable[[Mapping[str, Beat]], None] = lambda _: None  # gets the reports of each sample

    def sample(self) -> list[Node]:
        """Add a sample to the history, update `ailing`, and return all nodes of the swarm. Raises EngineError.

        The `instance` of each node is filled in without asking the provider for its machines.
        """
        if self._heartbeat is not None:
            self._heartbeat.beat()
        try:
            all_nodes = identify(self.control, nodes.read(self._context.engine))
        except RETRYABLE:
            self.history.lapse()
            self._share_samples()
            self._note_quorum(None)
            raise
        if self._heartbeat is not None:
            self._heartbeat.is_forced = bool(find_left_behind(self.control, all_nodes))
        self._note_quorum(describe_raft(all_nodes))
        now = self._context.clock.now()
        with contextlib.suppress(*RETRYABLE):  # without new reports, the known ones simply get older
            reports = self._context.store.beats()
            self._heartbeats.update(now, reports)
            self.on_reports(reports)
        self._instances = {node.id: node.instance or "" for node in all_nodes if node.member}
        self.ailing = {}
        ailing_ids = set()
        back = set()
        promoted = {node.id for node in all_nodes if node.is_promoted}
        for node_id, instance in self._instances.items():
            if node_id in promoted and not self._heartbeats.has_reported(instance):
                continue
            why = self._heartbeats.ailment(instance, now)
            if why:
                self.ailing[instance] = why
                ailing_ids.add(node_id)
            if self._heartbeats.has_leader(instance, node_id, now):
                back.add(node_id)
        self.history.add(now, all_nodes, ailing_ids, back)
        self._share_samples()
        return all_nodes

    def sleep_until_due(self) -> None:
        """Wait for the time of the next sample. A whole pause after each slow one would leave too few in a window."""
        self._context.clock.sleep(max(0.0, self.history.due - self._context.clock.now()))

    def _share_samples(self) -> None:
        """Write the samples for `catch_up`. Only the main loop does this, whose watch has the heartbeat."""
        if self._heartbeat is not None:
            with contextlib.suppress(OSError):
                replace_file(_samples_path(self._context), json.dumps(self.history.export()), lasting=False)

    def catch_up(self) -> None:
        """Use the samples that the main loop has taken while this command did something else, such as a drain.

        Otherwise that time would be a gap, after which the managers would have to prove stable and settled once more.
        """
        with contextlib.suppress(*RETRYABLE):
            exported = json.loads(read_file(_samples_path(self._context)) or "{}")
            self.history.fill_gap(self._context.clock.now(), exported)

    def is_member(self, node_id: str) -> bool:
        """Return whether the node was a member of the raft group in the last sample."""
        return node_id in self._instances

    def _note_quorum(self, raft: guard.Raft | None) -> None:
        """Pass the state of the raft group on to this manager's health report; None means that it sees no quorum."""
        if self._heartbeat is not None:
            self._heartbeat.note_quorum(raft)

    def view(self, control: Control, all_nodes: list[Node], proven: Set[str], besides: str = "") -> guard.Managers:
        """Return the state of the managers in the form that the guard judges. Raises Refused if `control` is missing.

        A promotion or demotion in progress is included, unless it concerns the node with the ID `besides`.
        """
        if not exists(control):
            raise Refused("the cluster has no control object, so the number of its managers is unknown")
        now = self._context.clock.now()
        members = frozenset(node.id for node in all_nodes if node.member)
        stable = self.history.stable(now) & members
        target = int(control["managers_target"])
        if control["surge"]:  # `replace` has temporarily raised the number of managers by one
            target -= 1
        return guard.Managers(
            members=members,
            stable=stable,
            dead=frozenset(node_id for node_id in members - stable if self._is_dead(node_id, now, control, proven)),
            target=target,
            single=target == 1,
            in_flight=find_changing(all_nodes, besides),
            settled=self.history.leader_age(now) >= timer(control, "settle"),
            promoted=frozenset(node.id for node in all_nodes if node.is_promoted),
        )

    def _is_dead(self, node_id: str, now: float, control: Control, proven: Set[str]) -> bool:
        """Return whether a manager has been unhealthy for long enough. One that only has a full disk is not dead."""
        if node_id in proven:
            return self.history.is_bad(node_id)
        has_only_full_disk = self._heartbeats.has_only_full_disk(self._instances.get(node_id, ""), now)
        has_lasted = self.history.bad_for(node_id, now) >= timer(control, "dead")
        return self.history.is_bad(node_id) and has_lasted and not has_only_full_disk

    def is_recovering(self, control: Control, node: Node) -> bool:
        """Return whether a manager that seems dead is recovering: its raft node already responds to the swarm.

        Swarm does not delete a node that is ready, so a removal would fail and only demote the manager for a moment.
        An engine that keeps crashing on its raft log looks the same, so a response only counts during the `dead` timer.
        """
        if self.reports_failure(node):
            return False
        responding = self.history.responding_for(node.id, self._context.clock.now())
        return node.state == "ready" or (node.reachability == "reachable" and responding < timer(control, "dead"))

    def delete_old_reports(self, machines: Machines) -> None:
        """Delete the health reports of machines that are gone. Runs on the leader.

        `machines` are the provider's machines by instance. It is None if the provider has not answered; nothing is
        deleted then.
        """
        if machines is not None:
            for instance in self._heartbeats.forget(set(machines) | set(self._instances.values())):
                self._context.store.forget_beat(instance)

    def reports_failure(self, node: Node) -> bool:
        """Return whether the machine reports that its engine is no manager, although swarm may show the node as ready."""
        return self._heartbeats.reports_no_service(node.instance or "", self._context.clock.now())

    def refusal(
        self, control: Control, node_id: str, proven: Set[str], *, dead_only: bool = False, doomed: bool = False
    ) -> str | None:
        """Take a sample and return why this manager may not be removed now, or None if it may.

        `dead_only`: it may only be removed if it is dead. `doomed`: its machine will be terminated in any case.
        """
        self.control = control
        all_nodes = self.sample()
        node = nodes.find(all_nodes, node_id)
        if dead_only and node and node_id not in proven and self.is_recovering(control, node):
            return "it is recovering"
        view = self.view(control, all_nodes, proven, besides=node_id)
        if doomed:
            why = guard.refuse_doomed(view, node_id)
        elif dead_only:
            why = guard.refuse_dead(view, node_id)
        else:
            why = guard.refuse_removal(view, node_id)
        ailments = []
        for manager in all_nodes:
            if manager.instance in self.ailing:
                ailments.append(f"{manager.hostname}: {self.ailing[manager.instance]}")
        if why and ailments:
            return f"{why} ({'; '.join(ailments)})"
        return why

    def is_failing(self, node_id: str) -> bool:
        """Return whether a manager is not stable, for a reason that makes it count as dead if it lasts."""
        now = self._context.clock.now()
        has_only_full_disk = self._heartbeats.has_only_full_disk(self._instances.get(node_id, ""), now)
        return self.is_member(node_id) and node_id not in self.history.stable(now) and not has_only_full_disk

    def refusal_once_dead(self, control: Control, node_id: str) -> str | None:
        """Take a sample and return why this manager could not be removed even if it counted as dead, or None."""
        view = self.view(control, self.sample(), frozenset(), besides=node_id)
        return guard.refuse_dead(view._replace(dead=view.dead | {node_id}), node_id)

    def save(self) -> None:
        """Save the leader's age and the unhealthy managers for the agent's subcommands (separate processes)."""
        history = self.history
        seen = {
            "at": self._context.clock.now(),
            "pause": history.pause,
            "leader": history.leader,
            "since": history.leader_since,
            "ailing": self.ailing,
        }
        replace_file(_path(self._context), json.dumps(seen), lasting=False)

    def load_leader(self) -> None:
        """Use the leader's age that the agent's main loop has saved, if it is recent."""
        seen = load_recent(self._context)
        if seen:
            self.history.leader = str(seen["leader"])
            self.history.leader_since = float(seen["since"])


def load_recent(context: Context) -> dict[str, Any]:
    """Return what the agent's main loop has last saved with `Watch.save`, if that is recent, else {}."""
    try:
        seen = dict(json.loads(read_file(_path(context)) or "{}"))
        is_recent = seen and 0 <= context.clock.now() - seen["at"] <= 3 * seen["pause"]
    except RETRYABLE:
        return {}
    return seen if is_recent else {}


def time_without_quorum(context: Context) -> float | None:
    """Return the seconds since the agent's main loop last saw a quorum; None if it has seen none since the boot."""
    try:
        seen = json.loads(read_file(_path(context)) or "{}")
        return max(0.0, context.clock.now() - float(seen["at"]))
    except RETRYABLE:
        return None


def _path(context: Context) -> str:
    return os.path.join(context.paths.run, "watch")


def _samples_path(context: Context) -> str:
    return os.path.join(context.paths.run, "samples")


def find_changing(all_nodes: Iterable[Node], besides: str) -> str:
    """Return the name of a node that is being promoted or demoted, except the one with the ID `besides`; else ""."""
    return next((node.hostname or node.id for node in all_nodes if node.id != besides and _changes_role(node)), "")


def _changes_role(node: Node) -> bool:
    """Return whether a promotion or demotion of this node is in progress.

    That of a worker's machine does not count, because it never ends where a firewall closes the machine's port 2377.
    """
    if node.member:
        return node.role != "manager"
    return node.role == "manager" and node.state == "ready" and not node.is_in_pool
