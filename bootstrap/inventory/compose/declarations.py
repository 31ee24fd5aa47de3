"""Reads the top-level `networks` and `volumes` of a stack. Docker applies their settings only when it creates them."""

from __future__ import annotations

from collections.abc import Iterable

from bootstrap.inventory.compose.merged import Merged, Service
from bootstrap.inventory.compose.nodes import Node
from bootstrap.model.cluster import Declaration


def read_networks(stack: str, merged: Merged) -> dict[str, Declaration]:
    """Return the settings of the networks that the stack creates, by their names in the swarm."""
    return _read(stack, merged, "networks", _list_used_networks(merged))


def read_external_networks(stack: str, merged: Merged) -> dict[str, Declaration]:
    """Return what the files say about the external networks, by their names in the swarm. Docker ignores it."""
    declared = merged.declared.get("networks", {})
    found = {}
    for key in sorted(declared.keys() & set(_list_used_networks(merged))):
        if declared[key].text_at("external") == "true":
            found[name_in_swarm(stack, key, declared[key])] = _describe(declared[key])
    return found


def name_networks(stack: str, merged: Merged) -> frozenset[str]:
    """Return the names that the networks of its services have in the swarm."""
    declared = merged.declared.get("networks", {})
    return frozenset(name_in_swarm(stack, key, declared.get(key)) for key in _list_used_networks(merged))


def has_encrypted_network(merged: Merged) -> bool:
    """Return whether Docker creates an encrypted overlay network.

    The option's value does not matter, even if it is `false`.
    """
    declared = merged.declared.get("networks", {})
    networks = (_describe(declared[key]) for key in _list_used_networks(merged) if key in declared)
    return any(network.driver in {"", "overlay"} and "encrypted" in network.options for network in networks)


def _list_used_networks(merged: Merged) -> list[str]:
    keys = []
    for service in merged.services:
        keys += list_networks(service)
    return keys


def read_volumes(stack: str, merged: Merged) -> dict[str, Declaration]:
    """Return the settings of the volumes that the stack creates, by their names in the swarm."""
    used = []
    for service in merged.services:
        used += [mount.source for mount in service.mounts if mount.type == "volume" and mount.source]
    return _read(stack, merged, "volumes", used)


def name_mounts(stack: str, merged: Merged) -> dict[str, dict[str, str]]:
    """Return {service: {the name of a volume in the swarm: its path in the containers}}."""
    declared = merged.declared.get("volumes", {})
    by_service = {}
    for service in merged.services:
        paths = {}
        for mount in service.mounts:
            if mount.type == "volume" and mount.source in declared:
                paths[name_in_swarm(stack, mount.source, declared[mount.source])] = mount.target
        by_service[service.name] = paths
    return by_service


def name_in_swarm(stack: str, key: str, declaration: Node | None) -> str:
    """Return a network's or volume's name in the swarm. `declaration` can be None for the network `default`."""
    if declaration is None:
        return f"{stack}_{key}"
    if written := declaration.text_at("name") or declaration.text_at("external", "name"):
        return written
    if key and declaration.text_at("external") == "true":
        return key
    return f"{stack}_{key}"


def list_networks(service: Service) -> list[str]:
    """Return the keys of the service's networks. A key that several of its files have is repeated."""
    keys: list[str] = []
    for node in service.every("networks"):
        keys += node.entries
        keys += [item.text for item in node.items]
    return keys or ["default"]


def _read(stack: str, merged: Merged, kind: str, used: Iterable[str]) -> dict[str, Declaration]:
    """Return the settings of the `used` keys of one section, by their names in the swarm.

    External ones are left out, and so are those with a variable that is not set, because their settings are unknown.
    """
    if kind not in merged.declared:
        return {}
    found = {}
    for key in sorted(set(used)):
        node = merged.declared[kind].get(key)
        if node is None:
            found[f"{stack}_{key}"] = Declaration()
        elif node.text_at("external") != "true" and not any(below.missing for below in node.walk()):
            found[node.text_at("name") or f"{stack}_{key}"] = _describe(node)
    return found


def _describe(node: Node) -> Declaration:
    ranges = node.get("ipam", "config")
    subnets = [entry.text_at("subnet") for entry in ranges.items] if ranges else []
    return Declaration(
        driver=node.text_at("driver"),
        options=_read_map(node.get("driver_opts")),
        labels=_read_map(node.get("labels")),
        attachable=node.text_at("attachable") == "true",
        internal=node.text_at("internal") == "true",
        subnets=tuple(subnet for subnet in subnets if subnet),
    )


def _read_map(node: Node | None) -> dict[str, str]:
    """Return the entries of a map, or of a list of `NAME=value`."""
    if node is None:
        return {}
    pairs = (item.text.partition("=") for item in node.items)
    return {key: _format(entry) for key, entry in node.entries.items()} | {key: value for key, _, value in pairs}


def _format(node: Node) -> str:
    """Return the text that Docker makes of a value."""
    if node.number is not None:
        return str(node.number).removesuffix(".0")
    # `sent` is the text that Docker gets in place of the written one. For a boolean, it is in lower case.
    return node.text.lower() if node.sent == node.text.lower() else node.text
