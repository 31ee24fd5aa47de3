"""The metadata service of a LAN. As in a cloud, it identifies a host by its source address.

http.server is not used, because it imports ssl and email, and so doubles the memory of each LAN's process.
"""

from __future__ import annotations

import json
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import Any, Protocol

from bootstrap.errors import BootstrapError
from bootstrap.lab.records import HostRecord
from bootstrap.lab.roster import Roster, read_boot_lines

HEADER = "x-bootstrap-metadata"
JSON = "application/json"
READ_METHODS = ("GET", "HEAD")
ADDRESS = ("169.254.169.254", 80)
READ_TIMEOUT = 10.0  # seconds for the next bytes, so that a frozen host does not block a thread
MAX_HEAD_SIZE = 16 * 1024  # bytes
MAX_BODY_SIZE = 64 * 1024  # bytes
MAX_THREADS = 256  # maximum number of threads, which limits the memory
MAX_OUTCOMES = 4096  # pairs of client and request whose last status is remembered for the log


@dataclass(frozen=True)
class Request:
    """An HTTP request. Header names are in lower case; `source` is the client's IPv4 address."""

    method: str
    path: str
    source: str
    query: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes = b""


@dataclass(frozen=True)
class Response:
    """An HTTP response."""

    status: int
    body: bytes = b""
    content_type: str = "text/plain; charset=utf-8"
    headers: tuple[tuple[str, str], ...] = ()


class Tree(Protocol):
    """A route table. The first tree that claims a request answers it."""

    def claims(self, request: Request) -> bool: ...

    def answer(self, request: Request, host: HostRecord, roster: Roster) -> Response: ...


class BootstrapTree:
    """`/bootstrap/v1/…`, for the agent. The required header protects against server-side request forgery."""

    def claims(self, request: Request) -> bool:
        return request.path.startswith("/bootstrap/")

    def answer(self, request: Request, host: HostRecord, roster: Roster) -> Response:
        """Return JSON, or 403 without the header or the permission."""
        if request.method not in READ_METHODS:
            return plain(405, "only GET and HEAD are allowed")
        if refused := refuse(request):
            return refused
        if request.path == "/bootstrap/v1/identity":
            return document(_identity(host, roster))
        if request.path == "/bootstrap/v1/instances":
            return _instances(host, roster)
        if request.path.startswith("/bootstrap/v1/console/"):
            return _console(host, roster, request.path.rpartition("/")[2])
        return plain(404, "no such path")


def refuse(request: Request) -> Response | None:
    """Return a 403 response if the request lacks the required header or comes through a proxy; else None."""
    if request.headers.get(HEADER) != "1" or "x-forwarded-for" in request.headers:
        return plain(403, "the header X-Bootstrap-Metadata: 1 is required, and proxies are not allowed")
    return None


class SeedTree:
    """`/cloud-init/…`, the seed of cloud-init's NoCloud data source."""

    def claims(self, request: Request) -> bool:
        return request.path.startswith("/cloud-init/")

    def answer(self, request: Request, host: HostRecord, roster: Roster) -> Response:
        """Return a file of the seed. All files exist, because cloud-init repeats a request ten times after a 404."""
        if request.method not in READ_METHODS:
            return plain(405, "only GET and HEAD are allowed")
        match request.path.removeprefix("/cloud-init/"):
            case "meta-data":
                return document(_seed(host, roster))  # cloud-init expects YAML, and JSON is valid YAML
            case "user-data":
                text = roster.user_data(host)
                return plain(503, "the user-data is not written yet") if text is None else Response(200, text)
            case "vendor-data":
                return Response(200)
            case "network-config":
                return document({"config": "disabled"})  # the host's network is already configured by DHCP
            case _:
                return plain(404, "no such path")


TREES: tuple[Tree, ...] = (BootstrapTree(), SeedTree())


def respond(request: Request, roster: Roster, trees: Sequence[Tree] = TREES) -> Response:
    """Answer a request: 404 if the client is not a host of the cluster, 503 if the records cannot be read."""
    try:
        host = roster.at(request.source)
        if host is None:
            return plain(404, "no host of the cluster has this address")
        for tree in trees:
            if tree.claims(request):
                return tree.answer(request, host, roster)
        return plain(404, "no such path")
    except (BootstrapError, OSError) as error:
        return plain(503, f"cannot read the records of the cluster: {error}")


def document(content: object) -> Response:
    """Return a 200 response with this content as JSON."""
    return Response(200, (json.dumps(content, indent=1) + "\n").encode(), JSON)


def plain(status: int, text: str) -> Response:
    return Response(status, f"{text}\n".encode())


def _identity(host: HostRecord, roster: Roster) -> dict[str, str]:
    """Return what a host may read about itself. `uid` tells its cluster from earlier ones of the same name."""
    # A host that sends a request is running, even if the roster says that it is pending or stopped.
    state = "terminating" if roster.state(host) == "terminating" else "running"
    return {"cluster": host.cluster, "uid": host.uid, **_describe_host(host), "state": state}


def _instances(host: HostRecord, roster: Roster) -> Response:
    """Return the list of all hosts if `host` is a manager; else 403. `others` has a host's additional addresses."""
    if host.role != "manager":
        return plain(403, "only managers may list the instances")
    instances = []
    for listed, state in roster.states():
        others = " ".join(roster.others(listed))
        instances.append({**_describe_host(listed), "state": state, "others": others, "created": listed.created})
    return document({"instances": instances})


def _console(host: HostRecord, roster: Roster, instance: str) -> Response:
    """Return to a manager what a cloud's console would say about a boot. A local host has no console."""
    if host.role != "manager":
        return plain(403, "only managers may read consoles")
    for listed in roster.hosts():
        if listed.instance == instance:
            return document({"text": read_boot_lines(roster.folder / "hosts" / listed.hostname)})
    return plain(404, "no such instance")


def _describe_host(host: HostRecord) -> dict[str, str]:
    described = {
        "instance": host.instance,
        "hostname": host.hostname,
        "role": host.role,
        "pool": host.pool,
        "zone": host.zone,
        "address": host.address,
    }
    if host.taken:  # its group deletes it once the swarm's leader allows that
        described["taken_by"] = "its group"
    if host.data:  # the ID of its data disk, such as `db-1.1` for the first disk named `db-1`
        described["disk"] = host.data.partition(".")[0]
        described["disk_id"] = host.data
    return described


def _seed(host: HostRecord, roster: Roster) -> dict[str, Any]:
    return {"instance-id": host.instance, "local-hostname": host.hostname, "public-keys": roster.public_keys()}


class MetadataServer(ThreadingTCPServer):
    """Handles each connection in a thread, with one request per connection."""

    allow_reuse_address = True
    daemon_threads = True
    block_on_close = False
    request_queue_size = 128

    def __init__(self, roster: Roster, log: Callable[[str], None], address: tuple[str, int] = ADDRESS) -> None:
        self.roster = roster
        self.log = log
        self.trees = TREES
        self._outcomes: dict[tuple[str, str], int] = {}
        super().__init__(address, Handler)

    def verify_request(self, *_: Any) -> bool:
        """Accept a connection unless there are too many. Clients repeat refused requests."""
        return threading.active_count() < MAX_THREADS

    def handle_error(self, _request: Any, client_address: Any) -> None:
        """Log one line instead of a traceback, and nothing if the client has closed the connection."""
        error = sys.exc_info()[1]
        if not isinstance(error, OSError):
            self.log(f"metadata: {client_address[0]}: {error!r}")

    def note(self, request: Request, status: int) -> None:
        """Log a response's status if it has changed for this client and request: agents repeat requests often."""
        key = (request.source, f"{request.method} {request.path}")
        if self._outcomes.get(key) == status:
            return
        if len(self._outcomes) >= MAX_OUTCOMES:
            self._outcomes.clear()
        self._outcomes[key] = status
        self.log(f"metadata: {request.source} {key[1]!r} {status}")


class Handler(StreamRequestHandler):
    """Reads one request, writes one response, and closes the connection."""

    server: MetadataServer
    timeout = READ_TIMEOUT
    wbufsize = -1  # buffered, so that head and body are sent in one packet

    def handle(self) -> None:
        request = parse_request(self._head(), self.client_address[0])
        if request is None:
            return self._write(plain(400, "this is not a valid HTTP/1 request"), "GET")
        length = body_length(request.headers)
        if length is None:
            response = plain(413, "the body is too large, or its length is missing")
        else:
            complete = replace(request, body=self.rfile.read(length))
            response = respond(complete, self.server.roster, self.server.trees)
        self.server.note(request, response.status)
        return self._write(response, request.method)

    def _head(self) -> bytes:
        """Read the request up to its empty line, its end or the maximum length."""
        head = b""
        while len(head) < MAX_HEAD_SIZE:
            line = self.rfile.readline(MAX_HEAD_SIZE)
            head += line
            if line in {b"\r\n", b"\n", b""}:
                break
        return head

    def _write(self, response: Response, method: str) -> None:
        self.wfile.write(head_of(response) + (b"" if method == "HEAD" else response.body))


def parse_request(head: bytes, source: str) -> Request | None:
    """Parse a request without its body. Returns None if it is not a complete HTTP/1 head."""
    lines = head.decode("latin-1").replace("\r\n", "\n").split("\n")
    words = lines[0].split(" ")
    if len(words) != 3 or not words[1].startswith("/") or not words[2].startswith("HTTP/1."):
        return None
    if lines[-2:] != ["", ""]:
        return None  # incomplete
    headers: dict[str, str] = {}
    for line in lines[1:-2]:
        name, colon, value = line.partition(":")
        if not colon or not name or name != name.strip():
            return None
        headers[name.lower()] = value.strip()
    path, _, query = words[1].partition("?")
    return Request(words[0], path, source, query, headers)


def body_length(headers: Mapping[str, str]) -> int | None:
    """Return the length of the body in bytes; None if it is unclear or too large."""
    length = headers.get("content-length", "0")
    is_number = length.isascii() and length.isdigit() and len(length) < 10
    if not is_number or "transfer-encoding" in headers or int(length) > MAX_BODY_SIZE:
        return None
    return int(length)


def head_of(response: Response) -> bytes:
    """Return the response's first line and headers, including the empty line."""
    headers = (
        ("Content-Type", response.content_type),
        ("Content-Length", str(len(response.body))),
        ("Connection", "close"),
        *response.headers,
    )
    lines = (f"{name}: {value}\r\n" for name, value in headers)
    return f"HTTP/1.1 {response.status} {HTTPStatus(response.status).phrase}\r\n{''.join(lines)}\r\n".encode("latin-1")
