"""The entry point of the probe. It answers the JSON request in its first argument with one JSON document."""

from __future__ import annotations

import json
import socket
import sys
import threading
import time
from pathlib import Path
from typing import Any

from .connections import list_listening, listen_on, tcp
from .engine_api import engine, ingress_mtu, tasks
from .esp import has_xfrm
from .names import find_missing
from .packets import Packets
from .system import disk, folders, has_ipsec, read, read_data_path, read_mtus, units

AGENT = "/usr/local/lib/bootstrap/agent.pyz"
PID_FILE = "/run/docker.pid"


def answer_to(request: dict[str, Any]) -> dict[str, Any]:
    """Return the result of `main`, or the answer to a follow-up request, which has one of these keys:

    - `engine`: ask a slow engine again, with this timeout in seconds.
    - `tasks`: list a running task of each service in each overlay network.
    - `look_up`: return those of these tasks whose names do not resolve inside a container.
    """
    if "engine" in request:
        return {"engine": engine(request["engine"]), "tasks": tasks()}
    if "tasks" in request:
        return {"tasks": tasks()}
    if "look_up" in request:
        return {"missing": find_missing(request["look_up"])}
    return main(request)


def main(request: dict[str, Any]) -> dict[str, Any]:
    """Run all checks on one node and return their results.

    The keys of `request`:
        me, address     this node's name and address
        data_path       its address for overlay networks, whose UDP port is `data_path_port`
        udp             the UDP ports on which it expects packets
        listen          TCP ports to open in place of an engine that is not installed yet
        peers           {name: {"address", "data_path", "tcp": [ports], "udp": [ports]}}
        seconds         how long to keep trying the peers
        ipsec, esp      the command that tries IPsec, and whether to test ESP packets
        only_ports      optional: skip `check_node`; with `esp`, its keys `ipsec`, `xfrm` and `engine` remain
        starting        optional: TCP ports on which a refused connection counts as an answer

    The result has the keys of `check_node`, the Unix times `start` and `end`, and:
        data_path, mtu  the address with which the engine has joined (or ""), and the MTU of the requested data path
        listening       the TCP ports on which this host listens
        tcp             {peer: {port: why it cannot be reached, or ""}}
        udp             {"PEER:PORT": size of the largest packet that arrived}; None without the permission to listen
        sources, esp    by peer: the address from which its overlay packets come, and whether its ESP packets arrive
    """
    start = time.time()
    mtus = read_mtus()
    mtu_by_network = {network: mtus.get(request[network], 0) for network in ("address", "data_path")}
    packets = Packets(request)
    receiver = threading.Thread(target=packets.receive, daemon=True)
    receiver.start()
    listeners: list[socket.socket] = []
    for port in request["listen"]:
        listeners += listen_on(port)
    sender = threading.Thread(target=packets.send, args=(mtu_by_network,), daemon=True)
    sender.start()
    reasons = tcp(request["peers"], packets.end, request.get("starting", ()))
    packets.note_connected()
    node: dict[str, Any] = {}
    if not request.get("only_ports"):
        node = check_node(request["ipsec"], is_new=bool(request["listen"]))
    elif request["esp"]:
        node = {"ipsec": has_ipsec(request["ipsec"]), "xfrm": has_xfrm(), "engine": engine()}
    sender.join()
    listening = list_listening()
    for server in listeners:
        server.close()
    return {
        **node,
        "start": start,
        "mtu": mtu_by_network["data_path"],
        "data_path": read_data_path(),
        "listening": listening,
        "tcp": reasons,
        "udp": None if packets.sizes is None else dict(packets.sizes),  # more packets can still arrive
        "sources": dict(packets.sources),
        "esp": {name: link.arrives for name, link in packets.esp.items() if link.arrives is not None},
        "end": time.time(),
    }


def check_node(try_ipsec: list[str], *, is_new: bool) -> dict[str, Any]:
    """Return the state of the node itself. `try_ipsec` is the command that tests IPsec.

    The stopped engine of a new host is not asked: a request would start it, and its bridges can then cut off ssh.
    `disk` describes the fullest of the engine's file systems, and `units` has the state of each systemd unit.
    """
    is_stopped = is_new and not read(PID_FILE)
    state = {"version": "", "error": "it is stopped"} if is_stopped else engine()
    return {
        "hostname": socket.gethostname(),
        "machine_id": read("/etc/machine-id"),
        "ingress_mtu": 0 if is_stopped else ingress_mtu(),
        "disk": min((disk(folder) for folder in folders()), key=lambda space: space["free"] / max(space["total"], 1)),
        "engine": state,
        "units": units(),
        "agent": Path(AGENT).exists(),
        "tasks": tasks() if state["version"] else [],
        "ipsec": has_ipsec(try_ipsec),
        "xfrm": has_xfrm(),
    }


if __name__ == "__main__":
    print(json.dumps(answer_to(json.loads(sys.argv[1]))))  # noqa: T201 - the output is the result
