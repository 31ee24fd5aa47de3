"""The names that the command line and the nodes' agent share. Running clusters have stored them, so none can change."""

from __future__ import annotations

from collections.abc import Mapping

# Labels of nodes, which managers write
LABEL_NAME = "bootstrap.name"  # the name that `status` shows, which need not be the hostname
LABEL_POOL = "bootstrap.pool"
MANAGERS = "managers"  # the reserved pool name of the managers
LABEL_ZONE = "bootstrap.zone"
LABEL_INSTANCE = "bootstrap.instance"
LABEL_DISK = "bootstrap.disk"  # the name of the node's data disk
LABEL_HOME = "bootstrap.home."  # a prefix, followed by the name of a volume whose data is on this node: see homes.py
LABEL_POOL_KEYS = "bootstrap.pool-labels"  # the labels that came from the pool, to remove them if the pool drops them
LABEL_FORMER = "bootstrap.former"  # the ID of the machine's earlier node, whose hand-set labels this node has got
LABEL_HOLD = "bootstrap.hold"  # an operator or an upgrade has set the availability, so the leader must not change it
LABEL_INGRESS = (
    "bootstrap.ingress"  # when the leader last asked for the node's address in that network; nothing reads it
)
LABEL_AGENT = "bootstrap.agent"  # the versions of the node's agent, separated by commas, the present one first
# The value of LABEL_HOLD while the engine is upgraded. An availability that an operator had set follows: `upgrade:pause`.
HOLD_FOR_UPGRADE = "upgrade"

# The services that run backups of data once. They have the mode `replicated`, but must never be rescheduled or restarted.
LABEL_JOB = "bootstrap.backup-job"  # on these services and their configs and networks; its value is the run's ID
JOB_PREFIX = "bootstrap-backup-"  # the start of these services' names

# The start of the names of images that `up` copies to the nodes. An engine tries to pull each image before a task starts;
# with this registry it fails at once, without asking DNS or a proxy.
COPIED_IMAGES = "localhost:1/bootstrap/"

# The labels and the start of the names of the services that run migrations and `bootstrap run` once.
LABEL_COMMAND = "bootstrap.job"  # on these services and their leases; its value is the name of the job
LABEL_COMMAND_STACK = "bootstrap.job.stack"  # with Docker's own label, a deployment would remove the job
COMMAND_PREFIX = "bootstrap-job-"
JOB_PREFIXES = (JOB_PREFIX, COMMAND_PREFIX)

# Files on a node
AGENT_PROGRAM = "/usr/local/lib/bootstrap/agent.pyz"
IDENTITY_UNIT = "bootstrap-identity"  # the socket and the service that give containers their credentials
AGENT_CONFIG = "/etc/bootstrap/agent.json"
CLIENTS_KEY = "clients"  # in the identity file on `ssh`: the addresses that no bridge may take, separated by spaces
CONTROL_COPY_FILE = "/var/lib/bootstrap/agent/control.json"  # on a cloud's managers: a copy of the shared document
MOUNTS_FILE = "/var/lib/bootstrap/agent/mounts.json"  # on ssh: the disks for which the engine waits
PEERS_FILE = "/run/bootstrap/peers.json"  # on ssh: the addresses that the port filter accepts
HOOKS_FOLDER = "/etc/bootstrap/hooks"  # with a folder for each moment: pre-join, post-join, pre-drain
MAX_RESTART_GRACE = 900  # seconds of its grace period that a task gets before its engine restarts
HOOK_TIMEOUT = 600  # seconds for one script in these folders
NO_INSTANCE = "i-00000000000000000"  # on AWS, for calls that only check a permission
WITHOUT_ENGINE = "/var/lib/bootstrap/without-engine"  # exists on an SSH host that had no engine before the cluster
STEPS_FOLDER = "/var/lib/bootstrap/steps"  # the last output of each hook, and the error of other steps of a boot
INSTANCE_FILE = "/var/lib/bootstrap/instance"  # the machine for which the boot script has written the settings
PROXY_FILE = "/etc/systemd/system/docker.service.d/bootstrap-proxy.conf"  # `docker.proxy`, as Environment= lines
CONTROL_COPY = "copy.json"  # in the store's folder on ssh: {"index", "control"}

# In the store, where a cluster keeps its shared document (the control object), its secrets and its backups
JOIN_TOKEN = "join-token"  # noqa: S105 - the name of a secret
UNLOCK_KEY = "unlock-key"
BACKUP_SUFFIX = ".tar"
OPERATOR_LOCK_TTL = 60.0  # seconds for which a command's lock on the cluster lasts; it is renewed every 15

# Why the cluster's groups do not count a machine that has its tags
STANDBY = "standby"
DETACHED = "detached"  # on GCP: abandoned
FOREIGN = "foreign"  # it belongs to another group

# On AWS
DRAIN_HOOK = "bootstrap-drain"  # the lifecycle hook of every group: an instance ends after our answer or a timeout
ARRIVAL_HOOK = "bootstrap-arrival"  # the lifecycle hook for new instances, in the groups of worker pools
DATA_DEVICE = "/dev/sdf"  # EC2 refuses a second disk with the same name, so an image must not use it
XEN_DATA_DEVICE = "/dev/xvdf"

# On GCP: keys of both a label and the metadata of a machine
RESERVE_MARK = "bootstrap-reserve"  # its group keeps stopped machines in reserve
DISK_MARK = "bootstrap-disk"  # the name of its data disk
LEAVING_MARK = "bootstrap-leaving"  # it is about to be deleted

# On GCP: names of resources
DISK_ID_INFIX = "-data-"  # the ID of a data disk, which is also the name of its device, ends with this and a number


def is_copied(image: str) -> bool:
    return image.startswith(COPIED_IMAGES)


def is_suspended(labels: Mapping[str, str]) -> bool:
    """Return whether the node with these labels is out of service for an upgrade of its engine."""
    return labels.get(LABEL_HOLD, "").partition(":")[0] == HOLD_FOR_UPGRADE


def recorded_versions(labels: Mapping[str, str]) -> list[str]:
    """Return the versions of the agent in a node's labels."""
    return [version for version in labels.get(LABEL_AGENT, "").split(",") if version]


# Docker's own
RAFT_PORT = 2377  # TCP, on managers
GOSSIP_PORT = 7946  # on every node: the engines exchange the names of tasks
DEFAULT_DATA_PATH_PORT = 4789  # UDP, on every node: the traffic of overlay networks
GATEWAY_BRIDGE = "docker_gwbridge"  # connects the containers of overlay networks to the outside
SHARED_VOLUMES = ("nfs", "nfs4", "cifs")  # types of volumes that are on another machine
TEMPORARY_FOLDERS = ("/dev/", "/proc/", "/run/", "/sys/", "/var/run/")  # of a node: without data, but with sockets
SERVICE_LABEL = "com.docker.swarm.service.name"  # of a task's container
TASK_LABEL = "com.docker.swarm.task.id"


def release(version: str) -> int:
    """Return the number of the release in `3-5273ebd1e0c3`.

    It is 0 for the first release, whose versions had no number.
    """
    number, _, build = version.partition("-")
    return int(number) if build and number.isdigit() else 0
