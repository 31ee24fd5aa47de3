"""Lists the volumes that `down` deletes, so that it can name them before it asks for confirmation."""

from __future__ import annotations

from collections.abc import Collection

from bootstrap.apps.data.resource import ask_copies
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster
from bootstrap.providers.base import Instance, Provider
from bootstrap.remote.background import ask_all
from bootstrap.shared.protocol.control import NO_CONTROL
from bootstrap.shared.protocol.homes import LOCAL, ON_NODE
from bootstrap.shared.protocol.names import WITHOUT_ENGINE

MAX_ASKED = 64  # machines. In a larger cluster, asking them all would delay `down` by minutes
_HAS_OWN_ENGINE = ("sh", "-c", f"[ ! -e {WITHOUT_ENGINE} ] && command -v dockerd")


def list_own_engines(provider: Provider) -> list[str]:
    """Return the hosts that had an engine before the cluster. `--purge` keeps it, with its volumes."""

    def has_own(host: Instance) -> bool:
        try:
            return provider.runner(host).run(_HAS_OWN_ENGINE).code == 0
        except BootstrapError:  # the deletion fails for this host, and says why
            return False

    hosts = provider.instances()
    return [host.hostname for host, is_own in zip(hosts, ask_all(has_own, hosts, MAX_ASKED), strict=True) if is_own]


def list_doomed_volumes(cluster: Cluster, provider: Provider, *, purge: bool, spared: Collection[str]) -> list[str]:
    """Return the names of the volumes that have a home, and of those that the machines report.

    Without `purge`, data disks and the hosts on ssh keep theirs, and so do the `spared` hosts with it. It raises nothing,
    since `down` must always work.
    """
    if cluster.by_hosts and not purge:
        return []
    try:
        control = provider.control() or NO_CONTROL
        machines = {machine.id: machine for machine in provider.instances()} if control["swarm_id"] else {}
    except BootstrapError:
        return []
    kept = {key for key, machine in machines.items() if machine.hostname in spared}
    machines = {key: machine for key, machine in machines.items() if key not in kept}
    doomed = set()
    for volume, home in control["homes"].items():
        if home["id"] not in kept and (purge or not home["is_disk"]):
            doomed.add(volume)
    if len(machines) > MAX_ASKED:
        return sorted(doomed)
    for instance, copies in ask_copies(provider, machines.values()).items():
        for volume, copy in copies.items():
            is_kept = copy["kind"] == LOCAL and machines[instance].disk and not purge
            if copy["kind"] in ON_NODE and not is_kept:
                doomed.add(volume)
    return sorted(doomed)
