"""The JSON requests that the command line sends to the agent on stdin. verbs.py says which verb takes which."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any, TypedDict

from .peers import Peers
from .releases import Origin
from .report import Generation

if TYPE_CHECKING:
    from typing import NotRequired

PULL_TIMEOUT = 600.0  # seconds for the pull of one image
PERMISSION_TIMEOUT = 420.0  # seconds until a cloud applies a new permission everywhere: Google documents 7 minutes


class SwapControl(TypedDict):
    """Replace the control object if it still has this generation."""

    control: Mapping[str, Any]  # in its stored form
    generation: Generation


class Invitation(TypedDict):
    """What an SSH host needs to join. A manager creates it, and the command line passes it to the host."""

    control: Mapping[str, Any]  # in its stored form
    token: str
    nodes: list[str]  # the IDs of all nodes
    peers: Peers  # for its port filter


class Install(TypedDict):
    """The systemd units of the agent that runs this verb."""

    units: Mapping[str, str]  # their texts by path


class Configure(TypedDict):
    """New settings for the engine."""

    daemon: Mapping[str, Any]  # the inventory's settings for daemon.json
    periods: NotRequired[Mapping[str, int | None]]  # the answer of the verb GRACE_PERIODS


class AuthorizedKeys(TypedDict):
    """The SSH keys of a host: see authorized_keys.py."""

    listed: list[str]
    unmarked: list[str]


class Unlock(TypedDict, total=False):
    """An unlock key that a person has entered. Without one, the stored keys are tried."""

    key: str


class Hostname(TypedDict):
    """The variable that stands for a service's hostname in the compose files, and its value for a new service."""

    variable: str
    default: str


class StackFiles(TypedDict):
    """What the present files of a stack say."""

    hash: str
    replicas: dict[str, int]  # by service


class Port(TypedDict):
    """A published port of a service."""

    stack: str
    service: str  # with the stack's prefix
    published: int  # 0 if swarm chooses it
    target: int
    protocol: str


class Ports(TypedDict):
    """Published ports of any services."""

    ports: list[Port]


class IngressRequest(TypedDict):
    """The setting of a new network `ingress`."""

    encrypted: bool


class Deployment(TypedDict):
    """A stack to deploy or to preview."""

    files: list[dict[str, str]]  # the compose files, each with its `path` and `text`
    env: dict[str, str]  # the values of the variables in the compose files
    # The agent stores the next four keys and reports them back, so that a later plan can tell what has changed.
    hash: str  # of the stack's files and variables
    base: NotRequired[str]  # the same hash without the `inherited` variables
    inherited: NotRequired[list[str]]  # the variables from the environment of the command line
    variables: NotRequired[str]  # the digests of the `inherited` variables
    values: NotRequired[list[str]]  # `NAME=value` for each variable that errors must not repeat
    beside: NotRequired[list[dict[str, str]]]  # the env files of the compose files, each with `name` and `text`
    objects: NotRequired[list[dict[str, Any]]]  # configs and secrets: kind, key, variable, name, labels, template, data
    logins: NotRequired[dict[str, dict[str, str]]]  # by registry: username, fingerprint, and usually password
    # The published ports by service, each as [port, protocol, whether it uses the ingress network]. Other services of
    # bootstrap's stacks give them up before the deployment.
    ports: NotRequired[Mapping[str, Sequence[Sequence[Any]]]]
    # By service: the `count` in the files, a `variable` for it, and `min` and `max` if it is autoscaled.
    replicas: NotRequired[dict[str, dict[str, Any]]]
    scalable: NotRequired[list[str]]  # the compose files' texts, with each number of replicas as its `variable`
    built: NotRequired[dict[str, str]]  # by the short name of each service with `build`: its image
    origin: NotRequired[Origin]  # who deploys which commit; without it, the stack has no history of releases
    keeps_images: NotRequired[bool]  # this run has not built the images; `built` names those that were running
    written: NotRequired[dict[str, list[str]]]  # by service: the volumes and folders that it mounts writable
    former: NotRequired[Mapping[str, list[str]]]  # by volume or folder: the services of any stack that lose it
    hostnames: NotRequired[dict[str, Hostname]]  # by service
    named: NotRequired[list[str]]  # the services whose anonymous volumes get names, although the files are unchanged
    removed: NotRequired[list[str]]  # for a preview: the stacks that the same plan removes
    subpaths: NotRequired[list[str]]  # the services that have a mount with `volume.subpath`
    # The kind of each bind mount from a Compose project's folder, by path: FILES, EMPTY or DATA (model/translated.py).
    project: NotRequired[dict[str, str]]
    once: NotRequired[list[str]]  # the services that a new release runs again if they have ended
    # Only if the deployment releases a tag that has moved: by service, the image with its digest.
    resolved: NotRequired[dict[str, str]]
    resolve: NotRequired[str]  # the value of `--resolve-image`
    detach: NotRequired[bool]  # do not wait for the new tasks, because the caller follows them
    release: NotRequired[str]  # of a stack with migrations: the digest of its hash and its images
    migrations: NotRequired[list[str]]  # the names of the stack's migrations
    # True if the files have only the services that others wait for. The stack's other services are then kept, and the
    # deployment is not recorded as complete.
    partial: NotRequired[bool]
    restoring: NotRequired[bool]  # the files have only the databases, into which `up --restore` loads their dumps
    https: NotRequired[dict[str, str]]  # a `certificate` and `key` with which the services of `https` verify each other


class Tags(TypedDict):
    """Images whose present digests are looked up in their registries."""

    images: list[str]
    logins: dict[str, dict[str, str]]  # as in `Deployment`


class ImageQuestion(TypedDict):
    """Images whose `VOLUME` paths are wanted."""

    images: list[str]
    logins: NotRequired[dict[str, dict[str, str]]]  # as in `Deployment`; with this key, the node pulls the images


class VolumeName(TypedDict):
    """The name for the anonymous volume that a service has at `path`."""

    stack: str
    service: str
    path: str
    volume: str


class Volume(TypedDict):
    """The settings of a volume, with the keys of the Engine API."""

    Driver: str
    Options: Mapping[str, str]


class Absence(TypedDict):
    """Nodes that are out of service at the same time."""

    nodes: list[str]  # their IDs
    restart: bool  # only their engines restart
    successors: bool  # similar machines join before these nodes leave


class Absences(TypedDict):
    """The steps of planned work, each with the nodes that it takes out of service."""

    steps: list[Absence]


class Spread(TypedDict, total=False):
    """Which tasks to spread. A selection that is empty or missing means all."""

    reason: str  # for the audit trail
    dry_run: bool
    services: Collection[str]
    stacks: Collection[str]
    pools: Collection[str]  # the pools that tasks may leave or enter


class LogQuery(TypedDict):
    """Which lines of a service's logs to read."""

    service: str
    since: str  # a time, or empty
    grep: str  # a regular expression
    volume: NotRequired[str | None]  # read the files that a log server keeps in this volume, instead of the containers
    offsets: NotRequired[Mapping[str, int]]  # by file: how many bytes were read before
    after: NotRequired[str]  # skip the files up to this name


class Recover(Unlock, total=False):
    """The request for all steps that recover a swarm without a quorum. Each step reads only some keys."""

    aside: bool  # use the newest raft log that the agent has moved out of the engine's way
    node_key: str  # check the unlock key against this key from a backup
    gone: Collection[str]  # the node IDs of the lost managers, which were fenced off
    epoch: int  # the recovered swarm's number, which grows with each recovery; from the answer of the step `force`
    removed: list[str]  # from the same answer: the IDs of all nodes that must not return
    volumes: Mapping[str, Mapping[str, str]] | None  # on ssh: each volume's state, by instance and volume name


class Restore(Unlock):
    """A backup from which to create the swarm."""

    backup: str  # its content in base64
    volumes: NotRequired[Mapping[str, Mapping[str, str]] | None]  # see Recover


class ServiceName(TypedDict):
    """The exact name of a service."""

    service: str


class FailedServices(TypedDict):
    """The services that do not run as wanted, for which the agent returns the log of one task each."""

    services: dict[str, bool]  # by name: True if a task has failed, False if its tasks are only starting
    secrets: list[str]  # lines that must not appear in the answer
    lines: NotRequired[int]  # the number of lines to return from the end of each log


class RotateByRequest(TypedDict):
    """What a scheduled job writes into the cluster's bucket to have the join tokens rotated."""

    id: str  # 16 random hexadecimal digits
    role: str  # worker, manager or all
    older_than: float  # seconds
