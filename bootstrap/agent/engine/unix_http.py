"""HTTP requests over a unix socket or TCP. http.client would double the agent's start time, because it imports ssl and email."""

from __future__ import annotations

import errno
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Callable, NamedTuple

Check = Callable[[], None]
_CHECK_INTERVAL = 0.1  # seconds


class Answer(NamedTuple):
    """The names of `headers` are in lower case."""

    status: int
    headers: dict[str, str]
    body: bytes


def send(
    path: str, method: str, url: str, body: str | None, deadline: float, *, login: str = "", check: Check | None = None
) -> Answer:
    """Send one request, with JSON as `body`, to the socket at `path`. `deadline` is in seconds, for the whole answer.

    `login` is a registry login for the header X-Registry-Auth, or "". `check` is called repeatedly until the answer is
    complete; if it raises an exception, the connection is closed.
    Raises OSError, also for an incomplete answer; a timeout is a TimeoutError or socket.timeout.
    """
    head = [f"{method} {url} HTTP/1.1", "Host: docker"]
    if login:
        head.append(f"X-Registry-Auth: {login}")
    return exchange(path, head, body, deadline, check)


def exchange(
    place: str | tuple[str, int], head: list[str], body: str | None, deadline: float, check: Check | None = None
) -> Answer:
    """Do the same as `send`, to the path of a socket or to an IPv4 address and a port.

    `head` has the first lines of the request.
    """
    until = time.monotonic() + deadline
    content = (body or "").encode()
    head = [*head, "Connection: close"]
    if body is not None:
        head += ["Content-Type: application/json", f"Content-Length: {len(content)}"]
    with socket.socket(socket.AF_UNIX if isinstance(place, str) else socket.AF_INET) as peer:
        peer.settimeout(deadline)
        peer.connect(place)
        peer.sendall("\r\n".join([*head, "", ""]).encode() + content)
        return _parse(_read(peer, until, check))


def read_lines(path: str, url: str, deadline: float, *, first: bool) -> Answer:
    """GET an answer whose lines arrive one by one. With `first`, do not wait for more once a line is complete.

    The body has only complete lines. Raises OSError like `send`.
    """
    until = time.monotonic() + deadline
    raw = b""
    with _streaming(path, url, deadline) as peer:
        while part := _receive(peer, until):
            raw += part
            if first and b"\n" in raw.partition(b"\r\n\r\n")[2]:  # the body has a complete line
                break
    return _parse(raw[: raw.rfind(b"\n") + 1])


def read_until_quiet(path: str, url: str, deadline: float, quiet: float) -> Answer:
    """GET an answer that never ends, until nothing has arrived for `quiet` seconds. Raises OSError like `send`."""
    until = time.monotonic() + deadline
    parts = []
    with _streaming(path, url, deadline) as peer, suppress(TimeoutError, socket.timeout):
        while part := _receive(peer, min(until, time.monotonic() + quiet)):
            parts.append(part)
    return _parse(b"".join(parts))


@contextmanager
def _streaming(path: str, url: str, deadline: float) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX) as peer:
        peer.settimeout(deadline)
        peer.connect(path)
        peer.sendall(f"GET {url} HTTP/1.0\r\nHost: docker\r\n\r\n".encode())  # this version has no chunks
        yield peer


def _read(peer: socket.socket, until: float, check: Check | None) -> bytes:
    """Read until the other side closes the connection."""
    parts = []
    while part := _receive_checked(peer, until, check) if check else _receive(peer, until):
        parts.append(part)
    return b"".join(parts)


def _receive_checked(peer: socket.socket, until: float, check: Check) -> bytes:
    """Like `_receive`, but call `check` first, and then every _CHECK_INTERVAL."""
    while time.monotonic() + _CHECK_INTERVAL < until:
        check()
        with suppress(TimeoutError, socket.timeout):
            return _receive(peer, time.monotonic() + _CHECK_INTERVAL)
    return _receive(peer, until)


def _receive(peer: socket.socket, until: float) -> bytes:
    """Return the next bytes, or b"" if the connection is closed. `until` is a monotonic time."""
    left = until - time.monotonic()
    if left <= 0:
        raise TimeoutError("deadline")
    peer.settimeout(left)
    return peer.recv(65536)


def _parse(raw: bytes) -> Answer:
    head, end, body = raw.partition(b"\r\n\r\n")
    if not end:
        raise _incomplete()
    first, *lines = head.decode("latin-1").split("\r\n")
    status = int(first.split(" ")[1])
    headers = {}
    for line in lines:
        name, _, value = line.partition(":")
        headers[name.strip().lower()] = value.strip()
    if headers.get("transfer-encoding") == "chunked":
        return Answer(status, headers, _join_chunks(body))
    if len(body) < int(headers.get("content-length", 0)):
        raise _incomplete()
    return Answer(status, headers, body)


def _join_chunks(body: bytes) -> bytes:
    """Return the content of a chunked body: each chunk follows its size in hexadecimal, and the last one is empty."""
    parts: list[bytes] = []
    at = 0
    while (end := body.find(b"\r\n", at)) >= 0:
        length = int(body[at:end] or b"0", 16)
        if not length:
            return b"".join(parts)
        parts.append(body[end + 2 : end + 2 + length])
        at = end + length + 4  # a line break follows the size, and another one the chunk
    raise _incomplete()


def _incomplete() -> OSError:
    return ConnectionResetError(errno.ECONNRESET, "it ended before the answer was complete")
