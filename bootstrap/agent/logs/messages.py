"""Convert the records of the engine's driver json-file to messages."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import NamedTuple

from bootstrap.agent.log_entry import Entry, parse_time

MAX_GAP_MICROS = 100_000  # microseconds: a line that is written later than this does not continue a message
MAX_MESSAGE_BYTES = (
    64 << 10
)  # bytes of records after which a message ends; with one more record, every store accepts it
_CONTINUED = (" ", "\t", "Caused by: ")
_TRACEBACK = "Traceback (most recent call last):"


class Message(NamedTuple):
    """An entry, the offset in the file at which it ends, and the time of its last line."""

    entry: Entry
    end: int
    last: int


def parse(data: bytes, offset: int, prefix: str, *, multiline: bool) -> list[Message]:
    """The messages in `data`, which begins at this offset of its file. Each ID is `prefix` and the message's offset."""
    messages: list[Message] = []
    texts: list[str] = []
    begin = end = first = last = 0
    stream = ""

    def finish() -> None:
        if texts:
            text = "".join(texts)
            entry = Entry(first, f"{prefix}{begin:010x}", stream, text[:-1] if text[-1] == "\n" else text)
            messages.append(Message(entry, end, last))

    for start, stop, when, kind, text in _read_records(data, offset):
        near = bool(texts) and kind == stream and end - begin < MAX_MESSAGE_BYTES and when - last < MAX_GAP_MICROS
        # The engine splits a line after 16 KiB, and only its last part has a line break.
        if near and (texts[-1][-1] != "\n" or (multiline and _continues(texts, text))):
            texts.append(text)
        else:
            finish()
            texts, begin, first, stream = [text], start, when, kind
        end, last = stop, when
    finish()
    return messages


def _continues(texts: list[str], text: str) -> bool:
    """Whether a line is part of a stack trace. In Python's, the last line is not indented."""
    return text.startswith(_CONTINUED) or (texts[-1][0] == " " and texts[0].rstrip().endswith(_TRACEBACK))


def _read_records(data: bytes, offset: int) -> Iterator[tuple[int, int, int, str, str]]:
    """(start, end, time, stream, text) of each complete record. A crash can leave damaged ones, which are skipped."""
    decode = json.JSONDecoder().raw_decode
    for line in data.split(b"\n")[:-1]:
        start, offset = offset, offset + len(line) + 1
        try:
            record = decode(line.decode("utf-8", "replace").lstrip("\0"))[0]
            when, text = parse_time(record["time"]), record["log"]
        except (ValueError, LookupError, TypeError):
            continue
        if text:
            yield start, offset, when, "stderr" if record.get("stream") == "stderr" else "stdout", text
