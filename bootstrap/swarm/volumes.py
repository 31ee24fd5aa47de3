"""Say which services have data on nodes, and what happens to it when the nodes are drained or deleted."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any

from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster
from bootstrap.swarm.view import View


class Fate(StrEnum):
    """What happens to the data on a node, as the end of a sentence."""

    DELETED = "this data is deleted with the machine, and tasks on other nodes start without it"
    AT_RISK = "this data is deleted if the pool's group chooses this machine"
    STAYS = "this data stays there, and tasks that move to other nodes start without it"


def fate_of_leaving(cluster: Cluster) -> Fate:
    """The fate of the data on a node that is removed. Hosts of the inventory keep their disks."""
    return Fate.STAYS if cluster.by_hosts else Fate.DELETED


def describe_volumes(view: View, nodes: Iterable[Mapping[str, Any]], fate: Fate) -> list[tuple[str, str]]:
    """(hostname, sentence) for each of these nodes on which services have data, or for which this is unknown.

    It raises no error, because a command must still work in a damaged cluster.
    """
    names = {str(node["id"]): str(node["hostname"]) for node in nodes}
    try:
        found = view.current_agent.call("volumes", *names)["volumes"] if names else {}
    except BootstrapError as error:
        unknown = f"it is unknown whether services have data on this node ({error.what}); if so, {fate}"
        return [(name, unknown) for name in sorted(names.values())]
    return sorted((names[key], f"{_list_services(services)}; {fate}") for key, services in found.items())


def _list_services(services: Mapping[str, list[str]]) -> str:
    listed = ", ".join(f"{name} ({', '.join(volumes)})" for name, volumes in services.items())
    return (
        f"service {listed} has data on this node" if len(services) == 1 else f"services {listed} have data on this node"
    )
