"""Restore a lost quorum: one manager continues the swarm alone, and the others join it again as new nodes.

The command line calls `begin_if_lost` on the survivor, `stop` on the other managers, `force` on the survivor, `release`
on the others, and at last `services` and `end` on the survivor.

`force` alone would create a second swarm as soon as a majority of the old members meet again. So the first two steps
*fence* them: they keep the old members from forming that majority.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Collection
from functools import partial
from typing import Any

from bootstrap.agent import this_node
from bootstrap.agent.base.checkpoint import reach
from bootstrap.agent.base.errors import AgentError, Refused, explain, log
from bootstrap.agent.context import Context, membership_lock
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.leader import duties
from bootstrap.agent.member import aside, boot, secrets
from bootstrap.agent.providers.metadata import Machine
from bootstrap.agent.stacks.record import read_deployed
from bootstrap.agent.stacks.tasks import waiting
from bootstrap.agent.store import control as rules
from bootstrap.agent.store.swarm import SwarmStore
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.identity import identify
from bootstrap.agent.swarm.services import list_services
from bootstrap.agent.this_node import observe
from bootstrap.shared.protocol.answers import Done, Recovered
from bootstrap.shared.protocol.control import FORMED, Control, RaftMember
from bootstrap.shared.protocol.requests import Recover

from .homes import correct_homes
from .new_cluster import create_cluster
from .note import delete_note, note_down
from .remains import has_quorum


def stop(context: Context, _: Recover) -> Done:
    """Stop the engine of another manager, so that its old raft node sends nothing while the new cluster is created.

    This reaches only the managers that respond. The command line refuses to continue if the rest could still form a
    majority, unless the provider has deleted their machines (core/operations/lost_quorum.py).
    """
    context.service.stop()
    return {"stopped": True}


def begin_if_lost(context: Context, request: Recover) -> dict[str, int | None]:
    """Like `begin`, but raise Refused if managers have returned, for example while the command line waited for a person.

    With `aside` in the request, the swarm continues from the raft log that this manager had set aside.
    """
    _cancel_if_quorum_returned(context)  # raises Refused in that case
    if request.get("aside"):
        aside.bring_back(context, lambda: begin(context))
    return begin(context)


def begin(context: Context) -> dict[str, int | None]:
    """Announce that this manager continues the swarm. This fences all managers that can read the store.

    Returns {"epoch": the new epoch}. On ssh that is None, since the control object cannot be changed yet.

    The control object gets the survivor, a new epoch, and the old node IDs as removed. From then on, a manager that
    boots sets its raft log aside before its engine starts (`boot.is_outdated`), and a running manager leaves its swarm
    when it sees the published object (`steps.next_step`).

    On ssh, a person has to confirm instead that the managers which do not respond are off. If they start again, raft
    takes them over: the survivor refuses messages from the former members, which makes them leave their old raft group
    and join the new one. This only works as long as the swarm still has their nodes, so these are not deleted.
    """
    me = context.metadata.identity()
    own_id = _node_id(context)
    note_down(context, instance=me.instance, node_id=own_id)  # on disk, so that an interrupted recovery can be repeated
    reach("recover.noted")
    if isinstance(context.store, SwarmStore):
        return {"epoch": None}
    member: RaftMember = {"instance": me.instance, "node_id": own_id, "address": me.address}
    control, _ = rules.swap(context.store, partial(rules.begin_recovery, member=member), me.instance)
    this_node.remember(context, epoch=control["epoch"])  # else the next start of the engine would set its log aside
    reach("recover.begun")
    return {"epoch": control["epoch"]}


def force(context: Context, request: Recover) -> Recovered:
    """Make this manager the only one of its swarm, and write that into the control object. Can be repeated.

    Returns the new `epoch`, the IDs of all `removed` nodes, and the number of `services`. Raises Refused if the swarm
    has a quorum again.
    """
    with membership_lock(context):
        me = context.metadata.identity()
        is_alone = _cancel_if_quorum_returned(context)  # raises Refused in that case
        if not is_alone:  # otherwise an earlier run has done this
            begin(context)  # first, so that the other managers are fenced before there is a new cluster
            create_cluster(context, me, request.get("key") or "")
        # Correct the record of which node has each volume's data at once, since workers get tasks when they connect.
        correct_homes(context, request.get("volumes"))
        reach("recover.forced")
        control = rules.read_existing(context.store)
        if control["phase"] != FORMED or isinstance(context.store, SwarmStore):
            control = _publish(context, me, control, gone=request.get("gone", ()))
        reach("recover.published")
    _delete_former_managers(context, me, control)  # after the publication, which lists them as removed
    context.record("recover", node=me.hostname, epoch=control["epoch"], detail=f"swarm {control['swarm_id']}")
    services = len(list_services(context.engine))
    return {"epoch": control["epoch"], "removed": control["removed"], "services": services}


def _delete_former_managers(context: Context, me: Machine, control: Control) -> None:
    """Delete the nodes that are listed as removed, unless they are raft members.

    The labels and the availability that an operator has set on such a node are first saved in the control object.
    """
    for node in nodes.read(context.engine):
        if node.id in control["removed"] and not node.member:
            with contextlib.suppress(AgentError):  # the leader removes it later
                if held := duties.find_held(node):  # its machine may join again, and must then stay drained
                    rules.swap(context.store, partial(rules.keep_availability, held=held), me.instance)
                rules.swap(context.store, partial(duties.keep_labels, node=node), me.instance)
                context.engine.delete("nodes", node.id, force="1")


def _cancel_if_quorum_returned(context: Context) -> bool:
    """Cancel the recovery and raise Refused if this manager has a quorum with others.

    A recovery would make those managers leave the swarm that they keep alive. In all other cases, return whether this
    manager is already the only member, as after an earlier `force`.
    """
    try:
        local = observe(context)
        members = [node for node in nodes.read(context.engine) if node.member]
    except EngineError:
        return False
    if len(members) > 1 and has_quorum(context, local):

        def cancel(stored: Control) -> Control:
            return rules.cancel_recovery(stored, duties.managers(identify(stored, members)))

        rules.swap(context.store, cancel, local.node_id)
        delete_note(context)
        what = "the managers have a quorum again, so nothing is recovered"
        raise Refused(what, fix="see `bootstrap status`", code="quorum")
    return [node.id for node in members] == [local.node_id]


def _publish(context: Context, me: Machine, control: Control, gone: Collection[str]) -> Control:
    """Record this manager as the only one in the control object, with the swarm's current join tokens.

    Returns the stored control object. `gone` has the node IDs of the fenced managers.
    """
    swarm = context.engine.swarm()
    local = observe(context)
    pointers = secrets.write_secrets(context, swarm, control["secrets"])
    published: rules.Published = {
        "swarm_id": swarm["ID"],
        "ca_digest": this_node.root_digest(swarm),
        "secrets": pointers,
    }
    member: RaftMember = {"instance": me.instance, "node_id": local.node_id, "address": me.address}
    change = partial(rules.end_recovery, member=member, swarm=published, gone=gone)
    return rules.swap(context.store, change, me.instance)[0]


def release(context: Context, request: Recover) -> Done:
    """Let this machine join the swarm again: move its old raft log aside and start its engine.

    `request` is the result of `force`. If the machine is already a new node, only its engine is started. Returns
    {"released": whether its node was among the removed ones}.
    """
    was_removed = this_node.recall(context).get("node_id") in request["removed"]
    if was_removed:
        with membership_lock(context):
            context.service.stop()
            if os.path.isdir(context.swarm_dir):
                boot.set_aside(context, f"fenced-{request['epoch']}")
            reach("recover.aside")
            if isinstance(context.store, SwarmStore):
                context.store.forget()
            this_node.remember(context, node_id="")
            this_node.unset_joined(context)
    if was_removed or context.service.state() != "active":
        context.service.restart()
    return {"released": was_removed}


def services(context: Context, _: Recover) -> dict[str, Any]:
    """Return the services with fewer running tasks than wanted: {"services": {name: [running, wanted]}}."""
    late = waiting(context.engine, read_deployed(context.engine))
    missing = (service for service in late if service["running"] + service["completed"] < service["desired"])
    return {"services": {service["name"]: [service["running"], service["desired"]] for service in missing}}


def end(context: Context, _: Recover) -> Done:
    """End the recovery: delete the note on this manager's disk that allows it to be repeated."""
    delete_note(context)
    return {"ended": True}


def _node_id(context: Context) -> str:
    """Return this node's ID, also if the engine does not report it."""
    known = str(this_node.recall(context).get("node_id") or "")
    try:
        return observe(context).node_id or known
    except EngineError as error:
        log(f"the engine does not report the node's ID: {explain(error)}")
        return known
