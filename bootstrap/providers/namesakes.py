"""The machines with a cluster's name, whatever their UID. They identify a cluster whose bucket has lost its content."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from bootstrap.errors import BootstrapError

WITHOUT_CONTROL = "the cluster has machines but no control object"


class Namesake(NamedTuple):
    """A machine with the cluster's name. `bucket` is where it reads its control object; "" if that is unknown."""

    name: str
    zone: str
    uid: str
    bucket: str


def find_owner(machines: Sequence[Namesake], bucket: str) -> str | None:
    """Return the UID of the machines that use this bucket; None without any, or if they disagree.

    All other machines may belong to another cluster.
    """
    uids = {machine.uid for machine in machines if machine.bucket == bucket and machine.uid}
    return uids.pop() if len(uids) == 1 else None


def refuse_new_cluster(cluster: str, machines: Sequence[Namesake], bucket: str) -> None:
    """Raise if there are machines, since a new control object would create a second swarm beside theirs."""
    if machines:
        what = f"{WITHOUT_CONTROL}: {_describe(machines)}"
        raise BootstrapError(what, where=cluster, fix=_advise(machines, bucket), code="E113")


def refuse_remaining(cluster: str, machines: Sequence[Namesake], bucket: str) -> None:
    """Raise if `down` has left machines."""
    if machines:
        what = f"machines with this cluster's name still exist, and are billed: {_describe(machines)}"
        raise BootstrapError(what, where=cluster, fix=_advise(machines, bucket), code="machines_left")


def _describe(machines: Sequence[Namesake]) -> str:
    return ", ".join(f"{machine.name} ({machine.zone})" for machine in sorted(machines))


def _advise(machines: Sequence[Namesake], bucket: str) -> str:
    if others := sorted({machine.bucket for machine in machines} - {bucket, ""}):
        return (
            f"they use the bucket {', '.join(others)}, not {bucket}; if they are yours, restore the inventory's former "
            "`bucket` and `region`, then run the same command again"
        )
    return (
        "if you do not need them, delete them and their groups in the cloud's console, then run the same command again"
    )
