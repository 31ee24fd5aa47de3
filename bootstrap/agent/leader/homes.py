"""Make the swarm follow the homes in the control object: label their nodes, and pin their services.

Nodes and services are read before the control object, and written with the version that was read. So a slow process
cannot undo the work of one that knows newer homes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.errors import AgentError, log
from bootstrap.agent.health import parse_time
from bootstrap.agent.protocol.control import Control
from bootstrap.agent.protocol.homes import list_housed, list_labelled, list_pinned
from bootstrap.agent.protocol.names import LABEL_HOME, LABEL_INSTANCE
from bootstrap.agent.reports.inbox import INBOX
from bootstrap.agent.stacks import record, writes
from bootstrap.agent.stacks.mounts import list_written
from bootstrap.agent.stacks.moved import read_move
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.nodes import Node
from bootstrap.agent.swarm.services import Service, list_services
from bootstrap.agent.swarm.specs import template_of, with_pins
from bootstrap.agent.swarm.tasks import read_node_tasks

from .running import measure_stop

_APPLY_TIMEOUT = 120.0  # seconds
_RECONNECT_TIME = 60.0  # seconds in which a node that has returned learns which of its tasks must stop


def maintain(context: Context, control: Control, all_nodes: list[Node], *, is_due: bool) -> None:
    """The leader's part, also with `reconcile off`. Between two rounds, it only calls the engine if a label is wrong."""
    if rejoined := _find_rejoined(control, all_nodes):
        control, _ = rules.swap(context.store, lambda stored: _with_nodes(stored, rejoined), "leader")
    labelled = {node.id: list_labelled(node.labels) for node in all_nodes}
    is_wrong = any(labelled[node.id] & control["homes"].keys() != _list_wanted(control, node) for node in all_nodes)
    if is_wrong or (is_due and (control["homes"] or any(labelled.values()))):
        align(context)


def apply_homes(context: Context) -> None:
    """Return when all labels and pins are written. Raises AgentError at the timeout."""
    end = context.clock.now() + _APPLY_TIMEOUT
    while left := nodes.ask_leader(context.clock, lambda: align(context)):
        if context.clock.now() >= end:
            what = f"cannot pin the services to their homes, because these keep changing: {', '.join(left)}"
            raise AgentError(what, fix="run the same command again", code="change_in_flight")
        context.clock.sleep(0.5)


def align(context: Context) -> list[str]:
    """Write the labels, and then the pins, which so restart no task. Returns the nodes or services that are left."""
    all_nodes = nodes.read(context.engine)
    services = list_services(context.engine)
    control = rules.read_existing(context.store)
    specs = (spec for service in services for spec in (service.spec, service.previous_spec))
    # A volume that was given up keeps its label for as long as a rollback can need it.
    spared = {volume for spec in specs for volume in list_pinned(template_of(spec).constraints)} - control[
        "homes"
    ].keys()
    left = [node.hostname for node in all_nodes if not _label(context, control, node, spared)]
    return left or _pin(context, control["homes"], services)


def _list_wanted(control: Control, node: Node) -> set[str]:
    """A node that is down loses its labels. It may only be cut off, and would start new tasks beside the old ones."""
    return set() if node.state == "down" else list_housed(control, node.id, node.labels)


def _label(context: Context, control: Control, node: Node, spared: set[str]) -> bool:
    """Returns whether the node has the right labels now."""
    present = list_labelled(node.labels)
    wanted = _list_wanted(control, node) | (present & spared)
    delayed = (wanted - present) & _list_stopping(context, node) if wanted - present else set()

    def edit(spec: dict[str, Any]) -> None:
        others = {key: value for key, value in (spec.get("Labels") or {}).items() if not key.startswith(LABEL_HOME)}
        spec["Labels"] = {**others, **{LABEL_HOME + volume: "true" for volume in wanted - delayed}}

    if wanted - delayed != present:
        try:
            nodes.change(context.engine, node.id, edit, version=node.version)
        except EngineError as error:
            if error.kind not in ("out_of_sequence", "not_found"):
                raise
            return False
        log(f"{node.hostname} accepts the services of: {', '.join(sorted(wanted - delayed)) or 'no volume'}")
    return not delayed


def _list_stopping(context: Context, node: Node) -> set[str]:
    """The volumes to which tasks still write that swarm has given up."""
    waited = context.clock.wall() - parse_time(node.changed) if node.changed else 0.0
    return {
        volume
        for task in read_node_tasks(context.engine, node.id)
        if task.state in ("starting", "running") and not task.is_active
        if waited < measure_stop(task.template) + _RECONNECT_TIME
        for volume in list_written(task.template)
    }


def _pin(context: Context, homed: Collection[str], services: Iterable[Service]) -> list[str]:
    """Pin the services of our stacks. A write would run a job again, so a job gets its pin with the next release."""
    unpinned = [
        service for service in services if not service.is_job and with_pins(service.spec, homed) != service.spec
    ]
    ours = record.read_all(context.engine) if unpinned else {}
    return [service.name for service in unpinned if service.stack in ours and not _write_pins(context, service, homed)]


def _write_pins(context: Context, service: Service, homed: Collection[str]) -> bool:
    return not read_move(service.spec) and writes.rewrite(context, service, with_pins(service.spec, homed))


def _find_rejoined(control: Control, all_nodes: list[Node]) -> dict[str, Node]:
    """By volume, the new node of its machine, if that reports a volume which is older than the node."""
    ready = {node.labels.get(LABEL_INSTANCE): node for node in all_nodes if node.state == "ready"}
    live = {node.id for node in all_nodes if node.state == "ready"}
    return {
        volume: node
        for volume, home in control["homes"].items()
        if home["node"] and home["node"] not in live and (node := ready.get(home["id"]))
        if (report := INBOX.get(node.id))
        if report["volumes_kept"].get(volume, float("inf")) < parse_time(node.created)
    }


def _with_nodes(control: Control, rejoined: dict[str, Node]) -> Control:
    for volume, node in rejoined.items():
        home = control["homes"].get(volume)
        if home and home["id"] == node.labels[LABEL_INSTANCE]:
            home["node"] = node.id
    return control
