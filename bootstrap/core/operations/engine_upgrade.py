"""Upgrade the engine of one running host: download, suspend the node, install, reboot if wanted, and activate it.

A suspended node is drained and has a label, by which the next run finds an interrupted upgrade.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import ClassVar, Self

from bootstrap.checkpoint import reach
from bootstrap.core.operations.host_packages import HostPackages
from bootstrap.core.operations.remove import leads
from bootstrap.core.session import Session
from bootstrap.core.wait.in_service import responds
from bootstrap.core.wait.settings import POLL_INTERVAL
from bootstrap.errors import BootstrapError, LockedError
from bootstrap.model.resource import Disruption, OnlyUpdated
from bootstrap.remote.agent import Agent
from bootstrap.remote.runner import CommandFailed, Result
from bootstrap.shared.protocol import verbs
from bootstrap.shared.protocol.answers import Done, Emptied
from bootstrap.shared.protocol.control import NO_CONTROL, timer
from bootstrap.shared.protocol.polling import polls
from bootstrap.swarm.containers import LastTasks, SilentNode, call_drain, is_incomplete
from bootstrap.swarm.rescheduling import report_interrupted

AGENT_TIMEOUT = 60.0  # seconds for an agent's answer


@dataclass(frozen=True)
class EngineUpgrade(OnlyUpdated):
    """The engine of a running host, as a resource of a plan. Applying the plan calls `update`.

    `name` is the hostname, `engine` the engine's version, and `id` the node ID. `host` runs the package manager there.
    """

    kind: ClassVar[str] = "node"
    disruptive: ClassVar[Mapping[str, Disruption]] = {"engine": Disruption.RESTART}

    engine: str
    id: str = field(compare=False, repr=False, kw_only=True)
    host: HostPackages = field(compare=False, repr=False, kw_only=True)
    session: Session = field(compare=False, repr=False, kw_only=True)
    reboot: bool = field(compare=False, repr=False, kw_only=True)
    # If the node has become the leader, `update` skips it and adds its ID to this set, so that it is upgraded later.
    # With None, a leader is upgraded too.
    postponed: set[str] | None = field(default=None, compare=False, repr=False, kw_only=True)

    def update(self, old: Self) -> None:
        """Upgrade the host, and return when the node is in service again. After a failure, another call continues."""
        del old
        timeouts = self.host.pool.timeouts
        self._call_host(verbs.CHECK_CONTAINERS)
        self.host.run("fetch", self.host.timeout)  # the download comes first, while the node is still in service
        reach("upgrade.fetched")
        try:
            self._suspend()
            reach("upgrade.suspended")
            # The download and the drain take minutes, in which this node may have been elected as the leader.
            if self.postponed is not None and leads(self.session, {"id": self.id, "hostname": self.name}):
                self._activate()
                self.postponed.add(self.id)
                return
            arguments = ["reboot"] if self.reboot else []
            self._call_host(verbs.NOTE_CONTAINERS)
            self.host.install(self.session.clock, *arguments, before_retry=self._prepare_again)
            reach("upgrade.installed")
            if self.reboot:
                self._restart_host()
                reach("upgrade.rebooted")
            self._wait_until(self._is_ready, float(timeouts.healthy), "the node is not ready after its upgrade")
            reach("upgrade.ready")
            self._activate()
            self._call_host(verbs.START_CONTAINERS)  # a drained node cannot attach them to overlay networks
        except BootstrapError as error:
            self._recover_from(error)
            raise

    def _suspend(self) -> None:
        """Drain the node, and wait until its tasks have ended. A manager first waits until all others are stable.

        A manager is stable after it has been healthy for the seconds of the timer `stable`; the timeout allows for four
        such periods.
        """
        stable = timer(self.session.provider.control() or NO_CONTROL, "stable")
        timeout = self.host.pool.timeouts.drain + AGENT_TIMEOUT + 4 * stable
        began = time.monotonic()
        answer = self._drain(timeout)
        if is_incomplete(answer):  # the managers cannot see its containers end, so the host itself is asked
            node = SilentNode(self.name, self.host.machine, self.session.provider)
            LastTasks(node, self.session.ask(), timeout, self.session.say).end(answer, began, repairs=True)
            self._drain(timeout)  # another manager may have failed meanwhile

    def _prepare_again(self) -> None:
        """Prepare a further restart. Another manager may have failed meanwhile, or the agent has started containers."""
        self._suspend()
        self._call_host(verbs.NOTE_CONTAINERS)

    def _drain(self, timeout: float) -> Emptied:
        """Let a manager drain and label the node, and return its answer."""
        view = self.session.ask()
        arguments = (self.id, "--upgrade", "--timeout", f"{timeout:g}")
        answer = call_drain(view, verbs.DRAIN, *arguments, timeout=timeout + AGENT_TIMEOUT)
        report_interrupted(answer, self.name, self.session.say)
        return answer

    def _call_host(self, verb: verbs.Verb[None, Done]) -> None:
        Agent(self.host.connect(), self.name).call(verb, timeout=self.host.timeout)

    def _activate(self) -> None:
        self.session.ask().agent.call(verbs.ACTIVATE, self.id, "--upgrade", timeout=AGENT_TIMEOUT)

    def _restart_host(self) -> None:
        """Reboot the host, and wait until it has a new boot ID."""
        old_boot_id = self.host.boot_id()
        self._prepare_again()
        try:
            result = self.host.connect().run(["systemctl", "reboot"])
        except BootstrapError:  # the connection ended before the answer arrived
            result = Result(0)
        if result.code != 0:
            raise CommandFailed(self.name, "systemctl reboot", result)
        what = "the host has not returned from its reboot"
        self._wait_until(lambda: self.host.is_rebooted(old_boot_id), self.host.timeout, what)

    def _wait_until(self, is_done: Callable[[], bool], timeout: float, what: str) -> None:
        """Poll `is_done`. At the timeout, raise a BootstrapError that begins with `what`."""
        for _ in polls(self.session.clock, timeout, POLL_INTERVAL):
            if is_done():
                return
        fix = f"run `bootstrap logs {self.session.cluster.file} {self.name}` to see the cause"
        raise BootstrapError(f"{what} within {timeout:g} s", where=self.name, fix=fix, code="not_ready")

    def _is_ready(self) -> bool:
        """Return whether the engine reports that it is in the swarm, and the managers see its node respond."""
        try:
            local = Agent(self.host.connect(), self.name).status("--local", timeout=AGENT_TIMEOUT)
            nodes = self.session.ask().nodes
        except LockedError:  # waiting does not restore a lost lock
            raise
        except BootstrapError:
            return False
        return local["state"] == "active" and any(node["id"] == self.id and responds(node) for node in nodes)

    def _recover_from(self, error: BootstrapError) -> None:
        """After a failure, return the node to service if its engine runs, and add its state to the error's `fix`.

        After a lost connection or a timeout, the installation may still run, so the node stays drained.
        """
        node_state = f"{self.name} stays drained until the same command succeeds"
        with suppress(BootstrapError):
            if error.code not in {"unreachable", "timeout"} and self._is_ready():
                self._activate()
                node_state = f"{self.name} is in service again"
                self._call_host(verbs.START_CONTAINERS)
        error.fix = "; ".join(filter(None, [error.fix, node_state]))
