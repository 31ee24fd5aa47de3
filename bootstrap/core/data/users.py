"""The services with data after a plan, and the volumes that the present ones lose."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from bootstrap.agent.protocol.homes import ON_NODE, User
from bootstrap.core.data.survey import DataSurvey
from bootstrap.model.resource import Change, Plan
from bootstrap.swarm.stack import SwarmStack


def list_replaced(plan: Plan) -> set[str]:
    """The stacks that the plan removes or deploys. One that lacks variables is refused, and its volumes are unknown."""
    return {change.resource.name for change in plan.changes if change.resource.kind == "stack" and _is_known(change)}


def _is_known(change: Change) -> bool:
    sides = (side for side in (change.resource, change.old) if isinstance(side, SwarmStack))
    return not any(side.lost or (side.stack and side.stack.needed) for side in sides)


def list_wanted(survey: DataSurvey, plan: Plan) -> list[User]:
    """Those of our stacks: from the files if the plan deploys them, else as they run."""
    replaced = list_replaced(plan)
    kept = (user for user in survey.mounted["users"] if user["stack"] in survey.own_stacks - replaced)
    users: list[User] = [{**user, "pinned": survey.list_protected(user)} for user in kept]
    users += (user for stack in survey.cluster.stacks if stack.name in replaced for user in stack.users)
    return [_with_real_kinds(survey, user) for user in users] if survey.is_guarded else users


def _with_real_kinds(survey: DataSurvey, user: User) -> User:
    """Docker mounts an existing volume as it is, so one that was created by hand can be on a file server."""
    mounts = dict(user["mounts"])
    for volume in (volume for volume in user["pinned"] if volume not in survey.control["homes"]):
        kinds = {copies[volume]["kind"] for copies in survey.copies.values() if volume in copies}
        mounts |= {volume: kinds.pop()} if len(kinds) == 1 else {}
    return {**user, "mounts": mounts, "pinned": [volume for volume in user["pinned"] if mounts.get(volume) in ON_NODE]}


def _list_dropped(survey: DataSurvey, wanted: Sequence[User]) -> Iterator[tuple[User, str, bool]]:
    """Each service of ours with a volume or folder that it loses, and whether it gets a new one."""
    mounts = {user["name"]: user["mounts"] for user in wanted}
    for user in (user for user in survey.mounted["users"] if user["stack"] in survey.own_stacks):
        after = mounts.get(user["name"], {})
        for source in sorted(user["mounts"].keys() - after.keys()):
            yield user, source, bool(after.keys() - user["mounts"].keys())


def find_former(survey: DataSurvey, wanted: Sequence[User]) -> dict[str, list[str]]:
    """By volume or folder, the services that write to it and lose it."""
    former: dict[str, list[str]] = {}
    for user, source, _ in _list_dropped(survey, wanted):
        if source in user["written"]:
            former.setdefault(source, []).append(user["name"])
    return former


def find_unused(survey: DataSurvey, wanted: Sequence[User]) -> set[str]:
    """The volumes and folders that are left behind.

    Another service, such as one for backups, can still mount a database's old volume. So a volume also counts if it loses
    its last writer, or if a writer exchanges it for another one and has no successor.
    """
    mounted = {source for user in wanted for source in user["mounts"]}
    writers = {(user["name"], source) for user in wanted for source in user["written"]}
    before = {(user["name"], source) for user in survey.mounted["users"] for source in user["written"]}
    written = {source for _, source in writers}
    inherited = {source for _, source in writers - before}
    return {
        source
        for user, source, gains in _list_dropped(survey, wanted)
        if source not in mounted or (source in user["written"] and source not in (inherited if gains else written))
    }
