"""The commands of the agent that the command line runs, as `agent.pyz VERB ARGUMENT… --json`.

`agent.pyz --help` describes their arguments. An agent exits with 2 if it is too old for a verb.
"""

from __future__ import annotations

from typing import Any, Generic, TypeVar

from . import answers, backups, jobs, requests
from .alerts import AlertSettings, Delivery
from .answers import Done
from .control import LastBackup
from .machine import DataDiskState, LogsState, Usage
from .report import LateService, Network, Report, SwarmOptions

Request = TypeVar("Request")
Answer = TypeVar("Answer")


class Verb(str, Generic[Request, Answer]):
    """The first words of a command, with the types of its JSON on stdin, or None, and on stdout."""

    __slots__ = ()


# This node
STATUS: Verb[None, Report] = Verb("status")
USAGE: Verb[None, Usage] = Verb("usage")
DATA_DISK: Verb[None, DataDiskState] = Verb("data-disk")
LOGS_STATE: Verb[None, LogsState] = Verb("logs-state")
READ_LOGS: Verb[requests.LogQuery, answers.LogPage] = Verb("read-logs")
# volumes: the keys that differ, by name
COMPARE_VOLUMES: Verb[dict[str, requests.Volume], dict[str, dict[str, list[str]]]] = Verb("compare-volumes")
FIND_IMAGES: Verb[dict[str, list[str]], answers.NodeImages] = Verb("find-images")  # images
INSTALL: Verb[requests.Install, dict[str, str]] = Verb("install")  # agent: the version that is installed now
CONFIGURE: Verb[requests.Configure, Done] = Verb("configure")
CONFIGURE_LOGS: Verb[requests.Configure, Done] = Verb("configure-logs")
UNLOCK: Verb[requests.Unlock, Done] = Verb("unlock")
LEAVE: Verb[None, Done] = Verb("leave")

# Hosts on ssh, which share no store
FOUND: Verb[None, answers.Founded] = Verb("found")
INVITE: Verb[None, requests.Invitation] = Verb("invite")
ADMIT: Verb[requests.Invitation, answers.Admitted] = Verb("admit")
READ_CONTROL: Verb[None, answers.StoredControl] = Verb("control")
SWAP_CONTROL: Verb[requests.SwapControl, dict[str, int]] = Verb("control --swap")  # generation: the new one
RECORD_MACHINE: Verb[None, Done] = Verb("record-machine")

# Nodes and tasks, on a manager
RECORD_AGENT: Verb[None, Done] = Verb("record-agent")
DRAIN: Verb[None, answers.Emptied] = Verb("drain")
VACATE: Verb[None, answers.Emptied] = Verb("vacate")
REMOVE: Verb[None, answers.Emptied] = Verb("remove")
ACTIVATE: Verb[None, Done] = Verb("activate")
INTERRUPTIONS: Verb[requests.Absences, dict[str, list[answers.Interruption]]] = Verb("interruptions")  # steps
AWAIT_TASKS: Verb[None, dict[str, list[LateService]]] = Verb("await-tasks")  # late
SPREAD: Verb[requests.Spread, dict[str, list[answers.SpreadService]]] = Verb("spread")  # services
VOLUMES: Verb[None, dict[str, dict[str, dict[str, list[str]]]]] = Verb("volumes")  # volumes: by node ID and service
WORKLOAD: Verb[None, answers.Workload] = Verb("workload")
RUNNING_TASKS: Verb[requests.ServiceName, answers.RunningTasks] = Verb("running-tasks")
FAILED_TASKS: Verb[requests.FailedServices, dict[str, list[answers.FailedTask]]] = Verb("failed-tasks")  # tasks

# The swarm, its networks and its stacks, on a manager
CONFIGURE_SWARM: Verb[SwarmOptions, SwarmOptions] = Verb("configure-swarm")
ROTATE: Verb[None, answers.Rotated] = Verb("rotate")
ROTATE_CA: Verb[None, answers.CaRotation] = Verb("rotate-ca")
CREATE_NETWORK: Verb[Network, Done] = Verb("network-create")
REMOVE_NETWORK: Verb[None, Done] = Verb("network-remove")
DEPLOY_STACK: Verb[requests.Deployment, answers.Deployed] = Verb("stack-deploy")
PREVIEW_STACK: Verb[requests.Deployment, answers.Preview] = Verb("stack-preview")
RECORD_ROLLBACKS: Verb[None, Done] = Verb("stack-rollbacks")
REMOVE_STACK: Verb[None, Done] = Verb("stack-remove")
HTTPS: Verb[None, answers.HttpsState] = Verb("https")
HTTPS_SITES: Verb[None, dict[str, str]] = Verb("https-sites")

# The jobs of migrations and of `run`, on a manager
ADVANCE_MIGRATIONS: Verb[dict[str, Any], jobs.Migrations] = Verb(
    "job migrations"
)  # release, migrations: see Deployment
START_JOB: Verb[jobs.JobRequest, Done] = Verb("job start")
AWAIT_JOB: Verb[None, jobs.JobState] = Verb("job wait")
READ_JOB: Verb[jobs.Cursor, jobs.JobState] = Verb("job read")
REMOVE_JOB: Verb[None, Done] = Verb("job remove")

# Alerts, on a manager
CONFIGURE_ALERTS: Verb[AlertSettings, Done] = Verb("alerts configure")
REMOVE_ALERTS: Verb[None, Done] = Verb("alerts remove")
TEST_ALERTS: Verb[None, dict[str, list[Delivery]]] = Verb("alerts test")  # deliveries
MUTE_ALERTS: Verb[None, dict[str, str | None]] = Verb("alerts mute")  # muted_until

# Backups of data, on a manager
CONFIGURE_BACKUPS: Verb[backups.Configure, Done] = Verb("data configure")
REMOVE_BACKUPS: Verb[None, Done] = Verb("data remove")
LIST_SNAPSHOTS: Verb[None, backups.Listing] = Verb("data list")
LIST_USERS: Verb[None, backups.Users] = Verb("data users")
REQUEST_RUN: Verb[backups.Request, dict[str, str]] = Verb("data request")  # run: its ID
AWAIT_RUN: Verb[None, backups.Progress] = Verb("data wait")
END_REPORT: Verb[None, Done] = Verb("data reported")  # from now on, the same request restores again
ABORT_RESTORE: Verb[None, Done] = Verb("data abort")
PREPARE_VOLUMES: Verb[dict[str, requests.Deployment], Done] = Verb("data prepare")  # the stacks by name
END_RESTORING: Verb[None, Done] = Verb("data end")

# Backups of the swarm
CHOOSE_BACKUP: Verb[None, answers.BackupPlace] = Verb("backup --choose")
BACKUP: Verb[None, answers.Backup] = Verb("backup")
RECORD_BACKUP: Verb[answers.Backup, dict[str, LastBackup]] = Verb("backup --kept")  # last_backup
RESTORE: Verb[requests.Restore, answers.Restored] = Verb("restore create")
INHERIT: Verb[answers.Restored, dict[str, int | None]] = Verb("restore inherit")  # epoch

# The steps of restoring a lost quorum, in their order
RECOVER_LOOK: Verb[requests.Recover, answers.Remains] = Verb("recover look")
RECOVER_CHECK_KEY: Verb[requests.Recover, Done] = Verb("recover check-key")
RECOVER_BEGIN: Verb[requests.Recover, dict[str, int | None]] = Verb("recover begin")  # epoch
RECOVER_STOP: Verb[requests.Recover, Done] = Verb("recover stop")
RECOVER_FORCE: Verb[requests.Recover, answers.Recovered] = Verb("recover force")
RECOVER_RELEASE: Verb[requests.Recover, Done] = Verb("recover release")
RECOVER_END: Verb[requests.Recover, Done] = Verb("recover end")
# services: the running and the wanted tasks of those that have too few
RECOVER_SERVICES: Verb[requests.Recover, dict[str, dict[str, list[int]]]] = Verb("recover services")
