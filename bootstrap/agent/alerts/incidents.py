"""Decide when a problem causes an alert, and when it gets its all-clear. This module does no I/O."""

from __future__ import annotations

import copy
from collections.abc import Sequence
from dataclasses import dataclass

from .concerns import Concern, Concerns
from .formats import describe_entry
from .stored import Incident, Ledger, Message

MAX_ENTRIES = 20  # problems in a message
MAX_OUTBOX = 20  # messages that wait for their delivery
_MAX_CLEAR_DELAY = 120.0  # seconds for which a problem must be absent before it has ended
_FLAP_FACTOR = 30  # this many times as long, for a problem that has returned within that time
_SAME_TIME = 60.0  # seconds within which nodes fail for one cause
_CONSEQUENCE_TIME = 600.0  # seconds after a problem in which its consequences appear


@dataclass
class _Sighting:
    """The timers of one subject."""

    since: float  # the Unix time at which it was first seen
    urgent: float = 0.0  # seconds for which it has needed a person; a short break does not reset this
    calm: float = 0.0  # seconds for which it has not needed a person
    absent: float = 0.0  # seconds for which it has had no problem at all


class Tracker:
    """Follows the concerns over the rounds of one manager. A new leader measures all times from the start.

    A problem is announced when it has needed a person for `after` seconds.

    A subject is in one of these states:

    - Sighted: only the Tracker knows it. Once a sighted subject has needed a person for long enough, it opens an
      incident, together with the other sighted subjects that need a person.
    - Announced: it is in the `subjects` of an incident, until its problems have been gone for that incident's
      `clear_after`. The incident gets one all-clear when its last subject has ended.
    - Held: an open incident probably explains it, so it is in that incident's `held` and is not announced. If it
      outlasts its causes, it is sighted again.
    - Ended: it is in the ledger's `ended`. If a new incident has only such subjects, they flap, and the incident waits
      much longer for its all-clear.

    For example, a node fails and is announced. A service then lacks tasks, and is held. When both have recovered, the
    user gets one all-clear.
    """

    def __init__(self, after: float) -> None:
        self._after = after
        self._clear_delay = min(after, _MAX_CLEAR_DELAY)
        self._sightings: dict[str, _Sighting] = {}

    def advance(
        self, ledger: Ledger, concerns: Concerns, now: float, elapsed: float, events: Sequence[str] = ()
    ) -> Ledger:
        """Return a copy of the ledger after this round, with at most one more message in its outbox.

        `now` is the Unix time, and `elapsed` the seconds since the last round. `events` are further lines for the
        message, which open no incident.
        """
        ledger = copy.deepcopy(ledger)
        self._measure(ledger, concerns, now, elapsed)
        if now < ledger["muted_until"]:
            return ledger
        # In this order, because an ended incident must not hold a subject, and a held subject must not be announced.
        resolved = self._close(ledger, concerns, now)
        self._hold(ledger, concerns)
        distinct = {}
        for concern in self._open(ledger, concerns, now):
            for entry in concern.entries:
                distinct[entry["node"], entry["message"]] = entry
        entries = list(distinct.values())
        if entries or resolved or events:
            message: Message = {
                "at": now,
                "problems": entries[:MAX_ENTRIES],
                "omitted": len(entries[MAX_ENTRIES:]),
                "resolved": resolved[: MAX_ENTRIES + 1],
                "events": list(events),
                "delivered": [],
                "accepted": False,
            }
            ledger["outbox"] = _limit([*ledger["outbox"], message], list_open(ledger))
        return ledger

    def _measure(self, ledger: Ledger, concerns: Concerns, now: float, elapsed: float) -> None:
        """Add the `elapsed` seconds to the sightings, begin those of new subjects, and forget those that have ended.

        A subject without a problem only counts as absent if its *scope*, the source that would report the problem, has
        answered. `concerns.unseen` has the scopes that have not; with `concerns.partial`, any problem may be missing.
        The problem of a machine that is gone lasts until its pool has a successor.
        """
        scopes = {}  # by subject
        members = {}
        for incident in ledger["incidents"]:
            scopes.update(incident["subjects"])
            members.update(incident.get("members", {}))
        tracked = _list_known(ledger)
        for subject, sighting in list(self._sightings.items()):
            concern = concerns.by_subject.get(subject)
            if concern and concern.entries:
                sighting.urgent += elapsed
                sighting.calm = 0.0
            else:
                sighting.calm += elapsed
                if sighting.calm >= self._clear_delay:
                    sighting.urgent = 0.0
            is_unseen = concerns.partial or scopes.get(subject) in concerns.unseen
            if concern or is_unseen or concerns.lacks_successor(members.get(subject)):
                sighting.absent = 0.0
            else:
                sighting.absent += elapsed
            if sighting.absent >= self._clear_delay and subject not in tracked:
                del self._sightings[subject]
        for subject in {*concerns.by_subject, *tracked} - self._sightings.keys():
            self._sightings[subject] = _Sighting(now)

    def _close(self, ledger: Ledger, concerns: Concerns, now: float) -> list[str]:
        """Remove ended subjects from the ledger, then the incidents that have none left. Returns their all-clears."""
        memory = _FLAP_FACTOR * self._clear_delay
        ledger["ended"] = {subject: at for subject, at in ledger["ended"].items() if now - at < memory}
        for incident in ledger["incidents"]:
            incident["held"] = {
                subject: causes
                for subject, causes in incident["held"].items()
                if self._lasts(subject) and any(map(self._lasts, causes))
            }
            for subject in list(incident["subjects"]):
                if self._sightings[subject].absent >= incident["clear_after"]:
                    del incident["subjects"][subject]
                    ledger["ended"][subject] = now
        lines = []
        for incident in ledger["incidents"]:
            if not incident["subjects"]:
                lines += _describe_end(incident, concerns)
        ledger["incidents"] = [incident for incident in ledger["incidents"] if incident["subjects"]]
        return lines

    def _lasts(self, subject: str) -> bool:
        """Return whether the subject has a problem, or had one too recently to count as ended."""
        return subject in self._sightings and self._sightings[subject].absent < self._clear_delay

    def _hold(self, ledger: Ledger, concerns: Concerns) -> None:
        """Add each new subject to the `held` of the first open incident that explains it, if there is one."""
        for subject in sorted(concerns.by_subject.keys() - _list_known(ledger)):
            concern = concerns.by_subject[subject]
            since = self._sightings[subject].since
            for incident in ledger["incidents"]:
                possible = self._find_causes(incident, concern, since)
                causes = [cause for cause in possible if cause in concerns.by_subject]
                if causes:
                    incident["held"][subject] = causes[:MAX_ENTRIES]
                    break

    def _find_causes(self, incident: Incident, concern: Concern, since: float) -> list[str]:
        """Return the subjects of an incident that would explain a concern, which was first seen at `since`.

        The candidates are, in this order:

        - `concern.milder`, which a concern for the grave form of a problem has: the subject of the ordinary form.
        - `concern.cause`: a subject that is known to explain the concern.
        - The incident's `absences`, which are nodes that are out of service. They explain another node that was lost at
          the same time (`is_absence`), and a problem that a lost node can cause, if it has appeared soon after.
        """
        delay = since - incident["since"]
        # A service in a crash loop is stopped only part of the time, so its first message may lack the grave subject.
        if concern.milder in incident["subjects"] and since <= incident["sent"]:
            return [concern.milder]
        if concern.cause in incident["subjects"] or concern.cause in incident["held"]:
            return [concern.cause] if delay <= _CONSEQUENCE_TIME else []
        if concern.is_absence:
            is_explained = abs(delay) <= min(_SAME_TIME, 3 * self._after)
        else:
            is_explained = concern.may_follow_absence and -_SAME_TIME <= delay <= _CONSEQUENCE_TIME
        return incident["absences"] if is_explained else []

    def _open(self, ledger: Ledger, concerns: Concerns, now: float) -> list[Concern]:
        """Open an incident if a new subject has needed a person for long enough. Returns its concerns, or [].

        The incident also gets the other new subjects that need a person, if an earlier round has seen them too.
        """
        known = _list_known(ledger)
        new = {}
        for subject, concern in concerns.by_subject.items():
            if concern.entries and subject not in known and (self._sightings[subject].urgent or concern.is_prompt):
                new[subject] = concern
        if not any(self._sightings[subject].urgent >= self._after or new[subject].is_prompt for subject in new):
            return []
        # Of the subjects with the same line, the first one is named, at the position of the last one.
        by_line = {describe_entry(concern.entries[0]): subject for subject, concern in reversed(new.items())}
        lines = [(subject, line) for line, subject in reversed(by_line.items())]
        has_returned = new.keys() <= ledger["ended"].keys()
        ledger["incidents"].append(
            {
                "since": min(self._sightings[subject].since for subject in new),
                "sent": now,
                "subjects": {subject: concern.scope for subject, concern in new.items()},
                "members": {subject: concern.member for subject, concern in new.items() if concern.member},
                "held": {},
                "absences": [subject for subject, concern in new.items() if concern.is_absence],
                "lines": dict(lines[:MAX_ENTRIES]),
                "omitted": len(lines[MAX_ENTRIES:]),
                "clear_after": self._clear_delay * _FLAP_FACTOR if has_returned else self._clear_delay,
            }
        )
        return list(new.values())


def _describe_end(incident: Incident, concerns: Concerns) -> list[str]:
    """Return the lines of an incident's all-clear.

    A problem can have returned while another one kept the incident open.
    """
    lines = [line for subject, line in sorted(incident["lines"].items()) if subject not in concerns.by_subject]
    if incident["omitted"]:
        lines.append(f"{incident['omitted']} more problems")
    return lines


def list_open(ledger: Ledger) -> set[float]:
    """Return the times (`at`) of the messages whose problems have not ended. A message is identified by its time."""
    return {incident["sent"] for incident in ledger["incidents"]}


def _limit(outbox: list[Message], still_open: set[float]) -> list[Message]:
    """Return the outbox, after dropping one message if it has too many: the oldest outdated one, else the oldest."""
    if len(outbox) > MAX_OUTBOX:
        outdated = [message for message in outbox[:-1] if message["at"] not in still_open]
        outbox.remove(outdated[0] if outdated else outbox[0])
    return outbox


def _list_known(ledger: Ledger) -> set[str]:
    """Return the subjects that an incident has announced or holds."""
    known: set[str] = set()
    for incident in ledger["incidents"]:
        known.update(incident["subjects"], incident["held"])
    return known
