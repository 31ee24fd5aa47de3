"""Networks and stacks that differ from the inventory."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from bootstrap.agent.health import DURING_RUN, Note, Problem
from bootstrap.agent.health.stacks import describe_rollback
from bootstrap.core.health import InventoryFacts
from bootstrap.model.resource import Change
from bootstrap.swarm.stack import SwarmStack


def find_drift(facts: InventoryFacts) -> Iterator[Problem]:
    foreign = {stack["name"] for stack in facts.stacks if stack["ours"] is False}
    for change in (change for change in facts.drift.changes if change.resource.kind in {"network", "stack"}):
        kind, name = change.resource.kind, change.resource.name
        if kind == "stack" and name in foreign:
            yield Problem("drift", None, f"stack {name} exists, but bootstrap did not deploy it", facts.command("plan"))
        elif undone := _find_rollbacks(facts, change):
            yield from (describe_rollback(facts, name, service, error) for service, error in undone.items())
        else:
            yield Problem(
                "drift",
                None,
                f"{kind} {name} differs from the inventory (action: {change.action})",
                facts.up,
                DURING_RUN,
                releases=kind == "stack" and any(field.name == "hash" for field in change.fields),
            )


def _find_rollbacks(facts: InventoryFacts, change: Change) -> Mapping[str, str]:
    """The services of a stack whose update to the inventory's present version was rolled back, with their errors."""
    if change.resource.kind != "stack" or change.old is None or any(field.name == "hash" for field in change.fields):
        return {}
    return next((stack["rolled_back"] for stack in facts.stacks if stack["name"] == change.resource.name), {})


def repeated_versions(facts: InventoryFacts) -> Iterator[Note]:
    """For a plan: the stacks that `up` deploys again in a version that was rolled back."""
    for change in facts.drift.changes:
        if isinstance(change.resource, SwarmStack) and change.resource.images:  # its files do not decide its version
            continue
        for service, error in _find_rollbacks(facts, change).items():
            problem = describe_rollback(facts, change.resource.name, service, error)
            message = f"{problem.message}; the files have not changed since, so this plan repeats that update"
            yield Note(problem.code, None, message, problem.fix)
