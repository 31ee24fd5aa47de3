"""Publish the swarm's secrets, CA and managers in the control object, where booting machines find them.

Each changed secret is written to the store before its pointer changes. The pointers' write also frees stale seats.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from contextlib import suppress

from bootstrap.agent.base.checkpoint import reach
from bootstrap.agent.base.errors import AgentError, log
from bootstrap.agent.context import Context
from bootstrap.agent.leader import duties
from bootstrap.agent.member import secrets, unlock
from bootstrap.agent.providers.metadata import list_machines
from bootstrap.agent.store import StoreDenied, StoreUnavailable
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.identity import identify, named_instances
from bootstrap.agent.swarm.nodes import Machines
from bootstrap.agent.swarm.split import require_no_split, require_unremoved
from bootstrap.shared.protocol.control import Control, SecretPointer
from bootstrap.shared.protocol.text import format_stamp

_MAX_TRIES = 5
JOIN_TOKENS = {"worker", "manager"}
UNLOCK = "unlock"  # the key of the unlock key's pointer
_KEY_CHECK_INTERVAL = 3600.0  # seconds between two checks of the stored unlock key
_TOKEN_CHECK_INTERVAL = 60.0  # the same for a join token


class _Outdated(AgentError):  # noqa: N818 - reads as what it is
    """Another manager published in the meantime, so the values that were read are outdated."""


def publish(context: Context, own_id: str, machines: Machines, again: str = "") -> dict[str, SecretPointer]:
    """Publish the current state of the swarm. Returns the new pointers by key. `own_id` is this manager's node ID.

    `machines` is the provider's list by instance ID, or None if it is unavailable. `again` is the key of a secret to
    store even though it is already published, as when the store has lost it, or "".

    Each attempt first commits an empty write (`barrier`) to prove a quorum, and only then reads the tokens. A pointer
    that another manager has changed in the meantime is never changed back.
    """
    for _ in range(_MAX_TRIES):
        try:
            return _publish(context, own_id, machines, again)
        except _Outdated as error:  # noqa: PERF203 - read again: there may be nothing left to publish
            last = error
        except StoreDenied as error:
            if again != UNLOCK:
                _note_denial(context, own_id, error.permission)
            raise
    raise last


def _note_denial(context: Context, own_id: str, permission: str) -> None:
    """Record the missing permission, so that each manager can name it in the status and in alerts."""
    with suppress(AgentError):  # the caller reports the denial itself
        rules.swap(context.store, lambda stored: {**stored, "denied": permission}, own_id)


def _publish(context: Context, own_id: str, machines: Machines, again: str) -> dict[str, SecretPointer]:
    """Make one attempt to publish. Raises _Outdated if another manager was faster."""
    nodes.barrier(context.engine, own_id)  # a leader without a quorum must not publish outdated values
    control, _ = context.store.read()
    swarm = context.engine.swarm()
    all_nodes = nodes.read(context.engine)
    if swarm.get("ID") != control["swarm_id"]:
        raise AgentError("this manager is not in the published swarm", code="other_swarm")
    require_no_split(context, control, all_nodes)  # raises Refused if there may be a second leader
    reach("publish.secrets")
    # `write_secrets` stores each secret that is missing in `known` or differs from it, and returns their new pointers.
    known = {key: pointer for key, pointer in control["secrets"].items() if key != again}
    pointers = secrets.write_secrets(context, swarm, known)
    changed = set(pointers)
    earlier = control["secrets"].get(again)
    if again in pointers and earlier and earlier["fp"] == pointers[again]["fp"]:
        # The same value was only stored again, so it keeps its date (`at`) and does not count as rotated.
        pointers[again]["at"] = earlier.get("at", pointers[again]["at"])
        changed.remove(again)
    if machines is not None and not machines.keys() >= control["seats"].keys():
        # A seat's machine is not listed. List the machines again before that seat is freed: a manager may have reserved
        # it after the list was made, and a cloud's list may lack a new machine.
        machines = list_machines(context.metadata, named_instances(control, all_nodes))
    stale_seats = duties.stale_seats(control, all_nodes, machines)  # instance ID -> node ID or None
    rotated: rules.Published = {}
    if JOIN_TOKENS & changed:
        rotated["rotated_at"] = format_stamp(context.clock.wall())

    def change(stored: Control) -> Control:
        """Return the new control object. `rules.swap` calls this again if another writer was faster."""
        require_unremoved(stored, own_id)
        _must_not_have_moved(stored, control, pointers)
        # `published_facts` has the other keys that come from the swarm, such as the digest of its CA.
        values: rules.Published = {**duties.published_facts(stored, all_nodes, swarm), "secrets": pointers, **rotated}
        managers = duties.managers(identify(stored, all_nodes, machines))  # each with instance ID, node ID and address
        return rules.refresh(rules.drop_seats({**stored, "denied": ""}, stale_seats), managers, values)

    reach("publish.pointer")
    after, _ = rules.swap(context.store, change, own_id)  # writes the result of `change`, and returns it
    if after != control:  # otherwise another manager has already published it
        _record(context, control, pointers)
    return pointers


def _must_not_have_moved(stored: Control, before: Control, pointers: dict[str, SecretPointer]) -> None:
    """Raise _Outdated if a stored pointer is neither the one that was read `before` nor the new one."""
    for key, pointer in pointers.items():
        if stored["secrets"].get(key) not in (before["secrets"].get(key), pointer):
            raise _Outdated(f"another manager published the {key} token", code="moved")


def _record(context: Context, control: Control, pointers: dict[str, SecretPointer]) -> None:
    """Write what was published to the log and to the audit trail."""
    what = ", ".join(f"{key} version {pointer['version']} ({pointer['fp']})" for key, pointer in pointers.items())
    log("published " + (what or "the managers"))
    context.record("publish", epoch=control["epoch"], detail=what or "the managers")


class StoredSecrets:
    """Finds published secrets that the store has lost, for example because a person has deleted them.

    Each check is a call to the store. So join tokens are only checked while a machine has not joined.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._checked: dict[str, float] = {}  # by key: the time of the last check

    def find_lost(self, control: Control, live: Mapping[str, secrets.LiveSecret], late: Set[str]) -> str:
        """Return the key of a secret that the store has lost, or "". Each secret is checked only at its interval.

        `live` has the swarm's present secrets by key. `late` has the roles of the machines that have not joined.
        """
        now = self._context.clock.now()
        for key in live:
            if key != UNLOCK and key not in late:
                continue
            pause = _KEY_CHECK_INTERVAL if key == UNLOCK else _TOKEN_CHECK_INTERVAL
            if now - self._checked.get(key, float("-inf")) < pause:
                continue
            # Set before the check, so that a check that raises does not abort or delay every round of the leader.
            self._checked[key] = now
            if not self._is_stored(control, key, live[key]):
                # The caller stores the secret again. Backdate this check, so that the next is due within a minute.
                self._checked[key] += _TOKEN_CHECK_INTERVAL - pause
                return key
        return ""

    def _is_stored(self, control: Control, key: str, secret: secrets.LiveSecret) -> bool:
        """Return whether the store has the secret's present value.

        A failed read counts as False, unless the store is the swarm itself (`in_engine`); the error is then raised.
        """
        store = self._context.store
        try:
            if key == UNLOCK:
                return unlock.is_stored(self._context, control, secret.value)
            return store.read_secret(secret.tree, secret.name, control["secrets"][key]["version"]) == secret.value
        except StoreUnavailable:
            if store.in_engine:
                raise
            return False  # it may be deleted, and storing it again does no harm
