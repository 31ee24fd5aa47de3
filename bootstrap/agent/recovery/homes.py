"""Keep a recovered swarm from starting services on former homes. Its state can be older than a move."""

from __future__ import annotations

from collections.abc import Mapping

from bootstrap.agent.context import Context
from bootstrap.agent.errors import RETRYABLE, explain, log
from bootstrap.agent.leader.homes import apply_homes
from bootstrap.agent.protocol.control import Control
from bootstrap.agent.protocol.homes import EMPTY, FILLED
from bootstrap.agent.store import control as rules

States = Mapping[str, Mapping[str, str]]  # of the volumes, by instance and name


def correct_homes(context: Context, states: States | None) -> None:
    """Call it at once, since workers get their tasks when they connect. A failure does not end the recovery.

    On ssh, the control object is as old as the swarm, so the command line has asked the hosts for their `states`.
    """
    try:
        control, _ = rules.swap(context.store, lambda stored: _without_unconfirmed(stored, states), "recover")
        if control["homes"]:
            apply_homes(context)
    except RETRYABLE as error:
        log(f"the homes of volumes are left to the leader: {explain(error)}")


def _without_unconfirmed(control: Control, states: States | None) -> Control:
    for volume, home in control["homes"].items():
        if states is not None and states.get(home["id"], {}).get(volume) not in (EMPTY, FILLED):
            home["node"] = ""
    return control
