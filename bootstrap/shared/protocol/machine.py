"""What each node reports to the managers about its own machine. Keys that end in `_s` are seconds."""

from __future__ import annotations

from typing import Literal, TypedDict

# A node connects to each manager with TLS, in which both show their swarm certificates. It then sends one MachineReport
# in each line, as JSON. Nothing is sent back. A manager keeps only each node's last report, in memory.
REPORT_PORT = 2378  # TCP, on the advertised address of each manager
MAX_WORKERS = 1000  # the size of a cluster up to which everything has been measured
REPORT_INTERVAL = 5.0  # seconds between two reports, unless something changes
MAX_REPORT_BYTES = 128 << 10
# A connection that negotiates this by ALPN carries questions instead of reports. Each line is a list of names of
# services and of images (REPOSITORY@DIGEST or REPOSITORY:TAG). The answer is a line with one boolean for each name:
# whether such a service exists, or a service has this image now. It is null if the manager cannot list the services.
QUESTIONS = "bootstrap-names/1"
PEER_QUESTIONS = "bootstrap-peers/1"  # likewise, for port_filter/sharing.py
IMAGE_QUESTIONS = "bootstrap-images/1"  # likewise, for prefetch/offers.py
MAX_NAMES = 300  # of one question, so that the longest names fit into MAX_REPORT_BYTES
FAILURE_LIMIT = 300.0  # seconds for which a loop of the agent may fail, or a node that has reported may be silent

Fault = Literal[
    "disk_full",  # the engine's disk
    "inodes_full",  # on the engine's disk
    "disk_failed",  # the engine's disk is read-only
    "firewall_missing",  # Docker's firewall rules are gone
    "forwarding_off",  # the kernel forwards no packets
    "bridge_down",  # the bridge that connects containers to the outside
    "network_blocked",  # none of the above applies, but containers get no answers where the host gets some
    "no_credentials",  # the inventory gives the machine an `identity`, but it has no valid credentials for that
    "ports_open",  # on ssh: the rules of the port filter cannot be written
    "no_ingress",  # the node has no address in the network `ingress`, so the routing mesh's ports are closed on it
]
# What a service has in anonymous volumes on one node, in the answer of the verb `reported-volumes`.
NONE = "none"  # it has no anonymous volumes
SCRATCH = "scratch"  # its anonymous volumes are empty, or at a path such as /tmp
FILLED = "filled"  # they have files


class Share(TypedDict):
    """How much of a resource is in use."""

    used: float
    total: float


class Usage(TypedDict):
    """The resources of a machine. The disk is the engine's, or containerd's if that has less room."""

    cpus: Share  # the average since the last report
    memory_bytes: Share  # without the cache that can be dropped
    disk_bytes: Share
    inodes: Share  # both 0 if the file system has no limit


# The advice for each `reason` of a data disk's problem.
DISK_CURES = {
    "unformatted": "restore a snapshot with `from`, or repair its device on the machine with `e2fsck -b 32768 DEVICE`",
    "damaged": "make a snapshot, then repair its device on the machine with `e2fsck DEVICE`",
    "hides_volumes": "on the machine, move them from `volumes` in Docker's data folder to /var/lib/bootstrap-data/volumes",
    "tool_failed": "the agent retries; the machine's kernel log may show the cause",
    "needs_reboot": "reboot the machine",
    "needs_restart": "restart the machine's engine",
}


class DataDiskState(TypedDict, total=False):
    """This machine's data disk. Only a mounted one has the keys after `problem`."""

    # None if all is well. Else it has "code", "what", and "reason" (a key of DISK_CURES, or empty).
    problem: dict[str, str] | None
    free: int  # bytes
    total: int
    writable: bool
    growing: bool  # its file system is smaller than the disk


# Why lines of logs were lost. The agent keeps a container's log files by hard links until they are sent.
LossCause = Literal[
    "buffer",  # the unsent lines exceeded their limit
    "rotated",  # the engine deleted files before they were linked
    "truncated",  # a program emptied a file
    "rejected",  # the log destination refused them
    "uncollected",  # the container was removed while its files could not be linked
]


class IdentityState(TypedDict):
    """Whether a node's containers get credentials for the cloud identity that the inventory gives its pool."""

    identity: str  # the identity with which the machine was created; "" if it has none
    valid_s: int  # seconds until its credentials expire; 0 without any
    error: str  # of the last attempt to get credentials


class LogsState(TypedDict):
    """Whether this node's logs reach the log destination."""

    running: bool
    error: str
    failing_s: int
    waiting_bytes: int
    lost: dict[str, int] | None  # {"lines": number of lost lines, "ago_s": seconds since the last loss}
    loss_causes: list[LossCause]  # of the last day
    collect_error: str  # why the files of some containers cannot be linked or read, or empty


class DiskPart(TypedDict):
    """Something that takes space on the engine's disk."""

    kind: str  # unused_images, images, containers, logs, unsent_logs, volumes, build_cache, other, or unknown if nothing is measured
    bytes: int
    largest: str  # the service, container or volume that has most of it, or empty


class HiddenRoute(TypedDict):
    """A route of the host inside or around the subnet of one of the engine's bridges."""

    bridge: str
    subnet: str
    route: str


class UnmanagedPlace(TypedDict):
    """A volume or folder of a node to which a container outside the swarm can write."""

    container: str
    kind: str  # LOCAL, DEVICE or FOLDER of homes.py


class MachineState(TypedDict):
    """The part of a report that a manager passes on with `status`."""

    usage: Usage
    faults: list[str]  # values of Fault
    data_disk: DataDiskState | None  # None if the machine has none
    logs: LogsState
    # The services whose running tasks have lost a process to a shortage of memory in the last hour.
    killed_in: list[str]
    disk_contents: list[DiskPart]  # the largest first; empty unless the disk stays above the limit of the cleanup
    # By service, the path of an anonymous volume with files in a running task.
    anonymous: dict[str, str]
    unnamed: list[str]  # the services that run here with an anonymous volume that is not temporary, even an empty one
    volumes_left: list[str]  # the written image volumes that no running task mounts
    unmanaged: dict[str, UnmanagedPlace] | None  # the first ones, by volume or path; None if they are unknown
    stopped: list[str]  # the containers outside the swarm that have not run since a planned restart stopped them
    hidden_routes: list[HiddenRoute]
    failed_hook: str  # the line of protocol/boots.py for a post-join hook that has not passed yet, or empty
    due_hook: str  # the step of the first post-join hook that has not passed for this node, or empty


class TaskUsage(TypedDict):
    """What a task uses, measured as in Usage."""

    service: str
    cpus: float
    memory_bytes: float


class Ending(TypedDict):
    """What the engine knows about the end of a task, beyond the exit code that the swarm has."""

    code: str  # memory: the kernel has killed it. unhealthy: its health check has failed
    detail: str  # the last output of the health check, or empty


class StalledLoop(TypedDict):
    """A loop of the agent that has not succeeded for too long."""

    name: str
    state: str  # failing, hung, or silent: a manager gets no reports any more
    seconds: int
    error: str  # the type and place of the last exception, without its message; empty unless it is failing


class MachineReport(MachineState):
    """One report. Its sender is not named here, since the certificate proves who that is."""

    booted: str  # when its init system was started; empty if that is unknown
    engine_started: str  # when the engine was started; empty if that is unknown
    tasks: dict[str, TaskUsage]  # by task ID; `tasks` and `endings` are cut short if the report gets too large
    endings: dict[str, Ending]  # by task ID, for as long as the engine keeps the container
    # By task ID, the service of each container that runs or starts. None if the list would be incomplete.
    containers: dict[str, str] | None
    pulls: dict[str, str]  # by service ID: why the engine could not pull its image
    loops: list[StalledLoop]
    volumes: dict[str, bool]  # by service that runs here: whether a task has an anonymous volume, also an empty one
    # {service that runs here: {named volume: when it was created}}, in seconds since 1970 by this node's clock.
    # The time is 0 if the files can be older than the volume, as on a file server.
    volumes_created: dict[str, dict[str, int]]
    volumes_unsaved: dict[str, str]  # by VOLUME or VOLUME/PATH to which a running Redis saves: its service
    # By volume: the same times, for all volumes that the node had when it joined, or when its agent started.
    volumes_kept: dict[str, int]
    volumes_written: dict[str, str]  # the service that runs or ran here, by each volume that reports/written.py finds


class Containers(TypedDict):
    """The running containers in the last report of a node."""

    services: dict[str, str]  # by task ID
    age_s: float | None  # since the report has arrived; None if `services` can be incomplete


UNLISTED: Containers = {"services": {}, "age_s": None}  # for a node whose containers are unknown
