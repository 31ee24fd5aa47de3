"""Inject faults into local hosts (`bootstrap local`), and report those that are in effect.

This takes no lock, so it works while another command runs. Repeating a fault changes nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from bootstrap.errors import BootstrapError
from bootstrap.lab import disk, host, lan, network, paths, power, preflight, records, state
from bootstrap.lab.records import HostRecord, read_or_none
from bootstrap.lab.state import group
from bootstrap.providers.base import Fault
from bootstrap.providers.local.host import switch_on


@dataclass(frozen=True)
class Faults:
    """Injects faults into the hosts of one cluster. Each method returns the host's new state in a few words."""

    cluster: str
    say: Callable[[str], None] = field(compare=False, repr=False)

    def strike(self, verb: str, hostname: str) -> str:
        """Apply a verb of VERBS to one host. Raises BootstrapError if it does not exist, or is off but must be on."""
        preflight.check_root()
        return VERBS[verb](self, self._record(hostname))

    def part(self, groups: Sequence[Sequence[str]]) -> None:
        """Separate these groups of hostnames by a network partition, which replaces the present one."""
        preflight.check_root()
        network.partition(self.cluster, groups)

    def heal(self) -> str:
        """End the partition, and all disconnections and full disks. Returns what was ended.

        Raises BootstrapError if the cluster does not exist.
        """
        preflight.check_root()
        if not paths.cluster_dir(self.cluster).exists():
            fix = "run `bootstrap up` first"
            raise BootstrapError("the cluster does not exist yet", where=self.cluster, fix=fix, code="no_cluster")
        # An unreadable record of a partition gives None, so it counts as a partition, and is deleted too.
        is_connected = read_or_none(network.current_partition, self.cluster) == []
        network.end_partition(self.cluster)
        healed = [] if is_connected else ["the network partition has ended"]
        for record in records.load_hosts(paths.cluster_dir(self.cluster)):
            if what := _heal_host(record):
                healed.append(f"{record.hostname}: {what}")
        return f"healed: {'; '.join(healed)}" if healed else "nothing to heal"

    def start(self, record: HostRecord) -> str:
        """Start a host with its existing disk."""
        if state.running(record):
            return "is already on"
        switch_on(record, self.say)
        return "is on"

    def wipe(self, record: HostRecord) -> str:
        """Cut the power of a host, and boot it with an empty disk and a new instance ID."""
        power.kill(record)
        fresh = host.wipe(record)
        switch_on(fresh, self.say)
        return f"boots with an empty disk, as instance {fresh.instance}"

    def _record(self, hostname: str) -> HostRecord:
        record = records.load_host(paths.cluster_dir(self.cluster), hostname)
        if record is None:
            fix = "run `bootstrap status` to list the hosts"
            raise BootstrapError("the host does not exist any more", where=hostname, fix=fix, code="no_node")
        return record


def network_faults(cluster: str, file: str) -> list[Fault]:
    """Return the fault that all hosts have if a part of the cluster's network is missing; else []."""
    if read_or_none(lan.connects, cluster):
        return []
    what = "the cluster's network on this machine is incomplete"
    return [Fault("without network", what, f"bootstrap up {file}")]


def combined_fault(record: HostRecord, file: str, common: Sequence[Fault] = ()) -> Fault | None:
    """Return all faults of a host as one, or None. `file` is the inventory's path, for the commands in `fix`.

    `common` are the faults that all hosts have, from `network_faults`.
    """
    faults = [*list_faults(record, file), *common]
    if not faults:
        return None
    return Fault(
        faults[0].word,
        ", and ".join(fault.what for fault in faults),
        "; ".join(dict.fromkeys(fault.fix for fault in faults)),
        full=any(fault.full for fault in faults),
        silent=any(fault.silent for fault in faults),
        alone=any(fault.alone for fault in faults),
    )


def list_faults(record: HostRecord, file: str) -> list[Fault]:
    """Return the faults that are in effect on a host. A partition can only be ended for all hosts together."""
    folder = paths.host_dir(record.cluster, record.hostname)
    partition = read_or_none(network.current_partition, record.cluster) or []
    parted = any(record.hostname in names for names in partition)
    heal = f"bootstrap local heal {file} {record.hostname}"
    faults = []
    if group(record).frozen():
        resume = f"bootstrap local resume {file} {record.hostname}"
        faults.append(Fault("paused", "the machine is paused", resume, silent=True, alone=True))
    if (folder / "cut").exists():
        faults.append(Fault("cut off", "the machine is disconnected from the network", heal, alone=True))
    if parted:
        what = "a network partition separates the machine from others"
        faults.append(Fault("parted", what, f"bootstrap local heal {file}"))
    if (folder / disk.FULL).exists():
        faults.append(Fault("disk full", "the disk was filled on purpose", heal, full=True))
    return faults


def _do(action: Callable[[HostRecord], None], state: str) -> Callable[[Faults, HostRecord], str]:
    """Return an entry for VERBS that runs `action`, and reports `state`."""

    def strike(_faults: Faults, record: HostRecord) -> str:
        action(record)
        return state

    return strike


def _resume(_faults: Faults, record: HostRecord) -> str:
    if not group(record).frozen():
        return "is not paused" if state.running(record) else "is off, and not paused"
    power.resume(record)
    return "is resumed"


def _heal(_faults: Faults, record: HostRecord) -> str:
    healed = _heal_host(record)
    return f"is healed: {healed}" if healed else "has nothing to heal"


def _heal_host(record: HostRecord) -> str:
    """End the faults that `heal` can end. Returns the result in words, or "" if there were none."""
    before = [fault.word for fault in list_faults(record, "")]
    power.heal(record)
    return ", ".join(HEALED[word] for word in before if word in HEALED)


def _pause(record: HostRecord) -> None:
    if not state.running(record):
        fix = f"start it with `bootstrap local start FILE {record.hostname}`"
        raise BootstrapError(
            "cannot pause the host, because it is off", where=record.hostname, fix=fix, code="host_off"
        )
    power.pause(record)


# What `heal` reports, by the word of the fault that has ended.
HEALED = {"cut off": "network connected", "parted": "out of the partition", "disk full": "disk space freed"}
VERBS: Mapping[str, Callable[[Faults, HostRecord], str]] = {
    "reboot": _do(power.reboot, "reboots"),
    "start": Faults.start,
    "pause": _do(_pause, "is paused"),
    "resume": _resume,
    "cut": _do(power.cut, "is disconnected from the network"),
    "heal": _heal,
    "kill": _do(power.kill, "is off"),
    "wipe": Faults.wipe,
    "fill": _do(disk.fill, "has a full disk"),
}
