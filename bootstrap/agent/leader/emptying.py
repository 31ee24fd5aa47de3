"""Move the tasks off a node before it is drained or its engine restarts.

The node is paused meanwhile. Then it gets no new tasks, and swarm does not enforce constraints on it: on an active
node, any change of the node would stop all tasks that a move has excluded. A label records the earlier availability,
which the leader restores if the label is not renewed.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from bootstrap.agent.checkpoint import reach
from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import Engine, EngineError
from bootstrap.agent.errors import AgentError, log
from bootstrap.agent.stacks.moved import DONE, EMPTY, Move, read_move, replicas_of, update_state
from bootstrap.agent.stacks.record import Service
from bootstrap.agent.stacks.summary import is_looping
from bootstrap.agent.stacks.tasks import UPDATING, WANTED, state_of
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.nodes import EMPTYING, Node

from . import moves
from .layout import read_layout

ABANDONED = 45.0  # seconds without a renewal of a node's label, after which the leader returns the node to service
_RENEWAL = 10.0
_UPDATE = 60.0  # seconds to wait for the end of an update, after which its service can be moved
_STOP = 60.0  # seconds of a drain's time that are kept for the tasks that were not moved; at most a quarter
_RETURN = 45.0  # seconds to wait for the moves off a node that returns to service
_OUTCOMES = {
    moves.NO_ROOM: "swarm found no room for its tasks",
    moves.LATE: "its move took longer than `timeouts.drain`",
}


class Emptying:
    """The moves off one node, within `timeout` seconds. With `restart`, tasks that have data on the node stay.

    `reason` is for the audit trail.
    """

    def __init__(self, context: Context, node_id: str, timeout: float, reason: str, *, restart: bool = False) -> None:
        self._context, self._id, self._reason, self._restart = context, node_id, reason, restart
        now = context.clock.now()
        self._end, self._patience = now + timeout - min(_STOP, timeout / 4), now + min(_UPDATE, timeout / 2)
        self._renewed = float("-inf")
        self._handled: set[str] = set()  # IDs of services
        self._working: set[str] = set()  # those that ran all their tasks when their move began

    def step(self, moving: Mapping[str, Move]) -> bool:
        """Begin the moves that are possible now. Returns whether nothing is left to do. `moving`: see `moves.advance`."""
        engine, now = self._context.engine, self._context.clock.now()
        node = nodes.parse(engine.request("GET", f"/nodes/{self._id}"))
        if node.state == "down" or node.availability == "drain" or now >= self._end + 2 * moves.POLL:
            return True
        own = {key for key, move in moving.items() if self._id in move.nodes}
        self._handled |= own
        left = _list_services(engine, self._id) - self._handled
        if not left and not own:
            return True
        if not node.emptying or now >= self._renewed + _RENEWAL:
            self._pause()
        # Only after a pause, so that nodes which leave together do not get each other's tasks.
        if node.emptying and now < self._end and (due := left - moving.keys()):
            self._begin(node, due)
        return False

    def _pause(self) -> None:
        def edit(spec: dict[str, Any]) -> None:
            nodes.end_emptying(spec)
            if spec["Availability"] != "drain":
                spec["Labels"][EMPTYING] = f"{spec['Availability']}:{self._context.clock.wall():.0f}"
                spec["Availability"] = "pause"

        nodes.change(self._context.engine, self._id, edit)
        self._renewed = self._context.clock.now()
        reach("move.paused")

    def _begin(self, node: Node, due: set[str]) -> None:
        engine, clock = self._context.engine, self._context.clock
        raws = [one for one in engine.request("GET", "/services") or () if one["ID"] in due]
        ready = [one for one in raws if update_state(one) not in UPDATING or clock.now() >= self._patience]
        self._handled |= due - {one["ID"] for one in raws}
        if not ready:
            return
        layout = read_layout(engine)
        paused = {key for key, raw in layout.nodes.items() if nodes.parse(raw).emptying} | {self._id}
        for service in (one for one in ready if one["ID"] in layout.services and not read_move(one["Spec"])):
            why = layout.refuse_emptying(service["ID"], paused, restart=self._restart)
            if why:
                log(f"service {service['Spec']['Name']} is not moved off {node.hostname}: {why}")
            if why or self._move(node, service, paused & layout.counts[service["ID"]].keys()):
                self._handled.add(service["ID"])

    def _move(self, node: Node, service: Service, excluded: set[str]) -> bool:
        context, tasks = self._context, moves.read_tasks(self._context.engine, service)
        until = context.clock.wall() + self._end - context.clock.now()
        move = Move(EMPTY, {}, until, tuple(sorted(excluded | {self._id})))
        if not moves.begin(context, service, tasks, move):
            return False
        running = sum(state_of(one) == "running" and one["DesiredState"] in WANTED for one in tasks)
        if running >= replicas_of(service["Spec"]) and not is_looping(tasks, context.clock.wall()):
            self._working.add(service["ID"])
        context.record(f"move {service['Spec']['Name']}", node=node.hostname, detail=self._reason)
        return True

    def read_outcomes(self) -> dict[str, Move]:
        """The last steps of the moves that have not done all their work, by service. Those that failed before are left out."""
        services = self._context.engine.request("GET", "/services") if self._working else ()
        ours = (one for one in services or () if one["ID"] in self._working)
        last = {one["Spec"]["Name"]: read_move(one["Spec"]) or read_move(one.get("PreviousSpec")) for one in ours}
        return {name: move for name, move in last.items() if move and move.kind == DONE and move.outcome}


def _list_services(engine: Engine, node_id: str) -> set[str]:
    """The IDs of the services with replicas that run on a node."""
    running = (one for one in engine.tasks(node_id) if state_of(one) == "running" and one.get("Slot"))
    return {one["ServiceID"] for one in running if one.get("DesiredState") in WANTED}


def empty(context: Context, node_id: str, timeout: float, reason: str, *, restart: bool = False) -> dict[str, Any]:
    """Move the tasks off a node, which stays paused until the caller drains it or calls `restore`.

    Returns {"interrupted": {service: reason}} if moves have left tasks there, else {}. If a working service fails on
    another node, this node returns to service, and AgentError is raised.
    """
    emptying = Emptying(context, node_id, timeout, reason, restart=restart)
    try:
        while not nodes.ask_leader(context.clock, lambda: emptying.step(moves.advance(context))):
            context.clock.sleep(moves.POLL)
    except EngineError as error:
        if error.kind != "not_found":  # else the leader has removed the node meanwhile
            raise
    outcomes = nodes.ask_leader(context.clock, emptying.read_outcomes)
    if failed := [f"{name}: {move.error}" for name, move in outcomes.items() if move.outcome == moves.FAILED]:
        restore(context, node_id)
        what = f"the node stays in service, because tasks failed on other nodes: {'; '.join(failed)}"
        force = f"to stop the tasks all the same, first run `docker node update --availability drain {node_id}` on a manager"
        raise AgentError(what, fix=f"correct the cause, then run the same command again; {force}", code="move_failed")
    reach("move.emptied")
    return {"interrupted": {name: _OUTCOMES[move.outcome] for name, move in outcomes.items()}} if outcomes else {}


def restore(context: Context, node_id: str) -> None:
    """End the pause of a node whose tasks were moved."""
    await_moves(context, node_id)
    if nodes.parse(context.engine.request("GET", f"/nodes/{node_id}")).emptying:
        nodes.change(context.engine, node_id, nodes.end_emptying)


def await_moves(context: Context, node_id: str) -> None:
    """Wait until a paused node may be active again: no move excludes it. Raises AgentError if that takes too long."""
    end = context.clock.now() + _RETURN
    while any(node_id in move.nodes for move in moves.advance(context).values()):
        if nodes.parse(context.engine.request("GET", f"/nodes/{node_id}")).availability == "drain":
            return  # it has no tasks to lose
        if context.clock.now() >= end:
            fix = "see `bootstrap status`; when the move has ended, run the same command again"
            raise AgentError("tasks are still being moved off this node", where=node_id, fix=fix, code="moving")
        context.clock.sleep(moves.POLL)
