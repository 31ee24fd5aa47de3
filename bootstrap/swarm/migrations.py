"""Run the migrations of a release, each after the services that it needs are healthy."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from dataclasses import dataclass

from bootstrap.agent.protocol import verbs
from bootstrap.agent.protocol.answers import ServiceSummary
from bootstrap.agent.protocol.jobs import JobRequest, Migrations
from bootstrap.agent.protocol.requests import Deployment
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Migration, Stack
from bootstrap.remote.agent import Agent
from bootstrap.stopping import raise_if_stopping
from bootstrap.swarm.jobs import describe_end, follow_job

_POLL_INTERVAL = 0.5  # seconds
_REMINDER_INTERVAL = 60.0  # seconds between two messages about a migration that still runs
_NOT_DEPLOYED = "the services that depend on it were not changed; correct the cause, then run `bootstrap up FILE` again"


@dataclass(frozen=True)
class Migrator:
    """`describe` returns the deployment of some services. `show_log` prints the last output of a service or job."""

    stack: Stack
    agent: Agent
    describe: Callable[[Collection[str]], Deployment]
    say: Callable[[str], None]
    show_log: Callable[[Agent, str], None]
    healthy_timeout: float  # seconds for the services that a migration needs
    call_timeout: float  # seconds for a deployment
    now: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep

    def run(self) -> None:
        """Raises BootstrapError if one fails. Those that have completed for this release are left out.

        After Ctrl-C, a running migration is awaited, and InterruptedRun is raised in place of the next step.
        """
        files, healthy = self.describe(self.stack.images), set[str]()
        progress = self._advance(files)
        if progress["running"]:
            self.say(f"migration {self._name(progress['running'])} of an earlier `up` still runs; waiting for it")
            self._await(progress["job"], progress["running"], must_succeed=not progress["is_earlier"])
            progress = self._advance(files)
        for migration in self.stack.migrations:
            if migration.name in progress["pending"]:
                self._deploy_needed(migration, set(migration.needs) - healthy)
                raise_if_stopping()
                healthy.update(migration.needs)
                self._start(progress["job"], migration, files)
                self._await(progress["job"], migration.name, must_succeed=True)
                progress = self._advance(files)
        raise_if_stopping()

    def _name(self, name: str) -> str:
        return f"{self.stack.name}_{name}"

    def _advance(self, files: Deployment) -> Migrations:
        document = {"release": files["release"], "migrations": files["migrations"]}
        return self.agent.call(verbs.ADVANCE_MIGRATIONS, self.stack.name, document=document, timeout=self.call_timeout)

    def _start(self, job: str, migration: Migration, files: Deployment) -> None:
        self.say(f"migration {self._name(migration.name)}: running")
        request: JobRequest = {
            "service": self._name(migration.service), "overrides": migration.overrides, "logins": files["logins"],
            "stack": self.stack.name, "files": files, "migration": migration.name,
            "undeployed": migration.service in self.stack.jobs,
        }  # fmt: skip
        self.agent.call(verbs.START_JOB, job, document=request, timeout=self.call_timeout)

    def _await(self, job: str, migration: str, *, must_succeed: bool) -> None:
        """It has no deadline, since a migration that is stopped halfway can leave a broken schema."""
        name, reminded = self._name(migration), self.now()
        for state in follow_job(self.agent, job, sleep=self.sleep):
            if not state["ended"] and self.now() - reminded >= _REMINDER_INTERVAL:
                reminded = self.now()
                self.say(f"migration {name} still runs; `bootstrap docker FILE -- service logs {job}` shows its output")
        if state["code"] == 0:
            self.say(f"migration {name} has completed")
            return
        self.show_log(self.agent, job)
        self.agent.call(verbs.REMOVE_JOB, job)
        what = f"migration {name} has failed: {describe_end(state)}"
        if must_succeed:
            raise BootstrapError(what, where=f"stack {self.stack.name}", fix=_NOT_DEPLOYED, code="migration_failed")
        self.say(f"warning: {what}; it was of an earlier release")

    def _deploy_needed(self, migration: Migration, services: Collection[str]) -> None:
        raise_if_stopping()
        if not services:
            return
        document: Deployment = {**self.describe(services), "partial": True}
        self.agent.call(verbs.DEPLOY_STACK, self.stack.name, document=document, timeout=self.call_timeout)
        names, end = {self._name(service) for service in services}, self.now() + self.healthy_timeout
        self.say(f"migration {self._name(migration.name)}: deployed what it needs: {', '.join(sorted(names))}")
        while late := [service for service in self._read(names) if not _is_healthy(service)]:
            failed = next((service for service in late if _has_failed(service)), None)
            if failed or self.now() >= end:
                raise self._explain_unhealthy(migration, failed or late[0])
            raise_if_stopping()
            self.sleep(_POLL_INTERVAL)

    def _read(self, names: Collection[str]) -> list[ServiceSummary]:
        return [service for service in self.agent.call(verbs.WORKLOAD)["services"] if service["name"] in names]

    def _explain_unhealthy(self, migration: Migration, service: ServiceSummary) -> BootstrapError:
        self.show_log(self.agent, service["name"])
        parts = (service["late"], service["rollout"], service["series"], service["job"])
        state = "has failed" if _has_failed(service) else f"is not healthy after {self.healthy_timeout:g} s"
        what = f"migration {self._name(migration.name)} has not run, because service {service['name']} {state}"
        what += next((f": {part['error']}" for part in parts if part and part["error"]), "")
        return BootstrapError(what, where=f"stack {self.stack.name}", fix=_NOT_DEPLOYED, code="migration_blocked")


def _is_healthy(service: ServiceSummary) -> bool:
    """Swarm counts a task as running only when it has passed its health check."""
    if job := service["job"]:
        return not (job["unfinished"] or job["gave_up"])
    late = service["late"]
    return not ((late and not late["ended"]) or service["rollout"] or _has_failed(service))


def _has_failed(service: ServiceSummary) -> bool:
    """Whether swarm has given up the update, or the tasks."""
    gave_up = any(part and part["gave_up"] for part in (service["late"], service["job"]))
    return gave_up or service["update"] in {"paused", "rollback_started", "rollback_paused", "rollback_completed"}
