"""Cloud Logging: entries in the project's default bucket."""

from __future__ import annotations

import re
from datetime import datetime
from typing import Any

from tests.simulators.gcp.calls import Call
from tests.simulators.gcp.refusals import Refused
from tests.simulators.gcp.timeline import Timeline

LARGEST = 256 << 10  # bytes of an entry
READS = 60  # calls of entries.list in a minute, for the whole project
EXCEEDED = (
    "Quota exceeded for quota metric 'Read requests' and limit 'Read requests per minute' of service "
    "'logging.googleapis.com'."
)
_TERM = re.compile(r'(logName=|textPayload=~|labels\.\w+=|timestamp>=)"([^"]*)"')
Item = dict[str, Any]


class Logs:
    """`entries` are by (time, insert ID), so an entry that is written twice is listed once.

    `reads` has the times of the calls of entries.list that were answered.
    """

    def __init__(self, timeline: Timeline) -> None:
        self._timeline = timeline
        self.reads: list[float] = []
        self.entries: dict[tuple[datetime, str], Item] = {}
        self.methods = {
            "entries.write": self._write,
            "entries.list": self._list,
            "logs.list": lambda _: {"logNames": sorted({one["logName"] for one in self.entries.values()})},
            "logs.delete": self._delete,
        }

    def _write(self, call: Call) -> Item:
        common = {key: call.body[key] for key in ("logName", "resource") if key in call.body}
        entries = [common | one for one in call.body["entries"]]
        valid = [one for one in entries if "resource" in one and len(one.get("textPayload", "").encode()) < LARGEST]
        for one in valid if call.body.get("partialSuccess") or valid == entries else ():
            shown = re.sub(r"\.?0*Z$", "Z", one["timestamp"])  # Google can omit zeros
            self.entries[datetime.fromisoformat(shown), one["insertId"]] = one | {"timestamp": shown}
        if valid != entries or not entries:
            raise Refused(400, "invalid", "A log entry is missing or invalid.")
        return {}

    def _list(self, call: Call) -> Item:
        self._count_read()
        terms = [_TERM.fullmatch(one) for one in re.split(r'(?<=") AND ', call.body["filter"])]
        if not all(terms):
            raise Refused(400, "invalid", "Unparseable filter")
        found = [one for _, one in sorted(self.entries.items()) if all(_fits(one, *term.groups()) for term in terms)]
        start = int(call.body.get("pageToken", 0))
        end = start + call.body.get("pageSize", 50)
        return {"entries": found[start:end], **({"nextPageToken": str(end)} if end < len(found) else {})}

    def _count_read(self) -> None:
        now = self._timeline.now()
        if sum(one > now - 60 for one in self.reads) >= READS:
            info = {"@type": "type.googleapis.com/google.rpc.ErrorInfo", "reason": "RATE_LIMIT_EXCEEDED"}
            raise Refused(429, "rateLimitExceeded", EXCEEDED, details=[info])
        self.reads.append(now)

    def _delete(self, call: Call) -> Item:
        name = f"projects/{call.get('projectsId')}/logs/{call.get('logsId')}"
        kept = {key: one for key, one in self.entries.items() if one["logName"] != name}
        if kept == self.entries:
            raise Refused(404, "notFound", f"Log {call.get('logsId')} does not exist")
        self.entries = kept
        return {}


def _fits(entry: Item, what: str, value: str) -> bool:
    if what == "timestamp>=":
        return datetime.fromisoformat(entry["timestamp"]) >= datetime.fromisoformat(value)
    if what == "textPayload=~":
        return bool(re.search(value, entry.get("textPayload", "")))
    found = entry["logName"] if what == "logName=" else entry.get("labels", {}).get(what[7:-1], "")
    return found.lower() == value.lower()
