"""Decides when images that are in no registry are copied: to running machines before a plan, and to new hosts during
it.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from bootstrap.apps.builds.copies import Copies
from bootstrap.model.resource import Action, Change, Plan
from bootstrap.providers.base import Provider
from bootstrap.remote.agent import Agent
from bootstrap.remote.runner import Runner


def supply_nodes(provider: Provider, copies: Copies, plan: Plan, needed: Collection[str] = ()) -> None:
    """Copy the images to the running machines that the plan keeps. The other machines only serve as sources.

    A failed copy raises its error if the image is not deployed yet, or if the caller lists it in `needed`. For other
    images, it only prints a warning.
    """
    hosts = (change for change in plan.changes if change.resource.kind == "host")
    not_kept = {change.resource.name for change in hosts if change.action is not Action.UPDATE}
    agents = _list_agents(provider)
    targets = [agent for agent in agents if agent.where not in not_kept]
    others = [agent for agent in agents if agent.where in not_kept]
    for image, errors in copies.copy(targets, others).items():
        for error in errors:
            if image not in copies.deployed or image in needed:
                raise error
            copies.say(f"warning: {error}")


def with_supplies(provider: Provider, copies: Copies, plan: Plan) -> Plan:
    """Return a copy of the plan that also copies the images to each host that it creates or starts.

    Each such host gets a callback in its field `supply`, and calls it once it is up. Changes of existing nodes, which
    can reschedule tasks, are made to depend on these hosts, so that no task moves to a host that lacks its image.
    """
    adding = [change for change in plan.changes if adds_machine(change)]
    new_hostnames = {change.resource.name for change in adding if change.action is not Action.UPDATE}
    sources = _list_agents(provider, new_hostnames)
    # Nodes must not depend on a host that is replaced under the same name. The plan also deletes that host, and
    # deletions run in reverse order of dependency, so the node's change would run before the host's.
    replaced = {change.resource.key for change in plan.changes if change.action is Action.REPLACE}
    host_keys = [change.resource.key for change in adding if change.resource.key not in replaced]

    def supply(name: str, runner: Runner) -> None:
        """Copy the images to the host with this name. Raises the first error."""
        others = [agent for agent in sources if agent.where != name]
        for errors in copies.copy([Agent(runner, name)], others).values():
            if errors:
                raise errors[0]

    def extend(change: Change) -> Change:
        """Return the change with the callback for an added host, or with the dependencies for an existing node."""
        if adds_machine(change):
            hook: dict[str, Any] = {"supply": supply}
            return replace(change, resource=replace(change.resource, **hook))
        if change.resource.kind == "node" and change.old:
            return replace(change, old=replace(change.old, depends=(*change.old.depends, *host_keys)))
        return change

    return replace(plan, changes=tuple(map(extend, plan.changes)))


def adds_machine(change: Change) -> bool:
    """Return whether the change creates or starts a host that must be given the images.

    Only hosts on `ssh` and `local` have the field `supply`.
    """
    return change.action is not Action.DELETE and hasattr(change.resource, "supply")


def _list_agents(provider: Provider, besides: Collection[str] = ()) -> list[Agent]:
    """Return the agents of the machines that are up, except for the hostnames in `besides`."""
    agents = []
    for machine in provider.instances():
        if machine.state in {"running", "terminating"} and machine.hostname not in besides:
            agents.append(Agent(provider.runner(machine), machine.hostname))
    return agents
