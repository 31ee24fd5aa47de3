"""Print the last log lines of the tasks because of which a run has failed."""

from __future__ import annotations

from collections.abc import Mapping

from bootstrap.agent.health.stacks import SERVICE_CODES, UNPROVEN
from bootstrap.agent.protocol.status import Status
from bootstrap.cli.run import Run
from bootstrap.core.health.failed_tasks import describe_task, read_failed_tasks
from bootstrap.core.session import Session


def show_failed_tasks(run: Run, session: Session, document: Status, services: Mapping[str, bool] | None = None) -> None:
    """Print them on stderr, except with -q. `services`: see `read_failed_tasks`."""
    unproven = any(note["code"] == UNPROVEN for note in document["notes"] or ())
    if run.quiet or not (unproven or any(problem["code"] in SERVICE_CODES for problem in document["problems"])):
        return
    for task in read_failed_tasks(session.cluster, session.ask, services or None):
        for line in describe_task(session.cluster, task):
            run.say(line, service=task["service"])
