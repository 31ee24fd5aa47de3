"""Which services have data, and the pins that keep them at its home."""

from __future__ import annotations

from collections.abc import Sequence

from bootstrap.agent.protocol.homes import ON_NODE, User, classify_folder, classify_volume, drop_pins, format_pin
from bootstrap.inventory.compose.declarations import name_in_swarm
from bootstrap.inventory.compose.merged import Merged, Service
from bootstrap.inventory.compose.mounts import Mount
from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.compose.schema import PER_NODE

_CONSTRAINTS = ("deploy", "placement", "constraints")


def find_volume(mount: Mount, stack: Merged) -> Node | None:
    """The declaration of a named volume."""
    return stack.declared.get("volumes", {}).get(mount.source) if mount.type == "volume" else None


def classify(mount: Mount, stack: Merged) -> str:
    """The kind of a mount as in protocol/homes.py; "" if it has no data."""
    if mount.type == "bind":
        return classify_folder(mount.source, read_only=mount.read_only)
    volume = find_volume(mount, stack)
    if volume is None or volume.invalid:
        return ""
    options = {key: node.text for key, node in volume.entries_at("driver_opts").items()}
    return classify_volume(volume.text_at("driver"), options)


def list_local(service: Service, stack: Merged) -> list[Mount]:
    """The volumes that would stay behind if a task moved. The tasks of global services never move."""
    mounts = () if _is_global(service) else service.mounts
    local = (mount for mount in mounts if classify(mount, stack) in ON_NODE)
    return [mount for mount in local if not _is_per_node(stack.declared["volumes"][mount.source])]


def _is_global(service: Service) -> bool:
    return service.text("deploy.mode").startswith("global")


def _is_per_node(volume: Node) -> bool:
    return volume.text_at(PER_NODE) == "true"


def list_per_node(name: str, stack: Merged) -> frozenset[str]:
    volumes = stack.declared.get("volumes", {})
    return frozenset(name_in_swarm(name, key, volume) for key, volume in volumes.items() if _is_per_node(volume))


def read_users(name: str, stack: Merged) -> tuple[User, ...]:
    users = (_describe_user(name, service, stack) for service in stack.services)
    return tuple(user for user in users if user["mounts"])


def _describe_user(name: str, service: Service, stack: Merged) -> User:
    def name_source(mount: Mount) -> str:
        return mount.source if mount.type == "bind" else name_in_swarm(name, mount.source, find_volume(mount, stack))

    mounts = [mount for mount in service.mounts if classify(mount, stack)]
    return {
        "name": f"{name}_{service.name}",
        "stack": name,
        "mounts": {name_source(mount): classify(mount, stack) for mount in mounts},
        "paths": {name_source(mount): mount.target.rstrip("/") for mount in mounts},
        "written": sorted({name_source(mount) for mount in mounts if not mount.read_only}),
        "pinned": sorted(set(map(name_source, list_local(service, stack)))),
        "constraints": drop_pins(node.text for node in service.items(".".join(_CONSTRAINTS))),
        "is_global": _is_global(service),
        "is_stopped": False,
    }


def add_pins(name: str, roots: Sequence[Node], stack: Merged) -> list[Node]:
    """The documents with each service's pins in its last part. A further part would make Docker merge its ports."""
    left = {service.name: _describe_user(name, service, stack)["pinned"] for service in stack.services}
    pinned = []
    for root in reversed(roots):
        services = {key: _with_pins(node, left.pop(key, [])) for key, node in root.entries_at("services").items()}
        pinned.append(root.with_entry(("services",), root.changed(services)) if services else root)
    return pinned[::-1]


def _with_pins(part: Node, volumes: Sequence[str]) -> Node:
    if not volumes:
        return part
    own = part.get(*_CONSTRAINTS)
    pins = (part.changed(format_pin(volume)) for volume in volumes)
    return part.with_entry(_CONSTRAINTS, part.changed([*(own.items if own else ()), *pins]))
