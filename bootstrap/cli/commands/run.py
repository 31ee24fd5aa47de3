"""`bootstrap run`. The agent on a manager runs the command as a *job*: a temporary copy of the service with one task.

`Run` has the global options and does all output: `say` prints on stderr, and `emit` prints the result as JSON or text.
`run.open` reads the inventory and returns the cluster's `Session`. `session.ask` returns a `View`, the report of a
manager, whose `agent` takes the calls. `follow_job` yields the job's state until it has ended: its exit `code`
or None, its `node`, an `error`, and new `output` in base64. A *migration* is a service of a stack that only runs as a
job.
"""

from __future__ import annotations

import base64
import os
from typing import Any

import click

from bootstrap.apps.stacks.comparison import is_withdrawn
from bootstrap.apps.stacks.digests import stack_hash
from bootstrap.apps.stacks.document import deployment
from bootstrap.apps.stacks.images import keep_running
from bootstrap.apps.stacks.jobs import describe_end, follow_job
from bootstrap.apps.stacks.logins import describe_logins, read_usable_logins
from bootstrap.apps.stacks.resource import DEPLOY_TIMEOUT
from bootstrap.apps.stacks.tags import find_resolved, with_digests
from bootstrap.cli import errors
from bootstrap.cli.containers import unknown_service
from bootstrap.cli.options import command_after_dashes, file_and, verb, words_argument
from bootstrap.cli.run import Run
from bootstrap.core.phases.stopped_pools import require_node
from bootstrap.core.session import Session
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Stack
from bootstrap.remote.agent import Agent
from bootstrap.shared.protocol import verbs
from bootstrap.shared.protocol.jobs import LEASE_TIME, JobRequest, JobState
from bootstrap.shared.protocol.names import COMMAND_PREFIX
from bootstrap.shared.protocol.requests import ServiceName
from bootstrap.swarm.view import View

EXAMPLES = ["bootstrap run prod.yml shop_web -- python manage.py clearsessions"]


@verb(passes=True, options_metavar="[OPTIONS]", examples=EXAMPLES)
@words_argument("SERVICE")
@click.pass_obj
def command(run: Run, words: tuple[str, ...]) -> int:
    """Run a command in a new container of a service.

    The container has the image, entrypoint, variables, secrets, networks and volumes of the deployed service, but gets no
    traffic. Its output is shown, its exit code is returned, and it is removed afterwards. A single word that contains
    spaces is run by the image's shell.

    It is not interactive: the command has no input and no terminal. For those, use `bootstrap ssh --service`.
    """
    argv = command_after_dashes()
    if not argv:
        raise click.UsageError("the command is missing; put it after --")
    file, service = file_and(words, "SERVICE")
    session = run.open(file)
    with session.managers_only():
        view = session.ask()
        agent = view.agent
        job = f"{COMMAND_PREFIX}{os.urandom(6).hex()}"
        request = _describe_job(session, view, service, argv)
        require_node(session, service)
        try:
            agent.call(verbs.START_JOB, job, document=request, timeout=DEPLOY_TIMEOUT)
            state, output = _follow(run, agent, job)
        finally:
            _remove(run, agent, job)
    return _end(run, service, state, output)


def _describe_job(session: Session, view: View, service: str, argv: list[str]) -> JobRequest:
    """Return the request for the job. A service that only runs as a migration is not deployed, so its files are sent."""
    logins = read_usable_logins(session.cluster)
    request: JobRequest = {"service": service, "overrides": {"Args": argv}, "logins": describe_logins(logins)}
    for stack in session.cluster.stacks:
        if service in {f"{stack.name}_{name}" for name in stack.jobs}:
            files = deployment(_require_deployed(stack, view), logins, stack.images)
            return {**request, "stack": stack.name, "files": files, "undeployed": True}
    known = view.agent.call(verbs.RUNNING_TASKS, document=ServiceName(service=service))["services"]
    if service not in known:
        raise unknown_service(session, service, known)
    return request


def _require_deployed(stack: Stack, view: View) -> Stack:
    """Return the stack with its deployed images. Only the files have the settings of a migration's service."""
    if any(report["name"] == stack.name and is_withdrawn(report, stack) for report in view.stacks):
        what = "a migration's service takes its settings from the files, but their release was rolled back"
        fix = "name a deployed service that has the same image"
        raise BootstrapError(what, where=f"stack {stack.name}", fix=fix, code="no_service")
    if not any(report["name"] == stack.name and report["hash"] == stack_hash(stack) for report in view.stacks):
        what = "a migration's service takes its settings from the files, but these are not the deployed ones"
        fix = "name a deployed service that has the same image, or run `bootstrap up FILE` first"
        raise BootstrapError(what, where=f"stack {stack.name}", fix=fix, code="no_service")
    report = next(report for report in view.stacks if report["name"] == stack.name)
    return with_digests(keep_running(stack, view.stacks), find_resolved(stack, report))


def _follow(run: Run, agent: Agent, job: str) -> tuple[JobState, dict[str, bytearray]]:
    """Follow the job to its end, and return its last state and its output by stream.

    The output is only collected with `-o json`. Otherwise it is printed as it arrives.
    """
    output = {"stdout": bytearray(), "stderr": bytearray()}
    is_damaged = False
    for state in follow_job(agent, job, with_output=True):
        is_damaged |= state.get("damaged", False)
        for stream, encoded in state.get("output", ()):
            data = base64.b64decode(encoded)
            if run.json:
                output[stream] += data
            elif stream == "stdout":
                run.put(data, line=False)
            else:
                click.echo(data, err=True, nl=False)
    if state.get("incomplete") and state["code"] == 0:
        what = "the command has run, but a part of its output is missing"
        fix = (
            "let it write much output to a file in a volume; `bootstrap status FILE` shows whether the node has failed"
        )
        raise BootstrapError(what, where=state["node"], fix=fix, code="command_failed")
    if is_damaged and state["code"] == 0 and not run.json:
        what = "the command has run, but the log of Docker 20.10 has damaged its binary output"
        raise BootstrapError(
            what, where=state["node"], fix="let it print text, such as with `base64`", code="command_failed"
        )
    return state, output


def _remove(run: Run, agent: Agent, job: str) -> None:
    try:
        agent.call(verbs.REMOVE_JOB, job)
    except BootstrapError:
        run.say(f"cannot remove the job {job} now; the leader removes it after {LEASE_TIME:g} s", level="warning")


def _end(run: Run, service: str, state: JobState, output: dict[str, bytearray]) -> int:
    """Report how the job has ended, and return the exit code. With `-o json`, the document contains the failure."""
    texts = {stream: data.decode(errors="replace") for stream, data in output.items()}
    document: dict[str, Any] = {"service": service, "node": state["node"] or None, "code": state["code"], **texts}
    if state.get("incomplete"):
        run.say(f"the output may be incomplete: {state['node']} has not sent its log", level="warning")
    if state["code"] != 0:
        what = f"the command has failed: {describe_end(state)}"
        where = f"service {service}"
        error = BootstrapError(what, where=where, fix="correct the cause, then run it again", code="command_failed")
        document |= errors.document(error, run)
        if state["error"]:  # otherwise the command's own output explains its exit code
            for line in errors.lines(error):
                run.say(line, level="error")
    if run.json:
        run.emit(document, "")
    return 1 if state["code"] is None else state["code"]
