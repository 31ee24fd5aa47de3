"""Declare the verbs of the agent, in the order of its help.

A declaration has this form. Where a type is a plain dict, the comment beside it names its keys.

    NAME: Verb[Request, Answer] = Verb(words, help text, function, *arguments)
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, TypeVar

if TYPE_CHECKING:  # each command on a node imports this file, and most need few of these
    from . import answers, backups, homes, jobs, releases, requests
    from .alerts import AlertSettings, Delivery
    from .answers import Done
    from .control import LastBackup, Rotated
    from .https import Layout
    from .machine import Containers, DataDiskState, IdentityState, LogsState, Usage
    from .peers import Peers
    from .report import LateService, Network, Report, SwarmOptions

Request = TypeVar("Request")
Answer = TypeVar("Answer")
Argument = tuple[str, dict[str, Any]]  # its name, and the options of argparse's `add_argument`


class Verb(str, Generic[Request, Answer]):  # noqa: SLOT000 - a subclass of str cannot have slots
    """The first words of a command, with the types of its JSON on stdin, or None, and on stdout.

    `function` is `module:name` in `bootstrap.agent`. It gets the context, then the `arguments`: options by keyword, and
    the others in their order. It returns the answer, or None for {"done": true}.

    A verb is a string, so the command line passes it as an argument: `agent.pyz VERB ARGUMENT… --expect=VERSION`. Only
    an agent of that version accepts this. The agent builds its parser from VERBS, and imports a function only when its
    verb runs.
    """

    def __new__(cls, words: str, *_: Any) -> Any:
        return super().__new__(cls, words)

    def __init__(self, _: str, text: str, function: str, *arguments: Argument) -> None:
        self.function = function
        self.text = text
        self.arguments = arguments
        self.variants: dict[str, Verb[Any, Any]] = {}

    def variant(self, word: str, function: str, *arguments: Argument) -> Verb[Any, Any]:
        """Declare a flag, or a value of the first argument, that has its own function and types."""
        self.variants[word] = Verb(f"{self} {word}", "", function, *arguments)
        return self.variants[word]


def _flag(name: str, text: str | None = None) -> Argument:
    return name, {"action": "store_true", "help": text}


ROLES = ("worker", "manager")
STDIN: Argument = ("", {})  # the function gets the JSON on stdin in this place
VARIANTS: dict[str, Any] = {}  # the options of an argument whose choices are the variants of its verb
_NAME: Argument = ("name", {"metavar": "NAME"})
_NODE: Argument = ("node", {"metavar": "NODE_ID"})
_TIMEOUT: Argument = ("--timeout", {"type": float, "default": 900.0, "help": "seconds"})
# The values of --if-silent: what the agent does after it has drained a node that does not report its containers.
ESTIMATE = "estimate"  # wait for the grace periods of the containers
RETURN = "return"  # answer with `unconfirmed`, so that the command line can ask the node itself
CONTINUE = "continue"  # go on with the next step, because the command line has asked the node
_IF_SILENT: Argument = ("--if-silent", {"choices": (ESTIMATE, RETURN, CONTINUE), "default": ESTIMATE})
_SECONDS: Argument = ("--seconds", {"type": float, "default": 0.0})
_STEP: Argument = ("step", {"metavar": "STEP"})
# Placeholders for the `function` of a verb.
_IN_MAIN = ""  # `__main__` has the function, and runs it without this file, so that a new node starts sooner
_BY_VARIANT = ""  # only the variants have functions

# This node, and the swarm as a whole
BOOT: Verb[None, Done] = Verb("boot", "identify this machine and write daemon.json, before the engine starts", _IN_MAIN)
JOIN: Verb[None, Done] = Verb("join", "join the swarm, or create it on the first manager", _IN_MAIN)
RECONCILE: Verb[None, Done] = Verb(
    "reconcile", "keep this node in the swarm; on the leader, also maintain the cluster", _IN_MAIN, _flag("--once")
)
ROTATE: Verb[None, Rotated] = Verb(
    "rotate",
    "rotate the join tokens and publish them",
    "commands.handlers:rotate",
    ("--role", {"choices": (*ROLES, "all", "unlock"), "default": "all", "help": "unlock: the unlock key"}),
    ("--if-older-than", {"type": float, "default": 0.0, "metavar": "SECONDS", "help": "rotate only older tokens"}),
    _flag("--if-due", "rotate only on the leader, and only if the inventory's period is over"),
)
UNLOCK: Verb[requests.Unlock, Done] = Verb(
    "unlock",
    "unlock the engine with the key in the JSON on stdin, or with a stored one",
    "commands.handlers:unlock",
    STDIN,
)
CONFIGURE_SWARM: Verb[SwarmOptions, SwarmOptions] = Verb(
    "configure-swarm",
    "change autolock and the lifetime of certificates; JSON on stdin",
    "leader.tokens.swarm_settings:configure",
    STDIN,
)
ROTATE_CA: Verb[None, answers.CaRotation] = Verb(
    "rotate-ca",
    "print the state of the root CA's rotation; --begin starts one",
    "leader.tokens.swarm_settings:rotate_ca",
    _flag("--begin"),
)
BACKUP: Verb[None, answers.Backup] = Verb(
    "backup",
    "back up the swarm's state; the engine restarts",
    "commands.handlers:back_up",
    _flag("--choose", "only print which manager should make the backup"),
    _flag("--downtime", "allow it if the swarm has no quorum meanwhile"),
    _flag("--give", "print the backup instead of storing it"),
    _flag("--kept", "only record that the command line keeps a backup; JSON on stdin"),
    _TIMEOUT,
)
CHOOSE_BACKUP: Verb[None, answers.BackupPlace] = BACKUP.variant("--choose", "commands.handlers:choose_backup")
RECORD_BACKUP: Verb[answers.Backup, dict[str, LastBackup]] = BACKUP.variant(
    "--kept", "commands.handlers:record_backup", STDIN
)  # answer: last_backup
_RESTORE: Verb[None, Done] = Verb(
    "restore", "restore the swarm from a backup; JSON on stdin", _BY_VARIANT, ("step", VARIANTS)
)
RESTORE: Verb[requests.Restore, answers.Restored] = _RESTORE.variant("create", "commands.handlers:restore", STDIN)
INHERIT: Verb[answers.Restored, dict[str, int | None]] = _RESTORE.variant(
    "inherit", "recovery.inherit:inherit", STDIN
)  # answer: epoch
LEAVE: Verb[None, Done] = Verb(
    "leave",
    "leave the swarm and stay out of it until `join` or the next boot",
    "commands.handlers:leave",
    _flag("--force"),
)
STOP_TASKS: Verb[dict[str, int | None], Done] = Verb(
    "stop-tasks",
    "stop the tasks of this node while swarm cannot; JSON on stdin",
    "member.stop_tasks:stop_tasks",
    ("uid", {"metavar": "CLUSTER_UID"}),
    STDIN,
    _TIMEOUT,
)  # request: the answer of GRACE_PERIODS
STATUS: Verb[None, Report] = Verb(
    "status", "print what this node knows about itself and the swarm", "commands.status:answer", _flag("--local")
)

# Rescheduling of tasks, on a manager
DRAIN: Verb[None, answers.Emptied] = Verb(
    "drain",
    "reschedule all tasks of a node",
    "commands.handlers:drain",
    _NODE,
    _flag("--hold"),
    _flag("--upgrade"),
    _TIMEOUT,
    _IF_SILENT,
)
ACTIVATE: Verb[None, Done] = Verb(
    "activate",
    "give a node the availability that the inventory sets for it",
    "commands.handlers:activate",
    _NODE,
    _flag("--upgrade"),
)
REMOVE: Verb[None, answers.Emptied] = Verb(
    "remove", "drain, demote and remove a node", "leader.nodes.removal:remove", _NODE, _TIMEOUT, _IF_SILENT
)
INTERRUPTIONS: Verb[requests.Absences, dict[str, list[answers.Interruption]]] = Verb(
    "interruptions",
    "print the services that lose tasks if nodes are out of service; JSON on stdin",
    "commands.rescheduling:list_interruptions",
    STDIN,
)  # answer: steps
VACATE: Verb[None, answers.Emptied] = Verb(
    "vacate",
    "reschedule the tasks of a node whose engine will restart",
    "commands.rescheduling:vacate",
    _NODE,
    _TIMEOUT,
)
AWAIT_TASKS: Verb[None, dict[str, list[LateService]]] = Verb(
    "await-tasks", "wait until all services run their tasks", "commands.rescheduling:await_tasks", _TIMEOUT
)  # answer: late
REPORTED_VOLUMES: Verb[None, dict[str, dict[str, str]]] = Verb(
    "reported-volumes",
    "print which services have anonymous volumes, as their nodes have reported",
    "commands.handlers:list_reported_volumes",
)
REPORTED_TASKS: Verb[None, Containers] = Verb(
    "reported-tasks", "print the running tasks that a node has reported", "leader.tasks.running:read_received", _NODE
)
GRACE_PERIODS: Verb[None, dict[str, int | None]] = Verb(
    "grace-periods", "print the seconds in which tasks may stop", "leader.tasks.running:read_grace_periods"
)  # answer: the seconds by the ID of a task or service; None is the engine's default
SPREAD: Verb[requests.Spread, dict[str, list[answers.SpreadService]]] = Verb(
    "spread",
    "spread the tasks of services over the nodes; JSON on stdin",
    "commands.rescheduling:spread",
    STDIN,
    _TIMEOUT,
)  # answer: services

# What runs in the swarm, and its data
MOUNTED: Verb[None, homes.Mounted] = Verb(
    "mounted", "print the services that have data, and the nodes of their tasks", "stacks.volumes:describe_mounted"
)
LIST_COPIES: Verb[None, dict[str, dict[str, homes.Copy]]] = Verb(
    "list-copies", "print the named volumes of this node", "reports.copies:list_copies"
)  # answer: volumes, by name
LIST_ANONYMOUS: Verb[None, dict[str, dict[str, list[str]]]] = Verb(
    "list-anonymous", "print the anonymous volumes of this node's tasks", "reports.copies:list_anonymous"
)  # answer: services, with the paths of each
LIST_UNMANAGED: Verb[None, dict[str, dict[str, dict[str, str]]]] = Verb(
    "list-unmanaged", "print where containers outside the swarm can write", "reports.unmanaged:list_unmanaged"
)  # answer: places, with the container and kind of each
LIST_WRITTEN: Verb[None, dict[str, dict[str, str]]] = Verb(
    "list-written", "print the volumes without a home that have files", "reports.written:list_written"
)  # answer: volumes, with the service of each
# The request has `locations`, and the answer their `states`.
READ_STATES: Verb[dict[str, list[list[str]]], dict[str, list[str]]] = Verb(
    "read-states", "print whether volumes and folders have files; JSON on stdin", "reports.states:read_states", STDIN
)
APPLY_HOMES: Verb[None, Done] = Verb(
    "apply-homes", "label the homes of volumes, and pin their services", "leader.data.homes:apply_homes"
)
# The answer has `volumes`: the settings that differ, by the name of the volume.
COMPARE_VOLUMES: Verb[dict[str, requests.Volume], dict[str, dict[str, list[str]]]] = Verb(
    "compare-volumes",
    "print the volumes of this node that have other settings; JSON on stdin",
    "commands.handlers:compare_volumes",
    STDIN,
)
FIND_IMAGES: Verb[dict[str, list[str]], answers.NodeImages] = Verb(
    "find-images", "print which of some images this node has; JSON on stdin", "commands.handlers:find_images", STDIN
)  # request: images
READ_VOLUME_PATHS: Verb[requests.ImageQuestion, dict[str, dict[str, list[str]]]] = Verb(
    "read-volume-paths",
    "print the paths at which images declare volumes; JSON on stdin",
    "stacks.image_volumes:read_volume_paths",
    STDIN,
)  # answer: images, with the paths of each
NAME_VOLUME: Verb[requests.VolumeName, Done] = Verb(
    "name-volume", "move an anonymous volume's files to a named one; JSON on stdin", "stacks.naming:name_volume", STDIN
)
FIND_DIGESTS: Verb[requests.Tags, answers.Digests] = Verb(
    "find-digests", "print the digests that tags have now; JSON on stdin", "commands.handlers:find_digests", STDIN
)
COUNT_LAYERS: Verb[dict[str, list[str]], answers.KnownLayers] = Verb(
    "count-layers", "print how many layers of an image this node has; JSON on stdin", "stacks.layers:count_known", STDIN
)  # request: layers
HTTPS: Verb[None, answers.HttpsState] = Verb(
    "https", "print the state of the entry nodes, the certificates and the sites", "commands.handlers:describe_https"
)
HTTPS_SITES: Verb[None, dict[str, str]] = Verb(
    "https-sites", "print the deployed sites, each with the source of its certificate", "commands.handlers:list_sites"
)
HTTPS_LAYOUT: Verb[dict[str, str], dict[str, Layout | None]] = Verb(
    "https-layout", "print how the stack https is deployed; JSON on stdin", "https.deployed:find_layout", STDIN
)  # request: prefix; answer: layout
HTTPS_FILES: Verb[dict[str, str], dict[str, str]] = Verb(
    "https-files", "print the encrypted files of the sites; JSON on stdin", "https.deployed:read_files", STDIN
)  # request: container, key; answer: masked
DATA_DISK: Verb[None, DataDiskState] = Verb(
    "data-disk", "print the state of this machine's data disk", "member.data_disk:report"
)
WORKLOAD: Verb[None, answers.Workload] = Verb(
    "workload",
    "print the services and their tasks",
    "commands.workload:report",
    ("--after", {"default": "", "metavar": "VERSION", "help": "wait until they differ from this version"}),
    ("--timeout", {"type": float, "default": 0.0}),
)
RUNNING_TASKS: Verb[requests.ServiceName, answers.RunningTasks] = Verb(
    "running-tasks",
    "print the containers of a service with their nodes; JSON on stdin",
    "commands.tasks:list_running",
    STDIN,
)
FAILED_TASKS: Verb[requests.FailedServices, dict[str, list[answers.FailedTask]]] = Verb(
    "failed-tasks",
    "print the last log lines of the failed tasks of services; JSON on stdin",
    "commands.tasks:describe_failed",
    STDIN,
)  # answer: tasks

_ALERTS: Verb[None, Done] = Verb(
    "alerts",
    "store the settings of alerts (JSON on stdin), remove, test or mute them",
    _BY_VARIANT,
    ("action", VARIANTS),
    _SECONDS,
)
CONFIGURE_ALERTS: Verb[AlertSettings, Done] = _ALERTS.variant("configure", "commands.alerts:configure", STDIN)
REMOVE_ALERTS: Verb[None, Done] = _ALERTS.variant("remove", "commands.alerts:remove")
# The answer has `deliveries`.
TEST_ALERTS: Verb[None, dict[str, list[Delivery]]] = _ALERTS.variant("test", "commands.alerts:send_test")
# The answer has `muted_until`.
MUTE_ALERTS: Verb[None, dict[str, str | None]] = _ALERTS.variant("mute", "commands.alerts:mute", _SECONDS)

_DATA: Verb[None, Done] = Verb(
    "data", "back up and restore volumes and databases", _BY_VARIANT, ("action", VARIANTS), ("name", {"nargs": "?"})
)
CONFIGURE_BACKUPS: Verb[backups.Configure, Done] = _DATA.variant("configure", "backups.setup:configure", STDIN)
REMOVE_BACKUPS: Verb[None, Done] = _DATA.variant("remove", "backups.setup:remove")
LIST_SNAPSHOTS: Verb[None, backups.Listing] = _DATA.variant("list", "commands.data:list_backups")
LIST_USERS: Verb[None, backups.Users] = _DATA.variant("users", "commands.data:list_users", _NAME)
# The answer has `run`, the ID of the requested backup or restore.
REQUEST_RUN: Verb[backups.Request, dict[str, str]] = _DATA.variant("request", "commands.data:request_run", STDIN)
AWAIT_RUN: Verb[None, backups.Progress] = _DATA.variant("wait", "commands.data:wait", _NAME)
ANSWER_RUN: Verb[backups.Answer, Done] = _DATA.variant("answer", "commands.data:answer", STDIN)
END_REPORT: Verb[None, Done] = _DATA.variant("reported", "commands.data:end_report")
ABORT_RESTORE: Verb[None, Done] = _DATA.variant("abort", "commands.data:abort")
PREPARE_VOLUMES: Verb[dict[str, requests.Deployment], Done] = _DATA.variant(
    "prepare", "backups.setup:prepare_volumes", STDIN
)  # request: the stacks by name
END_RESTORING: Verb[None, Done] = _DATA.variant("end", "commands.data:end_restoring")

_JOB: Verb[None, Done] = Verb(
    "job", "run a migration or a command in a new container; JSON on stdin", _BY_VARIANT, ("action", VARIANTS), _NAME
)
ADVANCE_MIGRATIONS: Verb[dict[str, Any], jobs.Migrations] = _JOB.variant(
    "migrations", "commands.jobs:advance_migrations", _NAME, STDIN
)  # request: release and migrations, as in a Deployment
START_JOB: Verb[jobs.JobRequest, Done] = _JOB.variant("start", "jobs.start:start_job", _NAME, STDIN)
AWAIT_JOB: Verb[None, jobs.JobState] = _JOB.variant("wait", "jobs.watch:watch_job", _NAME)
READ_JOB: Verb[jobs.Cursor, jobs.JobState] = _JOB.variant("read", "jobs.watch:watch_job", _NAME, STDIN)
REMOVE_JOB: Verb[None, Done] = _JOB.variant("remove", "commands.jobs:remove", _NAME)

# This node's usage and logs
USAGE: Verb[None, Usage] = Verb(
    "usage", "print the CPU, memory and disk space that are in use on this machine", "reports.usage:measure"
)
TIME_ZONES: Verb[dict[str, list[str]], dict[str, list[str]]] = Verb(
    "time-zones",
    "print the time zones that this machine lacks; JSON on stdin",
    "commands.time_zones:list_unknown",
    STDIN,
)  # request: zones; answer: unknown
SEND_LOGS: Verb[None, LogsState] = Verb(
    "send-logs", "send the logs of this node's tasks to the cluster's log destination", "commands.handlers:send_logs"
)
CONFIGURE_LOGS: Verb[requests.Configure, Done] = Verb(
    "configure-logs",
    "change `cleanup` and the keys of `logs`, without a restart of the engine; JSON on stdin",
    "member.configure:configure_logs",
    STDIN,
)
AUTHORIZE_KEYS: Verb[requests.AuthorizedKeys, Done] = Verb(
    "authorize-keys",
    "add and remove the inventory's SSH keys; JSON on stdin",
    "member.authorized_keys:authorize",
    STDIN,
)
LOGS_STATE: Verb[None, LogsState] = Verb(
    "logs-state", "print whether this node's logs reach the log destination", "logs.state:report"
)
READ_LOGS: Verb[requests.LogQuery, answers.LogPage] = Verb(
    "read-logs", "print the logs of a service that this node has; JSON on stdin", "commands.handlers:read_logs", STDIN
)

# The cloud identity of this node's containers
SERVE_IDENTITY: Verb[None, Done] = Verb(
    "serve-identity", "give containers the credentials of their pool's identity", "commands.handlers:serve_identity"
)
IDENTITY_STATE: Verb[None, IdentityState] = Verb(
    "identity-state", "print whether containers get these credentials", "identity.unit:report"
)

# What is installed on a node, and its record on a manager
RECORD_MACHINE: Verb[None, Done] = Verb(
    "record-machine",
    "label workers with their machines",
    "commands.handlers:record_machine",
    ("pairs", {"nargs": "+", "metavar": "NODE INSTANCE"}),
)
RECORD_AGENT: Verb[None, Done] = Verb(
    "record-agent",
    "label a node with the version of its agent",
    "commands.handlers:record_agent",
    ("recorded", {"metavar": "VERSION"}),
    _NODE,
)
_MIGRATE: Verb[None, Done] = Verb(
    "migrate", "bring what earlier releases have stored into today's form", _BY_VARIANT, ("part", VARIANTS)
)
MIGRATE_STACKS: Verb[dict[str, requests.StackFiles], Done] = _MIGRATE.variant(
    "stacks", "commands.migrations:complete_stacks", STDIN
)
MIGRATE_BACKUPS: Verb[None, Done] = _MIGRATE.variant("backups", "commands.migrations:complete_backups")
LIST_PAUSED: Verb[None, dict[str, list[str]]] = _MIGRATE.variant(
    "list-paused", "commands.migrations:list_paused"
)  # answer: services
LIST_PORTS: Verb[None, requests.Ports] = _MIGRATE.variant("list-ports", "commands.migrations:list_ports")
CLOSE_PORTS: Verb[requests.Ports, Done] = _MIGRATE.variant("close-ports", "commands.migrations:close_ports", STDIN)
INSTALL: Verb[requests.Install, dict[str, str]] = Verb(
    "install",
    "install this agent and its units in place of an older one; JSON on stdin",
    "commands.install:install_self",
    STDIN,
)  # answer: agent, the version that is installed now
CONFIGURE: Verb[requests.Configure, Done] = Verb(
    "configure",
    "change the engine's settings and restart it; JSON on stdin",
    "member.configure:configure",
    STDIN,
    _TIMEOUT,
)
_CONTAINERS: Verb[None, Done] = Verb(
    "containers", "keep the containers outside the swarm through a restart", _BY_VARIANT, ("action", VARIANTS)
)
CHECK_CONTAINERS: Verb[None, Done] = _CONTAINERS.variant("check", "member.other_containers:check_containers")
NOTE_CONTAINERS: Verb[None, Done] = _CONTAINERS.variant("note", "member.other_containers:note_containers")
START_CONTAINERS: Verb[None, Done] = _CONTAINERS.variant("start", "member.other_containers:start_containers")

# Networks and stacks, on a manager
CREATE_NETWORK: Verb[Network, Done] = Verb(
    "network-create", "create an overlay network; JSON on stdin", "commands.handlers:create_network", STDIN
)
REMOVE_NETWORK: Verb[None, Done] = Verb(
    "network-remove", "remove an overlay network that bootstrap created", "commands.handlers:remove_network", _NAME
)
REPLACE_INGRESS: Verb[requests.IngressRequest, Done] = Verb(
    "ingress-replace", "replace the unused network ingress; JSON on stdin", "commands.handlers:replace_ingress", STDIN
)
DEPLOY_STACK: Verb[requests.Deployment, answers.Deployed] = Verb(
    "stack-deploy", "deploy a stack; JSON on stdin", "commands.handlers:deploy_stack", _NAME, STDIN
)
PREVIEW_STACK: Verb[requests.Deployment, answers.Preview] = Verb(
    "stack-preview",
    "print what a deployment of a stack would change; JSON on stdin",
    "commands.handlers:preview_stack",
    _NAME,
    STDIN,
)
RECORD_ROLLBACKS: Verb[None, Done] = Verb(
    "stack-rollbacks",
    "record the services of a stack that swarm has rolled back",
    "stacks.deploy:record_rollbacks",
    _NAME,
)
RECORD_RESULTS: Verb[dict[str, bool], Done] = Verb(
    "stack-results",
    "record whether the releases of stacks have succeeded; JSON on stdin",
    "stacks.releases:record_results",
    STDIN,
)
PREVIEW_ROLLBACK: Verb[releases.Logins, answers.RollbackPreview] = Verb(
    "rollback-preview",
    "print what a rollback of a stack would change; JSON on stdin",
    "commands.handlers:preview_rollback",
    _NAME,
    STDIN,
)
BEGIN_ROLLBACK: Verb[releases.RollbackRequest, Done] = Verb(
    "rollback-begin",
    "return a stack to an earlier release; JSON on stdin",
    "commands.handlers:roll_back_stack",
    _NAME,
    STDIN,
)
END_ROLLBACK: Verb[None, Done] = Verb(
    "rollback-end", "complete a rollback whose tasks run", "stacks.rollback:end_rollback", _NAME
)
BEGIN_RESTART: Verb[releases.Logins, dict[str, int]] = Verb(
    "restart-begin", "replace the tasks of a service; JSON on stdin", "stacks.restart:begin_restart", _NAME, STDIN
)  # answer: count, the number of the service's forced updates
END_RESTART: Verb[dict[str, int], Done] = Verb(
    "restart-end", "complete a restart whose tasks run; JSON on stdin", "stacks.restart:end_restart", _NAME, STDIN
)  # request: the answer of BEGIN_RESTART
REMOVE_STACK: Verb[None, Done] = Verb(
    "stack-remove", "remove a stack that bootstrap deployed", "stacks.removal:remove", _NAME
)

# Hosts on ssh, which share no store
FOUND: Verb[None, answers.Founded] = Verb(
    "found", "create the swarm; the answer contains the join tokens", "member.admit:create_swarm", _TIMEOUT
)
INVITE: Verb[None, requests.Invitation] = Verb(
    "invite",
    "print what a host needs to join in a role, with the join token",
    "member.admit:invitation",
    ("role", {"choices": ROLES}),
)
ADMIT: Verb[requests.Invitation, answers.Admitted] = Verb("admit", "join with an invitation; JSON on stdin", _IN_MAIN)
SET_PEERS: Verb[Peers, Done] = Verb(
    "set-peers",
    "close the swarm's ports to all but these peers; JSON on stdin",
    "commands.port_filter:set_peers",
    STDIN,
)
ADMIT_PEERS: Verb[list[str], Done] = Verb(
    "admit-peers",
    "let the port filter accept these addresses too; JSON on stdin",
    "member.port_filter.host:admit",
    STDIN,
)
LIST_DROPPING: Verb[None, dict[str, list[str]]] = Verb(
    "list-dropping",
    "print the managers that drop the connections of this host",
    "member.port_filter.nat:list_dropping",
    ("addresses", {"metavar": "ADDRESS", "nargs": "+"}),
)  # answer: addresses
_WORD: Argument = ("word", {"metavar": "WORD"})
SEND_WORD: Verb[None, Done] = Verb(
    "send-word",
    "send a word to a manager",
    "member.port_filter.nat:send_word",
    _WORD,
    ("address", {"metavar": "ADDRESS"}),
)
AWAIT_WORD: Verb[None, dict[str, str]] = Verb(
    "await-word", "print the address from which a word arrives", "member.port_filter.nat:await_word", _WORD, _TIMEOUT
)  # answer: source
READ_CONTROL: Verb[None, answers.StoredControl] = Verb(
    "control",
    "print the control object; --swap replaces it; JSON on stdin",
    "commands.handlers:read_control",
    _flag("--swap"),
)
SWAP_CONTROL: Verb[requests.SwapControl, dict[str, int]] = READ_CONTROL.variant(
    "--swap", "commands.handlers:swap_control", STDIN
)  # answer: generation, the new one

# The steps of restoring a lost quorum, in their order
_RECOVER: Verb[None, Done] = Verb(
    "recover", "a step of restoring a lost quorum; JSON on stdin", "commands.handlers:refuse_step", _STEP
)
RECOVER_LOOK: Verb[requests.Recover, answers.Remains] = _RECOVER.variant("look", "recovery.remains:look", STDIN)
RECOVER_CHECK_KEY: Verb[requests.Recover, Done] = _RECOVER.variant("check-key", "recovery.new_cluster:check_key", STDIN)
RECOVER_BEGIN: Verb[requests.Recover, dict[str, int | None]] = _RECOVER.variant(
    "begin", "recovery.recover:begin_if_lost", STDIN
)  # answer: epoch
RECOVER_STOP: Verb[requests.Recover, Done] = _RECOVER.variant("stop", "recovery.recover:stop", STDIN)
RECOVER_FORCE: Verb[requests.Recover, answers.Recovered] = _RECOVER.variant("force", "recovery.recover:force", STDIN)
RECOVER_RELEASE: Verb[requests.Recover, Done] = _RECOVER.variant("release", "recovery.recover:release", STDIN)
RECOVER_END: Verb[requests.Recover, Done] = _RECOVER.variant("end", "recovery.recover:end", STDIN)
# The answer has `services`: the numbers of running and of wanted tasks, for each service that has too few.
RECOVER_SERVICES: Verb[requests.Recover, dict[str, dict[str, list[int]]]] = _RECOVER.variant(
    "services", "recovery.recover:services", STDIN
)

# For the scripts on a node
GIVE_BACK: Verb[None, Done] = Verb(
    "give-back", "restore the host's own daemon.json and firewall", "commands.handlers:give_back"
)
UNMOUNTED: Verb[None, dict[str, dict[str, str]]] = Verb(
    "unmounted", "list the engine's folders whose disk is missing", "member.mounts:find_missing"
)

# All verbs above by their word, without the variants.
VERBS = {str(verb): verb for verb in list(globals().values()) if isinstance(verb, Verb) and " " not in verb}
