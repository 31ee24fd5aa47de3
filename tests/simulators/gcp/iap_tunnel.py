"""Replaces the program `gcloud` in the lab, for `gcloud compute start-iap-tunnel NAME PORT --listen-on-stdin`."""

from __future__ import annotations

import json
import os
import socket
import sys
import threading
from urllib.parse import urlsplit
from urllib.request import urlopen


def main(arguments: list[str]) -> int:
    command, options = arguments[:4], arguments[4:]
    if command[:2] != ["compute", "start-iap-tunnel"] or "--listen-on-stdin" not in options:
        sys.stderr.write(f"the lab's gcloud only starts tunnels: {arguments}\n")
        return 2
    url = urlsplit(os.environ["CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE"])
    with urlopen(f"http://{url.netloc}/lab/tunnel/{'/'.join(command[2:])}", timeout=30) as answer:
        address = json.load(answer)
    try:
        if not address:
            raise ConnectionError
        connection = socket.create_connection((address, int(command[3])), timeout=20)
    except OSError:
        sys.stderr.write(
            "ERROR: (gcloud.compute.start-iap-tunnel) Error while connecting [4003: 'failed to connect to backend'].\n"
        )
        return 1
    connection.settimeout(None)
    threading.Thread(target=_send, args=(connection,), daemon=True).start()
    while received := connection.recv(65536):
        os.write(1, received)
    return 0


def _send(connection: socket.socket) -> None:
    while given := os.read(0, 65536):
        connection.sendall(given)
    connection.shutdown(socket.SHUT_WR)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
