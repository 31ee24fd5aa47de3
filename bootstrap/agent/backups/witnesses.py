"""See the containers of stopped services end, including those whose tasks swarm has forgotten: see leader/running.py.

A node shows this with a report from after the stop. In a restore, the command line asks the nodes that send no reports.
A backup has no command line, so it fails without them.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from typing import Callable

from bootstrap.agent.context import Context
from bootstrap.agent.errors import AgentError
from bootstrap.agent.leader.running import START_TIME, UNREPORTED, is_current, list_possible
from bootstrap.agent.protocol.backups import RESTORE, Question
from bootstrap.agent.protocol.machine import REPORT_INTERVAL
from bootstrap.agent.reports.inbox import Inbox
from bootstrap.agent.stacks.stopped import has_live_tasks
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.services import Service

from .places import is_shared
from .stored import CONFIGS, Ledger, Run

REPORT_TIMEOUT = 12 * REPORT_INTERVAL  # seconds; the nodes connect to a manager again after its agent has restarted
Change = Callable[[Callable[[Ledger], Ledger]], None]


class Witnesses:
    """The nodes on which a stopped service could still use the data of a run. `change` edits the ledger of that run."""

    def __init__(self, context: Context, inbox: Inbox, run: Run, change: Change) -> None:
        self._context, self._inbox, self._run, self._change = context, inbox, run, change
        self._silent_since: float | None = None
        self.silent: dict[str, str] = {}  # the hostnames of those that are neither heard nor found empty, by node ID
        self.begin()

    def begin(self) -> None:
        """Services are stopped now, so nothing that was seen before counts."""
        self._stopped, self._question_id = self._context.clock.now(), os.urandom(4).hex()
        self._found_empty: set[str] = set()

    def are_ready(self, services: list[Service]) -> bool:
        """Whether these services may be stopped: a backup stops none in vain. Raises AgentError."""
        if self._run["kind"] == RESTORE:
            return True
        self._find_silent(self._list(services))
        return not self.silent

    def see_containers(self, names: Collection[str], services: list[Service]) -> bool:
        """`names` can include a removed service. Raises AgentError."""
        if any(has_live_tasks(self._context.engine, service) for service in services):
            return True
        waited, concerned = self._context.clock.now() - self._stopped, self._list(services)
        if waited < START_TIME:
            return bool(concerned)
        self._find_silent(concerned)
        if self._run["kind"] == RESTORE:
            self._ask(names)
        read = self._inbox.read_containers
        if any(name in names for node in self._inbox.list_recent() for name in read(node)["services"].values()):
            return True
        return not all(is_current(read(node), waited) for node in concerned.keys() - self._found_empty)

    def _list(self, services: list[Service]) -> dict[str, str]:
        """Their hostnames by node ID. A node that is down cannot confirm anything, and one without a name has never connected."""
        place, found = self._run.get("place"), self._context.engine.nodes()
        if place and not is_shared(place["mount"]):
            found = [node for node in found if node["ID"] == place["node"]]
        elif self._run["kind"] != RESTORE:  # another node's closed port must not end all backups
            found = [node for node in found if any(list_possible(services, node))]
        return {node.id: node.hostname for node in map(nodes.parse, found) if node.hostname and node.state != "down"}

    def _find_silent(self, concerned: dict[str, str]) -> None:
        now, unheard = self._context.clock.now(), concerned.keys() - self._found_empty
        self.silent = {node: concerned[node] for node in unheard if self._inbox.read_containers(node)["age_s"] is None}
        if not self.silent:
            self._silent_since = None
        elif self._silent_since is None:
            self._silent_since = now
        elif self._run["kind"] != RESTORE and now - self._silent_since >= REPORT_TIMEOUT:
            what = f"{min(self.silent.values())} has not reported its containers ({UNREPORTED})"
            raise AgentError(what, fix="`bootstrap doctor FILE` shows the cause", code="not_stopped")

    def _ask(self, names: Collection[str]) -> None:
        """Put the silent nodes into the ledger, and take the command line's answer from there."""
        active = CONFIGS.read_existing(self._context.engine).ledger["active"] or self._run
        if (answer := active.get("answer")) and answer["id"] == self._question_id:
            self._found_empty.update(answer["nodes"])
        volume = self._run["name"] if "place" in self._run else ""
        left = sorted(self.silent.keys() - self._found_empty)
        question = Question(id=self._question_id, nodes=left, services=sorted(names), volume=volume) if left else None
        if question != active.get("question"):
            self._change(lambda ledger: {**ledger, "active": {**(ledger["active"] or active), "question": question}})
