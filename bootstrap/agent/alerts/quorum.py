"""Without a quorum there is no leader. Decide whether this manager is the one that says so."""

from __future__ import annotations

from bootstrap.agent.context import Context
from bootstrap.agent.errors import Unavailable
from bootstrap.agent.guard import majority
from bootstrap.agent.protocol.control import Control
from bootstrap.agent.protocol.names import RAFT_PORT
from bootstrap.agent.protocol.report import Beat
from bootstrap.agent.reports.inbox import INBOX

_BEAT_TTL = 90.0  # seconds; without a quorum, a manager's main loop is slow


class Survivors:
    """Follows the other managers through their health reports in the store. On ssh, that store needs the quorum."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._changed: dict[str, tuple[Beat, float]] = {}  # by instance: the last report, and when it was new

    def speaks(self, control: Control, instance: str, *, engine_answers: bool) -> bool:
        """True if no other manager is known to have a leader, and none with a lower node ID is known to send the message."""
        own = next((manager["node_id"] for manager in control["managers"] if manager["instance"] == instance), None)
        others = [manager for manager in control["managers"] if manager["instance"] != instance]
        beats = self._read_recent()
        if own is None or any(beat.get("led") for key, beat in (beats or {}).items() if key != instance):
            return False
        alive = [other for other in others if other["instance"] in (beats or ()) or INBOX.get(other["node_id"])]
        if beats is None:
            listening = [other for other in others if self._context.service.reaches(other["address"], RAFT_PORT)]
            if len(listening) + engine_answers >= majority(len(others) + 1):
                # Only a manager whose engine runs knows that there is no leader.
                return engine_answers and all(own < other["node_id"] for other in alive if other in listening)
        return all(own < other["node_id"] for other in alive)

    def _read_recent(self) -> dict[str, Beat] | None:
        try:
            beats = None if self._context.store.in_engine else self._context.store.beats()
        except Unavailable:
            beats = None
        if beats is None:
            return None
        now = self._context.clock.now()
        for key, beat in beats.items():
            earlier = self._changed.get(key)
            if earlier is None or earlier[0] != beat:
                self._changed[key] = beat, now if earlier else float("-inf")
        return {key: beat for key, beat in beats.items() if now - self._changed[key][1] < _BEAT_TTL}
