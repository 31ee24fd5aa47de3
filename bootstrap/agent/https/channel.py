"""Requests from a manager to the entry nodes. They use port 443, because firewalls allow it on every provider.

The proxies answer a reserved name with the certificate in the secret `link`, and require a token.
"""

from __future__ import annotations

import http.client
import json
import socket
import ssl
from typing import Any, NamedTuple

from bootstrap.agent.engine.api import Engine
from bootstrap.agent.stacks.tasks import read_tasks
from bootstrap.agent.swarm import nodes

PROXY = "https_entry-proxy"
CERTS = "https_certs"
SITE = "managers.bootstrap.invalid"
PORT = 443
_MAX_ANSWER_BYTES = 1 << 20  # bytes of an answer


class Entry(NamedTuple):
    """A node on which a proxy runs."""

    hostname: str
    address: str


def find_entries(engine: Engine) -> list[Entry]:
    """The ready nodes with a running proxy, by name."""
    tasks = (task for task in read_tasks(engine, PROXY) if task.get("DesiredState") == "running")
    running = {task.get("NodeID") for task in tasks if task["Status"]["State"] == "running"}
    ready = (node for node in nodes.read(engine) if node.id in running and node.state == "ready")
    return sorted(Entry(node.hostname, node.address) for node in ready)


class Channel:
    """Sends requests. `certificate` is PEM. All methods raise OSError without an answer within `timeout` seconds."""

    def __init__(self, certificate: str, token: str) -> None:
        self._trust, self._token = ssl.create_default_context(cadata=certificate), token

    def get(self, entry: Entry, path: str, timeout: float = 2.0) -> tuple[int, bytes]:
        line = http.client.HTTPConnection(SITE)
        with socket.create_connection((entry.address, PORT), timeout) as plain:
            line.sock = self._trust.wrap_socket(plain, server_hostname=SITE)
            try:
                line.request("GET", path, headers={"Authorization": f"Bearer {self._token}"})
                answer = line.getresponse()
                return answer.status, answer.read(_MAX_ANSWER_BYTES)
            except http.client.HTTPException as error:
                raise OSError(type(error).__name__) from None
            finally:
                line.close()

    def ask_certs(self, entry: Entry, path: str) -> dict[str, Any]:
        """The answer of the certificate service, to which the proxy passes the request."""
        status, body = self.get(entry, f"/certs/{path}")
        try:
            if status == 200:
                return dict(json.loads(body))
        except (ValueError, TypeError):
            raise OSError("the answer is not a JSON object") from None
        raise OSError(f"HTTP status {status}")
