"""Ask a node itself for the containers of its tasks. The managers cannot see them end if it sends no reports.

This needs neither its resident agent nor the port of the reports. On a node that is down, the tasks are also stopped.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from typing import NamedTuple, TypeVar

from bootstrap.agent.protocol.answers import Emptied
from bootstrap.agent.protocol.names import SERVICE_LABEL
from bootstrap.agent.protocol.report import NodeReport
from bootstrap.agent.protocol.verbs import STOP_TASKS, Verb
from bootstrap.errors import EXIT_USAGE, BootstrapError, LockedError
from bootstrap.providers.base import Instance, Provider
from bootstrap.remote.agent import ANSWER_MARGIN, Agent
from bootstrap.remote.runner import CommandFailed, Runner
from bootstrap.swarm.view import View

_Result = TypeVar("_Result")
_POLL_INTERVAL = 1.0  # seconds
_RETRY_TIMEOUT = 60.0  # seconds for which a node may fail to answer, once it has shown a container
_FIRST_TIMEOUT = 3.0  # the same before that, when its machine is probably off
_MAX_STOPS = 5  # attempts
_MIN_STOP_TIME = 15.0  # seconds for Docker's default grace period, even if the drain has used up its time
_NO_RESPONSE = frozenset({"unreachable", "timeout", "host_off"})  # codes of errors; a refused login is a response
_FORMAT = f'{{{{.Label "{SERVICE_LABEL}"}}}} {{{{.Mounts}}}}'
_LIST = f"timeout 20 docker ps --no-trunc --filter label={SERVICE_LABEL} --format '{_FORMAT}'"
# An engine that was stopped has stopped its containers, and a request to its socket would start it.
_IS_STOPPED = '[ "$(systemctl is-active docker.service)" = inactive ]'
LIST_COMMAND = ("sh", "-c", f"{_IS_STOPPED} || {_LIST} || {{ echo 'the engine does not answer' >&2; exit 1; }}")


class Container(NamedTuple):
    """The container of a task that runs, or still stops."""

    service: str
    mounts: list[str]  # the names of volumes, and the paths of folders


class SilentNode(NamedTuple):
    """A node whose containers the managers do not know. `machine` is None if the provider has none for it."""

    hostname: str
    machine: Instance | None
    provider: Provider

    @property
    def is_off(self) -> bool:
        return self.machine is not None and self.machine.state == "stopped"

    def list_containers(self) -> list[Container]:
        """Raises BootstrapError with the code `unreached` if its machine does not respond, else `unconfirmed`."""
        lines = self._ask(self._run_list, "cannot see whether its containers have ended").splitlines()
        parts = (line.partition(" ") for line in lines)
        return [Container(service, [*filter(None, mounts.split(","))]) for service, _, mounts in parts]

    def _ask(self, run: Callable[[Runner], _Result], failure: str) -> _Result:
        fix = "`bootstrap doctor FILE` shows the cause"
        if self.machine is None:
            raise BootstrapError(f"{failure}: its machine is unknown", where=self.hostname, fix=fix, code="unreached")
        try:
            return run(self.provider.runner(self.machine))
        except LockedError:
            raise
        except BootstrapError as error:
            what = f"{failure}: the managers do not hear from it, and {error.what}"
            code = "unreached" if error.code in _NO_RESPONSE else "unconfirmed"
            raise BootstrapError(what, where=self.hostname, fix=fix, code=code) from None

    def _run_list(self, runner: Runner) -> str:
        result = runner.run(LIST_COMMAND)
        if result.code != 0:
            raise CommandFailed(self.hostname, "docker ps", result)
        return result.stdout

    def complete_drain(
        self, answer: Emptied, began: float, timeout: float, say: Callable[[str], None], *, repairs: bool = False
    ) -> None:
        """Return when the node has no container of a task. One that is down and does not respond counts as off.

        Raises BootstrapError if one may be left `timeout` seconds after the monotonic time `began`. If the caller
        `repairs` the engine, that of a node that is down need not answer, but its machine must.
        """
        if not answer.get("down"):
            self._await_empty(self.list_containers(), began, timeout, say)
        elif left := self._list_while_down(say, repairs):
            names = ", ".join(sorted({container.service for container in left}))
            say(f"{self.hostname}: it is down, so its tasks are stopped on the machine: {names}")
            self._stop_tasks(answer.get("grace", {}), began + timeout)
            self._await_empty(_retry(self.list_containers), began, timeout, say)

    def _list_while_down(self, say: Callable[[str], None], repairs: bool) -> list[Container]:
        try:
            return [] if self.is_off else _retry(self.list_containers, _FIRST_TIMEOUT)
        except BootstrapError as error:
            if error.code != ("unconfirmed" if repairs else "unreached"):
                raise
            say(f"warning: {self.hostname}: {error.what}")
            return []

    def _stop_tasks(self, periods: dict[str, int | None], end: float) -> None:
        """The agent is sent, because `up` may not have updated that of a node that is down."""

        def stop(runner: Runner) -> None:
            seconds = max(end - time.monotonic(), _MIN_STOP_TIME)
            agent = Agent(runner, self.hostname, sends=True)
            agent.call(STOP_TASKS, "--timeout", f"{seconds:.0f}", document=periods, timeout=seconds + ANSWER_MARGIN)

        for remaining in reversed(range(_MAX_STOPS)):
            try:
                self._ask(stop, "cannot stop its tasks")
            except BootstrapError as error:
                if isinstance(error, LockedError) or not remaining:
                    raise
                time.sleep(_POLL_INTERVAL)
                if _retry(self.list_containers):
                    continue
            return

    def _await_empty(self, left: list[Container], began: float, timeout: float, say: Callable[[str], None]) -> None:
        said = ""
        while names := sorted(container.service for container in left):
            if time.monotonic() >= began + timeout:
                what = f"after {timeout:g} s, a container of {names[0]} still runs"
                fix = f"run `bootstrap ssh FILE {self.hostname} -- docker ps` to see it, or allow more time with `timeouts.drain`"
                raise BootstrapError(what, where=self.hostname, fix=fix, code="drain_timeout")
            if said not in names:
                said = names[0]
                say(f"{self.hostname}: waiting for a container of {said}")
            time.sleep(_POLL_INTERVAL)
            left = _retry(self.list_containers)


def _retry(ask: Callable[[], _Result], timeout: float = _RETRY_TIMEOUT) -> _Result:
    """Repeat a call for `timeout` seconds after its first error, so that one lost connection does not end a wait."""
    end = None
    while True:
        try:
            return ask()
        except BootstrapError as error:
            end = end or time.monotonic() + timeout
            if isinstance(error, LockedError) or time.monotonic() >= end:
                raise
        time.sleep(_POLL_INTERVAL)


def is_incomplete(answer: Emptied) -> bool:
    """Whether a drain needs `complete_drain`. An older agent says only `down` of a node that is down."""
    return answer.get("unconfirmed", False) or answer.get("down", False)


def choose_agent(view: View, node_id: str) -> Agent:
    """The manager's agent that drains this node. An older one would ignore the tasks of a node that is down."""
    is_down = any(node["id"] == node_id and node["state"] == "down" for node in view.nodes)
    return view.current_agent if is_down else view.agent


def call_drain(agent: Agent, verb: Verb[None, Emptied], *arguments: str, if_silent: str, timeout: float) -> Emptied:
    """Run a verb that drains a node. An older agent lacks the option, and never answers `unconfirmed`."""
    try:
        return agent.call(verb, *arguments, "--if-silent", if_silent, timeout=timeout)
    except CommandFailed as error:
        if error.result.code != EXIT_USAGE:
            raise
    return agent.call(verb, *arguments, timeout=timeout)


def find_silent(provider: Provider, nodes: Iterable[NodeReport]) -> dict[str, SilentNode]:
    """These nodes with their machines, by node ID."""
    machines = {machine.id: machine for machine in provider.instances()}
    return {node["id"]: SilentNode(node["hostname"], machines.get(node["instance"] or ""), provider) for node in nodes}
