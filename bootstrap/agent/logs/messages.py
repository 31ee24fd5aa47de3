"""Join a container's log records into messages: the parts of a long line, and the lines of a stack trace."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from .drivers import PART_BYTES, Record

MAX_GAP_MICROS = 100_000  # microseconds: a line that is written later than this does not continue a message
MAX_LINE_MICROS = 10_000_000  # microseconds for which the rest of a long line is awaited
MAX_MESSAGE_BYTES = 64 << 10  # bytes of records after which a message ends; with one more, every destination accepts it
_CONTINUED = (b" ", b"\t", b"Caused by: ")  # a line with such a start continues a stack trace
_TRACEBACK = b"Traceback (most recent call last):"
_REST_OF_CHARACTER = re.compile(rb"[\x80-\xbf]{1,3}")  # the continuation bytes of UTF-8
_REPLACED = "\ufffd".encode()
Position = tuple[int, int]  # the number of a file, and an offset in it
Placed = tuple[Position, Position, Record]  # where a record begins, where it ends, and the record


class Message:
    """Joined records of one stream, which lie between the positions `begin` and `end` of the log files.

    `parts` has their data. `time` is the time of the first record, and `last` the time of the last record.
    """

    __slots__ = ("begin", "end", "last", "parts", "size", "stream", "time")

    def __init__(self, begin: Position, end: Position, record: Record) -> None:
        self.begin = begin
        self.end = end
        self.stream = record.stream
        self.size = record.size
        self.time = record.time
        self.last = record.time
        self.parts = [record.data]

    def add(self, end: Position, record: Record) -> None:
        self.parts.append(record.data)
        self.end = end
        self.last = record.time
        self.size += record.size


def join(records: Iterable[Placed], *, multiline: bool) -> list[Message]:
    """Return the messages, in the order in which they begin. With `multiline`, a stack trace is one message.

    Records of the other stream can be between the parts of a line.
    """
    messages: list[Message] = []
    latest: dict[str, Message] = {}  # by stream
    previous_stream = ""
    for begin, end, record in records:
        message = latest.get(record.stream)
        if message and _continues(message, record, multiline=multiline and previous_stream == record.stream):
            message.add(end, record)
        else:
            first_record = _move_split_character(message, record) if record.is_later_part else record
            latest[record.stream] = Message(begin, end, first_record)
            messages.append(latest[record.stream])
        previous_stream = record.stream
    return messages


def _continues(message: Message, record: Record, *, multiline: bool) -> bool:
    """Return whether a record continues the message's line or stack trace."""
    if message.size >= MAX_MESSAGE_BYTES or record.time - message.last >= MAX_GAP_MICROS:
        return False
    first = message.parts[0]
    last = message.parts[-1]
    if not last.endswith(b"\n"):
        return True
    if not multiline:
        return False
    if record.data.startswith(_CONTINUED):
        return True
    # The last line of Python's stack trace is not indented.
    return last.startswith(b" ") and first.rstrip().endswith(_TRACEBACK)


def _move_split_character(earlier: Message | None, record: Record) -> Record:
    """Return the record without its leading bytes that complete a UTF-8 character of the previous record.

    These bytes are appended to the `earlier` message. If that is None, it was already sent, and the bytes are dropped.
    """
    rest = _REST_OF_CHARACTER.match(record.data)
    if rest and earlier:
        earlier.parts[-1] += rest[0]
    return record._replace(data=record.data[rest.end() :]) if rest else record


def count_finished(messages: Sequence[Message], now: int | None) -> int:
    """Return how many messages from the start of the list are complete, and end before all remaining ones begin.

    `now` is the current time in microseconds. Pass None if further records already exist: no wait then times out.
    """
    latest = {message.stream: message for message in messages}
    newest = max(latest.values(), key=lambda message: message.end, default=None)
    growing = []  # where the messages begin that may still grow
    for message in latest.values():
        age = 0 if now is None else abs(now - message.last)
        awaits_part = age < MAX_LINE_MICROS and is_unfinished(message.parts)
        awaits_line = age < MAX_GAP_MICROS and message is newest
        if awaits_part or awaits_line:
            growing.append(message.begin)
    count = len(messages)
    if growing:
        # Messages of the two streams can overlap. A message that is held back also holds back every message that ends
        # after it begins.
        border = min(growing)
        for number in reversed(range(count)):
            if messages[number].end > border:
                count = number
                border = min(border, messages[number].begin)
    return count


def is_unfinished(parts: Sequence[bytes]) -> bool:
    """Return whether more of the line follows. A short part without a line break is the last output of its container."""
    return len(parts[-1]) >= PART_BYTES - 3 and not parts[-1].endswith(b"\n")


def decode(parts: Sequence[bytes]) -> str:
    """Return the text without its last line break.

    json-file replaces each byte of a character that is split between two parts. These become one U+FFFD.
    """
    data = parts[0]
    if len(parts) > 1:
        kept = [data]
        for part in parts[1:]:
            if kept[-1].endswith(_REPLACED) and part.startswith(_REPLACED):
                kept[-1] = kept[-1].removesuffix(_REPLACED).removesuffix(_REPLACED).removesuffix(_REPLACED) + _REPLACED
                kept.append(re.sub(b"^(?:%b){1,3}" % _REPLACED, b"", part))
            else:
                kept.append(part)
        data = b"".join(kept)
    return data.decode("utf-8", "replace").removesuffix("\n")
