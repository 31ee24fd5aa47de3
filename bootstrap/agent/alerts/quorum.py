"""Without a quorum there is no leader. Decide whether this manager is the one that says so."""

from __future__ import annotations

from bootstrap.agent.context import Context
from bootstrap.agent.errors import Unavailable
from bootstrap.agent.member.enter import PORT
from bootstrap.agent.protocol.control import Control, RaftMember
from bootstrap.agent.protocol.report import Beat
from bootstrap.agent.reports.inbox import INBOX

_BEAT_TTL = 90.0  # seconds; without a quorum, a manager's main loop is slow


class Survivors:
    """Follows the other managers through their health reports in the store. On ssh, that store needs the quorum."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._changed: dict[str, tuple[Beat, float]] = {}  # by instance: the last report, and when it was new

    def speaks(self, control: Control, instance: str, *, engine_answers: bool) -> bool:
        """True if no other manager is known to have a leader, and none with a lower node ID is known to be alive."""
        beats = self._read_recent()
        own = next((manager["node_id"] for manager in control["managers"] if manager["instance"] == instance), None)
        others = [manager for manager in control["managers"] if manager["instance"] != instance]
        if own is None or (others and beats is None and not engine_answers):  # it is no member, or knows nothing
            return False
        recent = beats or {}
        if any(beat.get("led") for key, beat in recent.items() if key != instance):
            return False
        return not any(self._would_speak(other, beats) for other in others if other["node_id"] < own)

    def _would_speak(self, other: RaftMember, beats: dict[str, Beat] | None) -> bool:
        """An agent also reports while its engine is down. Without the store, it knows nothing then, and is silent."""
        if beats is not None:
            return other["instance"] in beats or INBOX.get(other["node_id"]) is not None
        return INBOX.get(other["node_id"]) is not None and self._context.service.reaches(other["address"], PORT)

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
