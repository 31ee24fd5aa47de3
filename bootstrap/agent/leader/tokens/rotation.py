"""Rotate the swarm's join tokens and its unlock key. Here, a role names one: "worker", "manager" or UNLOCK."""

from __future__ import annotations

import os
from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

from bootstrap.agent.base.checkpoint import reach
from bootstrap.agent.base.errors import RETRYABLE, AgentError, Refused, explain, log
from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.member import secrets
from bootstrap.agent.providers.metadata import list_machines
from bootstrap.agent.store import StoreDenied, StoreUnavailable
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.identity import named_instances
from bootstrap.agent.swarm.split import require_no_split
from bootstrap.agent.this_node import Local, observe
from bootstrap.shared.health.swarm import GRANT, describe_denial
from bootstrap.shared.protocol.control import FORMED, Control, Rotated, RotationLease

from .publishing import JOIN_TOKENS, UNLOCK, publish

_MAX_TRIES = 5
ROLES = ("worker", "manager")
_FLAGS = {"worker": "rotateWorkerToken", "manager": "rotateManagerToken", UNLOCK: "rotateManagerUnlockKey"}
LEASE_TIMEOUT = 10.0  # seconds after which another holder's unchanged lease is taken over: a rotation takes one or two
_MAX_CLOCK_SKEW = 300.0  # seconds by which two clocks may differ


class RotationRequest(NamedTuple):
    """What to rotate: the secrets of `roles`, if they are at least `older_than` seconds old.

    `scheduled` is set if the timer makes the request. Then only the leader rotates, after the period that the inventory
    sets, and not while `reconcile off` has paused its automatic work.
    """

    roles: Sequence[str] = ROLES
    older_than: float = 0.0
    scheduled: bool = False


def rotate(context: Context, request: RotationRequest) -> Rotated:
    """Rotate the requested secrets and publish them. This works on any manager.

    Returns {"rotated": [role], "published_version": number or None}, which contains no token. Raises Refused if this
    node is no manager of the swarm that the control object names, and AgentError if there is no quorum or no store.
    """
    local = observe(context)  # this node's state; `control_available` means that it is a manager
    control, _ = context.store.read()
    if request.scheduled:
        request = _by_schedule(context, request, control, local)
    elif not local.control_available or control["swarm_id"] != local.swarm_id or not local.swarm_id:
        raise Refused(
            "this node is not a manager of the published swarm", fix="run it on a manager", code="not_manager"
        )
    if UNLOCK in request.roles and UNLOCK not in secrets.live_secrets(context, context.engine.swarm()):
        fix = "set `swarm.autolock: true` in the inventory and run `bootstrap up`"
        raise Refused("the swarm has no unlock key, because autolock is off", fix=fix, code="not_autolocked")
    rotated = []
    if request.roles and _find_old(context, request, control):
        rotated = _rotate_with_lease(context, request, local.node_id)
    control, _ = context.store.read()
    return _report(control, request.roles, rotated)


def _by_schedule(context: Context, request: RotationRequest, control: Control, local: Local) -> RotationRequest:
    """Return the timer's request with the inventory's period, or without any role if this node must not rotate."""
    nothing = request._replace(roles=())
    period = float(control["rotate_every"] or 0)
    is_enabled = period and control["reconcile"] and control["phase"] == FORMED
    if not is_enabled or not local.control_available or local.swarm_id != control["swarm_id"]:
        return nothing
    node = nodes.find(nodes.read(context.engine), local.node_id)
    if node is None or not node.leader:
        return nothing
    return request._replace(older_than=period)


def _find_old(context: Context, request: RotationRequest, control: Control) -> list[str]:
    """Return the requested roles whose secret is old enough to be rotated."""
    if not request.older_than:
        return list(request.roles)
    swarm = context.engine.swarm()
    now = context.clock.wall()
    return [role for role in request.roles if age(control, role, swarm, now) >= request.older_than]


def _rotate_with_lease(context: Context, request: RotationRequest, own_id: str) -> list[str]:
    """Take the lease, rotate the secrets that are still too old, and return their roles.

    The lease only avoids a second, unnecessary rotation. Two at the same time do no harm, because a pointer is only
    changed if it still is as it was read.
    """
    lease: RotationLease = {"id": os.urandom(8).hex(), "instance": context.metadata.identity().instance}
    _take_lease(context, lease)
    reach("rotate.leased")
    try:
        control, _ = context.store.read()
        roles = _find_old(context, request, control)  # another manager may have rotated during the wait for the lease
        if roles:
            _rotate(context, roles, own_id, control)
    except RETRYABLE:
        _end_lease(context, lease, own_id)
        raise
    _end_lease(context, lease, own_id)
    return roles


def _end_lease(context: Context, lease: RotationLease, own_id: str) -> None:
    try:
        rules.swap(context.store, lambda stored: rules.end_rotation(stored, lease["id"]), own_id)
    except RETRYABLE as error:
        log(f"the lease of this rotation could not be ended; the next rotation takes it over: {explain(error)}")


def _take_lease(context: Context, lease: RotationLease) -> None:
    """Wait until the lease is free, and take it. If it does not change for LEASE_TIMEOUT, its holder counts as dead.

    Raises Refused if the cluster is not in its normal phase FORMED, for example after an interrupted recovery.
    """
    seen_id = ""
    seen_since = context.clock.now()
    while True:
        control, _ = context.store.read()
        present_lease = control["rotation"]
        held_id = present_lease["id"] if present_lease else ""
        if held_id != seen_id:
            seen_id = held_id
            seen_since = context.clock.now()
        if not held_id or context.clock.now() - seen_since >= LEASE_TIMEOUT:
            begin = partial(rules.begin_rotation, lease=lease, instead_of=seen_id)
            try:
                rules.swap(context.store, begin, lease["instance"])
            except Refused as error:
                if error.code != "rotation_in_flight":  # the cluster is not FORMED, and waiting does not change that
                    raise
                continue  # another process was faster
            return
        context.clock.sleep(context.random.uniform(0.3, 0.7))


def _rotate(context: Context, roles: list[str], own_id: str, control: Control) -> None:
    """Rotate the secrets in the swarm and publish them. The audit trail gets the start and the outcome.

    The old token stops working at once. Until the new one is published, a joining machine is refused and tries again.
    If the process is killed in between, the leader publishes the new tokens.
    """
    detail = ", ".join(roles)
    epoch = int(control["epoch"])
    context.record("rotate", epoch=epoch, outcome="began", detail=detail)
    try:
        nodes.barrier(context.engine, own_id)  # an empty write, which raises without a quorum
        require_no_split(context, control, nodes.read(context.engine))  # raises if there may be a second leader
        # The managers use a new key before it is stored. So first store the old one again, to prove that this works.
        if UNLOCK in roles:
            publish(context, own_id, list_machines(context.metadata, named_instances(control)), again=UNLOCK)
        _rotate_in_swarm(context, roles)
        reach("rotate.rotated")
        try:
            _publish_rotated(context, own_id, control)
        except StoreUnavailable as error:
            raise _describe_unstored(error, roles) from None
    except AgentError as error:
        context.record("rotate", epoch=epoch, outcome="failed", detail=f"{detail}: {error.what}")
        raise
    context.record("rotate", epoch=epoch, detail=detail)
    log(f"rotated: {detail}")


def _describe_unstored(error: StoreUnavailable, roles: list[str]) -> AgentError:
    """Return the error for secrets that the swarm has rotated, but that the store has not taken."""
    if not JOIN_TOKENS.intersection(roles):
        return error
    who = "machine" if JOIN_TOKENS.issubset(roles) else roles[0]
    what = f"the tokens were rotated but not stored, so no {who} can join"
    if isinstance(error, StoreDenied):
        return AgentError(f"{what}: {describe_denial(error.permission)}", fix=GRANT, code="not_stored")
    fix = "check that service; the leader keeps trying to store them"
    return AgentError(f"{what}: {error.what}", where=error.where, fix=fix, code="not_stored")


def _rotate_in_swarm(context: Context, roles: list[str]) -> None:
    """Ask the engine to rotate until the secrets differ from before. Raises AgentError after _MAX_TRIES.

    The engine's answer to a successful request may be lost, so only the fingerprints decide.
    """
    before = _read_fingerprints(context, context.engine.swarm())
    last_error: AgentError = AgentError("the swarm does not rotate its tokens")
    for _ in range(_MAX_TRIES):
        swarm = context.engine.swarm()
        current = _read_fingerprints(context, swarm)
        unchanged = [role for role in roles if current[role] == before[role]]
        if not unchanged:
            return
        flags = {_FLAGS[role]: "true" for role in unchanged}
        reach("rotate.update")
        try:
            context.engine.request("POST", "/swarm/update", swarm["Spec"], version=swarm["Version"]["Index"], **flags)
        except EngineError as error:
            last_error = error
    current = _read_fingerprints(context, context.engine.swarm())
    if any(current[role] == before[role] for role in roles):
        raise last_error


def _publish_rotated(context: Context, own_id: str, control: Control) -> None:
    """Publish the secrets until the published ones are those of the swarm. Raises AgentError after _MAX_TRIES.

    They can differ because a CA rotation that ends now changes both tokens once more.
    """
    machines = list_machines(context.metadata, named_instances(control))
    for _ in range(_MAX_TRIES):
        publish(context, own_id, machines)
        reach("rotate.published")
        stored, _ = context.store.read()
        published = stored["secrets"]
        live = _read_fingerprints(context, context.engine.swarm())
        if all((published.get(key) or {}).get("fp") == fp for key, fp in live.items()):
            return
    raise AgentError(
        "the tokens change faster than they can be published",
        code="unpublished",
        fix="nothing to do: the leader publishes the valid tokens",
    )


def _read_fingerprints(context: Context, swarm: dict[str, Any]) -> dict[str, str]:
    """Return the fingerprints of the swarm's present secrets, by role."""
    return {key: secret.fp for key, secret in secrets.live_secrets(context, swarm).items()}


def _report(control: Control, roles: Sequence[str], rotated: list[str]) -> Rotated:
    """Return the answer of `rotate`: the rotated roles, and the highest published version of the requested ones."""
    versions = []
    for role in roles or ROLES:
        pointer = control["secrets"].get(role) or {}
        if str(pointer.get("version", "")).isdigit():
            versions.append(int(pointer["version"]))
    return {"rotated": rotated, "published_version": max(versions, default=None)}


def age(control: Control, role: str, swarm: dict[str, Any], now: float) -> float:
    """Return the age of a role's token in seconds; `now` is in seconds since 1970.

    It counts from the pointer's own time, else from the last rotation, else from the creation of the swarm. A time in
    the future comes from a wrong clock. The age is then unknown, and the token counts as old.
    """
    pointer = control["secrets"].get(role) or {}
    last = control["rotated_at"] if role in JOIN_TOKENS else None
    return seconds_since(pointer.get("at") or last or swarm.get("CreatedAt"), now)


def seconds_since(stamp: Any, now: float) -> float:
    """Return the seconds from a time stamp until `now`; infinite if it is unknown or in the future."""
    since = parse_stamp(stamp)
    if since is None or since > now + _MAX_CLOCK_SKEW:
        return float("inf")
    return now - since


def parse_stamp(stamp: Any) -> float | None:
    """Return a time stamp in seconds since 1970, or None if it is not valid."""
    from bootstrap.shared.protocol.times import parse_whole_seconds

    try:
        return float(parse_whole_seconds(str(stamp)))
    except ValueError:
        return None
