"""Keep a recovered swarm from starting services on former homes. Its state can be older than a move."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from bootstrap.agent.context import Context
from bootstrap.agent.errors import RETRYABLE, explain, log
from bootstrap.agent.leader.homes import align, set_labels
from bootstrap.agent.protocol.control import Control
from bootstrap.agent.protocol.homes import EMPTY, FILLED, list_housed, list_labelled
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm import nodes

States = Mapping[str, Mapping[str, str]]  # of the volumes, by instance and name


def correct_homes(context: Context, states: States | None, *, is_backup: bool = False) -> None:
    """Call it at once, since workers get their tasks when they connect. A failure does not end the recovery.

    On ssh, the control object is as old as the swarm, so the command line has asked the hosts for their `states`. A backup
    can lack the tasks that run now, so its homes lose their labels until the leader has seen these end.
    """
    try:
        control, _ = rules.swap(context.store, partial(_without_unconfirmed, states, is_backup), "recover")
        for node in nodes.read(context.engine) if is_backup and control["homes"] else ():
            if list_labelled(node.labels) or list_housed(control, node.id, node.labels):
                nodes.change(context.engine, node.id, partial(set_labels, ()))
        if control["homes"]:
            align(context)
    except RETRYABLE as error:
        log(f"the homes of volumes are left to the leader: {explain(error)}")


def _without_unconfirmed(states: States | None, is_backup: bool, control: Control) -> Control:
    """A home that was down when a restore replaced it has no mark, so only the second copy shows that."""
    if states is None:
        return control
    for volume, home in control["homes"].items():
        others = (own.get(volume) for key, own in states.items() if key not in (home["id"], *home["retired"]))
        if states.get(home["id"], {}).get(volume) not in (EMPTY, FILLED) or (is_backup and FILLED in others):
            home["node"] = ""
    return control
