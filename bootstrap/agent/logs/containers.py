"""Read the logs that this node's engine still has of a service, with whichever driver its containers use."""

from __future__ import annotations

import re
import socket
from collections.abc import Iterator, Mapping
from typing import Any

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.log_entry import format_time, parse_time
from bootstrap.agent.protocol.answers import LogPage
from bootstrap.agent.protocol.requests import LogQuery

MAX_LINES = 20_000  # the last lines of each container: the answer must fit into memory
_STREAMS = {1: "stdout", 2: "stderr"}


def read(context: Context, query: LogQuery) -> LogPage:
    begun, lines, cut = int(context.clock.wall() * 1e6), [], False
    since = f"{parse_time(query['since']) / 1e6:.6f}" if query["since"] else None
    label = f"com.docker.swarm.service.name={query['service']}"
    for container in context.engine.labelled("containers/json", label, all=1):
        try:
            path = f"/containers/{container['Id']}/logs"
            data = context.engine.read(path, stdout=1, stderr=1, timestamps=1, since=since, tail=MAX_LINES)
        except EngineError as error:
            if error.status not in (404, 409, 501):  # removed, being removed, or its driver keeps nothing
                raise
            continue
        own_lines = list(_describe_lines(context, container, data))
        cut = cut or len(own_lines) >= MAX_LINES
        lines += [line for line in own_lines if re.search(query["grep"], line["message"])]
    return {"lines": lines, "cut": cut, "since": max(query["since"], format_time(begun - 2_000_000))}


def _describe_lines(context: Context, container: Mapping[str, Any], data: bytes) -> Iterator[dict[str, str]]:
    labels = container["Labels"]
    names = {
        "cluster": context.config["cluster"],
        "stack": labels.get("com.docker.stack.namespace", ""),
        "service": labels["com.docker.swarm.service.name"],
        "task": labels.get("com.docker.swarm.task.name", ""),
        "node": socket.gethostname(),
    }
    previous, number = "", 0
    for stream, record in _split(data):
        stamp, _, message = record.decode("utf-8", "replace").removesuffix("\n").partition(" ")
        previous, number = stamp, number + 1 if stamp == previous else 0
        key = f"{container['Id'][:12]}-{stamp}-{number:06x}"
        yield {"time": f"{stamp[:26]}Z", **names, "stream": stream, "id": key, "message": message}


def _split(data: bytes) -> Iterator[tuple[str, bytes]]:
    """(stream, record). Each record has a header of eight bytes, except if the container has a terminal."""
    if data[:1].isdigit():
        yield from (("stdout", line) for line in data.split(b"\n") if line)
        return
    at = 0
    while at + 8 <= len(data):
        end = at + 8 + int.from_bytes(data[at + 4 : at + 8], "big")
        if data[at] in _STREAMS:
            yield _STREAMS[data[at]], data[at + 8 : end]
        at = end
