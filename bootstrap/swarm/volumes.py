"""Say which services have data on nodes, and what happens to it when the nodes are drained or deleted."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum

from bootstrap.agent.protocol import verbs
from bootstrap.agent.protocol.names import LABEL_DISK
from bootstrap.agent.protocol.report import NodeFacts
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


def describe_volumes(view: View, nodes: Iterable[NodeFacts], fate: Fate) -> list[tuple[str, str]]:
    """(hostname, sentence) for each of these nodes on which services have data, or for which this is unknown.

    It raises no error, because a command must still work in a damaged cluster.
    """
    nodes = list(nodes)
    names = {str(node["id"]): str(node["hostname"]) for node in nodes}
    disks = {str(node["id"]): node["labels"].get(LABEL_DISK) for node in nodes if fate is not Fate.STAYS}
    try:
        volumes = view.current_agent.call(verbs.VOLUMES, *names)["volumes"] if names else {}
    except BootstrapError as error:
        unknown = f"it is unknown whether services have data on this node ({error.what}); if so, {fate}"
        return [(name, unknown) for name in sorted(names.values())]
    return sorted((names[key], line) for key in volumes for line in _describe(volumes[key], fate, disks.get(key)))


def _describe(services: Mapping[str, list[str]], fate: Fate, disk: str | None) -> Iterator[str]:
    """A data disk has the named volumes, but not the paths that services bind."""

    def select(*, on_disk: bool) -> dict[str, list[str]]:
        chosen = {
            name: [mount for mount in mounts if on_disk == bool(disk and mount[0] != "/")]
            for name, mounts in services.items()
        }
        return {name: mounts for name, mounts in chosen.items() if mounts}

    if kept := select(on_disk=True):
        yield f"{_list_services(kept)}; this data stays on disk {disk}, and its services wait for the disk's next machine"
    if others := select(on_disk=False):
        yield f"{_list_services(others)}; {fate}"


def _list_services(services: Mapping[str, list[str]]) -> str:
    listed = ", ".join(f"{name} ({', '.join(volumes)})" for name, volumes in services.items())
    return (
        f"service {listed} has data on this node" if len(services) == 1 else f"services {listed} have data on this node"
    )
