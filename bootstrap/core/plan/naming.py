"""Plan to turn the anonymous volumes that have data into image volumes, with their files. A crash would empty them.

Such a stack is deployed again, but only while its files are unchanged: if a new version failed, swarm would roll the
service back to an empty anonymous volume.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from bootstrap.agent.data_guard import Step, find_losses
from bootstrap.agent.protocol.homes import EMPTY
from bootstrap.apps.data.anonymous import AnonymousFiles, find_anonymous
from bootstrap.apps.data.survey import DataSurvey
from bootstrap.apps.stacks.comparison import is_withdrawn
from bootstrap.apps.stacks.naming import UNNAMED, Naming
from bootstrap.apps.stacks.resource import SwarmStack
from bootstrap.core.plan.listing import Listed
from bootstrap.model.cluster import Stack
from bootstrap.model.resource import Action, Change, Plan
from bootstrap.remote.agent import Agent


def with_unnamed(plan: Plan, listed: Listed, survey: DataSurvey) -> Plan:
    """Return the plan with the field UNNAMED for each unchanged stack that has data in an anonymous volume."""
    if survey.view is None or survey.cluster.only_repairs:
        return plan
    reported = {service for report in survey.view.swarm["machines"].values() for service in report["anonymous"]}
    reports = {report["name"]: report for report in survey.view.stacks}
    existing = {resource.name: resource for resource in listed.existing if isinstance(resource, SwarmStack)}
    changes = {change.resource.key: change for change in plan.changes}
    for resource in listed.desired:
        if not (isinstance(resource, SwarmStack) and resource.stack and resource.name in existing):
            continue
        old = existing[resource.name]
        if old.hash != resource.hash or resource.find_obstacle(old) or is_withdrawn(reports[old.name], resource.stack):
            continue
        services = {f"{resource.name}_{service}" for service in resource.stack.keeping - resource.stack.blocking}
        if _find_data(survey, services if plan.agents else services & reported):  # older agents pass on no reports
            change = changes.get(resource.key, Change(Action.UPDATE, resource, old))
            changes[resource.key] = replace(change, fields=(*change.fields, UNNAMED))
    return replace(plan, changes=tuple(changes.values()))


def _find_data(survey: DataSurvey, services: set[str]) -> list[AnonymousFiles]:
    """Return the anonymous volumes of these services whose files are data, and are not given up."""
    step = Step(services=services)
    found = find_anonymous(survey, step) if services else []
    losses = find_losses([files.data for files in found], step, survey.cluster.given_up)
    needed = [loss.data for loss in losses if loss.is_refused]
    return [files for files in found if files.data in needed]


def plan_naming(plan: Plan, survey: DataSurvey) -> tuple[Plan, DataSurvey]:
    """Return the plan and the survey with the namings for the result of `with_unnamed`. It needs the plan's previews.

    A stack with no other change is left out again if none of its volumes can get a name.
    """
    changes = []
    all_namings: list[Naming] = []
    for change in plan.changes:
        resource = change.resource
        if UNNAMED not in change.fields or not (isinstance(resource, SwarmStack) and resource.stack):
            changes.append(change)
            continue
        namings = tuple(_list_namings(survey, resource.stack, change))
        all_namings += namings
        others = [field for field in change.fields if field != UNNAMED]
        if fields := (*others, *dict.fromkeys(naming.describe() for naming in namings)):
            changes.append(replace(change, resource=replace(resource, namings=namings), fields=fields))
    plan = replace(plan, changes=tuple(changes))
    return plan, replace(survey, namings=tuple(all_namings)) if all_namings else survey


def _list_namings(survey: DataSurvey, stack: Stack, change: Change) -> Iterator[Naming]:
    """Yield a naming for each anonymous volume with data, if its service keeps its image."""
    services = {own.name for own in change.services or () if all(field.name != "image" for field in own.fields)}
    services -= {f"{stack.name}_{service}" for service in stack.blocking}
    for files in _find_data(survey, services & survey.services.keys()):
        (service,) = files.data.services
        machine = survey.machines[files.data.instance]
        for volume, path in stack.mounts.get(service.removeprefix(f"{stack.name}_"), {}).items():
            if path in files.paths and _is_free(survey, volume, machine.id):
                agent = Agent(survey.provider.runner(machine), machine.hostname)
                yield Naming(service, path, volume, machine.id, agent)


def _is_free(survey: DataSurvey, volume: str, instance: str) -> bool:
    """Return whether this machine responds, and the volume has no other files. An interrupted run leaves it a home."""
    if instance not in survey.copies or any(volume in user["mounts"] for user in survey.mounted["users"]):
        return False
    if volume in survey.control["homes"]:
        home = survey.find_home(volume)
        return home is not None and home["instance"] == instance
    return all(copies[volume]["state"] == EMPTY for copies in survey.copies.values() if volume in copies)
