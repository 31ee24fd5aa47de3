"""Find out whether this host forwards the packets of its containers, by sending some. This changes nothing.

`bootstrap doctor` also runs this file as a script, so it imports nothing from the agent.
"""

from __future__ import annotations

import errno
import json
import os
import selectors
import socket
import struct
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from functools import partial

# Each node has this network namespace for the routing mesh. It is attached to docker_gwbridge, as the tasks are,
# so it stands in for a container.
SANDBOX = "/run/docker/netns/ingress_sbox"
MAX_PEERS = 3
_HOST_TIMEOUT = 0.5  # seconds
_TIMEOUT = 1.5  # seconds, in which TCP repeats a lost packet
_SANDBOX_TRIES = 30  # a node that has just joined creates it within these tenths of a second
_MAX_CONNECTIONS = 500  # at a time, which is below the usual limit of open files
_CLONE_NEWNET = 0x40000000  # linux/sched.h
_ECHO_ID = 0xB007

Target = tuple[str, int]  # address and TCP port


def containers_get_answers(peers: Sequence[Target], sandbox: str = SANDBOX) -> bool | None:
    """Return whether a container gets answers from outside; None if that is unknown, as when the host gets none either.

    `peers` are other nodes. There are up to three tests:

    1. Connect to the `public` peers, which the host reaches from the same address as its router.
    2. Unless that succeeds, ping the router. A result other than None replaces the first one.
    3. If there is still no result, connect to all peers. This comes last, because peers on a private network prove
       nothing about the public one.
    """
    if not os.path.exists(sandbox):
        return None
    router = _find_router()
    usable = [peer for peer in peers[:MAX_PEERS] if _call_inside(sandbox, partial(_uses_default_route, peer[0]))]
    public = [peer for peer in usable if _find_source(peer[0]) == _find_source(router)]
    result = _test_sandbox(sandbox, partial(connect, public))
    if not result and router and _call_inside(sandbox, partial(_uses_default_route, router)):
        pinged = _test_sandbox(sandbox, partial(_ping, router))
        if pinged is not None:
            result = pinged
    if result is None and usable != public:
        return _test_sandbox(sandbox, partial(connect, usable))
    return result


def _test_sandbox(sandbox: str, test: Callable[[float], object]) -> bool | None:
    """Return whether `test`, which takes a timeout, succeeds in the sandbox; None if that proves nothing.

    A failure counts only if the test succeeds on the host before and after it.
    """
    if not test(_HOST_TIMEOUT):
        return None
    answered = _call_inside(sandbox, partial(test, _TIMEOUT))
    if answered is False and not test(_HOST_TIMEOUT):
        return None
    return answered


def connect(targets: Sequence[Target], timeout: float = _TIMEOUT) -> list[Target]:
    """Return the targets that accept a TCP connection."""
    accepted = []
    for at in range(0, len(targets), _MAX_CONNECTIONS):
        accepted += _connect_at_once(targets[at : at + _MAX_CONNECTIONS], timeout)
    return accepted


def _connect_at_once(targets: Sequence[Target], timeout: float) -> list[Target]:
    accepted = []
    with ExitStack() as stack, selectors.DefaultSelector() as waiting:
        for address, port in targets:
            client = stack.enter_context(socket.socket())
            client.settimeout(0)
            with suppress(OSError):  # as for a name that does not resolve
                if client.connect_ex((address, port)) in (0, errno.EINPROGRESS):
                    waiting.register(client, selectors.EVENT_WRITE, (client, (address, port)))
        while waiting.get_map() and (ready := waiting.select(timeout)):
            for key, _ in ready:
                client, target = key.data
                waiting.unregister(client)
                if not client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                    accepted.append(target)
    return accepted


def _ping(address: str, timeout: float) -> bool:
    """Return whether the address answers an ICMP echo request."""
    number = os.urandom(1)[0]  # varies the ID, because a firewall still passes an exchange that it knows
    request = struct.pack("!4H", 0x0800, 0xFFFF - 0x0800 - _ECHO_ID - number, _ECHO_ID + number, 0)  # RFC 792
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as client:
        client.settimeout(timeout)
        client.connect((address, 0))
        client.send(request)
        for _ in range(100):  # the socket also gets the answers to other programs
            packet = client.recv(128)
            header_length = (packet[0] & 15) * 4  # of IP
            reply = packet[header_length:]
            if reply[:1] == b"\0" and reply[4:8] == request[4:]:
                return True
    return False


def _find_router() -> str:
    """Return the gateway of this thread's default route, or ""."""
    with open("/proc/thread-self/net/route", encoding="utf-8") as table:
        rows = [line.split() for line in table][1:]
    # The third column is the gateway, and the eighth the mask, which is 0 for the default route.
    gateway = next((int(row[2], 16) for row in rows if not int(row[7], 16)), 0)
    return socket.inet_ntoa(struct.pack("=I", gateway)) if gateway else ""


def _uses_default_route(address: str) -> bool:
    """Return whether this thread reaches the address from the same source address as its default gateway.

    In the sandbox, that is false for a host whose address happens to lie in the subnet of the network `ingress`.
    """
    router = _find_router()
    return bool(router) and _find_source(address) == _find_source(router)


def _find_source(address: str) -> str:
    """Return this thread's own address for that destination, or "". No packet is sent."""
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.connect((address, 1))
        return str(client.getsockname()[0])
    return ""


def _call_inside(namespace: str, call: Callable[[], object]) -> bool | None:
    """Return whether the result of `call` is true in that network namespace; None if it cannot be entered."""
    results = []

    def enter() -> None:
        with suppress(OSError, ImportError), open(namespace, "rb") as file:
            import ctypes  # Python can be built without it

            if not ctypes.CDLL(None).setns(file.fileno(), _CLONE_NEWNET):
                results.append(bool(call()))

    thread = threading.Thread(target=enter, daemon=True)  # only this thread changes its namespace
    thread.start()
    thread.join()
    return results[0] if results else None


def _answer(request: dict[str, list[Target]]) -> dict[str, object]:
    """Answer the command line: {"connect": targets} gets {"accepted"}, and {"peers": targets} gets {"answered"}."""
    if "connect" in request:
        return {"accepted": connect(request["connect"])}
    for _ in range(_SANDBOX_TRIES):
        if _call_inside(SANDBOX, _find_router):
            break
        time.sleep(0.1)
    # The test is repeated unless it succeeds, because one lost packet is no fault.
    return {"answered": containers_get_answers(request["peers"]) or containers_get_answers(request["peers"])}


if __name__ == "__main__":
    sys.stdout.write(json.dumps(_answer(json.loads(sys.argv[1]))))
