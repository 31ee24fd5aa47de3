"""Decide which problems are announced, and which have ended. Nothing here is contacted."""

from __future__ import annotations

import copy
from collections.abc import Sequence
from dataclasses import dataclass

from .findings import Finding, Findings
from .formats import describe_entry
from .stored import Incident, Ledger, Message

MAX_ENTRIES = 20  # problems in a message
MAX_OUTBOX = 20  # messages that wait for their delivery
_MAX_CLEAR_DELAY = 120.0  # seconds for which a problem must be absent before it has ended
_FLAP_FACTOR = 30  # this many times as long, for a problem that has returned within that time
_SAME_TIME = 60.0  # seconds within which nodes fail for one cause
_CONSEQUENCE_TIME = 600.0  # seconds after an outage in which its consequences appear


@dataclass
class _Sighting:
    """For how many seconds a subject has needed a person, has not needed one, and has been absent."""

    since: float
    urgent: float = 0.0
    calm: float = 0.0
    absent: float = 0.0


class Tracker:
    """Follows the findings over the rounds of one manager. A new leader measures all times from the start."""

    def __init__(self, after: float) -> None:
        self._after, self._clear_delay = after, min(after, _MAX_CLEAR_DELAY)
        self._sightings: dict[str, _Sighting] = {}

    def advance(
        self, ledger: Ledger, findings: Findings, now: float, elapsed: float, events: Sequence[str] = ()
    ) -> Ledger:
        """The ledger after a round, with at most one more message. `elapsed` is the time since the last round."""
        ledger = copy.deepcopy(ledger)
        self._measure(ledger, findings, now, elapsed)
        if now < ledger["muted_until"]:
            return ledger
        resolved = self._close(ledger, now)
        self._hold(ledger, findings)
        entries = [entry for finding in self._open(ledger, findings) for entry in finding.entries]
        if entries or resolved or events:
            message: Message = {
                "at": now, "problems": entries[:MAX_ENTRIES], "omitted": len(entries[MAX_ENTRIES:]),
                "resolved": resolved[:MAX_ENTRIES], "events": list(events), "delivered": [],
            }  # fmt: skip
            ledger["outbox"] = [*ledger["outbox"], message][-MAX_OUTBOX:]
        return ledger

    def _measure(self, ledger: Ledger, findings: Findings, now: float, elapsed: float) -> None:
        scopes = {subject: scope for incident in ledger["incidents"] for subject, scope in incident["subjects"].items()}
        tracked = _list_known(ledger)
        for subject, sighting in list(self._sightings.items()):
            finding = findings.by_subject.get(subject)
            if finding and finding.entries:
                sighting.urgent, sighting.calm = sighting.urgent + elapsed, 0.0
            else:
                sighting.calm += elapsed
                sighting.urgent = sighting.urgent if sighting.calm < self._clear_delay else 0.0
            sighting.absent = 0.0 if finding or scopes.get(subject) in findings.unseen else sighting.absent + elapsed
            if sighting.absent >= self._clear_delay and subject not in tracked:
                del self._sightings[subject]
        for subject in {*findings.by_subject, *tracked} - self._sightings.keys():
            self._sightings[subject] = _Sighting(now)

    def _close(self, ledger: Ledger, now: float) -> list[str]:
        """Remove the subjects that have ended, and the incidents without any. Returns the lines of those incidents."""
        memory = _FLAP_FACTOR * self._clear_delay
        ledger["ended"] = {subject: at for subject, at in ledger["ended"].items() if now - at < memory}
        for incident in ledger["incidents"]:
            incident["held"] = [
                subject for subject in incident["held"] if self._sightings[subject].absent < self._clear_delay
            ]
            for subject in list(incident["subjects"]):
                if self._sightings[subject].absent >= incident["clear_after"]:
                    del incident["subjects"][subject]
                    ledger["ended"][subject] = now
        lines = [line for incident in ledger["incidents"] if not incident["subjects"] for line in incident["lines"]]
        ledger["incidents"] = [incident for incident in ledger["incidents"] if incident["subjects"]]
        return lines

    def _hold(self, ledger: Ledger, findings: Findings) -> None:
        """Add later problems to the outage that explains them. If they outlast it, they are announced then."""
        for subject in sorted(findings.by_subject.keys() - _list_known(ledger)):
            finding, since = findings.by_subject[subject], self._sightings[subject].since
            latest = _CONSEQUENCE_TIME if finding.is_consequence else min(_SAME_TIME, 3 * self._after)
            outages = (incident for incident in ledger["incidents"] if self._is_present_outage(incident))
            cause = next((incident for incident in outages if -_SAME_TIME <= since - incident["since"] <= latest), None)
            if cause and (finding.is_consequence or finding.is_outage):
                cause["held"].append(subject)

    def _is_present_outage(self, incident: Incident) -> bool:
        return incident["outage"] and any(not self._sightings[subject].absent for subject in incident["subjects"])

    def _open(self, ledger: Ledger, findings: Findings) -> list[Finding]:
        """If a new problem has lasted long enough, open an incident with all new ones, and return these."""
        known = _list_known(ledger)
        new = {
            subject: found for subject, found in findings.by_subject.items() if found.entries and subject not in known
        }
        if not any(self._sightings[subject].urgent >= self._after for subject in new):
            return []
        lines = [describe_entry(finding.entries[0]) for finding in new.values()]
        flaps = new.keys() <= ledger["ended"].keys()
        ledger["incidents"].append({
            "since": min(self._sightings[subject].since for subject in new),
            "subjects": {subject: finding.scope for subject, finding in new.items()},
            "held": [],
            "outage": any(finding.is_outage for finding in new.values()),
            "lines": lines if len(lines) <= MAX_ENTRIES else [*lines[: MAX_ENTRIES - 1], f"{len(lines) - MAX_ENTRIES + 1} more problems"],
            "clear_after": self._clear_delay * (_FLAP_FACTOR if flaps else 1),
        })  # fmt: skip
        return list(new.values())


def _list_known(ledger: Ledger) -> set[str]:
    return {subject for incident in ledger["incidents"] for subject in (*incident["subjects"], *incident["held"])}
