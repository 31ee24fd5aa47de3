"""A worker with a seat in raft, on real engines."""

from __future__ import annotations

import time

from bootstrap.lab.records import HostRecord
from tests.e2e.face import eventually
from tests.lab.live import output_of

CERTIFICATES = "/var/lib/docker/swarm/certificates"


def insist(host: HostRecord, script: str) -> None:
    """Repeat a script until it succeeds, because it may fail during an election."""
    eventually(script, lambda: [output_of(host, script)])


def give_stray_seat(host: HostRecord, node_id: str, leader: HostRecord) -> None:
    """A manager that was demoted while it was off joins raft again if it cannot renew its certificate at first."""
    inspect = f"docker node inspect -f '{{{{with .ManagerStatus}}}}{{{{.Reachability}}}}{{{{end}}}}' {node_id}"

    def wait_for_seat(wanted: str) -> None:
        eventually(f"its seat is {wanted or 'gone'}", lambda: output_of(leader, inspect) == wanted)

    output_of(host, "systemctl stop docker.socket docker")
    insist(leader, f"docker node demote {node_id}")
    wait_for_seat("")
    time.sleep(12)  # swarm completes a demotion in its next round, after five seconds, and its API does not show that
    output_of(host, f"rm -rf /var/lib/docker/swarm/raft && mount --bind -o ro {CERTIFICATES} {CERTIFICATES}")
    output_of(host, "systemctl start --no-block docker")
    wait_for_seat("reachable")
    output_of(host, f"umount --lazy {CERTIFICATES}")
    wait_for_seat("unreachable")


def write_without(host: HostRecord, leader: HostRecord) -> None:
    """Change the swarm while one of three managers is off. With a fourth seat, there would be no quorum."""
    output_of(host, "systemctl stop docker.socket docker")
    insist(leader, "date | docker config create written - && docker config rm written")
    output_of(host, "systemctl start docker")
