"""Writes the Caddyfile of the entry nodes. `files/entry.json` adds the certificates to it."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence

from bootstrap.model.https import CERTS, HEALTH_PATH, MANAGERS_SITE, Backend, Site

LINK = "/run/secrets/link.pem"
_OWN_OPTIONS = re.compile(r"(?:\s|#[^\n]*\n)*+\{[ \t]*(?:#[^\n]*)?\r?\n")
# The level keeps each check for a new configuration out of the log.
_OPTIONS = """\
auto_https disable_certs
ocsp_stapling off
skip_install_trust
log default {
level WARN
}
"""
# During an update there are two certificate services. The one that does not know a challenge closes the connection.
_HTTP = f"""\
http:// {{
handle /.well-known/acme-challenge/* {{
reverse_proxy {{
dynamic a tasks.{CERTS} 80 {{
refresh 500ms
versions ipv4
}}
lb_try_duration 3s
transport http {{
dial_timeout 1s
keepalive off
}}
}}
}}
handle {HEALTH_PATH} {{
@stopping vars {{http.shutting_down}} true
respond @stopping 503
respond 200
}}
handle {{
redir https://{{host}}{{uri}} 308
}}
}}
"""
_REPORT = f"""\
@certs path /certs/report.json /certs/copy.json
handle @certs {{
reverse_proxy tasks.{CERTS}:2020 {{
transport http {{
dial_timeout 1s
keepalive off
tls_trust_pool file {LINK}
tls_client_auth {LINK} {LINK}
}}
}}
}}
"""


def write_caddyfile(sites: Sequence[Site], own: str, *, stop_delay: int = 0) -> str:
    """The Caddyfile with the sites. `own` is the user's: it comes first, because it defines snippets."""
    ours = _OPTIONS + (f"shutdown_delay {stop_delay}s\n" if stop_delay else "")
    options = _OWN_OPTIONS.match(own)
    head = f"{{\n{ours}{own[options.end() :]}" if options else f"{{\n{ours}}}\n{own}"
    snippets = find_snippets(own)
    blocks = ["\n".join(_site(site, imports=site.name in snippets)) for site in sites]
    backends = dict.fromkeys(backend for site in sites for backend in site.backends)
    return "\n".join([head, _HTTP, *blocks, *_managers_site(backends), ""])


def find_snippets(own: str) -> set[str]:
    return set(re.findall(r"^[ \t]*\(([^\s()]+)\)[ \t]+\{", own, re.MULTILINE))


def _site(site: Site, *, imports: bool) -> Iterator[str]:
    yield f"{site.name} {{"
    if imports:
        yield f"import {site.name}"
    yield "encode zstd gzip"
    for number, path in enumerate(sorted(site.paths, key=len, reverse=True)):
        yield f"@bootstrap{number} path {path} {path}/*"
        yield f"handle @bootstrap{number} {{\n{_proxy(site.paths[path])}\n}}"
    if site.backend:
        yield f"handle {{\n{_proxy(site.backend)}\n}}"
    elif site.redirect:
        yield f"handle {{\nredir https://{site.redirect}{{uri}} 308\n}}"
    elif not imports:
        yield "handle {\nrespond 404\n}"
    yield "}"


def _proxy(backend: Backend) -> str:
    """A request waits for a task that accepts it. Without the delay, each new configuration would close WebSockets."""
    return f"""\
reverse_proxy {{
{_upstreams(backend)}
lb_try_duration 5s
stream_close_delay 168h
transport http {{
dial_timeout 1s
}}
}}"""


def _upstreams(backend: Backend) -> str:
    return f"dynamic a tasks.{backend.service} {backend.port} {{\nrefresh 1s\nversions ipv4\n}}"


def _managers_site(backends: Iterable[Backend]) -> Iterator[str]:
    """What the managers ask an entry node. `files/entry.json` replaces the words in capitals."""
    yield f"{MANAGERS_SITE} {{"
    yield '@others not header Authorization "Bearer BOOTSTRAP_TOKEN"\nroute {\nabort @others'
    yield "respond /version BOOTSTRAP_VERSION"
    yield _REPORT
    for backend in backends:
        yield f"handle /probe/{backend.service}:{backend.port} {{\nreverse_proxy {{\n{_upstreams(backend)}"
        yield "method OPTIONS\nrewrite /\nheader_up -Authorization\nheader_up Host {upstream_hostport}\nlb_retries 2"
        yield "transport http {\ndial_timeout 1s\nresponse_header_timeout 2s\nkeepalive off\n}"
        yield "handle_response {\nrespond 204\n}\n}\n}"
    yield "respond 404\n}\n}"
