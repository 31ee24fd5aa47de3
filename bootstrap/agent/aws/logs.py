"""Send messages to the cluster's log group in CloudWatch Logs, with the role of this machine."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

from bootstrap.agent.log_entry import Batch, format_time
from bootstrap.agent.web import Answer, Ask

from .doors import code, good
from .fetch import Aws

# The limits of one call: its events, their bytes with an overhead for each, and the milliseconds between them.
_EVENTS, _BYTES, _OVERHEAD, _SPAN = 10_000, 1 << 20, 26, 23 * 3600 * 1000
_Event = tuple[int, str]  # milliseconds since 1970, and the text


def group_name(cluster: str) -> str:
    """The name of the cluster's log group."""
    return f"/bootstrap/{cluster}"


class CloudWatch:
    """See Sink. Each service has a stream for each node. An event is a JSON object, so that its names can be searched."""

    def __init__(self, aws: Aws, cluster: str) -> None:
        self._aws, self._group = aws, group_name(cluster)

    def send(self, batch: Batch) -> int:
        streams: dict[str, list[_Event]] = {}
        encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode
        for source, entries in batch:
            names = {"service": source.service, "task": source.task, "node": source.node, "stack": source.stack}
            streams.setdefault(f"{source.service}/{source.node}", []).extend(
                (
                    time // 1000,
                    encode({"message": message, **names, "stream": stream, "time": format_time(time), "id": key}),
                )
                for time, key, stream, message in entries
            )
        return sum(self._put(name, part) for name, events in streams.items() for part in _split(events))

    def _put(self, stream: str, events: list[_Event]) -> int:
        """Returns the number of events that are rejected, because they are too old or too new."""
        place = {"logGroupName": self._group, "logStreamName": stream}
        given = {**place, "logEvents": [{"timestamp": time, "message": text} for time, text in events]}
        answer = self._call("PutLogEvents", given)
        if answer.status >= 400 and code(answer) == "ResourceNotFoundException":
            created = self._call("CreateLogStream", place)
            if code(created) != "ResourceAlreadyExistsException":
                good(created)
            answer = self._call("PutLogEvents", given)
        rejected = json.loads(good(answer)).get("rejectedLogEventsInfo") or {}
        old = max(rejected.get("tooOldLogEventEndIndex", 0), rejected.get("expiredLogEventEndIndex", 0))
        return int(old + len(events) - rejected.get("tooNewLogEventStartIndex", len(events)))

    def _call(self, action: str, given: Mapping[str, Any]) -> Answer:
        headers = {"content-type": "application/x-amz-json-1.1", "x-amz-target": f"Logs_20140328.{action}"}
        return self._aws.call("logs", Ask("POST", headers=headers, body=json.dumps(given).encode()), 2)


def _split(events: list[_Event]) -> Iterator[list[_Event]]:
    """The events in the order of time, in parts that one call accepts."""
    part: list[_Event] = []
    total = 0
    for event in sorted(events, key=lambda one: one[0]):
        size = len(event[1].encode("utf-8", "replace")) + _OVERHEAD
        if part and (len(part) == _EVENTS or total + size > _BYTES or event[0] - part[0][0] > _SPAN):
            yield part
            part, total = [], 0
        part.append(event)
        total += size
    yield part


def open_sink(store: Mapping[str, Any]) -> CloudWatch:
    """The sink for the section `store` of agent.json."""
    return CloudWatch(Aws(store["region"]), store["cluster"])
