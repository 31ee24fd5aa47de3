"""Checks and reads the `ports` of a service, in the short and the long syntax."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from ipaddress import ip_address

from bootstrap.inventory.compose import scalars
from bootstrap.inventory.compose.nodes import VALUE_SIZE, Node
from bootstrap.inventory.compose.rules import Rule, block, dropped, either, expected, set_of
from bootstrap.inventory.diagnostics import WRONG_RESULT, InvalidValue
from bootstrap.inventory.redaction import quoted

PROTOCOLS = ("tcp", "udp", "sctp")
_RANGE = r"[0-9]{1,9}(?:-[0-9]{1,9})?"
_SHORT = re.compile(
    rf"(?:(?:(?P<address>.*):)?(?P<published>{_RANGE})?:)?(?P<target>{_RANGE})(?:/(?P<protocol>tcp|udp|sctp)?)?",
    re.IGNORECASE,
)
_MAX_PORT = 65535
_NUMBER = scalars.integer(0, _MAX_PORT)


@dataclass(frozen=True, slots=True)
class Port:
    """A port of a service. `published` is 0 if swarm chooses it. Without `ingress`, it is only on the task's node."""

    published: int
    target: int
    protocol: str
    ingress: bool
    node: Node = field(compare=False)
    is_loopback: bool = False  # only with `compose: true`, since the address is removed otherwise


def read_ports(node: Node) -> tuple[Port, ...]:
    """Return the ports for an item of `ports` that `PORTS` has checked: several for a range, and none if it is invalid."""
    if match := _SHORT.fullmatch(node.text):
        return _read_short(node, match)
    if not node.entries or any(child.invalid for child in node.entries.values()):
        return ()
    protocol = node.text_at("protocol").lower()
    port = Port(
        published=int(node.text_at("published") or 0),
        target=int(node.text_at("target") or 0),
        protocol=protocol if protocol in PROTOCOLS else "tcp",
        ingress=node.text_at("mode").lower() != "host",
        node=node,
        is_loopback="host_ip" in node.entries,
    )
    return (port,)


def _read_short(node: Node, match: re.Match[str]) -> tuple[Port, ...]:
    published = _numbers(match["published"] or "0")
    targets = _numbers(match["target"])
    protocol = (match["protocol"] or "tcp").lower()
    ports = []
    for index in range(max(len(published), len(targets))):
        # A single number is paired with each number of a range.
        number = published[index % len(published)]
        target = targets[index % len(targets)]
        ports.append(Port(number, target, protocol, ingress=True, node=node, is_loopback=bool(match["address"])))
    return tuple(ports)


def _numbers(text: str) -> range:
    """Return the numbers for `80` or `80-89`."""
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def _short(node: Node) -> Node:
    """Check `[ADDRESS:][PUBLISHED:]TARGET[/PROTOCOL]`, and return it without an address that does not matter."""
    text = node.text if node.number is None else scalars.number(node).text
    match = _SHORT.fullmatch(text)
    if match is None:
        raise expected(node, "a port", 'write "PUBLISHED:TARGET", such as "8080:80" or "53:53/udp"')
    published = _numbers(match["published"] or "0")
    targets = _numbers(match["target"])
    if not published or not targets or max(published[-1], targets[-1]) > _MAX_PORT:
        raise expected(node, f"ports up to {_MAX_PORT}", "correct the numbers, with the lower one first in a range")
    if match["published"] and len(targets) not in {1, len(published)}:
        raise expected(node, "two ranges of the same length", "correct the numbers")
    # Each port of a range counts towards the limit on the stack's size.
    node.file.count(node.place, VALUE_SIZE * max(len(published), len(targets)))
    if not match["address"]:
        return node.changed(text)
    keeps_address = _check_address(node, match["address"]) is not None
    if keeps_address:
        return node.changed(text)
    without_address = text[match.end("address") + 1 :].removeprefix(":")
    return node.changed(without_address)


def _check_address(node: Node, text: str) -> Node | None:
    """Report an address that swarm would ignore.

    Return the node to keep the address, which is done for loopback with `compose: true`. None drops the address.
    """
    try:
        address = ip_address(text.removeprefix("[").removesuffix("]"))
    except ValueError:
        raise expected(node, "an IP address for the port", "remove the address") from None
    if address.is_loopback and node.file.stack_state.compose:
        return node
    if not address.is_unspecified:
        what = f"swarm ignores the address {address}, so the port would be open on all addresses of the nodes"
        node.report("E191", what, "remove the port if only other services need it, or else remove the address")
    return None


def _published(node: Node) -> Node | None:
    """Check `published` of the long syntax. An empty value is left out."""
    if re.fullmatch(r"[0-9]+-[0-9]+", node.text):
        what = f"{node.shown} is a range, of which `docker compose` publishes one port, and swarm all"
        raise InvalidValue("E066", what, 'write one port, or the short syntax "FIRST-LAST:TARGET" for all')
    return None if node.value == "" else _NUMBER(node)


def _word_or_default(*words: str) -> Rule:
    """Return a rule that reports other words than these. Swarm uses the first one in place of an unknown one."""

    def check(node: Node) -> Node:
        if scalars.text(node).text.lower() not in {"", *words}:
            what = f"swarm ignores {quoted(node.written)}, and uses {words[0]}"
            node.report(WRONG_RESULT, what, f"write {' or '.join(words)}")
        return node

    return check


_LONG = block(
    {
        "target": _NUMBER,
        "published": _published,
        "protocol": _word_or_default(*PROTOCOLS),
        "mode": _word_or_default("ingress", "host"),
        "host_ip": lambda node: _check_address(node, scalars.text(node).text or "::"),
        "name": dropped(scalars.text),
        "app_protocol": dropped(scalars.text),
    }
)


def _long(node: Node) -> Node | None:
    if "target" not in node.entries:
        node.report(WRONG_RESULT, "the port has no `target`, so it leads nowhere", "add the port of the container")
    return _LONG(node)


# A list of items in either syntax. Items that mean the same ports are repetitions, and are removed.
PORTS = set_of(either(_short, a_map=_long), lambda node: read_ports(node) or node)
