"""Follow a job from the command line until it ends.

It can outlast one remote call, so the agent is polled. Each call renews the lease without which the leader removes a
job of `bootstrap run`.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress

from bootstrap.errors import BootstrapError
from bootstrap.remote.agent import Agent
from bootstrap.remote.background import in_background
from bootstrap.shared.protocol import verbs
from bootstrap.shared.protocol.jobs import LEASE_TIME, Cursor, JobState

_MAX_FAILURES = 6  # failed calls in a row after which to give up; calls fail during an election, for example
_RETRY_INTERVAL = 3.0  # seconds
_READ_TIMEOUT = 180.0  # seconds: the engine sends the agent all lines that were not read yet
_RENEWAL_INTERVAL = LEASE_TIME / 3


def follow_job(
    agent: Agent, name: str, *, with_output: bool = False, sleep: Callable[[float], None] = time.sleep
) -> Iterator[JobState]:
    """Yield the state of the job `name` every few seconds. The last state has `ended` set.

    With `with_output`, a state is also yielded as soon as the job prints something. Its `output` then has the new
    (stream, base64 data) pairs. Raises BootstrapError after _MAX_FAILURES failed calls in a row. The `incomplete` output
    of a command that has exited is requested as often.
    """
    cursor: Cursor = {}  # how far the output was read; each answer has the cursor for the next call
    failures = 0
    while True:
        try:
            state = _read_output(agent, name, cursor) if with_output else agent.call(verbs.AWAIT_JOB, name)
        except BootstrapError:
            failures += 1
            if failures >= _MAX_FAILURES:
                raise
            sleep(_RETRY_INTERVAL)
            continue
        cursor = state.get("cursor", cursor)
        yield state
        lacks_output = state["code"] is not None and state.get("incomplete", False)
        failures = failures + 1 if lacks_output else 0
        if 0 < failures < _MAX_FAILURES:
            sleep(_RETRY_INTERVAL)
        elif state["ended"]:
            return


def _read_output(agent: Agent, name: str, cursor: Cursor) -> JobState:
    """Return the job's state with its output after the cursor.

    A large answer can take longer to arrive than the job's lease lasts, so a background thread renews the lease.
    """
    arrived = threading.Event()

    def renew() -> None:
        while not arrived.wait(_RENEWAL_INTERVAL):
            with suppress(BootstrapError):
                agent.call(verbs.AWAIT_JOB, name)

    in_background(renew, "lease")
    try:
        return agent.call(verbs.READ_JOB, name, document=cursor, timeout=_READ_TIMEOUT)
    finally:
        arrived.set()


def describe_end(state: JobState) -> str:
    """Return how a job has ended, such as `exit code 1 on m1`. A job without an exit code has an `error` instead."""
    outcome = state["error"] or f"exit code {state['code']}"
    return f"{outcome} on {state['node']}" if state["node"] else outcome
