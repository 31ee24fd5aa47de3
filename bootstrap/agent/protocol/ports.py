"""Which published ports swarm refuses to give to two services."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from .report import Port

Claims = Mapping[str, Sequence[Sequence[Any]]]  # the ports of services, by name


def collide(port: Sequence[Any], other: Sequence[Any]) -> bool:
    """Whether swarm refuses these ports for two services. It allows them if both have `mode: host`."""
    return tuple(port[:2]) == tuple(other[:2]) and bool(port[2] or other[2])


def find_blocking(held: Iterable[Port], holder: str, wanted: Claims) -> list[Port]:
    """The ports of the service `holder` that collide with those that other services want."""
    others: dict[int, list[Sequence[Any]]] = {}
    for port in (port for name, ports in wanted.items() if name != holder for port in ports):
        others.setdefault(port[0], []).append(port)
    return [port for port in held if any(collide(port, other) for other in others.get(port[0], ()))]
