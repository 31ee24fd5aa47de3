"""Reports the names that Docker's DNS resolves to services of several stacks.

If two stacks share a network and both have a service `db`, that name leads to both.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import permutations

from bootstrap.inventory.compose.declarations import list_networks, name_in_swarm
from bootstrap.inventory.compose.merged import Merged, Service
from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.diagnostics import WRONG_RESULT
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.schema.value_types import ENGINE_NETWORKS


@dataclass(frozen=True)
class _Name:
    """A name of a service on one network."""

    stack: str
    service: str
    key: str  # of the network in the compose file
    network: str  # its name in the swarm
    text: str
    node: Node  # the alias, or else the service's first definition

    @property
    def owner(self) -> str:
        return f"{self.stack}_{self.service}"

    @property
    def is_alias(self) -> bool:
        return bool(self.node.text)

    @property
    def shown(self) -> str:
        return quoted(self.node.written or self.text)


def check_shared_names(stacks: Mapping[str, Merged]) -> None:
    """Report each name that services of several stacks have.

    It is an error if a service could reach another stack by a name that it has for a service of its own stack.
    Otherwise, one name on one network is a remark, because a proxy can use the full names.
    """
    by_text: dict[str, list[_Name]] = defaultdict(list)
    members: dict[tuple[str, str], set[str]] = defaultdict(set)  # the services, by (stack, network)
    for stack, merged in stacks.items():
        for service in merged.services:
            for name in _list_names(stack, service, merged):
                by_text[name.text.lower()].append(name)
                members[stack, name.network].add(service.name)
    for names in by_text.values():
        if not _refuse_misleading(names, members):
            _remark_on_shared(names)


def _refuse_misleading(names: Sequence[_Name], members: Mapping[tuple[str, str], set[str]]) -> bool:
    """Report the error in both stacks, since a release of either can cause it. Returns whether there is one."""
    reported = set[tuple[str, Node]]()
    for own, foreign in permutations(names, 2):
        # One alias in two stacks is the way to spread requests over both.
        if own.stack == foreign.stack or (own.is_alias and foreign.is_alias and own.network == foreign.network):
            continue
        clients = members[own.stack, own.network] & members.get((own.stack, foreign.network), set()) - {own.service}
        if not clients:
            continue
        owners = f"{own.owner} and {foreign.owner}"
        hint = f"rename one of them, or take {foreign.owner} off network {quoted(foreign.key)}"
        for name in (own, foreign):
            if (name.stack, name.node) not in reported:
                reported.add((name.stack, name.node))
                what = f"for {own.stack}_{min(clients)}, the name {name.shown} leads to both {owners}"
                name.node.report(WRONG_RESULT, what, hint, at_key=not name.is_alias)
    return bool(reported)


def _remark_on_shared(names: Sequence[_Name]) -> None:
    """Add a remark about each of these equal names that a service of an earlier stack has on the same network."""
    first_by_network: dict[str, _Name] = {}
    reported = set[Node]()
    for name in names:
        first = first_by_network.setdefault(name.network, name)
        if first.stack != name.stack and name.node not in reported:
            reported.add(name.node)
            what = f"on network {quoted(name.key)}, the name {name.shown} leads to both {first.owner} and {name.owner}"
            hint = "rename one of them, remove it from that network, or let all clients use the full names"
            name.node.report("W172", what, hint, at_key=not name.is_alias, is_remark=True)


def _list_names(stack: str, service: Service, merged: Merged) -> Iterator[_Name]:
    """Yield the service's names, except on Docker's built-in networks, and those that an unset variable leaves unknown."""
    for key in dict.fromkeys(list_networks(service)):
        declaration = merged.declared.get("networks", {}).get(key)
        network = name_in_swarm(stack, key, declaration)
        name_node = declaration and declaration.get("name")
        if network in ENGINE_NETWORKS or (name_node and name_node.unset):
            continue
        yield _Name(stack, service.name, key, network, service.name, service.parts[0])
        yield _Name(stack, service.name, key, network, f"{stack}_{service.name}", service.parts[0])
        for networks in service.every("networks"):
            aliases = networks.get(key, "aliases")
            for alias in aliases.items if aliases else ():
                if alias.text and not alias.unset:
                    yield _Name(stack, service.name, key, network, alias.text, alias)
