"""The inventory's block `https`, as immutable values."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from bootstrap.agent.protocol.https import ACME
from bootstrap.agent.protocol.https import STACK as STACK  # noqa: PLC0414 - part of the model
from bootstrap.agent.protocol.outline import HttpsOutline, SiteOutline

Protocol = Literal["http", "https", "grpc"]  # what a service speaks on its port; grpc is HTTP/2 without TLS


@dataclass(frozen=True)
class Backend:
    """A service by its name in the swarm, and the port on which its tasks accept requests."""

    service: str
    port: int
    protocol: Protocol = "http"

    @property
    def address(self) -> str:
        return f"{self.service}:{self.port}"


@dataclass(frozen=True)
class Site:
    """A DNS name that the entry nodes serve. `paths` take precedence over `backend` or `redirect`."""

    name: str
    tls: str = ACME
    backend: Backend | None = None
    paths: Mapping[str, Backend] = field(default_factory=dict)
    redirect: str | None = None

    @property
    def backends(self) -> tuple[Backend, ...]:
        """All services of the site, without duplicates."""
        return tuple(dict.fromkeys(backend for backend in (self.backend, *self.paths.values()) if backend))


@dataclass(frozen=True)
class Https:
    """The sites, and the pool whose nodes serve them on the ports 80 and 443. `pool` can name the managers."""

    pool: str
    load_balancer: bool = False
    sites: tuple[Site, ...] = ()

    @property
    def outline(self) -> HttpsOutline:
        sites = (SiteOutline(site.name, site.tls, tuple(to.address for to in site.backends)) for site in self.sites)
        return HttpsOutline(self.pool, tuple(sites))

    def time_to_update(self, nodes: int) -> float:
        """The seconds that an update of this many proxies needs in addition, so that a load balancer loses no request."""
        return PROXY_STOP_TIME * nodes if self.load_balancer else 0.0


ENTRY_PORTS = ((80, "tcp"), (443, "tcp"), (443, "udp"))  # UDP is for HTTP/3
INTERNET = "0.0.0.0/0"
HEALTH_PORT = 80
PROXY_STOP_TIME = 80.0  # seconds that a proxy behind a load balancer needs to stop, on any provider
