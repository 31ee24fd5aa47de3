"""The inventory's block `https`, as immutable values."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

STACK = "https"
PROXY = "https_entry-proxy"  # a service of this stack
CERTS = "https_certs"  # its other service
MANAGERS_SITE = "managers.bootstrap.invalid"  # see `bootstrap.agent.https.channel`
ACME = "acme"  # this and the next two are the sources of a certificate
INTERNAL = "internal"
OWN = "own"


@dataclass(frozen=True)
class Backend:
    """A service by its name in the swarm, and the port on which its tasks accept HTTP."""

    service: str
    port: int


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

    def time_to_update(self, nodes: int) -> float:
        """The seconds that an update of this many proxies needs in addition, so that a load balancer loses no request."""
        return PROXY_STOP_TIME * nodes if self.load_balancer else 0.0


ENTRY_PORTS = ((80, "tcp"), (443, "tcp"), (443, "udp"))  # UDP is for HTTP/3
INTERNET = "0.0.0.0/0"
HEALTH_PORT = 80
HEALTH_PATH = "/.bootstrap/ready"  # where an entry node answers the checks of a load balancer
PROXY_STOP_TIME = 80.0  # seconds that a proxy behind a load balancer needs to stop, on any provider
