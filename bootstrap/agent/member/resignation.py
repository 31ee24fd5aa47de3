"""A worker that a person has promoted demotes itself if its machine is terminated and the leader cannot do that."""

from __future__ import annotations

from bootstrap.agent.base.errors import Refused, log
from bootstrap.agent.context import Context
from bootstrap.agent.providers.metadata import SPOT, Machine
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.watch import find_changing
from bootstrap.shared import guard
from bootstrap.shared.protocol.names import LABEL_POOL, MANAGERS


def resign(context: Context, me: Machine, own_id: str) -> None:
    """Begin the demotion of this promoted worker, unless the leader does it. Raises Refused or EngineError.

    The leader cannot in two cases. No group waits for a spot machine, so the leader's steps take too long. And a leader
    that is a promoted worker itself may neither list the machines nor take the lease.
    A worker's machine may not use the lease or read the beats, so the guard judges only by what swarm reports. Swarm
    also checks the quorum when it removes the member from raft.
    """
    all_nodes = nodes.read(context.engine)
    own = nodes.find(all_nodes, own_id)
    # A worker that leads before it has got its labels never gets them.
    has_promoted_leader = any(node.leader and node.labels.get(LABEL_POOL) != MANAGERS for node in all_nodes)
    if own is None or own.role != "manager" or not (me.taken_by == SPOT or has_promoted_leader):
        return
    view = guard.Managers(
        members=frozenset(node.id for node in all_nodes if node.member),
        stable=frozenset(node.id for node in all_nodes if node.member and node.is_healthy),
        dead=frozenset(),
        target=0,  # `refuse_doomed` does not use it
        in_flight=find_changing(all_nodes, besides=own_id),
    )
    why = guard.refuse_doomed(view, own_id)
    if why:
        raise Refused(why, where=me.hostname, code="guard")
    log("this machine will be terminated: its promoted node demotes itself")
    nodes.change(context.engine, own_id, lambda spec: spec.update(Role="worker"), version=own.version)
