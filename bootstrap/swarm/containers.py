"""Ask a node itself for the containers of its tasks. The managers cannot see them end if it sends no reports.

This needs neither its agent nor the port of the reports.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

from bootstrap.agent.protocol.answers import Emptied
from bootstrap.agent.protocol.names import SERVICE_LABEL
from bootstrap.agent.protocol.report import NodeReport
from bootstrap.agent.protocol.verbs import Verb
from bootstrap.errors import EXIT_USAGE, BootstrapError, LockedError
from bootstrap.providers.base import Instance, Provider
from bootstrap.remote.agent import Agent
from bootstrap.remote.runner import CommandFailed

_POLL_INTERVAL = 1.0  # seconds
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

    def list_containers(self) -> list[Container]:
        """Raises BootstrapError with the code `unconfirmed` if its engine does not answer, or `unreached` if its machine does not."""
        try:
            lines = self._run_list().splitlines()
        except LockedError:
            raise
        except BootstrapError as error:
            what = f"cannot see whether its containers have ended: the managers do not hear from it, and {error.what}"
            code = "unconfirmed" if isinstance(error, CommandFailed) else "unreached"
            raise BootstrapError(
                what, where=self.hostname, fix="`bootstrap doctor FILE` shows the cause", code=code
            ) from None
        parts = (line.partition(" ") for line in lines)
        return [Container(service, [*filter(None, mounts.split(","))]) for service, _, mounts in parts]

    def _run_list(self) -> str:
        if self.machine is None:
            raise BootstrapError("its machine is unknown")
        result = self.provider.runner(self.machine).run(LIST_COMMAND)
        if result.code != 0:
            raise CommandFailed(self.hostname, "docker ps", result)
        return result.stdout

    def await_empty(self, began: float, timeout: float, say: Callable[[str], None]) -> None:
        """Raises BootstrapError if a container is left `timeout` seconds after the monotonic time `began`."""
        said = ""
        while left := sorted(container.service for container in self.list_containers()):
            if time.monotonic() >= began + timeout:
                what = f"after {timeout:g} s, a container of {left[0]} still runs"
                fix = f"run `bootstrap ssh FILE {self.hostname} -- docker ps` to see it, or allow more time with `timeouts.drain`"
                raise BootstrapError(what, where=self.hostname, fix=fix, code="drain_timeout")
            if said not in left:
                said = left[0]
                say(f"{self.hostname}: waiting for a container of {said}")
            time.sleep(_POLL_INTERVAL)

    def check_down(self, say: Callable[[str], None]) -> None:
        """Raise BootstrapError if a node that is down may have containers. One that nothing reaches counts as off."""
        if self.machine is None or self.machine.state == "stopped":
            return
        try:
            left = self.list_containers()
        except BootstrapError as error:
            if error.code != "unreached":
                raise
            say(f"warning: {self.hostname}: {error.what}")
            return
        if left:
            what = f"a container of {left[0].service} still runs, and swarm cannot stop it while the node is down"
            fix = "`bootstrap doctor FILE` shows why it is down; repair it, or turn its machine off"
            raise BootstrapError(what, where=self.hostname, fix=fix, code="unconfirmed")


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
