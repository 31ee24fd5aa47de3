"""Describe a transition in a service's label, and compute the service as it would be without it. Nothing here writes.

Swarm has no call that reschedules a task, so the leader changes the service's constraints or replicas in four writes:

1. The first step only sets the label.
2. The second step applies the changes. Its label says how to undo them.
3. A step of the kind DONE undoes the changes.
4. The last write removes the label, which then stays in `PreviousSpec` until the next change.

Other programs can write the service at any time. The functions `is_...` detect that by comparing the two specs.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

from bootstrap.agent.engine.spec_secrets import Values, collect_secrets, list_unexplained
from bootstrap.agent.swarm.services import Service
from bootstrap.agent.swarm.specs import Spec, labels_of, mode_of, replicas_of
from bootstrap.agent.this_node import digest

TRANSITION_LABEL = "bootstrap.move"
# The kinds of transitions.
EMPTY = "empty"  # tasks leave some nodes
SPREAD = "spread"  # tasks are spread more evenly
DONE = "done"  # the next write removes the label
BACK = "back"  # the next write returns the service to its previous version
# The keys of `Transition.kept`.
PREVIOUS = "Previous"  # a reference to the config in which the service's previous version is stored
UPDATE = "UpdateStatus"  # the state of its last update
CHANGED = "UpdatedAt"  # the time of its last change
SCALED = "Scaled"  # the last change of its replicas by the autoscaler
_START_FIRST = {"Parallelism": 1, "FailureAction": "pause", "MaxFailureRatio": 0, "Order": "start-first"}
_UNSET = "unset"  # the `order` of a service without an `UpdateConfig`


class Transition(NamedTuple):
    """The state of a temporary change of a service by the agent, as the service's label stores it in JSON.

    Each write makes swarm forget the service's previous version, which is the user's deployment before the present one,
    and the state of its last update. So the label keeps these.
    """

    kind: str
    kept: dict[str, Any]  # what the service had before the transition, by PREVIOUS, UPDATE, CHANGED and SCALED
    until: float = 0.0  # seconds since 1970 at which the transition ends in any case
    nodes: tuple[str, ...] = ()  # IDs of the nodes that constraints exclude
    # Added to `replicas` while the transition is applied: 1 to spread tasks, else 0. It is negative in a DONE step that
    # lowers the replicas for a moment.
    extra: int = 0
    slot: int = 0  # the replica number of the task that spreading adds
    applied: bool = False  # the service has the changes. The first write only sets the label
    replicas: int = 0  # the number that the service has without the transition; in a BACK step, after the rollback
    placed: bool = True  # the service had a `Placement`
    # The service's `failure_action`, or "" if that was `pause`. A transition sets `pause`, so that a failure stops the
    # update and the service keeps the label.
    action: str = ""
    # The service's update order, or "" if it needs no change. Spreading sets `start-first`, to stop no task early.
    order: str = ""
    limit: int | None = None  # the service's `max_replicas_per_node`, if the transition has set that to 1
    # The spec of this step has the registry login of the previous version, which a rollback needs. The next write takes
    # the present login back.
    swapped: bool = False
    working: bool = False  # the service worked before, so a failure is caused by the transition
    template: str = ""  # `hash_template` of the spec without the transition, to detect another program's update
    after: int = 0  # the highest version of the service's tasks at the start; tasks above it have changed since
    login: float = 0.0  # the Unix time when this or an earlier transition renewed the service's registry login
    outcome: str = ""  # why the transition has not done all its work, such as "no room"; else ""
    error: str = ""  # the error of a task that failed
    step: int = 0  # increases with each write

    @property
    def excluded(self) -> tuple[str, ...]:
        """The nodes that the service's constraints exclude now."""
        return self.nodes if self.applied else ()

    @property
    def number(self) -> int | None:
        """The number of replicas that the transition has set now; None if it has not changed them."""
        return self.replicas + self.extra if self.applied and self.extra else None


def read_transition(spec: Mapping[str, Any]) -> Transition | None:
    """Return the transition in the labels of a spec, or None. A label that cannot be read counts as none."""
    text = labels_of(spec).get(TRANSITION_LABEL)
    if not text:
        return None
    try:
        fields = {key: value for key, value in json.loads(text).items() if key in Transition._fields}
        if fields.get("error"):  # an older agent may have stored it with secrets, which are hidden here
            template = spec.get("TaskTemplate") or {}
            fields["error"] = collect_secrets(template, Values(list_unexplained(template))).hide(fields["error"])
        return Transition(**{**fields, "nodes": tuple(fields["nodes"])})
    except (ValueError, LookupError, TypeError, AttributeError):
        return None


def with_transition(spec: Spec, transition: Transition) -> Spec:
    """Return a copy of `spec` with the transition's label and changes. `spec` must not have a transition yet."""
    new = _copy(spec)
    new["Labels"] = {**labels_of(new), TRANSITION_LABEL: json.dumps(transition._asdict(), separators=(",", ":"))}
    if transition.excluded:
        placement = new["TaskTemplate"].setdefault("Placement", {})
        placement["Constraints"] = [*(placement.get("Constraints") or ()), *map(_exclude, transition.excluded)]
    if transition.number is not None:
        new["Mode"]["Replicated"]["Replicas"] = transition.number
    if transition.action:
        new["UpdateConfig"]["FailureAction"] = "pause"
    if transition.applied and transition.order:
        new["UpdateConfig"] = {**(new.get("UpdateConfig") or _START_FIRST), "Order": "start-first"}
    if transition.limit is not None:
        new["TaskTemplate"].setdefault("Placement", {})["MaxReplicas"] = 1
    return new


def order_of(spec: Spec) -> str:
    """Return the value for `Transition.order`, from which the service's update order is later restored.

    That is "" if the service already starts tasks first, else "stop-first", or _UNSET if it has no `UpdateConfig`.
    """
    if starts_first(spec):
        return ""
    return "stop-first" if spec.get("UpdateConfig") else _UNSET


def without_transition(spec: Spec, *, keep_replicas: bool = False) -> Spec:
    """Return the spec without the label and the changes of its transition. Changes by other programs stay.

    With `keep_replicas`, the present number of replicas stays even if the transition has set it.
    """
    transition = read_transition(spec)
    if transition is None:
        return spec
    new = _copy(spec)
    del new["Labels"][TRANSITION_LABEL]
    _restore_placement(new["TaskTemplate"], transition)
    if replicas_of(spec) == transition.number and not keep_replicas:
        new["Mode"]["Replicated"]["Replicas"] = transition.replicas
    if transition.action and (new.get("UpdateConfig") or {}).get("FailureAction") == "pause":
        new["UpdateConfig"]["FailureAction"] = transition.action
    if transition.applied and transition.order == _UNSET and new.get("UpdateConfig") == _START_FIRST:
        del new["UpdateConfig"]  # the transition has added all of it
    elif transition.applied and transition.order and starts_first(new):
        new["UpdateConfig"]["Order"] = "stop-first"
    return new


def _restore_placement(template: dict[str, Any], transition: Transition) -> None:
    """Undo the transition's changes of the placement, in place. The engine leaves out empty values, so this does too."""
    if not transition.excluded and transition.limit is None:
        return
    placement = template.pop("Placement", None) or {}
    for constraint in map(_exclude, transition.excluded):
        if constraint in (placement.get("Constraints") or ()):
            placement["Constraints"].remove(constraint)
    if transition.limit is not None and placement.get("MaxReplicas") == 1:
        placement["MaxReplicas"] = transition.limit
    placement = {key: value for key, value in placement.items() if value}
    if placement or transition.placed:
        template["Placement"] = placement


def _exclude(node_id: str) -> str:
    return f"node.id!={node_id}"


def _copy(spec: Spec) -> Spec:
    return dict(json.loads(json.dumps(spec)))


def with_replicas(spec: Spec, replicas: int) -> Spec:
    """Return the spec with this number of replicas. A spec whose mode is not Replicated is returned unchanged."""
    if mode_of(spec) != "Replicated":
        return spec
    return {**spec, "Mode": {"Replicated": {"Replicas": replicas}}}


def starts_first(spec: Mapping[str, Any]) -> bool:
    return (spec.get("UpdateConfig") or {}).get("Order") == "start-first"


def stops_together(spec: Mapping[str, Any], running: int) -> bool:
    """Return whether an update of this many running tasks stops all of them before a new one runs."""
    config = spec.get("UpdateConfig") or {"Parallelism": 1}
    parallelism = config.get("Parallelism") or 0  # 0 means all at once
    is_gradual = 0 < parallelism < running
    return not starts_first(spec) and not is_gradual


def hash_template(spec: Mapping[str, Any]) -> str:
    """Return a hash of the parts of a spec whose change replaces tasks."""
    return digest(json.dumps([spec.get("TaskTemplate"), spec.get("EndpointSpec")], sort_keys=True).encode())[:16]


def is_overtaken(service: Service) -> bool:
    """Return whether another program has written a service with a transition since the transition's last step.

    Each of our steps changes the label, so the same label in both specs shows another writer.
    """
    before = service.previous_spec
    return not before or read_transition(before) == read_transition(service.spec) or service.is_rolled_back


def is_redeployed(service: Service, transition: Transition) -> bool:
    """Return whether another program has begun an update or a rollback of a service during its transition."""
    changed = hash_template(without_transition(service.spec)) != transition.template
    return is_overtaken(service) and (changed or service.is_rolled_back)


def is_rolled_into(service: Service) -> bool:
    """Return whether `docker service rollback` has just returned the service to one of our earlier steps.

    The user wanted the previous version, but swarm only had the spec before our last write. After such a rollback, the
    present and the previous spec are equal apart from our transition. If both have a label, the rollback has replaced a
    later step with an earlier one; the opposite order is that of our own writes.
    """
    before = service.previous_spec
    transition = read_transition(service.spec)
    replaced_step = read_transition(before)
    if not service.is_rolled_back or (transition and replaced_step and replaced_step.step < transition.step):
        return False
    return without_transition(before) == without_transition(service.spec)


def is_undone(service: Service, transition: Transition) -> bool:
    """Return whether swarm itself has rolled back our last write, because a task has failed after it."""
    return transition.kind == DONE and not service.previous_spec and service.is_rolled_back


def is_scaled(service: Service, transition: Transition) -> bool:
    """Return whether another program has set the replicas during the transition, even to the transition's own number.

    A rollback does not count, because it chooses no number. A write that changes nothing is ambiguous: it may have set
    the same number, or repeated an update. It counts as scaling, unless we have lowered the replicas and the service is
    in its DONE step or was redeployed. In those cases, keeping our number would cost the service a task.
    """
    spec = service.spec
    before = service.previous_spec
    if not before or read_transition(before) != transition or service.is_rolled_back:
        return False
    # A negative `extra` means that we have lowered the replicas for a moment.
    may_be_repeated = transition.extra < 0 and (transition.kind == DONE or is_redeployed(service, transition))
    return replicas_of(before) != replicas_of(spec) or (before == spec and not may_be_repeated)


def as_deployed(service: Service) -> Service:
    """Return the service as it would be without its present or last transition.

    The spec is without our changes, and the previous version and the last update are those from before our writes.
    `moving` is set while the real spec has the label.
    """
    transition = read_transition(service.spec)
    last = read_transition(service.previous_spec)
    if transition is None:
        return service if last is None else _after_transition(service, last)
    spec = without_transition(service.spec, keep_replicas=is_scaled(service, transition))
    restored = service._replace(spec=spec, moving=True, desired=replicas_of(spec))
    if not is_redeployed(service, transition) or is_rolled_into(service) or is_undone(service, transition):
        return with_kept(restored, transition)
    # Another program's update has replaced what the transition had kept.
    return restored._replace(previous_spec=without_transition(service.previous_spec))


def _after_transition(service: Service, last: Transition) -> Service:
    """Return the result of `as_deployed` after a transition: only the previous spec still has a label, `last`."""
    previous_spec = without_transition(service.previous_spec)
    if last.kind == BACK and service.update_state in ("", "completed"):
        # Swarm saw our write of the previous version as an update, but for the user it was a rollback.
        return service._replace(previous_spec=previous_spec, update={**service.update, "State": "rollback_completed"})
    if previous_spec == service.spec and last.kind != BACK:  # the last write has only removed our label
        restored = with_kept(service, last)
        if service.has_open_update or service.is_rolled_back:  # this state is newer than the kept one
            return restored._replace(update=service.update)
        return restored
    return service._replace(previous_spec=previous_spec)


def with_kept(service: Service, transition: Transition) -> Service:
    """Return the service with the values that the transition has saved in `kept`, such as its previous version."""
    kept = transition.kept
    return service._replace(
        previous_spec={},
        stored_previous=kept.get(PREVIOUS),
        update=kept.get(UPDATE) or {},
        changed=kept.get(CHANGED) or "",
        scaled=kept.get(SCALED),
    )
