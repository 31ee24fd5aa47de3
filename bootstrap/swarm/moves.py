"""Ask a manager about the tasks of nodes that go out of service, and let it move and spread tasks."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from bootstrap.agent.protocol import requests, verbs
from bootstrap.agent.protocol.answers import Emptied, Interruption, SpreadService
from bootstrap.agent.protocol.report import LateService, NodeName, Port
from bootstrap.agent.protocol.requests import Spread
from bootstrap.errors import EXIT_USAGE, BootstrapError
from bootstrap.remote.agent import ANSWER_MARGIN, Agent
from bootstrap.remote.runner import CommandFailed
from bootstrap.swarm.view import View


class Absence(NamedTuple):
    """Nodes of a status that are out of service at the same time.

    With `restart`, only their engines restart. With `successors`, machines like them join first.
    """

    nodes: Sequence[NodeName]
    restart: bool = False
    successors: bool = False


def has_services(view: View, kind: str = "services") -> bool:
    """Whether the swarm may have services, or `replicated` ones with several tasks. Older agents do not count them."""
    counts = view.swarm["counts"]
    return view.current_agent.sends if counts is None else bool(counts[kind])


def moves_tasks(view: View) -> bool:
    """Whether the installed agent moves tasks before it drains a node."""
    return view.swarm["counts"] is not None


def ask_interruptions(view: View, absences: Sequence[Absence]) -> list[Interruption]:
    if not absences or not has_services(view):
        return [{"services": {}, "with_data": [], "tasks": 0} for _ in absences]
    steps = [
        requests.Absence(nodes=[node["id"] for node in nodes], restart=restart, successors=successors)
        for nodes, restart, successors in absences
    ]
    return list(view.current_agent.call(verbs.INTERRUPTIONS, document=requests.Absences(steps=steps))["steps"])


def describe_interruptions(view: View, absences: Sequence[Absence]) -> Iterator[tuple[str, str, bool]]:
    """(hostnames, sentence, whether it may have data) for each service that is interrupted, although tasks are moved first.

    It raises no error, because a command must still work in a damaged cluster.
    """
    absences = [absence for absence in absences if absence.nodes]
    names = [", ".join(str(node["hostname"]) for node in absence.nodes) for absence in absences]
    try:
        interruptions = ask_interruptions(view, absences)
    except BootstrapError as error:
        yield names[0], f"it is unknown which services are interrupted ({error.what})", True
        return
    for name, step in zip(names, interruptions, strict=True):
        yield from (
            (name, f"service {service} will be interrupted: {why}", service in step["with_data"])
            for service, why in step["services"].items()
        )


def describe_closed_ports(view: View, names: Sequence[str], coming: Iterable[Port] = ()) -> list[tuple[str, str]]:
    """(hostname, sentence) for nodes whose engines restart, if the routing mesh has ports. `coming` are published first."""
    ports = (*coming, *(port for service in view.services for port in service["ports"]))
    in_mesh = sorted({(number, protocol) for number, protocol, is_meshed in ports if is_meshed})
    shown = ", ".join(f"{number}/{protocol}" for number, protocol in in_mesh)
    sentence = f"while its engine restarts, the routing mesh's ports {shown} are closed on this node"
    return [(name, sentence) for name in names] if in_mesh else []


def describe_unreported(view: View, node_ids: Collection[str]) -> list[str]:
    """A warning for each of these nodes that sends no reports, if the managers' agent may be too old to let us ask it."""
    asked = (node for node in view.nodes if node["id"] in node_ids and node["state"] != "down")
    return [
        f"{node['hostname']} sends no reports, and the managers have another version of the agent, so a container may still stop "
        "there afterwards; `bootstrap up FILE` updates the agents"
        for node in asked
        if node["id"] not in view.swarm["machines"] and view.current_agent.sends
    ]


def report_interrupted(answer: Emptied, node: str, say: Callable[[str], None]) -> None:
    """Warn of the services whose tasks the agent could not move off a node after all."""
    for service, why in (answer.get("interrupted") or {}).items():
        say(f"warning: {node}: service {service} was interrupted: {why}")


def vacate(agent: Agent, node_id: str, timeout: float) -> Emptied:
    """Let a manager move the tasks off a node whose engine will restart. An older agent moves none."""
    try:
        return agent.call(verbs.VACATE, node_id, "--timeout", f"{timeout:g}", timeout=timeout + ANSWER_MARGIN)
    except CommandFailed as error:
        if error.result.code != EXIT_USAGE:
            raise
    return {}


def await_tasks(view: View, timeout: float) -> list[LateService]:
    """Wait until all services run their tasks. Returns those that do not."""
    if not has_services(view):
        return []
    return list(
        view.current_agent.call(verbs.AWAIT_TASKS, "--timeout", f"{timeout:g}", timeout=timeout + ANSWER_MARGIN)["late"]
    )


def spread(view: View, request: Spread, timeout: float) -> list[SpreadService]:
    options = ("--timeout", f"{timeout:g}")
    return list(
        view.current_agent.call(verbs.SPREAD, *options, document=request, timeout=timeout + ANSWER_MARGIN)["services"]
    )
