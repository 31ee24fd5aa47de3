"""The agent's main loop: every node maintains its membership and reports to its group, and managers run the upkeep."""

from __future__ import annotations

import threading
from functools import partial
from typing import TYPE_CHECKING

from bootstrap.agent import this_node
from bootstrap.agent.base.errors import RETRYABLE, Attempts, note_bug
from bootstrap.agent.context import Context
from bootstrap.agent.member import authorized_keys, late_address, other_containers
from bootstrap.agent.member.arrival import Arrival
from bootstrap.agent.member.membership import Membership, Observation, Turn
from bootstrap.agent.member.post_join import PostJoin
from bootstrap.agent.member.recent_state import RecentState
from bootstrap.agent.providers.metadata import NOTICE_INTERVAL, RESERVE
from bootstrap.shared.protocol.actions import DONE, WIPE
from bootstrap.shared.protocol.control import timer

if TYPE_CHECKING:
    from bootstrap.agent.leader.upkeep import Upkeep
    from bootstrap.agent.member.departure import OwnDeparture

_TICK_INTERVAL = 15.0  # seconds
_HOOK_INTERVAL = 3.0  # seconds between two ticks while the post-join hooks first run, since commands wait for them


class Reconciler:
    """Runs one tick every few seconds, until the process ends.

    Workers do not load the modules that only managers need.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._attempts = Attempts(context.clock.now)
        self._membership = Membership(context, RecentState(context))
        self._arrival = Arrival(context)
        self._post_join = PostJoin(context)
        self._awaits_hooks = False  # the first attempt of the post-join hooks has not ended
        self._departure: OwnDeparture | None = None
        self._keys_read_at = context.clock.now()
        self.local: this_node.Local | None = None  # as last seen, for the reports
        self.upkeep = self._load_upkeep() if context.role == "manager" else None

    def _load_upkeep(self) -> Upkeep:
        from bootstrap.agent.leader.upkeep import Upkeep

        return Upkeep(self._context, self._attempts)

    def manager_id(self) -> str | None:
        """Return the ID of this node as last seen, or "" if it is unknown; None on a worker."""
        if self.upkeep is None:
            return None
        return self.local.node_id if self.local else ""

    def tick_and_rest(self, wake: threading.Event) -> float:
        """Run a tick and the pause after it, which `wake` ends. Returns 0, as no further pause is needed."""
        wake.clear()
        pause = self.tick()
        if self.upkeep is None:
            self._rest_until_notice(pause, wake)
        else:
            self.upkeep.rest(pause, wake)
        return 0.0

    def _rest_until_notice(self, seconds: float, wake: threading.Event) -> None:
        """Wait for that long, or until `wake` is set or the cloud announces that it reclaims this spot machine."""
        while not wake.wait(min(seconds, NOTICE_INTERVAL)):
            if seconds <= NOTICE_INTERVAL or self._is_reclaimed():
                return
            seconds -= NOTICE_INTERVAL

    def _is_reclaimed(self) -> bool:
        try:
            return self._context.metadata.is_reclaimed()
        except RETRYABLE:
            return False

    def tick(self) -> float:
        """Maintain the membership, and on managers also the cluster. Returns the seconds to wait until the next tick.

        A manager's beat and the preparation for a departure follow every turn of the membership, even a failed one. The
        rest is only for a member, except that a machine for the reserve reports to its group that it is ready.
        """
        if self._context.config.get("data"):
            from bootstrap.agent.member import data_disk

            self._attempts.run(partial(data_disk.grow, self._context))
        # If the engine had to start before the host had its address, undo the kernel setting once the address is there.
        self._attempts.run(partial(late_address.restore_if_present, self._context))
        turn = self._membership.turn()
        note_bug(turn.error)  # counts the error if it is a programming error
        if turn.observed:
            self.local = turn.observed.local
        if self.upkeep is not None:
            self._attempts.run(partial(self.upkeep.report_health, turn))
        if turn.observed is not None and turn.observed.me.taken_by and turn.observed.local.state == "inactive":
            self._attempts.run(self._context.metadata.finish)  # it has left the swarm, so its group may terminate it
        self._attempts.run(partial(self._prepare_departure, turn))
        self._attempts.run(partial(self._update_keys, turn))
        if turn.step is None or turn.observed is None:
            return turn.pause
        if turn.step.action != DONE:
            if turn.observed.me.state != RESERVE:
                return turn.pause
            self._attempts.run(partial(self._arrival.prepare, turn.observed.me))
            return _TICK_INTERVAL / 3
        self._attempts.run(partial(self._arrive, turn.observed))
        self._attempts.run(self._context.metadata.protect)  # keeps containers from using the machine's permissions
        self._attempts.run(partial(other_containers.start_abandoned, self._context))
        try:
            return min(self._maintain(turn.observed), _HOOK_INTERVAL if self._awaits_hooks else _TICK_INTERVAL)
        except RETRYABLE as error:
            self._attempts.log_error("no swarm state available", error)
            return _TICK_INTERVAL / 3

    def _update_keys(self, turn: Turn) -> None:
        """Apply the SSH keys in the control object, also while the engine is down or the machine is no member."""
        context = self._context
        if context.store.in_engine:  # on ssh, `up` sends the keys
            return
        if turn.observed:
            authorized_keys.follow_control(context, turn.observed.control, turn.observed.me.uid)
        elif context.clock.now() - self._keys_read_at >= _TICK_INTERVAL:  # failed turns follow each other quickly
            self._keys_read_at = context.clock.now()
            control, _ = context.store.read()
            authorized_keys.follow_control(context, control, context.metadata.identity().uid)

    def _arrive(self, observed: Observation) -> None:
        """Start the post-join hooks. Once they have ended, report to the machine's group that the machine is ready."""
        self._awaits_hooks = not self._post_join.run(observed.me, observed.local.node_id)
        if not self._awaits_hooks:
            self._arrival.report(observed.me)

    def _maintain(self, observed: Observation) -> float:
        """Run the upkeep if this node is a manager. Returns the seconds until the next tick."""
        # "stable" is the number of seconds after which a healthy manager counts as stable.
        period = min(_TICK_INTERVAL, timer(observed.control, "stable") / 2)
        if not observed.local.control_available:  # the engine is no manager
            if self._context.role != "manager":
                self.upkeep = None  # an operator has demoted it again
            return period
        if self.upkeep is None:  # a worker that was promoted by hand
            self.upkeep = self._load_upkeep()
        return min(period, self.upkeep.run(observed, period))

    def _prepare_departure(self, turn: Turn) -> None:
        """Prepare for the end of this machine, if the cloud is going to terminate it.

        This also runs after a failed turn, since the cloud does not wait for a store that is not available.
        """
        if self.local is None or self.local.state != "active" or (turn.step and turn.step.action == WIPE):
            return
        me = turn.observed.me if turn.observed else self._context.metadata.identity()
        if not me.taken_by:
            return
        if self._departure is None:
            from bootstrap.agent.member.departure import OwnDeparture

            self._departure = OwnDeparture(self._context)
        self._departure.prepare(me)
