"""Test whether UDP packets arrive, and how large they can be.

They are VXLAN for a network that does not exist: a raw socket sees them behind the node's firewall, and then the kernel
drops them. The nodes start at different times, so each sends in rounds until neither it nor its peers need more, or its
time is over.
"""

from __future__ import annotations

import socket
import struct
import threading
import time
from contextlib import suppress
from typing import Any

from .esp import open_esp

# Some networks drop only valid VXLAN (RFC 7348). Swarm counts the IDs of its networks up from 4096.
VXLAN_HEADER = struct.pack("!II", 0x08000000, 0xFFB007 << 8)
ETHERNET_HEADER = bytes.fromhex("02b007000001 02b007000002 88b5")  # local addresses, and a type for experiments
MAGIC = VXLAN_HEADER + ETHERNET_HEADER + b"bootstrap-doctor "
HEADER_BYTES = 28  # bytes of IP and UDP
IP_MTU_DISCOVER = 10  # linux/in.h
IP_PMTUDISC_PROBE = 3  # never fragment a packet, and ignore the known path MTU
SEND_INTERVAL = 0.25  # seconds between two rounds
QUICK_INTERVAL = 0.02  # seconds between two rounds after progress, or once all nodes are done
LAST_ROUNDS = 3  # so that the others learn that this node needs nothing more, even if a packet is lost


class Packets:
    """The UDP packets between this node and the others.

    __main__.py runs `receive` and `send` in two threads, calls `note_connected` after its TCP tests, and documents the
    `request`. The results are:

    - `sizes`: {"PEER:PORT": size of the largest packet that arrived}, or None without the permission to listen.
    - `sources`: by peer, the address from which its packets to the data path's port come.
    - `esp`: by peer, the test of ESP; its `arrives` is None while the result is unknown. Empty if ESP is not tested.
    """

    def __init__(self, request: dict[str, Any]) -> None:
        self.sizes: dict[str, int] | None = {}
        self.sources: dict[str, str] = {}
        self._connected = False  # our TCP connections have been tried
        self._progress = threading.Event()  # a stage has ended for all peers, so the next round need not wait
        self.end = time.monotonic() + request["seconds"]
        self._me = request["me"]
        self._peers = request["peers"]
        self._ports = request["udp"]
        self._data_path_port = request["data_path_port"]
        self._full: set[tuple[str, int]] = set()  # (peer, our port) for each full-size packet that has arrived
        self._satisfied: set[str] = set()  # the nodes that need nothing more from us
        self.esp = open_esp(request) if request["esp"] else {}

    def receive(self) -> None:
        """Record the packets of the other nodes, until the process ends."""
        try:
            receiver = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_UDP)
        except OSError:
            self.sizes = None
            return
        while True:  # until the process ends
            packet, (source, _) = receiver.recvfrom(65535)
            header_length = (packet[0] & 15) * 4  # of IP
            inside = packet[header_length:]  # the UDP header of 8 bytes, and its payload
            if inside[8:].startswith(MAGIC):
                name, _, marks = inside[8 + len(MAGIC) :].partition(b"\0")
                peer = name.decode("utf-8", "replace")
                port = struct.unpack("!H", inside[2:4])[0]
                if port == self._data_path_port:
                    self.sources[peer] = source
                self._note(peer, port, len(packet), marks[:3])

    def _note(self, peer: str, port: int, size: int, marks: bytes) -> None:
        """Record one packet. Once all full-size packets have arrived, each new fact wakes the sending thread."""
        before = (len(self._full), len(self._satisfied))
        if self.sizes is not None:
            self.sizes[f"{peer}:{port}"] = max(self.sizes.get(f"{peer}:{port}", 0), size)
        if marks[:1] == b"1":
            self._full.add((peer, port))
        if marks[1:2] == b"1":
            self._satisfied.add(peer)
        if marks[2:] == b"1" and peer in self.esp:
            self.esp[peer].announced = True
        if (len(self._full), len(self._satisfied)) != before and len(self._full) >= len(self._peers) * len(self._ports):
            self._progress.set()

    def note_connected(self) -> None:
        """Record that this node has tried its TCP connections. Until then, it asks its peers to keep running."""
        self._connected = True
        self._progress.set()

    def send(self, sizes: dict[str, int]) -> None:
        """Send small packets, and full ones that must not be fragmented. `sizes` has our MTUs: {"address", "data_path"}."""
        sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        sender.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_PROBE)
        rounds = LAST_ROUNDS
        while rounds and time.monotonic() < self.end:
            rounds = rounds - 1 if self._is_done() else LAST_ROUNDS
            for name, peer in self._peers.items():
                sent_esp = name in self.esp and self.esp[name].advance()
                for port in peer["udp"]:
                    network = "data_path" if port == self._data_path_port else "address"
                    for text in self._texts(name, sizes[network], sent_esp=sent_esp):
                        # No route, or an earlier packet was refused. The peer reports that nothing arrived.
                        with suppress(OSError):
                            sender.sendto(text, (peer[network], port))
            self._pause()
        for link in self.esp.values():
            link.close()

    def _pause(self) -> None:
        """Wait for the next round, or until there is progress. The ESP test counts rounds, so it gets the full wait."""
        time.sleep(SEND_INTERVAL if self.esp else QUICK_INTERVAL)
        if not (self.esp or self._is_done()):
            self._progress.wait(SEND_INTERVAL - QUICK_INTERVAL)
            self._progress.clear()

    def _texts(self, peer: str, size: int, *, sent_esp: bool) -> tuple[bytes, bytes]:
        """Return the payloads of a small packet and of one with full size.

        Each is MAGIC, our name, a zero byte, and three marks, "0" or "1": the packet has full size; we need nothing
        more from the peer; we have just sent it an ESP packet.
        """
        head = MAGIC + self._me.encode()
        marks = b"%d%d" % (self._needs_nothing(peer), sent_esp)
        return head + b"\x000" + marks, (head + b"\x001" + marks).ljust(size - HEADER_BYTES, b"\0")

    def _needs_nothing(self, peer: str) -> bool:
        """Return whether this node has received everything that it needs from the peer."""
        heard = self.sizes is None or all((peer, port) in self._full for port in self._ports)
        awaits_esp = peer in self.esp and self.esp[peer].arrives is None
        return heard and not awaits_esp and self._connected

    def _is_done(self) -> bool:
        return self._satisfied.issuperset(self._peers) and all(map(self._needs_nothing, self._peers))
