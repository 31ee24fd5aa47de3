"""Read and change the nodes of the swarm, on a manager."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Callable, NamedTuple, Optional, TypeVar

from bootstrap.agent.engine import dockerd
from bootstrap.agent.engine.api import Engine, EngineError
from bootstrap.agent.providers.metadata import Machine
from bootstrap.shared.protocol.homes import list_labelled
from bootstrap.shared.protocol.names import (
    LABEL_AGENT,
    LABEL_HOLD,
    LABEL_INSTANCE,
    LABEL_NAME,
    LABEL_POOL,
    MANAGERS,
    recorded_versions,
)
from bootstrap.shared.protocol.polling import polls

if TYPE_CHECKING:
    from bootstrap.agent.context import Clock

T = TypeVar("T")

# Labels of nodes. APPLIED has the availability that the leader set last. If the node's differs, an operator has set it.
APPLIED = "bootstrap.availability"
# Set while a node is paused to reschedule its tasks: its earlier availability and a time, as in `active:1767225600`.
EMPTYING = "bootstrap.emptying"
DEADLINE = "bootstrap.deadline"  # when the tasks must have ended, because the group terminates the machine
_ELECTION_TIMEOUT = 60.0  # seconds in which the managers elect a leader
_MAX_VERSIONS = 10  # the most versions of the agent that a node's label lists
_MAX_TRIES = 50  # each conflict means that another writer succeeded, and as many may remove nodes in parallel
Machines = Optional[dict[str, Machine]]  # the provider's list, by instance; None if it gave no answer


class Node(NamedTuple):
    """One node. `reachability` is None if it is no member of the managers' raft group.

    `instance` says which machine it is; it is only set by `identity.identify`. While a node is paused to reschedule its tasks,
    `availability` is the value from before the pause, and `labels` lacks EMPTYING.
    """

    id: str
    hostname: str  # the name that `status` shows: see `name_of`
    role: str
    state: str
    availability: str
    address: str
    leader: bool
    reachability: str | None
    engine: str
    arch: str
    labels: dict[str, str]
    created: str
    claim: str | None = None  # the instance in the engine's description, which may be that of another node
    daemon: str | None = None  # the inventory's settings that its engine runs with, as JSON
    instance: str | None = None
    sure: bool = False  # `instance` is certain, so the node may be removed when that machine is gone
    version: int = 0  # increases with each committed change, even an empty one
    agent: str | None = None  # the version of the agent when the engine started
    emptying: str = ""  # the value of the label EMPTYING, or ""
    reclaimed: str = ""  # when the cloud terminates this spot machine, in seconds since 1970; else ""
    changed: str = ""  # the time of its last change
    docker_hostname: str = ""  # what the constraint `node.hostname` compares
    former: str = ""  # the ID of the node that this disk belonged to before the machine joined again

    @property
    def leaving(self) -> bool:
        """True if the cloud is terminating its machine. Such a node never returns to service."""
        return bool(self.reclaimed) or DEADLINE in self.labels

    @property
    def deadline(self) -> int | None:
        """When the tasks of a leaving node must have ended, in seconds since 1970.

        None if the node is not leaving, or if its agent is too old to announce a time.
        """
        times = [int(text) for text in (self.reclaimed, self.labels.get(DEADLINE, "")) if text.isdecimal()]
        return min(times, default=None)

    @property
    def member(self) -> bool:
        """True if the node is a member of the managers' raft group."""
        return self.reachability is not None

    @property
    def has_never_connected(self) -> bool:
        """True for what a join leaves that ends between the node's certificate and its first session."""
        return not (self.hostname or self.engine or self.member)

    @property
    def is_in_pool(self) -> bool:
        """True if its machine belongs to a pool of workers."""
        return self.labels.get(LABEL_POOL, MANAGERS) != MANAGERS

    @property
    def is_promoted(self) -> bool:
        """True for a member of raft whose machine belongs to a pool of workers."""
        return self.member and self.is_in_pool

    @property
    def is_healthy(self) -> bool:
        """True for a ready worker, and for a ready manager that the leader can reach."""
        return self.state == "ready" and self.reachability in (None, "reachable")


def parse(raw: dict[str, Any]) -> Node:
    """Return the node that an answer of the Engine API describes."""
    spec = dict(raw.get("Spec") or {})
    described = raw.get("Description") or {}
    status = raw.get("Status") or {}
    emptying = end_emptying(spec)
    manager = raw.get("ManagerStatus") or {}
    engine = described.get("Engine") or {}
    engine_labels = engine.get("Labels") or {}
    platform = described.get("Platform") or {}
    reachability = None
    address = status.get("Addr") or ""
    if manager:
        reachability = manager.get("Reachability") or "unknown"
        address, _, _ = (manager.get("Addr") or "").rpartition(":")
    return Node(
        id=raw["ID"],
        hostname=name_of(raw),
        docker_hostname=described.get("Hostname") or "",
        role=spec.get("Role") or "worker",
        state=(status.get("State") or "unknown").lower(),
        availability=(spec.get("Availability") or "active").lower(),
        address=address.strip("[]"),
        leader=bool(manager.get("Leader")),
        reachability=reachability,
        engine=engine.get("EngineVersion") or "",
        arch=platform.get("Architecture") or "",
        labels=spec["Labels"],
        created=raw.get("CreatedAt") or "",
        claim=engine_labels.get(dockerd.INSTANCE) or None,
        daemon=engine_labels.get(dockerd.SETTINGS),
        version=int((raw.get("Version") or {}).get("Index") or 0),
        agent=engine_labels.get(dockerd.VERSION),
        emptying=emptying,
        changed=raw.get("UpdatedAt") or "",
        reclaimed=engine_labels.get(dockerd.LEAVING, ""),
        former=engine_labels.get(dockerd.FORMER, ""),
    )


def name_of(raw: Mapping[str, Any]) -> str:
    """Return the name that `status` shows for a node from the Engine API: its hostname, until the node is labelled."""
    labels = (raw.get("Spec") or {}).get("Labels") or {}
    return str(labels.get(LABEL_NAME) or (raw.get("Description") or {}).get("Hostname") or "")


def end_emptying(spec: dict[str, Any]) -> str:
    """Remove the label EMPTYING from a node's spec, and end its pause. Returns the label, or "" if there was none."""
    labels = dict(spec.get("Labels") or {})
    spec["Labels"] = labels
    label = str(labels.pop(EMPTYING, ""))
    if label and spec.get("Availability") == "pause":  # else an operator has changed it
        spec["Availability"] = label.partition(":")[0]
    return label


def read(engine: Engine) -> list[Node]:
    """Return all nodes. Without a quorum, the list may be some seconds old: call `barrier` before acting on it."""
    return [parse(raw) for raw in engine.nodes()]


def find(nodes: list[Node], node_id: str) -> Node | None:
    return next((node for node in nodes if node.id == node_id), None)


def change(engine: Engine, node_id: str, edit: Callable[[dict[str, Any]], object], version: int | None = None) -> None:
    """Edit a node's spec and commit it. If another writer was faster, read and edit it again.

    With `version`, the change is only made if the node still has that version; else EngineError is raised.
    """
    for attempt in range(_MAX_TRIES):
        raw = engine.request("GET", f"/nodes/{node_id}")
        spec = json.loads(json.dumps(raw["Spec"]))
        edit(spec)
        try:
            update(engine, node_id, version or raw["Version"]["Index"], spec)
        except EngineError as error:
            if error.kind != "out_of_sequence" or version or attempt == _MAX_TRIES - 1:
                raise
        else:
            return


def return_to_service(engine: Engine, node_id: str, edit: Callable[[dict[str, Any]], object]) -> None:
    """Like `change`, for an edit that ends a pause or a drain. A leaving node stays as it is."""

    def edit_unless_leaving(spec: dict[str, Any]) -> None:  # in each attempt: a conflict may be the start of leaving
        if not parse(engine.request("GET", f"/nodes/{node_id}")).leaving:
            edit(spec)

    change(engine, node_id, edit_unless_leaving)


def ask_leader(clock: Clock, ask: Callable[[], T]) -> T:
    """Return what `ask` returns. It is repeated while the managers elect a leader."""
    for _ in polls(clock, _ELECTION_TIMEOUT, 1):
        try:
            return ask()
        except EngineError as error:  # noqa: PERF203 - retried
            if error.kind not in ("no_quorum", "down", "unreachable"):
                raise
            last_error = error
    raise last_error


def version_of(engine: Engine, node_id: str) -> int:
    return int(engine.request("GET", f"/nodes/{node_id}")["Version"]["Index"])


def update(engine: Engine, node_id: str, version: int, spec: dict[str, Any]) -> None:
    """Commit a whole spec that was made from this version."""
    engine.request("POST", f"/nodes/{node_id}/update", spec, version=version)


def barrier(engine: Engine, node_id: str) -> None:
    """Commit a write that changes nothing. This proves that there is a quorum, which a read cannot."""
    change(engine, node_id, lambda _: None)


def record_machine(engine: Engine, node_id: str, instance: str) -> None:
    """Label a node with its machine. The caller must have asked the machine itself for its ID."""

    def edit(spec: dict[str, Any]) -> None:
        spec["Labels"] = {**(spec.get("Labels") or {}), LABEL_INSTANCE: instance}

    change(engine, node_id, edit)


def agent_versions(node: Node) -> list[str]:
    """Return the versions of the node's agent, the present one first; [] if it is older than this label.

    The agent writes its version into the engine's label before the engine starts. After an update, which does not affect
    the engine, a manager writes it into the node's label, in front of the earlier versions.
    """
    recorded = recorded_versions(node.labels)
    return recorded if node.agent is None or node.agent in recorded else [node.agent, *recorded]


def record_agent(engine: Engine, node_id: str, version: str) -> None:
    """Put this version in front of the agent's earlier ones in the node's label."""
    earlier = agent_versions(parse(engine.request("GET", f"/nodes/{node_id}")))

    def edit(spec: dict[str, Any]) -> None:
        versions = list(dict.fromkeys([version, *earlier]))[:_MAX_VERSIONS]
        spec["Labels"] = {**(spec.get("Labels") or {}), LABEL_AGENT: ",".join(versions)}

    change(engine, node_id, edit)


def set_availability(engine: Engine, node_id: str, availability: str, hold: bool | None = None) -> None:
    """Set the node's availability to active, pause or drain.

    `hold=True` adds the label that stops the leader from changing it, False removes that label, and None leaves it.
    """

    def edit(spec: dict[str, Any]) -> None:
        end_emptying(spec)
        spec["Availability"] = availability
        labels = spec["Labels"]
        if hold:
            labels[LABEL_HOLD] = "true"
        elif hold is False:
            labels.pop(LABEL_HOLD, None)
            labels.pop(APPLIED, None)  # so that the leader applies the pool's availability again

    change(engine, node_id, edit)


def list_homed(engine: Engine) -> set[str]:
    """Return the volumes for which a node has the label that lets their services run there, on the volume's data."""
    return {volume for node in read(engine) for volume in list_labelled(node.labels)}
