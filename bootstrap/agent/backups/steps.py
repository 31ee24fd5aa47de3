"""The steps that backups and restores share. A new leader can repeat each one."""

from __future__ import annotations

from typing import Callable

from bootstrap.agent.context import Context
from bootstrap.agent.errors import AgentError
from bootstrap.agent.health import repository
from bootstrap.agent.protocol.backups import RESTORE, VOLUME, Item, Snapshot
from bootstrap.agent.stacks.tasks import Task

from . import jobs, places, scripts, services
from .places import Spec
from .stored import CONFIGS, Ledger, Place, Run, Stored, find_record

DUMP_PATIENCE, LOAD_PATIENCE = 30, 600  # seconds for which a database may be starting


class Superseded(Exception):  # noqa: N818 - reads as what it is
    """The run was cancelled, or another manager leads."""


class Steps:
    """The ledger's active run. `stored` is as this leader found it, and `record` is written when the run ends."""

    def __init__(self, context: Context, stored: Stored, run: Run, leads: Callable[[], bool]) -> None:
        self.context, self.engine, self.stored, self.settings = context, context.engine, stored, stored.settings
        self.run, self.name, self._leads = run, run["name"], leads
        self.jobs = jobs.Jobs(context, stored.settings, run["id"], self.check)
        self.record = find_record(stored.settings, stored.ledger["records"], self.name)
        self._kept_stopped: list[str] = []

    @property
    def item(self) -> Item:
        if self.name not in self.settings["items"]:
            raise AgentError("it is not in `backup.data` any more", code="no_item")
        return self.settings["items"][self.name]

    def check(self) -> None:
        """Raises Superseded, or AgentError if a service has started that must not run."""
        stored = CONFIGS.read(self.engine)
        if stored is None or not self._is_active(stored.ledger) or not self._leads():
            raise Superseded
        if self._kept_stopped:
            services.require_stopped(self.engine, self._kept_stopped)

    def change(self, edit: Callable[[Ledger], Ledger]) -> None:
        def edit_own(ledger: Ledger) -> Ledger:
            if not self._is_active(ledger):
                raise Superseded
            return edit(ledger)

        CONFIGS.change(self.engine, edit_own)

    def _is_active(self, ledger: Ledger) -> bool:
        return ledger["active"] is not None and ledger["active"]["id"] == self.run["id"]

    def fix_place(self, find: Callable[[], Place]) -> Place:
        """The place is recorded, because stopped services have no tasks that show it."""
        if "place" not in self.run:
            self.run = {**self.run, "place": find()}
            self.change(lambda ledger: {**ledger, "active": self.run})
        return self.run["place"]

    def stop(self, specs: list[Spec]) -> None:
        names = services.list_unfinished(self.engine, [spec["Name"] for spec in specs])
        services.stop(self.context, names, self.name, self.check, is_urgent=self.run["kind"] == RESTORE)
        self._kept_stopped = names

    def save(self, *tags: str) -> tuple[Snapshot, list[Snapshot]]:
        """Make a snapshot. Returns it, and all that the repository has of the item."""
        tagged = repository.build_tags(self.name, self.settings["uid"], self.run["id"], *tags)
        variables = {"TAGS": tagged, "SELECTED": f"data={self.name}"}
        task = self.jobs.run("save", lambda: self._describe_saving(variables), self.item["timeout"])
        self.record = {**self.record, "node": task["NodeID"]}
        listed = self.jobs.read_snapshots(task)
        made = [snapshot for snapshot in listed if snapshot["run"] == self.run["id"]]
        if not made:
            raise AgentError("restic does not list the snapshot that it has made", code="job_failed")
        return made[-1], listed

    def _describe_saving(self, variables: dict[str, str]) -> tuple[str, list[Spec]]:
        if self.item["kind"] != VOLUME:
            return self.describe_pair(scripts.BACK_UP_DUMP, [f"{self.name}.dump"], variables, loads=False)
        path, place = f"{repository.VOLUMES}/{self.name}", self.run["place"]
        mount = {**place["mount"], "Target": path, "ReadOnly": True}
        return place["node"], [jobs.describe_restic(self.settings, scripts.BACK_UP_VOLUME, [path], variables, [mount])]

    def describe_pair(
        self, script: str, arguments: list[str], variables: dict[str, str], *, loads: bool
    ) -> tuple[str, list[Spec]]:
        """The database's node, restic's job, and the one that dumps or loads. Only a user's commands can need its volumes."""
        item, patience = self.item, LOAD_PATIENCE if loads else DUMP_PATIENCE
        dump, load = scripts.DATABASES.get(item["database"], (item["dump"], item["load"]))
        wrapper, command, direction = (scripts.LOAD, load, "load") if loads else (scripts.DUMP, dump, "dump")
        database, pipe = self.await_database(patience), f"{self.run['id']}-{direction}"
        return database["NodeID"], [
            jobs.describe_restic(self.settings, script, arguments, {**variables, "RUN": pipe}, [jobs.PIPES]),
            jobs.describe_beside(database, wrapper, [command, pipe], patience, volumes=not item["database"]),
        ]

    def await_database(self, patience: float) -> Task:
        end = self.context.clock.now() + patience
        while (task := places.find_database(self.engine, self.name)) is None:
            if self.context.clock.now() >= end:
                fix = "`bootstrap status FILE --services` shows the cause"
                raise AgentError(f"service {self.name} has no running task", fix=fix, code="no_database")
            self.context.clock.sleep(1)
            self.check()
        return task

    def choose_node(self) -> str | None:
        return places.choose_node(self.engine, (record["node"] for record in self.stored.ledger["records"].values()))
