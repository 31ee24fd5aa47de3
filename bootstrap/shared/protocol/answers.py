"""The JSON documents that the agent prints in answer to the command line. verbs.py says which verb has which."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypedDict

from .homes import User
from .peers import Peers
from .releases import Origin
from .report import Beat, Cause, Generation, LateService, Split, Unplaced
from .requests import Invitation

if TYPE_CHECKING:
    from typing import NotRequired

MAX_FAILURES = 50  # failed tasks that are reported for one service; the newest ones are kept
Done = dict[str, bool]  # a single key, such as {"removed": true}; false if there was nothing to do


class StoredControl(TypedDict):
    """The control object, as this node reads it from its store."""

    control: dict[str, Any]  # in its stored form; empty if there is none
    generation: Generation  # on ssh, a word instead of a number if this is only a copy


class Founded(TypedDict, total=False):
    """The answer of `found`, which creates a new swarm on ssh. It is empty if the swarm is not ready in time."""

    control: dict[str, Any]  # in its stored form
    index: int  # the generation of the control object
    invitations: dict[str, Invitation]  # by role


class Admitted(TypedDict):
    """The answer of `admit`: how far a host has got in joining the swarm with its invitation."""

    # done, wait, refused, or foreign (the host is in another swarm); or what a manager must do first: "take seat" or
    # "lose seat". A seat is a machine's permission to join as a manager.
    step: str
    why: str
    node: NotRequired[str]  # the ID of the host's node, if the step is done
    peers: NotRequired[Peers | None]  # those of its port filter, likewise


class CaRotation(TypedDict):
    """The state of the rotation of the root CA."""

    rotating: bool
    nodes: int
    late: list[dict[str, str]]  # the `id` and `state` of the nodes that do not use the new CA yet
    published_version: int  # of the join tokens, which change at the end


class Emptied(TypedDict, total=False):
    """The answer of the commands that take the tasks off a node, such as `drain` and `remove`."""

    interrupted: dict[str, str]  # by service: why its tasks could not be rescheduled
    drained: bool  # false if the node was removed before it was drained
    unconfirmed: bool  # the node is down or sends no reports, so containers that swarm has forgotten may still run
    down: bool  # swarm cannot reach the node, or has removed it, so its containers may still run
    removed: bool  # false if the node was gone already, or stays because it is `unconfirmed`
    emptied: bool  # the node had no tasks left when it was removed, or was down


DOWN: Emptied = {"unconfirmed": True, "down": True}


class Interruption(TypedDict):
    """What happens to the services while some nodes are out of service together (a `requests.Absence`)."""

    services: dict[str, str]  # the reason for each interrupted service, by its name
    with_data: list[str]  # all services that write to a volume or a folder
    tasks: int  # how many tasks run on these nodes


class SpreadService(TypedDict):
    """The result of spreading a service whose tasks were distributed unevenly over the nodes."""

    name: str
    before: dict[str, int]  # the number of its tasks, by hostname
    after: dict[str, int]
    why: str | None  # why the tasks are still uneven, or None
    failed: bool  # rescheduling the tasks was tried, without success


class Deployed(TypedDict):
    """A deployed stack."""

    deployed: bool
    remarks: list[str]  # warnings for the user


class RunningTask(TypedDict):
    """A task whose container runs."""

    name: str  # such as shop_web.1
    node: str  # the node's ID
    container: str


class RunningTasks(TypedDict):
    """Where a service runs."""

    services: list[str]  # the names of all services
    tasks: list[RunningTask]  # by slot; those that swarm is stopping are last


class FailedTask(TypedDict):
    """The task that shows why a service does not run."""

    service: str
    node: str  # the node's ID
    state: str
    time: str  # since when it has this state
    lines: list[str] | None  # the end of its log, without the values of its variables; None if it cannot be read


class Difference(TypedDict):
    """A setting of a service that would change. `old` and `new` are None unless plans may show the values."""

    name: str
    change: str  # added, removed or changed
    old: Any
    new: Any


class ServiceDifference(TypedDict):
    """A service that a deployment would change."""

    name: str
    change: str  # added, removed or changed
    fields: list[Difference]


class MissingImage(TypedDict):
    """An image that a service needs, and that its registry does not have or refuses."""

    image: str
    nodes: list[str]  # the IDs of the nodes that can run the service now


class KnownLayers(TypedDict):
    """Which layers of a new image a node has already."""

    count: int  # how many of the image's layers the node has, counted from the lowest
    containerd: bool  # the engine uses containerd's image store


class NodeImages(TypedDict):
    """Which of the images in a request a node has."""

    node: str  # the node's ID; empty before it has joined
    images: list[str]


class Digests(TypedDict):
    """What the registries say about tags. An image that its registry lacks is in neither field."""

    digests: dict[str, str]  # by image
    unknown: list[str]  # the images whose registry does not respond, or refuses the login


class Preview(TypedDict):
    """What a deployment of a stack would do."""

    services: list[ServiceDifference]
    missing: dict[str, MissingImage]  # by service
    refused: dict[str, MissingImage]  # likewise, if the registry refuses the service's login
    fixed: list[str]  # configs and secrets with a fixed name and other content, such as `config site`
    volumes: dict[str, bool]  # by volume that gets another driver or other options: whether services use it now
    relabelled: list[str]  # volumes that get other labels
    hostnames: NotRequired[dict[str, str]]  # the hostnames that new services get: see stacks/hostnames.py
    lost_subpaths: NotRequired[list[str]]  # the services whose `volume.subpath` the manager's client would drop
    migrations: NotRequired[list[str]]  # the migrations that have not completed for this release
    withdrawn: NotRequired[list[str]]  # its changes that `rollback` has undone, such as `image of shop_web`


class RollbackPreview(TypedDict):
    """What a rollback would do."""

    withdrawn: Origin  # the release that is rolled back
    target: Origin  # the release to which the stack returns
    is_done: bool
    services: list[ServiceDifference]
    secrets: list[str]  # the secrets that a service gains or loses
    images: list[str]  # the images that a service gains
    jobs: list[str]  # the changed services that swarm runs once after each change
    migration: str  # the job of a migration that still runs, or ""
    missing: dict[str, MissingImage]  # by service: an image that its registry lacks (this manager, if it has none)
    refused: dict[str, MissingImage]  # likewise, if the registry refuses the login
    untested: dict[str, MissingImage]  # likewise, if a needed login is missing and the service stops its tasks first
    replicas: dict[str, int | None]  # of each service after the rollback; None unless its mode is replicated
    users: list[User]  # the services that have data after the rollback


class Workload(TypedDict):
    """The services, their tasks and the sizes of the nodes.

    If the request waited for a new `version` and nothing changed, the answer has only `version` and `usage`.
    """

    version: str  # changes with this document
    health: str  # changes only with what the checks of `status` depend on
    services: list[ServiceSummary]
    nodes: dict[str, dict[str, float]]  # `cpus` and `memory_bytes`, by node ID
    states: dict[str, list[str]]  # state and availability, by node ID
    # `cpus` and `memory_bytes` of the running tasks, by service, as far as nodes report them. It does not change `version`.
    usage: dict[str, dict[str, float]]


class Service(TypedDict):
    """What `status` shows of a service: see docs/reference/json.md. Its variables, commands, labels and secrets stay on the node."""

    name: str
    stack: str | None
    mode: str
    image: str
    running: int
    desired: int
    waiting: int  # how many tasks have no node
    waiting_for: str | None  # swarm's reason for that
    reserved: dict[str, float]  # the `cpus` and `memory_bytes` that one task reserves
    constraints: list[str]
    ports: list[dict[str, Any]]
    update: str | None
    changed_at: str | None
    change: str
    failures: list[dict[str, Any]]  # the `id`, `time`, `node` and `error` of tasks that have failed in the last hour
    autoscale: Autoscale | None  # if its replicas follow its load


ReplicaChange = TypedDict("ReplicaChange", {"time": str, "from": int, "to": int, "why": str})


class Autoscale(TypedDict):
    """The autoscaling settings from a service's labels, and the last change of its replicas."""

    min: int
    max: int
    cpu: int  # the target, in percent of the reservation
    idle_s: int
    last_change: ReplicaChange | None  # since another program has last changed the service


class ServiceSummary(Service):
    """A service with the facts from which the command line judges it."""

    placed: list[list[Any]]  # [node ID, image, state, count] of its tasks; the image is "" if it is the service's
    holds: dict[str, list[int]]  # by node ID: the billionths of a CPU and the bytes that its tasks reserve
    late: LateService | None  # set if too few tasks run, or an update is paused
    looping: bool  # its tasks fail again and again, even if they run at this moment
    # Set if the service has several replicas that all run in one zone and may be spread. The only key, `prefers_zones`,
    # says whether the service has a placement preference for zones.
    piled: dict[str, bool] | None
    suited: list[str]  # if it is piled or displaced, or tasks wait: the IDs of the nodes that meet its constraints
    unplaced: Unplaced | None  # if tasks wait
    series: FailureSeries | None  # its recent failures; None if there are none
    completed: int  # the replicas or nodes whose task has ended without an error, for good or until a long restart delay is over
    has_quit: bool  # its last update has replaced a task that kept running with one that has completed at once
    displaced: bool  # a global service whose constraints no node meets any more, so that swarm wants no task
    left_on: list[str]  # of a global service: the IDs of paused nodes that keep a task of another version
    job: Job | None  # in a job mode
    rollout: Rollout | None  # while swarm updates it, or tasks of another version run
    autoscale_error: str  # why its labels for autoscaling have no effect, or empty


class FailureSeries(TypedDict):
    """The recent failures of a service's tasks in its present version."""

    count: int  # of the replica with the most failures; swarm remembers only the last four or five
    interval_s: float  # the median time between two failures
    error: str  # of the last failure, with its cause
    cause: Cause | None
    unproven: bool  # a task has failed soon after its start, and its successor has not run for longer yet


class Job(TypedDict):
    """The present run of a service in a job mode."""

    completed: int  # how many of its `total` tasks have completed
    total: int
    begun_at: str | None
    unfinished: bool  # swarm is still working on the run, or has not found a node for it
    working: bool  # a task runs, and is not just the next of many attempts
    advanced_at: str | None  # when a first attempt last reached a state, or else when the run has begun
    failures: int  # of the tasks that have neither completed nor are working
    gave_up: bool  # a task has not completed, and is not started again
    error: str  # of the last failure, or why a task gets no node
    cause: Cause | None
    repeats: bool  # an earlier run with the same settings has completed, or may have: global jobs keep no old tasks


class Rollout(TypedDict):
    """The progress of an update that replaces a service's tasks."""

    updated: int  # running tasks of the present version
    old: int  # tasks of other versions that swarm has not begun to stop
    starting: list[str]  # the states of new tasks that do not run yet
    advanced_at: str | None  # when a new task last reached a state, unless it is a further attempt
    pause_s: float  # for how long `delay`, `monitor` and `stop_grace_period` may hold the next step up
    error: str  # of the last new task that has failed or gets no node
    cause: Cause | None
    starts_first: bool
    per_node: int | None  # how many tasks fit on a node, because of a port or `max_replicas_per_node`


class HttpsState(TypedDict, total=False):
    """The state of the stack that serves the HTTPS sites.

    The keys after `entries` exist only if the certificate service answers.
    """

    error: str  # set by the command line, in place of all other keys: why the manager does not answer
    entries: dict[str, EntryState]  # by the node's name
    sites: dict[str, SiteState]
    stopped: list[str]  # the services without replicas; empty if all backends answer
    tasks: dict[str, RecentTasks]  # of the proxy, the certificate service and failing backends; also if nothing answers
    copied: bool  # the certificate service would start with its present certificates on another node
    root: str | None  # the root certificate of `tls: internal`
    now: float  # the Unix time of this machine


class RecentTasks(TypedDict):
    """When the tasks of a service last changed, and on which nodes they belong."""

    changed_at: str | None  # when one of them last reached a state
    nodes: list[str]  # the IDs of the nodes that should run one


class Served(TypedDict):
    """The period of validity and the fingerprint of a certificate."""

    begins: int  # Unix time
    expires: int
    sha256: str


class EntryState(TypedDict):
    """The proxy of an entry node. A backend is written as SERVICE:PORT."""

    node: str  # the node's ID
    error: str  # why the proxy does not answer, or empty
    current: bool  # the proxy has the present configuration
    unreached: NotRequired[list[str]]  # the backends that do not answer the proxy; missing if none was asked
    # The backends that accept only TLS, which their sites do not use; each with whether it accepts the site's name.
    expects_tls: NotRequired[dict[str, bool]]
    served: NotRequired[dict[str, Served | None]]  # by site: the certificate that a visitor gets
    failing: NotRequired[dict[str, str]]  # by site: its backend, if that answers but a visitor gets 502 or 504
    silent: NotRequired[list[str]]  # the sites for which two handshakes got no answer
    incomplete: NotRequired[bool]  # there was no time for some checks


class SiteState(TypedDict):
    """What the certificate service has for a site."""

    tls: str
    issued: Served | None
    stored: float  # when the service obtained the `issued` certificate, in Unix time
    failure: str  # why the last attempt to obtain one has failed, or empty


class LogPage(TypedDict, total=False):
    """Log lines from the containers, or those of one hour from a volume."""

    lines: list[dict[str, str]]  # time, cluster, stack, service, task, node, stream, id, message
    cut: bool  # a container has more lines
    since: str  # for the next query of the containers
    # Only with lines from containers: this node's volumes in which a log server has kept lines of the service.
    volumes: list[str]
    found: bool  # this node has the volume
    file: str  # empty after the last page
    offset: int  # in that file, for the next query
    size: int  # of that file


class BackupPlace(TypedDict):
    """The manager that should make a backup."""

    node: str
    hostname: str
    tasks: int  # how many tasks the restart of its engine stops
    downtime: bool  # the other managers have no quorum while its engine is off


class Backup(TypedDict):
    """The description of a backup, which is also its file backup.json."""

    format: int
    name: str
    created: str
    cluster: str
    uid: str  # this and the next two: as in the control object
    swarm_id: str | None
    epoch: int
    engine: str  # this and the next three: of the manager that made it
    node: str
    node_id: str
    address: str
    autolock: bool
    sha256: str  # of its archive
    migrated: NotRequired[int]  # as in the control object; 0 if it is missing
    content: NotRequired[str]  # with `--give`: the backup in base64
    size: NotRequired[int]  # added by the command line with `--kept`: the backup's size in bytes


class Restored(TypedDict, total=False):
    """The result of restoring a swarm from a backup.

    Unless it is `done`, the command line passes this document to another manager, which continues the restore.
    """

    done: bool
    node_id: str  # of the manager in the backup
    lost: str  # that manager's address at the time of the backup
    address: str  # the address of this machine
    token: str  # the version of the join token for managers
    invitation: Invitation  # added by the command line, on ssh


class Remains(TypedDict, total=False):
    """What a manager still has of a swarm without a quorum, so that the command line can choose the best survivor."""

    node_id: str
    state: str  # as in Report, or down or slow
    expired: bool  # the node's certificate has expired
    error: str  # of its swarm node
    quorum: bool  # a write was committed
    has_log: bool  # the manager has a raft log
    # The last `term` and `index` of its raft log, until when it was `led`, and when it was `written`.
    log: dict[str, Any]
    aside: dict[str, Any] | None  # the newest log that was set aside: path, node_id, epoch, swarm_id, written
    recovery: dict[str, Any] | None  # the manager's note on disk, while it recovers the swarm
    beats: dict[str, Beat]  # the managers' health reports by instance, if the store is outside of the swarm
    split: Split | None  # the split that it remembers, unless the other side is gone


class Recovered(TypedDict):
    """The result of a recovery, in which one manager continues the swarm."""

    epoch: int  # increases whenever a manager creates or recovers the swarm
    removed: list[str]  # the IDs of all nodes that must not return
    services: int  # how many services the manager's raft log has
