"""Existing backend services of load balancers, which send traffic to the machines of a pool."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from bootstrap.errors import BootstrapError
from bootstrap.providers.gcp.context import API, GcpContext, last_part


def backends_by_group(context: GcpContext) -> dict[str, list[str]]:
    """The names of the backend services, global and regional, that use each instance group."""
    found: dict[str, list[str]] = {}
    for one in context.gcp.list_all("aggregated/backendServices"):
        for backend in one.get("backends") or ():
            found.setdefault(last_part(str(backend["group"])), []).append(str(one["name"]))
    return found


def set_backends(context: GcpContext, scope: str, group: str, wanted: Sequence[str], old: Sequence[str]) -> None:
    """Add the group to backend services, and remove it from those that the inventory does not name any more.

    `scope` is the path of the group's zone or region.
    """
    for name in sorted({*wanted} ^ {*old}):
        change = partial(_set_backend, context, scope, group, name, on=name in wanted)
        context.retry(change, lambda error: error.stale)  # pools with the same service are changed at the same time


def _set_backend(context: GcpContext, scope: str, group: str, name: str, *, on: bool) -> None:
    url = f"{API}projects/{context.gcp.project}/{scope}/instanceGroups/{group}"
    path, found = _backend_service(context, name)
    others = [one for one in found.get("backends") or () if last_part(str(one["group"])) != group]
    if on and found.get("portName"):
        _name_port(context, f"{scope}/instanceGroups/{group}", str(found["portName"]), int(found.get("port") or 80))
    mode = {"balancingMode": "CONNECTION"} if _is_passthrough(found) else {}  # the only mode that these accept
    backends = [*others, {"group": url, **mode}] if on else others
    context.gcp.patch(path, {"backends": backends, "fingerprint": found.get("fingerprint")})


def _is_passthrough(service: Mapping[str, Any]) -> bool:
    """Whether its load balancer forwards packets and is no proxy. A global EXTERNAL one is a proxy."""
    scheme = service.get("loadBalancingScheme", "EXTERNAL")
    return scheme in {"INTERNAL", "EXTERNAL_PASSTHROUGH"} or (scheme == "EXTERNAL" and "region" in service)


def _name_port(context: GcpContext, path: str, name: str, port: int) -> None:
    """Set the port of the group's machines to which load balancers send traffic, unless it is set already."""
    known = context.gcp.get(path).get("namedPorts") or []
    if name not in {one["name"] for one in known}:
        context.gcp.change(path, "set_named_ports", {"namedPorts": [*known, {"name": name, "port": port}]})


def _backend_service(context: GcpContext, name: str) -> tuple[str, dict[str, Any]]:
    """(path, description) of a regional or global backend service."""
    for scope in (context.region, "global"):
        path = f"{scope}/backendServices/{name}"
        if found := context.find(path):
            return path, found
    fix = "create it first, since `bootstrap` only adds machines to load balancers"
    raise BootstrapError("there is no such backend service", where=name, fix=fix, code="no_backend")
