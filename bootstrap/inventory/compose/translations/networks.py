"""Rewrites the ports and names of a Compose project's services, so that they work in a swarm as they do in Compose."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from bootstrap.inventory.compose.declarations import list_networks, name_in_swarm
from bootstrap.inventory.compose.merged import Merged, Service
from bootstrap.inventory.compose.migrations import read_dependencies
from bootstrap.inventory.compose.nodes import Node, StackState
from bootstrap.inventory.compose.ports import read_ports
from bootstrap.inventory.compose.translations.project import Project, is_single, with_value, without_keys
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.schema.value_types import ENGINE_NETWORKS
from bootstrap.model.cluster import Cluster, Stack
from bootstrap.model.translated import ClosedPort

_AS_WORD = r"(?<![\w.-]){0}(?![\w.-])"
_AS_HOST = r"(//|@|-h ?|--host[ =]){0}(?![\w.-])|(?<![\w.-]){0}[: ]\d"  # how commands name a server


def close_loopback_ports(service: Service, project: Project) -> Service:
    """Remove the ports on loopback, because swarm would open them on all addresses.

    They are added to `project.closed_ports`, and the stack's first one is saved for the warning of `check_reachable`.
    The other ports of all files are merged here, since Docker's own merge keeps only one for each port number.
    """
    items = {read_ports(item): item for item in service.items("ports")}  # an item with a range has several ports
    kept = []
    for ports, item in items.items():
        closed = [port for port in ports if port.is_loopback]
        if not closed:
            kept.append(item)
        for port in closed:
            project.closed_ports.append(ClosedPort(service.name, port.published, port.protocol, port.target))
            stack_state = port.node.file.stack_state
            if stack_state.closed_port is None:
                stack_state.closed_port = port.node
    return with_value(service, "ports", kept) if kept else without_keys(service, "ports")


def check_reachable(stack: Stack, stack_state: StackState, cluster: Cluster) -> None:
    """Warn if all ports of a project are on loopback, and neither an HTTPS site nor a shared network leads to it."""
    if stack_state.closed_port is None or stack.ports:
        return
    sites = cluster.https.sites if cluster.https else ()
    served: set[str] = set()
    for site in sites:
        served.update(backend.service for backend in site.backends)
    if any(f"{stack.name}_{service}" in served for service in stack.images):
        return
    # `joined` has all networks of a stack's services, and `networks` only those that the stack creates.
    has_external_network = bool(stack.joined - stack.networks.keys())
    if has_external_network or any(other.joined & stack.joined for other in cluster.stacks if other.name != stack.name):
        return
    what = f"all ports of stack {stack.name} are on loopback, so none is published, and nothing outside can reach it"
    hint = (
        "serve it with `https.sites` in the inventory, remove the address from a port that may be public, "
        "or move the ports to compose.override.yml, which only `docker compose` reads"
    )
    stack_state.closed_port.report("W184", what, hint)


def read_links(merged: Merged) -> dict[str, dict[str, list[Service]]]:
    """Return {service: {one of its other names: the services that use this name}}, from `links` and `container_name`.

    A name that would lead to two services is reported, because an alias applies to the whole network.
    """
    services = {service.name for service in merged.services}
    owners = {name: name for name in services}
    links: dict[str, dict[str, list[Service]]] = {}
    for user, target, alias, node in _list_links(merged):
        if target not in services:
            node.refuse("E068", f"the stack has no service {quoted(target)}", "correct the name, or remove the link")
        elif owners.setdefault(alias, target) != target:
            what = f"this name would lead to both {quoted(target)} and {quoted(owners[alias])}"
            node.refuse("E069", what, "choose another name, or use the name of the service")
        elif alias != target:
            links.setdefault(target, {}).setdefault(alias, []).append(user)
    return links


def _list_links(merged: Merged) -> Iterator[tuple[Service, str, str, Node]]:
    """Yield the service that uses a name, the service that it leads to, the name, and its node."""
    for service in merged.services:
        if (node := service.get("container_name")) and node.text:
            yield service, service.name, node.text, node
        for item in service.items("links"):
            if item.text:
                target, _, alias = item.text.partition(":")
                yield service, target, alias or target, item


def await_links(service: Service, project: Project) -> Service:
    """Add the targets of `links` to `depends_on`. In Compose, a link is also a dependency."""
    linked = {}
    for item in service.items("links"):
        name = item.text.partition(":")[0]
        if name != service.name and any(other.name == name for other in project.merged.services):
            linked[name] = item
    if not linked:
        return service
    return with_value(service, "depends_on", linked | read_dependencies(service))


def add_aliases(service: Service, project: Project) -> Service:
    """Replace `container_name` and `links` with aliases, in each network in which a service uses that name."""
    service = without_keys(service, "container_name", "links")
    names = project.links.get(service.name)
    if not names:
        return service
    networks = _merge_networks(service)
    for key, settings in networks.items():
        if name_in_swarm(project.name, key, project.merged.declared.get("networks", {}).get(key)) in ENGINE_NETWORKS:
            continue
        aliases: dict[str, str | Node] = {}
        for name, users in names.items():
            if any(key in list_networks(user) for user in users):
                aliases[name] = name
        aliases.update(settings["aliases"])
        settings["aliases"] = list(aliases.values())
    return with_value(service, "networks", {key: _without_empty(settings) for key, settings in networks.items()})


def _merge_networks(service: Service) -> dict[str, dict[str, Any]]:
    """Return the service's settings for each of its networks from all files, as {network's key: {setting: node}}.

    The setting `aliases` is always present, and is a map from each alias to its node.
    """
    networks: dict[str, dict[str, Any]] = {key: {"aliases": {}} for key in list_networks(service)}
    for part in service.every("networks"):
        for key, node in part.entries.items():
            networks[key].update(node.without("aliases").entries)
            if listed := node.get("aliases"):
                networks[key]["aliases"].update({item.text: item for item in listed.items})
    return networks


def _without_empty(settings: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in settings.items() if value}


def add_own_name(service: Service, project: Project) -> Service:
    """Let a health check reach its own service by name, through the hostname or an entry in /etc/hosts.

    Swarm's DNS has the names of a service only once a task is healthy, so such a check could never pass.
    """
    test = service.get("healthcheck.test")
    if test is None:
        return service
    words = test.items[1:] or [test]  # a list begins with CMD or CMD-SHELL
    command = " ".join(word.text for word in words)
    names = [service.name, *project.links.get(service.name, ())]
    for settings in _merge_networks(service).values():
        names += settings["aliases"]
    # The first name in the command becomes the hostname, if possible. The others need an entry in /etc/hosts,
    # but only if the command uses them as the name of a server.
    mentioned = [name for name in names if _is_named(_AS_WORD, name, command)]
    if mentioned and is_single(service) and not service.text("hostname"):
        service = with_value(service, "hostname", mentioned[0])
    others = [name for name in mentioned if name != service.text("hostname") and _is_named(_AS_HOST, name, command)]
    if not others:
        return service
    lines = [f"{name}:127.0.0.1" for name in dict.fromkeys(others)]
    return with_value(service, "extra_hosts", [*service.items("extra_hosts"), *lines])


def _is_named(pattern: str, name: str, command: str) -> bool:
    return bool(name and re.search(pattern.format(re.escape(name)), command))
