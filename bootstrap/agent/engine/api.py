"""A client for Docker's Engine API on the unix socket, with a deadline for every call and typed errors."""

from __future__ import annotations

import base64
import json
import re
import socket
import time
from collections.abc import Sequence
from functools import partial
from typing import Any, Callable

from bootstrap.agent.base.errors import AgentError

from . import unix_http

SOCKET = "/var/run/docker.sock"
NEWEST_API = "1.52"  # newest version of the API that this client was tested with
CALL_TIMEOUT = 25.0  # seconds; swarm's slowest answer takes 20
CONTAINER_TIMEOUT = 5.0  # additional seconds per container: before `leave` answers, the engine removes them one by one
_EVENTS_GRACE = 0.5  # seconds in which the engine ends a request for events after its last time

# Pairs of a text in the engine's error message and the `kind` of the EngineError. The first match counts.
KINDS = (
    ("A valid join token is necessary", "stale_token"),
    ("remote CA does not match fingerprint", "wrong_ca"),
    ("invalid join token", "bad_token"),
    ("reachable external CA corresponding to the current CA certificate", "no_ca_key"),
    ("Timeout was reached before node", "pending"),
    ("already part of a swarm", "in_swarm"),
    ("could not connect to prospective new cluster member", "dial_back"),
    ("result in a loss of quorum", "quorum_guard"),
    ("must be demoted to worker before removal", "demote_first"),
    ("is not down and can't be removed", "not_down"),
    ("update out of sequence", "out_of_sequence"),
    ("no space left on device", "disk"),
    ("Swarm is encrypted and needs to be unlocked", "locked"),
    ("not valid after", "expired"),  # the node's own certificate, when the engine starts
    ("certificates have expired", "expired"),
    ("certificate has expired or is not yet valid", "clock"),
    ("does not have a leader", "no_quorum"),
    ("DeadlineExceeded", "no_quorum"),
    ("context deadline exceeded", "no_quorum"),
    ("not part of a swarm", "not_in_swarm"),
    ("not a swarm manager", "not_manager"),
    ("connection refused", "unreachable"),
    ("no route to host", "unreachable"),
    ("Unavailable", "unreachable"),
)
CANNOT_LEAVE = "engine_cannot_leave"  # the code of an engine that may need a restart to leave its swarm
_FIXES = {  # by code or kind
    CANNOT_LEAVE: "if this happens again, run `systemctl restart docker` on that machine",
    "dial_back": "let the managers reach TCP 2377 of this machine, and check its advertised address",
    "wrong_ca": "check that the store belongs to this cluster: its `ca_digest` is not that of the managers' CA",
    "bad_token": "the join token in the store is damaged: run `bootstrap rotate-tokens FILE`",
    "disk": "free disk space",
    "clock": "correct the clock of this machine, and of the managers: start chrony or systemd-timesyncd",
    "no_quorum": (  # the store of a leader with Docker 26 can deadlock: it answers reads, and every write times out
        "start the managers that are down: more than half of them must run; if this persists although `docker node ls` "
        "shows all of them as reachable, run `systemctl restart docker` on the leader"
    ),
}

# Timeouts of a connection or an answer. Before Python 3.10, socket.timeout is not a TimeoutError.
_TIMEOUT_ERRORS = (TimeoutError, socket.timeout)


class EngineError(AgentError):
    """The engine refused, failed or did not answer. `kind` names the reason; `status` is the HTTP status or 0.

    A timeout has the kind "down" too, because the agent reacts in the same way. Only `code` differs, for people.
    """

    def __init__(self, message: str, *, status: int = 0, kind: str = "", where: str = "docker", code: str = "") -> None:
        self.kind = kind or classify(message, status)
        self.status = status
        super().__init__(
            message, where=where, fix=_FIXES.get(code or self.kind, ""), code=code or f"engine_{self.kind}"
        )

    @property
    def timed_out(self) -> bool:
        """Whether our deadline or the engine's own has passed. Neither proves that the quorum is lost."""
        return self.code == "engine_slow" or is_timeout(self.what)


def is_timeout(message: str) -> bool:
    """Return whether a message of the engine has gRPC's code for a timeout. The API has no field for that code."""
    return "code = DeadlineExceeded" in message


def classify(message: str, status: int = 0) -> str:
    """Return the kind of an error: a name from KINDS, else "not_found" or "unknown"."""
    for text, kind in KINDS:
        if text in message:
            return kind
    return "not_found" if status == 404 else "unknown"


class Engine:
    """A connection to the engine. Every method raises EngineError; requests and answers are the API's own JSON."""

    def __init__(self, path: str = SOCKET, deadline: float = CALL_TIMEOUT) -> None:
        self._path = path
        self.deadline = deadline
        self._version = ""

    def request(self, method: str, path: str, body: Any = None, *, login: str = "", **query: Any) -> Any:
        """Send a request. Returns the answer's JSON, or None if it is empty. `query` values of None are left out.

        `login` is a registry login for the header X-Registry-Auth, or "".
        """
        raw, _ = self._send(method, self._versioned(path) + _encode_query(query), body, login)
        try:
            return json.loads(raw) if raw.strip() else None
        except ValueError:
            raise EngineError("the engine's answer is not valid JSON", kind="down") from None

    def read(self, path: str, **query: Any) -> bytes:
        """GET an answer that is not one JSON document."""
        body, _ = self._send("GET", self._versioned(path) + _encode_query(query), None)
        return body

    def follow(self, path: str, quiet: float, **query: Any) -> bytes:
        """GET a log that stays open, until nothing has arrived for `quiet` seconds."""
        url = self._versioned(path) + _encode_query({**query, "follow": 1})
        return self._stream(partial(unix_http.read_until_quiet, quiet=quiet), url, self.deadline)

    def _stream(self, read: Callable[[str, str, float], unix_http.Answer], url: str, deadline: float) -> bytes:
        """Return the body that `read(socket path, url, deadline)` has collected from an answer that stays open."""
        try:
            answer = read(self._path, url, deadline)
        except OSError as error:
            raise _unanswered(error, deadline) from None
        if answer.status >= 400:
            raise EngineError(_message(answer.body), status=answer.status)
        return answer.body

    def _versioned(self, path: str) -> str:
        """Return the path with the API's version in front. The first call asks the engine for it."""
        if not self._version:
            _, headers = self._send("GET", "/_ping", None)
            self._version = _negotiated(headers.get("api-version", ""))
        return f"/v{self._version}{path}"

    def _send(
        self, method: str, url: str, body: Any, login: str = "", check: unix_http.Check | None = None
    ) -> tuple[bytes, dict[str, str]]:
        """Send a request, and return the body and the headers of its answer."""
        content = None if body is None else json.dumps(body)
        try:
            answer = unix_http.send(self._path, method, url, content, self.deadline, login=login, check=check)
        except OSError as error:
            self._version = ""  # the engine may be upgraded before the next request
            raise _unanswered(error, self.deadline) from None
        if answer.status >= 400:
            raise self._explain_refusal(answer, body)
        return answer.body, answer.headers

    def _explain_refusal(self, answer: unix_http.Answer, body: Any) -> EngineError:
        """Return the error for a refused request.

        Secrets are hidden in its message, because the engine can repeat the values in the spec of a service.
        """
        message = _message(answer.body)
        kind = classify(message, answer.status)
        if isinstance(body, dict) and body.get("TaskTemplate"):
            from .spec_secrets import VALUES, Values, collect_secrets, parse_values

            # The configs with the label VALUES list further values to hide. They are not read after a known kind of
            # error: these are about the swarm, which may not answer a second request either.
            configs = self.labelled("configs", VALUES) if kind == "unknown" else []
            message = collect_secrets(body["TaskTemplate"], Values(parse_values(configs))).hide(message)
        return EngineError(message, status=answer.status, kind=kind)

    def swarm_state(self) -> str:
        """Return the header `Swarm` of GET /_ping, such as "active/worker"; "" before Docker 23."""
        _, headers = self._send("GET", "/_ping", None)
        return headers.get("swarm", "")

    def events(self, kinds: Sequence[str], since: float, until: float, *, first: bool) -> list[dict[str, Any]]:
        """GET /events about these kinds of objects, between two times in seconds since 1970.

        The call blocks until the time `until`. With `first`, it returns as soon as there is an event.
        """
        query = f"since={since:.6f}&until={until:.6f}&filters={_quoted(json.dumps({'type': list(kinds)}))}"
        url = self._versioned(f"/events?{query}")
        deadline = max(0.0, until - time.time()) + _EVENTS_GRACE
        body = self._stream(partial(unix_http.read_lines, first=first), url, deadline)
        return [_dict(json.loads(line)) for line in body.splitlines()]

    def info(self) -> dict[str, Any]:
        return _dict(self.request("GET", "/info"))

    def swarm(self) -> dict[str, Any]:
        """GET /swarm, with the join tokens. Works only on managers, and only with a quorum."""
        return _dict(self.request("GET", "/swarm"))

    def leave(self) -> None:
        """Leave the swarm, if this node is in one.

        The engine kills and removes the containers of its tasks, so the deadline depends on their number.
        """
        usual = self.deadline
        containers = self.labelled("containers/json", "com.docker.swarm.node.id")
        self.deadline = usual + CONTAINER_TIMEOUT * len(containers)
        try:
            self.request("POST", "/swarm/leave", force="1")
        except EngineError as error:
            if error.kind == "no_quorum":  # a forced leave needs none: the engine gave up waiting for its own node
                raise EngineError("the engine timed out leaving its swarm", kind="down", code=CANNOT_LEAVE) from None
            if error.kind != "not_in_swarm":
                raise
        finally:
            self.deadline = usual

    def pull(self, image: str, login: str, timeout: float, check: unix_http.Check | None = None) -> None:
        """Pull an image, and wait at most `timeout` seconds. Only a failure before the first download raises.

        An exception of `check` closes the connection, which cancels the pull.
        """
        url = self._versioned("/images/create") + _encode_query({"fromImage": image})
        usual = self.deadline
        self.deadline = timeout
        try:
            self._send("POST", url, None, login, check)
        finally:
            self.deadline = usual

    def nodes(self) -> list[dict[str, Any]]:
        return list(self.request("GET", "/nodes") or [])

    def managers(self) -> list[dict[str, Any]]:
        """Return the nodes that swarm treats as managers: from before they join raft until they have left it."""
        return list(self.request("GET", "/nodes", filters=json.dumps({"role": ["manager"]})) or [])

    def labelled(self, kind: str, label: str, **query: Any) -> list[dict[str, Any]]:
        """Return the objects with a label (`key` or `key=value`).

        `kind` is their path, such as services or containers/json.
        """
        return list(self.request("GET", f"/{kind}", filters=json.dumps({"label": [label]}), **query) or [])

    def tasks(self, node_id: str) -> list[dict[str, Any]]:
        """Return all tasks of a node, including finished ones."""
        return list(self.request("GET", "/tasks", filters=json.dumps({"node": [node_id]})) or [])

    def delete(self, kind: str, name: str, **query: Any) -> None:
        """Delete an object, if it exists."""
        try:
            self.request("DELETE", f"/{kind}/{_quoted(name)}", **query)
        except EngineError as error:
            if error.status != 404:
                raise


def _encode_query(query: dict[str, Any]) -> str:
    text = "&".join(f"{key}={_quoted(value)}" for key, value in query.items() if value is not None)
    return f"?{text}" if text else ""


def _quoted(value: object) -> str:
    """Return the value percent-encoded for a URL. urllib.parse would take 5 ms of each start of the agent."""
    return re.sub(rb"[^\w.~-]", lambda match: b"%%%02X" % match[0][0], str(value).encode()).decode()


def encode(data: str) -> str:
    """Encode text for the data of a config."""
    return base64.b64encode(data.encode()).decode()


def _unanswered(error: Exception, deadline: float) -> EngineError:
    if isinstance(error, _TIMEOUT_ERRORS):
        return EngineError(f"no answer from the engine within {deadline:g} s", kind="down", code="engine_slow")
    reason = getattr(error, "strerror", None) or type(error).__name__
    return EngineError(f"no answer from the engine: {reason}", kind="down")


def _negotiated(theirs: str) -> str:
    """Return the newest version that both support. A newer engine also answers in the format of older versions."""
    return min(theirs or "1.41", NEWEST_API, key=lambda version: [int(part) for part in version.split(".")])


def _message(raw: bytes) -> str:
    """Return the message in the body of an error."""
    text = raw.decode("utf-8", "replace").strip()
    try:
        message: str | None = json.loads(text).get("message")
    except (ValueError, AttributeError):
        message = None
    return message or text or "no message"


def _dict(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}
