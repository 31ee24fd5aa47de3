"""The verbs of the agent that are sent again if the connection breaks while they run.

They only read or wait, or they set a label to a given value. So they may also run twice at the same time.
"""

from bootstrap.shared.protocol import verbs

REPEATABLE = frozenset(
    {
        verbs.ACTIVATE,
        verbs.AWAIT_JOB,
        verbs.AWAIT_RUN,
        verbs.AWAIT_TASKS,
        verbs.CHECK_CONTAINERS,
        verbs.CHOOSE_BACKUP,
        verbs.COMPARE_VOLUMES,
        verbs.COUNT_LAYERS,
        verbs.DATA_DISK,
        verbs.FAILED_TASKS,
        verbs.FIND_DIGESTS,
        verbs.FIND_IMAGES,
        verbs.GRACE_PERIODS,
        verbs.HTTPS,
        verbs.HTTPS_FILES,
        verbs.HTTPS_LAYOUT,
        verbs.HTTPS_SITES,
        verbs.IDENTITY_STATE,
        verbs.INTERRUPTIONS,
        verbs.LIST_ANONYMOUS,
        verbs.LIST_COPIES,
        verbs.LIST_PAUSED,
        verbs.LIST_PORTS,
        verbs.LIST_SNAPSHOTS,
        verbs.LIST_USERS,
        verbs.LIST_WRITTEN,
        verbs.LOGS_STATE,
        verbs.MOUNTED,
        verbs.PREVIEW_ROLLBACK,
        verbs.PREVIEW_STACK,
        verbs.READ_CONTROL,
        verbs.READ_JOB,
        verbs.READ_LOGS,
        verbs.READ_STATES,
        verbs.READ_VOLUME_PATHS,
        verbs.RECORD_AGENT,
        verbs.RECORD_MACHINE,
        verbs.RECOVER_SERVICES,
        verbs.REPORTED_TASKS,
        verbs.REPORTED_VOLUMES,
        verbs.RUNNING_TASKS,
        verbs.STATUS,
        verbs.TIME_ZONES,
        verbs.USAGE,
        verbs.WORKLOAD,
    }
)
