"""The DNS service of a LAN, without I/O. It answers for the LAN's own names, and forwards others to this machine's
resolvers, which may also know those of a private network.
"""

from __future__ import annotations

import secrets
import struct
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network

HEAD = struct.Struct("!HHHHHH")  # ID, flags, and the numbers of questions, answers, authorities and additional records
RESPONSE = 0x8000
AUTHORITATIVE = 0x0400
RECURSION_WANTED = 0x0100
RECURSION_OFFERED = 0x0080
OPCODE_MASK = 0x7800  # the bits of the operation code; zero is a query
NOERROR = 0
FORMERR = 1
SERVFAIL = 2
NXDOMAIN = 3
NOTIMP = 4
REFUSED = 5
A = 1
NS = 2
PTR = 12
AAAA = 28
ANY = 255
INTERNET = 1
ASKED_NAME = b"\xc0\x0c"  # a pointer to the question's name, which always starts at byte 12
TTL = 5  # seconds; short, because another host can get the address
MAX_NAME_LENGTH = 255

RESERVED_DOMAINS = ("invalid", "localhost", "onion", "alt")  # names that no resolver can know (RFC 6761, 7686, 9476)
REVERSE = ".in-addr.arpa"
Address = tuple[str, int]
PORT = 53
RESOLVER_TIMEOUT = 1.0  # seconds for a resolver's answer
NEGATIVE_CACHE_TTL = 30.0  # seconds for which an unanswered name is refused at once
PROBE_INTERVAL = 5.0  # seconds between two tests while no resolver responds
PROBE_TIMEOUT = 0.1  # seconds that a client waits for such a test
MAX_PENDING = 256  # maximum number of pending questions
CODE_MASK = 0x000F


@dataclass(frozen=True)
class Query:
    """A question. `name` is in lower case, without the final dot; `question` is the unchanged section of the packet."""

    id: int
    flags: int
    name: str
    kind: int  # QTYPE, such as A or PTR
    family: int  # QCLASS, normally INTERNET
    question: bytes


def parse(packet: bytes) -> Query | None:
    """Return the question of a packet, or None if the packet does not contain exactly one."""
    if len(packet) < HEAD.size:
        return None
    number, flags, questions, *_ = HEAD.unpack_from(packet)
    end = _name_end(packet)
    if flags & RESPONSE or questions != 1 or end is None or len(packet) < end + 4:
        return None
    kind, family = struct.unpack_from("!HH", packet, end)
    return Query(number, flags, _name(packet), kind, family, packet[HEAD.size : end + 4])


def answer(packet: bytes, names: Mapping[str, str], domain: str, subnet: IPv4Network) -> bytes | None:
    """Return the reply to a packet, None if the question must be forwarded, or b"" if there is no reply.

    `names` contains the addresses of this LAN by name, in lower case. `domain` and `subnet` are the LAN's own.
    """
    query = parse(packet)
    if query is None or query.flags & OPCODE_MASK:
        return refusal(packet)
    if query.family != INTERNET:
        return reply(query, REFUSED)
    if query.name in names:
        if query.kind not in {A, ANY}:
            return reply(query, NOERROR)
        return reply(query, NOERROR, [(A, IPv4Address(names[query.name]).packed)])
    known = _reverse(query.name, names)
    if known is not None:
        if query.kind not in {PTR, ANY}:
            return reply(query, NOERROR)
        return reply(query, NOERROR, [(PTR, encoded(known))])
    if _inside(query.name, domain, subnet):
        return reply(query, NXDOMAIN)
    return reply(query, NOERROR) if query.kind == AAAA else None  # the LAN has no IPv6, so AAAA is not forwarded


def reply(query: Query, code: int, answers: list[tuple[int, bytes]] | None = None) -> bytes:
    """Return a reply with a result code and records (type, data) for the question's name."""
    records = []
    for kind, data in answers or []:
        records.append(ASKED_NAME + struct.pack("!HHIH", kind, INTERNET, TTL, len(data)) + data)
    authority = 0 if code in {SERVFAIL, REFUSED} else AUTHORITATIVE
    flags = RESPONSE | authority | (query.flags & RECURSION_WANTED) | RECURSION_OFFERED | code
    return HEAD.pack(query.id, flags, 1, len(records), 0, 0) + query.question + b"".join(records)


def refusal(packet: bytes) -> bytes:
    """Return the error reply to a packet without a question; b"" if it is a response or has no complete head."""
    if len(packet) < HEAD.size:
        return b""
    number, flags, *_ = HEAD.unpack_from(packet)
    if flags & RESPONSE:
        return b""  # replying to a response could cause an endless loop
    code = NOTIMP if flags & OPCODE_MASK else FORMERR
    echoed = flags & (OPCODE_MASK | RECURSION_WANTED)
    return HEAD.pack(number, RESPONSE | echoed | RECURSION_OFFERED | code, 0, 0, 0, 0)


def encoded(name: str) -> bytes:
    """Encode a name for a packet. Its labels must be shorter than 64 bytes."""
    labels = [label.encode("latin-1") for label in name.split(".") if label]
    return b"".join(bytes([len(label)]) + label for label in labels) + b"\0"


def _name_end(packet: bytes) -> int | None:
    """Return the end of the question's name; None if it is incomplete, too long or compressed, which is not allowed."""
    at = HEAD.size
    while at < len(packet) and at - HEAD.size < MAX_NAME_LENGTH:
        length = packet[at]
        if length == 0:
            return at + 1
        if length > 63:
            return None
        at += 1 + length
    return None


def _name(packet: bytes) -> str:
    labels: list[str] = []
    at = HEAD.size
    while packet[at]:
        labels.append(packet[at + 1 : at + 1 + packet[at]].decode("latin-1"))
        at += 1 + packet[at]
    return ".".join(labels).lower()


def _inside(name: str, domain: str, subnet: IPv4Network) -> bool:
    """Return whether the name is not forwarded: a single label, a name or address of the LAN, or a reserved one.

    Each boot asks for some single labels, and would wait for silent resolvers if they were forwarded.
    """
    if "." not in name:
        return bool(name)
    if (address := _asked_address(name)) is not None:
        return address in subnet or address.is_loopback or address.is_link_local
    return any(f".{name}".endswith(f".{suffix}") for suffix in (domain, *RESERVED_DOMAINS))


def _reverse(name: str, names: Mapping[str, str]) -> str | None:
    """Return the longest name of the host with the address of a PTR question, or None."""
    address = str(_asked_address(name))
    return max((host for host, known in names.items() if known == address), key=len, default=None)


def _asked_address(name: str) -> IPv4Address | None:
    """Return the address of a PTR question's name, or None if it is another name."""
    if not name.endswith(REVERSE):
        return None
    try:
        return IPv4Address(".".join(reversed(name.removesuffix(REVERSE).split("."))))
    except ValueError:
        return None


@dataclass(frozen=True)
class Send:
    """A packet for a resolver of the machine (`outside`) or for a host of the LAN."""

    packet: bytes
    address: Address
    outside: bool = False


@dataclass
class Pending:
    """A pending question. Without a `client`, it only tests whether a resolver responds."""

    query: Query
    client: Address | None
    asked: tuple[str, ...]  # the addresses of the resolvers to which it was sent
    sent: float  # the time of that
    deadline: float
    errors: dict[str, bytes] = field(default_factory=dict)  # error replies by resolver, used if no other reply arrives


class Forwarder:
    """Asks all resolvers in parallel and uses the first definite answer.

    `resolvers` returns their present addresses, and `number` the ID for a forwarded packet, by default a random one.
    Times are seconds of one monotonic clock.

    The caller passes questions to `ask` and the resolvers' packets to `hear`, and calls `expire` at `next_deadline`.
    Each returns the packets to send. So that hosts do not wait on a machine without internet, there are two states:

    - Normal: a question waits for RESOLVER_TIMEOUT, and after a timeout is refused for NEGATIVE_CACHE_TTL. If no
      resolver has replied for that long either, `try_out` sends a test.
    - Silent, once such a test has timed out: one question per PROBE_INTERVAL is forwarded, and its client waits only
      for PROBE_TIMEOUT. All others are refused at once. Any reply ends this state.
    """

    def __init__(self, resolvers: Callable[[], Sequence[str]], number: Callable[[], int] | None = None) -> None:
        self._resolvers = resolvers
        self._number = number or (lambda: secrets.randbits(16))
        self._pending: dict[int, Pending] = {}
        self._refused: dict[tuple[str, int], float] = {}  # end of the refusal, by question
        self._replied_at = float("-inf")  # when a resolver last replied
        self._silent = False  # no resolver has answered the last test, so most questions are refused at once
        self._next_try = float("-inf")  # while they are silent: when the next question is forwarded

    def ask(self, query: Query, client: Address, now: float) -> list[Send]:
        """Forward a host's question, or refuse it if no answer can be expected."""
        if self._silent and now < self._next_try:
            return [_refuse(query, client)]
        if self._refused.get((query.name, query.kind), now) > now:
            return [_refuse(query, client)]
        return self._send(query, client, now) or [_refuse(query, client)]

    def try_out(self, now: float) -> list[Send]:
        """Test the resolvers with a question for the root servers, so that no host waits for the first timeout."""
        question = encoded("") + struct.pack("!HH", NS, INTERNET)
        query = Query(id=0, flags=RECURSION_WANTED, name="", kind=NS, family=INTERNET, question=question)
        return self._send(query, None, now)

    def hear(self, packet: bytes, source: Address, now: float) -> list[Send]:
        """Handle a resolver's packet: return the reply for the client.

        Packets without a pending question are dropped.
        """
        pending = self._matching(packet, source)
        if pending is None:
            return []
        if self._silent:
            self._refused.clear()
        self._replied_at = now
        self._silent = False
        number, flags, *_ = HEAD.unpack_from(packet)
        if flags & CODE_MASK not in {NOERROR, NXDOMAIN}:
            pending.errors[source[0]] = packet
            if len(pending.errors) < len(pending.asked):
                return []
        del self._pending[number]
        return _deliver(packet, pending)

    def expire(self, now: float) -> list[Send]:
        """Refuse the questions that have timed out, and detect whether the resolvers are silent."""
        late = [(number, pending) for number, pending in self._pending.items() if now >= pending.deadline]
        sends = []
        for number, pending in late:
            sends += self._give_up(number, pending, now)
        return sends

    def next_deadline(self) -> float | None:
        """Return the time at which `expire` must be called next, or None."""
        return min((pending.deadline for pending in self._pending.values()), default=None)

    def _send(self, query: Query, client: Address | None, now: float) -> list[Send]:
        """Return the question's packets for all resolvers; [] if there are none, or too many questions are pending."""
        asked = tuple(dict.fromkeys(self._resolvers()))
        if not asked or len(self._pending) >= MAX_PENDING:
            return []
        number = self._number() & 0xFFFF
        while number in self._pending:
            number = (number + 1) & 0xFFFF
        deadline = now + (PROBE_TIMEOUT if self._silent else RESOLVER_TIMEOUT)
        self._pending[number] = Pending(query, client, asked, now, deadline)
        self._next_try = now + PROBE_INTERVAL
        packet = HEAD.pack(number, query.flags, 1, 0, 0, 0) + query.question
        return [Send(packet, (address, PORT), outside=True) for address in asked]

    def _matching(self, packet: bytes, source: Address) -> Pending | None:
        """Return the pending question that this packet answers, or None."""
        if len(packet) < HEAD.size:
            return None
        number, flags, *_ = HEAD.unpack_from(packet)
        pending = self._pending.get(number)
        if pending is None or not flags & RESPONSE or source[1] != PORT or source[0] not in pending.asked:
            return None
        # Parse the repeated question, because resolvers may change the case of its letters.
        question = parse(HEAD.pack(number, 0, 1, 0, 0, 0) + packet[HEAD.size :])
        same = question is not None and (question.name, question.kind) == (pending.query.name, pending.query.kind)
        return pending if same else None

    def _give_up(self, number: int, pending: Pending, now: float) -> list[Send]:
        """Handle a question that has timed out.

        Return the reply for its client, and a test of the resolvers if one is due.
        """
        client = pending.client
        pending.client = None
        if now < pending.sent + RESOLVER_TIMEOUT:  # only the client's short wait is over; the answer may still arrive
            pending.deadline = pending.sent + RESOLVER_TIMEOUT
            return [_refuse(pending.query, client)] if client else []
        del self._pending[number]
        if client and pending.errors:
            first_error = next(iter(pending.errors.values()))
            return [_passed_on(first_error, pending.query, client)]
        # One unanswered name does not mean that the resolvers are silent, because some drop certain questions.
        quiet = self._replied_at < now - NEGATIVE_CACHE_TTL
        is_test = not pending.query.name
        if quiet and is_test:
            self._silent = True
        test = self.try_out(now) if quiet and not self._silent else []
        self._refused = {key: until for key, until in self._refused.items() if until > now}
        if not client:
            return test
        self._refused[pending.query.name, pending.query.kind] = now + NEGATIVE_CACHE_TTL
        return [_refuse(pending.query, client), *test]


def resolvers(text: str) -> list[str]:
    """Return the usable addresses of a resolv.conf: like libc, only the first three."""
    lines = (line.split() for line in text.splitlines())
    servers = [words[1] for words in lines if len(words) > 1 and words[0] == "nameserver"]
    return [server for server in servers[:3] if "%" not in server]  # link-local ones need another namespace's interface


def _deliver(packet: bytes, pending: Pending) -> list[Send]:
    return [_passed_on(packet, pending.query, pending.client)] if pending.client else []


def _passed_on(packet: bytes, query: Query, client: Address) -> Send:
    """Return a resolver's reply for the client, with the ID of the client's own question."""
    return Send(query.id.to_bytes(2, "big") + packet[2:], client)


def _refuse(query: Query, client: Address) -> Send:
    return Send(reply(query, SERVFAIL), client)
