"""Test whether ESP packets, which encrypted overlay networks use, arrive from the other nodes.

No kernel has a key for the test packets, so they are dropped after a raw socket has seen them. The UDP packets of
packets.py announce each one, so a node knows when it should have arrived.
"""

from __future__ import annotations

import socket
import struct
from contextlib import suppress
from typing import Any

from .connections import CONNECT_TIMEOUT

ESP_PACKET = struct.pack("!II", 0xB0075742, 1) + bytes(32)  # an SPI that is not reserved, and a sequence number
MAX_ESP_ROUNDS = 8  # in which a peer's UDP packets arrive without its ESP packets, until these count as lost
AF_NETLINK = 16  # linux/socket.h; Python on macOS lacks the name
NETLINK_XFRM = 6  # linux/netlink.h
NETLINK_NETFILTER = 12  # linux/netlink.h


class EspLink:
    """The ESP test with one peer. `arrives` is whether the peer's packets arrive; None while that is unknown.

    A firewall lets packets pass as replies to those in the other direction, which would hide a missing rule. So the two
    nodes never send at the same time: the node with `is_first` begins, and the other starts when it has received a
    packet. For the same reason, a node deletes its conntrack entry for the peer before it listens. A raw socket gets
    its copy of a packet before the kernel's IPsec does.
    """

    def __init__(self, sender: socket.socket, address: str, *, is_first: bool) -> None:
        self.arrives: bool | None = None
        self.announced = False  # since the last round, the peer has said that it sends
        self._sender = sender
        self._address = address
        self._is_first = is_first
        self._receiver: socket.socket | None = None
        self._deleted_conntrack = False
        self._announced_rounds = 0  # rounds in which the peer has announced a packet

    def advance(self) -> bool:
        """Look for an announced packet, and send one if it is this node's turn. Returns whether it has sent one."""
        announced = self.announced
        self.announced = False
        if announced and self.arrives is None:
            self._announced_rounds += 1
            with suppress(OSError):  # without a socket, the result stays unknown
                self._listen()
        # The first node sends until the second has answered. The second sends once the first one's packets arrive.
        sends = self._announced_rounds == 0 if self._is_first else bool(self.arrives)
        if sends:
            self._send()
        return sends

    def _listen(self) -> None:
        """Read the packets that have arrived, opening the socket first if necessary.

        Sets `arrives` and stops listening when a packet of the peer is found, or after MAX_ESP_ROUNDS without one.
        """
        if self._receiver is None:
            self._deleted_conntrack |= forget_esp(self._sender.getsockname()[0], self._address)
            receiver = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ESP)
            receiver.bind((self._sender.getsockname()[0], 0))  # else `connect` takes the route's source address
            receiver.connect((self._address, 0))  # else the traffic of other nodes could fill its buffer
            self._receiver = receiver
            self._announced_rounds = 1
        with suppress(OSError):  # nothing more has arrived
            while not self.arrives:
                _, source = self._receiver.recvfrom(1, socket.MSG_DONTWAIT)
                if source[0] == self._address:
                    self.arrives = True
        if self.arrives or self._announced_rounds > MAX_ESP_ROUNDS:
            self.arrives = bool(self.arrives)
            self.close()

    def _send(self) -> None:
        with suppress(OSError):  # our own firewall may refuse it; the peer then reports that nothing arrived
            self._sender.sendto(ESP_PACKET, (self._address, 0))

    def close(self) -> None:
        """Stop listening. Sending a packet restores a deleted conntrack entry, on which running services may depend."""
        if self._deleted_conntrack and not self.arrives:
            self._send()
        if self._receiver is not None:
            self._receiver.close()
        self._receiver = None
        self._deleted_conntrack = False


def has_xfrm() -> bool:
    """Return whether the kernel has the interface for IPsec, which the engine checks before it joins such a network."""
    try:
        socket.socket(AF_NETLINK, socket.SOCK_RAW, NETLINK_XFRM).close()
    except OSError:
        return False
    return True


def open_esp(request: dict[str, Any]) -> dict[str, EspLink]:
    """Return a link for each peer by its name; {} if this node cannot send ESP from its address.

    `request` has this node's name (`me`), its address for overlay networks (`data_path`), and `peers` as {name:
    {"data_path": address}}.
    """
    try:
        sender = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ESP)
        sender.bind((request["data_path"], 0))
    except OSError:
        return {}
    peers = request["peers"].items()
    return {name: EspLink(sender, peer["data_path"], is_first=request["me"] < name) for name, peer in peers}


def forget_esp(local: str, peer: str) -> bool:
    """Delete the conntrack entry for ESP between two addresses, in either direction. Returns whether there was one.

    The numbers are those of linux/netfilter/nfnetlink_conntrack.h.
    """

    def attribute(kind: int, value: bytes) -> bytes:
        return struct.pack("=HH", 4 + len(value), kind) + value + b"\0" * (-len(value) % 4)

    nested = 0x8000
    delete = 0x0102
    request_with_ack = 5
    addresses = attribute(nested | 1, attribute(1, socket.inet_aton(local)) + attribute(2, socket.inet_aton(peer)))
    protocol = attribute(nested | 2, attribute(1, bytes([socket.IPPROTO_ESP])))
    body = struct.pack("B3x", socket.AF_INET) + attribute(nested | 1, addresses + protocol)
    with suppress(OSError), socket.socket(AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER) as kernel:
        kernel.settimeout(CONNECT_TIMEOUT)
        kernel.send(struct.pack("=IHHII", 16 + len(body), delete, request_with_ack, 1, 0) + body)
        return kernel.recv(4096)[16:20] == bytes(4)  # the error number
    return False
