"""Find out through a proxy whether a backend answers, and whether it expects TLS although its site sends none."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from .channel import Channel, EntryNode

# The Caddyfile has the probe /probe/BACKEND, and the agent of the entry node adds /probe/KIND/BACKEND. These send the
# site's name as `Host`, and their body is the status and the content type of the backend's answer, such as `200
# text/html`.
PROBE_PATH = "/probe/"
# The kinds of probes: plain HTTP, as the site uses, and TLS with the site's name in the handshake.
_PLAIN = "plain"
_NAMED = "tls"
# Further kinds, for a backend that has no certificate for the site: kind -> the server name for the handshake.
# With an IP address, no name is sent.
_OTHER_NAMES = {"tls-unnamed": "127.0.0.1", "tls-localhost": "localhost"}
_REFUSALS = ("400", "426", "497")  # statuses with which a server that expects TLS answers plain HTTP
_TIMEOUT = 4.0  # seconds for each request
_Json = dict[str, Any]


class Probed(NamedTuple):
    """What a proxy gets from a backend."""

    answers: bool  # the backend has responded, with any status
    expects_tls: bool = False
    accepts_name: bool = False  # it expects TLS, and accepts the site's name in the handshake


def build_probes(backend: str, site: str, probe: _Json) -> Iterator[_Json]:
    """Yield Caddy's route for each kind of probe; none if the site already uses TLS.

    `probe` is the handler of /probe/BACKEND.
    """
    name = site.replace("*", "any")
    plain = probe["transport"]
    if "tls" in plain:
        return
    yield _build_probe(f"{_PLAIN}/{backend}", name, probe, plain)
    for kind, server_name in {_NAMED: name, **_OTHER_NAMES}.items():
        tls = {"insecure_skip_verify": True, "server_name": server_name, "handshake_timeout": "1s"}
        yield _build_probe(f"{kind}/{backend}", name, probe, {**plain, "tls": tls, "versions": ["1.1", "2"]})


def _build_probe(path: str, host: str, probe: _Json, transport: _Json) -> _Json:
    """Return the route /probe/PATH: a copy of the handler `probe` with this `Host` header and this transport."""
    body = "{http.reverse_proxy.status_code} {http.reverse_proxy.header.Content-Type}"
    handler = {
        **probe,
        "transport": transport,
        "load_balancing": {},
        "headers": {"request": {"delete": ["Authorization"], "set": {"Host": [host]}}},
        "handle_response": [{"routes": [{"handle": [{"handler": "static_response", "body": body}]}]}],
    }
    return {"match": [{"path": [PROBE_PATH + path]}], "handle": [handler]}


def probe_backend(channel: Channel, node: EntryNode, backend: str) -> Probed:
    """Return what the proxy on this node gets from a backend.

    A backend expects TLS if it refuses a plain request, and answers the same one differently after a handshake.
    The proxy returns 404 for /probe/KIND/BACKEND if the site has `protocol: https`, or if the node's agent is older.

    The status of a probe is the proxy's own: 200 if the backend has answered, with the backend's status at the start of
    the body, and 502 if it has not. The Caddyfile's probe has 204 in place of 200.
    """
    status, plain_answer = _ask(channel, node, f"{_PLAIN}/{backend}")
    if status == 200 and not plain_answer.startswith(_REFUSALS):
        return Probed(answers=True)
    if status != 200 and _ask(channel, node, backend)[0] == 204:
        return Probed(answers=True)
    kind = ""
    tls_answer = ""
    if status in (200, 502):
        kind, tls_answer = _ask_with_tls(channel, node, backend)
    expects_tls = tls_answer not in ("", plain_answer)
    return Probed(answers=status == 200, expects_tls=expects_tls, accepts_name=expects_tls and kind == _NAMED)


def _ask_with_tls(channel: Channel, node: EntryNode, backend: str) -> tuple[str, str]:
    """Return (kind, body) of the first TLS probe that the backend answers, else ("", ""). A timeout ends the search."""
    for kind in (_NAMED, *_OTHER_NAMES):
        status, answer = _ask(channel, node, f"{kind}/{backend}")
        if status != 502:
            return (kind, answer) if status == 200 else ("", "")
    return "", ""


def _ask(channel: Channel, node: EntryNode, path: str) -> tuple[int, str]:
    """Return the proxy's status and body. The status is 0 without an answer."""
    try:
        status, body = channel.get(node, PROBE_PATH + path, timeout=_TIMEOUT)
    except OSError:
        return 0, ""
    return status, body.decode(errors="replace")
