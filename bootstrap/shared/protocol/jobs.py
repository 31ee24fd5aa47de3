"""The JSON documents about the jobs of migrations and of `bootstrap run`.

The command line starts a job with a `JobRequest`, and polls its `JobState` until it has ended.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypedDict

from .requests import Deployment

if TYPE_CHECKING:
    from typing import NotRequired

LEASE_TIME = 60.0  # seconds; the leader removes a job of `run` if the command line has not polled it for this long
# How much of a job's output was read. For "stdout" and "stderr": the timestamp of the last output that was read, and
# how many bytes with that timestamp were read. If an answer was full, it is the next timestamp, and 0.
Cursor = dict[str, tuple[str, int]]


class Overrides(TypedDict, total=False):
    """The settings in which a job's container differs from its service's, by their keys in the Engine API.

    `Env` is merged into the service's variables. Each other key replaces the service's value.
    """

    Image: str
    Command: list[str]
    Args: list[str]
    User: str
    Dir: str
    Env: list[str]
    CapabilityAdd: list[str]
    CapabilityDrop: list[str]


class JobRequest(TypedDict):
    """The request to start a job, which gets the settings of a service."""

    service: str  # that service's name in the swarm
    overrides: Overrides
    logins: dict[str, dict[str, str]]  # by registry: username, fingerprint, and usually password
    stack: NotRequired[str]  # the name of the service's stack; required with `files`
    # The stack's compose files, from which the settings are taken. Without them, the deployed service is used.
    files: NotRequired[Deployment]
    undeployed: NotRequired[bool]  # the service is never deployed, and only runs as a job
    migration: NotRequired[str]  # the migration's name; missing for a job of `bootstrap run`


class JobState(TypedDict):
    """The agent's answer when a job is polled. The optional keys only occur if the request has a `Cursor`."""

    ended: bool  # with a cursor, only once all output has been returned
    code: int | None  # the exit code; None unless the job's command has exited
    error: str  # why it has ended without an exit code, or has not started
    node: str  # the hostname of the job's node; empty until the job is scheduled
    output: NotRequired[list[tuple[str, str]]]  # (stream, data in base64) since the cursor, oldest first
    cursor: NotRequired[Cursor]  # for the next request
    incomplete: NotRequired[bool]  # the rest of the output could not be read from the job's node
    damaged: NotRequired[bool]  # this part of stdout is binary, and Docker's log driver has changed it


class Migrations(TypedDict):
    """The agent's answer on the progress of a release's migrations."""

    job: str  # the name for the job; all migrations of a stack use the same one
    pending: list[str]  # the migrations that have not completed; while a job runs, all of the release's
    running: str  # the migration whose job has not ended, or ""
    is_earlier: bool  # the running job belongs to another release
