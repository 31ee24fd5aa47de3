"""Follow the job of a migration or of `bootstrap run`. It can take longer than one call to an agent may."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator

from bootstrap.agent.protocol import verbs
from bootstrap.agent.protocol.jobs import Cursor, JobState
from bootstrap.errors import BootstrapError
from bootstrap.remote.agent import Agent

_MAX_FAILURES = 6  # of calls in a row, such as during an election
_RETRY_INTERVAL = 3.0  # seconds


def follow_job(
    agent: Agent, name: str, *, with_output: bool = False, sleep: Callable[[float], None] = time.sleep
) -> Iterator[JobState]:
    """Yield its state every few seconds, and when it prints something. The last one has `ended`."""
    cursor: Cursor = {}
    failures = 0
    while True:
        try:
            state = (
                agent.call(verbs.READ_JOB, name, document=cursor) if with_output else agent.call(verbs.AWAIT_JOB, name)
            )
        except BootstrapError:
            if (failures := failures + 1) >= _MAX_FAILURES:
                raise
            sleep(_RETRY_INTERVAL)
            continue
        failures, cursor = 0, state.get("cursor", cursor)
        yield state
        if state["ended"]:
            return


def describe_end(state: JobState) -> str:
    """Such as `exit code 1 on m1`."""
    return (state["error"] or f"exit code {state['code']}") + f" on {state['node']}" * bool(state["node"])
