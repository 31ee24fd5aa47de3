"""Steady requests on several paths, each with new and with kept connections, and a table of those that fail."""

from __future__ import annotations

import http.client
import queue
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.e2e.background import repeating

SITE = "shop.test"
RATE = 2  # requests a second, for each path and kind of connection
TIMEOUT = 10  # seconds to connect, and to wait for an answer
KINDS = ("new", "kept")


class Path(NamedTuple):
    """Where a client connects. With `trust`, it uses TLS. The first part of a request's URL is its kind."""

    address: str
    port: int
    trust: ssl.SSLContext | None = None


@dataclass
class Client:
    """`failures` has the time and the cause of each failed request."""

    path: Path
    kind: str
    sent: list[float] = field(default_factory=list)
    failures: list[tuple[float, str]] = field(default_factory=list)
    _idle: queue.SimpleQueue = field(default_factory=queue.SimpleQueue)

    def request(self) -> None:
        began = time.monotonic()
        self.sent.append(began)
        try:
            if (status := self._get()) != 200:
                self.failures.append((began, str(status)))
        except (OSError, http.client.HTTPException) as error:
            self.failures.append((began, type(error).__name__))

    def close(self) -> None:
        while not self._idle.empty():
            self._idle.get().close()

    def _get(self) -> int:
        """Like a browser, repeat a request only if the server has closed a kept connection."""
        with suppress(queue.Empty, ConnectionError, ssl.SSLEOFError):
            return self._ask(self._idle.get_nowait())
        line = http.client.HTTPConnection(SITE)
        line.sock = socket.create_connection((self.path.address, self.path.port), TIMEOUT)
        if self.path.trust:
            line.sock = self.path.trust.wrap_socket(line.sock, server_hostname=SITE)
        return self._ask(line)

    def _ask(self, line: http.client.HTTPConnection) -> int:
        with ExitStack() as stack:
            stack.callback(line.close)
            line.request("GET", f"/{self.kind}")
            answer = line.getresponse()
            answer.read()
            if self.kind == "kept" and not answer.will_close:
                stack.pop_all()
                self._idle.put(line)
            return answer.status


Clients = dict[tuple[str, str], Client]  # by the name of the path, and the kind


@contextmanager
def sending(paths: dict[str, Path]):
    """Send requests while the block runs, for at most half an hour. Yields the Clients, complete at the end."""
    clients = {(name, kind): Client(path, kind) for name, path in paths.items() for kind in KINDS}
    with ExitStack() as stack:
        threads = ThreadPoolExecutor(len(clients) * RATE * 2 * TIMEOUT)
        for client in clients.values():
            stack.callback(client.close)
        stack.enter_context(threads)
        with repeating(lambda: [threads.submit(one.request) for one in clients.values()], 1 / RATE, 1800):
            yield clients


def count_failures(clients: Clients) -> dict[str, int]:
    """Return the number of failed requests of each path that has some."""
    counts = {name: sum(len(clients[name, kind].failures) for kind in KINDS) for name, _ in clients}
    return {name: count for name, count in counts.items() if count}


def describe_failures(clients: Clients) -> str:
    """Return a line for each client with failed requests: their causes, and the seconds since its first request."""
    return "\n".join(
        f"{name}, {kind}: " + ", ".join(f"{why} at {at - client.sent[0]:.0f} s" for at, why in sorted(client.failures))
        for (name, kind), client in clients.items()
        if client.failures
    )


def format_table(steps: dict[str, Clients]) -> str:
    """Return a Markdown table with a row for each step. Cells have the failures of new, then of kept connections."""
    names = list(dict.fromkeys(name for clients in steps.values() for name, _ in clients))
    rows = [["failed requests: new, kept", "of", *names], ["---"] * (len(names) + 2)]
    for step, clients in steps.items():
        cells = (", ".join(str(len(clients[name, kind].failures)) for kind in KINDS) for name in names)
        rows.append([step, str(min(len(client.sent) for client in clients.values())), *cells])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)
