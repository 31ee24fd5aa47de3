"""Write the labels and the availability that labels.py has chosen for each node."""

from __future__ import annotations

from functools import partial
from typing import Any

from bootstrap.agent.base.checkpoint import reach
from bootstrap.agent.base.errors import Attempts, log
from bootstrap.agent.context import Context
from bootstrap.agent.leader import duties
from bootstrap.agent.leader.tasks.placement import Placement
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.identity import machine_of
from bootstrap.agent.swarm.nodes import Machines, Node
from bootstrap.shared.protocol.control import Control
from bootstrap.shared.protocol.names import LABEL_POOL

from .boot_times import BootTimes
from .departure_steps import time_to_drain
from .labels import LabelChange, label_changes


class Labelling:
    """The leader's duties that concern the labels of nodes."""

    def __init__(self, context: Context, attempts: Attempts, placement: Placement) -> None:
        self._context = context
        self._attempts = attempts  # runs a function, and only logs its error
        self._placement = placement
        self.boot_times = BootTimes(context)

    def label_all(self, control: Control, all_nodes: list[Node], machines: Machines, *, only_new: bool = False) -> None:
        """Give the nodes the labels and the availability that the inventory wants for them."""
        for change in label_changes(control, all_nodes, machines):
            if not only_new or is_new(change.node):
                self._attempts.run(partial(self._change_node, control, change, machines))

    def _change_node(self, control: Control, change: LabelChange, machines: Machines) -> None:
        """Apply the change if the node is ready for it; otherwise a later call applies it.

        If the inventory drains the node, its tasks are rescheduled first: each call of `Placement.empty` continues that
        work, and returns whether the node may be drained now. Other changes wait while the node is emptying.
        """
        node = change.node
        ready = not node.emptying
        if change.availability == "drain" and node.availability != "drain":
            seconds = time_to_drain(control, node.labels.get(LABEL_POOL, ""))
            ready = self._placement.empty(node, seconds, "the inventory drains the node")
        if ready:
            self._label_and_activate(change, machines)

    def _label_and_activate(self, change: LabelChange, machines: Machines) -> None:
        """Write the node's labels and availability, unless they have changed since they were read."""
        machine = machine_of(change.node, machines)
        if machine is not None and machine.disk and is_new(change.node):
            # Record first that its data disk must never be formatted again: tasks write to it once the node is active.
            rules.swap(self._context.store, partial(duties.end_blank, machine=machine), "leader")

        def edit(spec: dict[str, Any]) -> None:
            seen = nodes.parse({"ID": "", "Spec": spec})
            is_unchanged = seen.labels == change.node.labels and seen.availability == change.node.availability
            if is_unchanged and (not seen.emptying or change.availability == "drain"):  # else wait for the next round
                spec["Labels"] = change.labels
                spec["Availability"] = change.availability

        remark = "" if LABEL_POOL in change.node.labels else " (new)"
        log(f"label {change.node.hostname}{remark}")
        reach("reconcile.mark")
        nodes.change(self._context.engine, change.node.id, edit)
        reach("reconcile.marked")
        if machine is not None and is_new(change.node):
            self.boot_times.note_active(change.node, machine.instance, machine.hostname)

    def forget_labels(self, control: Control, all_nodes: list[Node], own_id: str, machines: Machines) -> None:
        """Drop the saved labels of removed nodes that are no longer needed.

        `control["labelled"]` keeps a removed node's labels in case its machine joins again. They are dropped once the
        new node has received them, or the machine is gone.
        """

        def forget(stored: Control) -> Control:
            return {**stored, "labelled": duties.find_awaited_labels(stored, all_nodes, machines)}

        if forget(control) != control:
            rules.swap(self._context.store, forget, own_id)


def is_new(node: Node) -> bool:
    """Return whether the node is ready and lacks the pool label, which the leader gives to every node."""
    return node.state == "ready" and LABEL_POOL not in node.labels
