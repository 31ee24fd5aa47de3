"""The homes of volumes in a status, and the ways on if one is lost."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping

from bootstrap.agent.protocol.control import NO_CONTROL, Home
from bootstrap.agent.protocol.homes import describe_home, has_disk, is_database_folder, is_home, list_pinned
from bootstrap.agent.protocol.machine import MachineState
from bootstrap.agent.protocol.status import HomeStatus, NodeStatus

from . import Facts, Note, Problem, once
from .observed import SwarmView

LOST = "home_lost"


def describe_homes(facts: Facts) -> list[HomeStatus]:
    control = facts.control or NO_CONTROL
    existing = {machine.id for machine in facts.instances} | {disk.get("id") for disk in control["disks"].values()}
    return [
        {
            "volume": volume,
            "node": node["hostname"] if (node := _find_node(facts, volume)) else None,
            "disk": home["name"] if home["is_disk"] else None,
            "services": sorted(home["services"]),
            "retired": sorted(name for key, name in home["retired"].items() if key in existing),
        }
        for volume, home in sorted(control["homes"].items())
    ]


@once
def _find_node(facts: Facts, volume: str) -> NodeStatus | None:
    control = facts.control or NO_CONTROL
    home = control["homes"][volume]
    found = (node for node in facts.nodes if node["instance"] and is_home(control, home, node["id"], node["labels"]))
    return min(found, key=lambda node: node["state"] != "ready", default=None)


def find_lost(facts: Facts) -> Iterator[Problem]:
    return filter(None, (_judge(facts, volume) for volume in sorted((facts.control or NO_CONTROL)["homes"])))


def find_awaited(facts: Facts, constraints: Iterable[str]) -> Problem | None:
    """The problem of the lost home for which a service with these constraints waits."""
    return next(filter(None, (_judge(facts, volume) for volume in list_pinned(constraints))), None)


def _judge(facts: Facts, volume: str) -> Problem | None:
    """A disk without a machine and a machine without a node are problems of their own."""
    control = facts.control or NO_CONTROL
    home = control["homes"].get(volume)
    if home is None or has_disk(control, home) or _find_node(facts, volume) or facts.unlisted:
        return None
    if facts.machine(home["id"]) is None:
        message = f"volume {volume} is lost with {describe_home(home)}, so its services wait"
        fix = _advise(facts, volume, home)
        return Problem("home_lost", None, message, fix, subject=f"volume {volume}", final=True)
    node = next((node for node in facts.nodes if node["instance"] == home["id"]), None)
    if node is None:
        return None
    message = f"{home['name']} has not shown that it still has volume {volume}, so its services wait"
    fix = f"`{facts.up}` looks for it; if it is lost, {_advise(facts, volume, home)}"
    return Problem("home_unconfirmed", None, message, fix, facts.settling(node), f"volume {volume}")


def _advise(facts: Facts, volume: str, home: Home) -> str:
    backups = facts.view.swarm["backups"] if isinstance(facts.view, SwarmView) else None
    items = backups["items"] if backups else {}
    made = {
        name: good["time"] for name in (volume, *home["services"]) if name in items and (good := items[name]["good"])
    }
    name = max(
        made, key=made.__getitem__, default=next((key for key in (volume, *home["services"]) if key in items), "")
    )
    give_up = f"`{facts.up} --give-up {volume}` starts its services without its data"
    if not name:
        return f"`backup.data` has no entry from which to restore it; {give_up}"
    return f"`{facts.command('restore', name)}` restores its last backup on another node; {give_up}"


def list_beside(services: Container[str], machines: Mapping[str, MachineState]) -> Iterator[tuple[str, str, str]]:
    """Node ID, name and path of each of these services that keeps a database in an anonymous volume, beside its named ones."""
    for node, state in machines.items():
        for service, path in (state.get("anonymous") or {}).items():
            if service in services and is_database_folder(path):
                yield node, service, path


def advise_beside(file: str, service: str) -> str:
    steps = f"add a new named volume for the database's folder, run `bootstrap up {file} --give-up {service}:anonymous`"
    save = f"first save a dump, such as with `bootstrap backup {file} --data {service}`"
    return f"{save}; then {steps}, and load the dump, such as with `bootstrap restore {file} {service}`"


def find_beside(facts: Facts) -> Iterator[Problem]:
    machines = facts.view.swarm["machines"] if isinstance(facts.view, SwarmView) else {}
    housed = {service for home in (facts.control or NO_CONTROL)["homes"].values() for service in home["services"]}
    for _, service, path in list_beside(housed, machines):
        message = f"service {service} has its data in an anonymous volume at {path}, which its next task will lack"
        yield Problem(
            "data_anonymous", None, message, advise_beside(facts.outline.file, service), subject=f"data {service}"
        )


def note_homes(facts: Facts) -> Iterator[Note]:
    """Homes that are being moved or are down, and those that a cloud's group can delete."""
    backups = facts.view.swarm["backups"] if isinstance(facts.view, SwarmView) else None
    for service in backups["moving"] if backups else ():
        message = f"the leader is moving the volumes of {service}, and stops their services meanwhile"
        yield Note(
            "home_moving", None, message, "do not start them by hand; repeat `bootstrap move` to wait for the end"
        )
    for volume, home in sorted((facts.control or NO_CONTROL)["homes"].items()) if facts.nodes else ():
        node = _find_node(facts, volume)
        if (node is None or node["state"] == "down") and not _judge(facts, volume):
            message = f"the services of volume {volume} wait for {describe_home(home)}, which has their data"
            yield Note("home_down", None, message, f"if it does not return, {_advise(facts, volume, home)}")
        elif node and facts.outline.on_cloud and not home["is_disk"]:
            message = f"volume {volume} is on the boot disk, which is deleted if the group replaces this machine"
            move = facts.command("move", min(home["services"]), "NODE")
            yield Note(
                "data_on_boot_disk", node["hostname"], message, f"run `{move}` with a node of a pool that has `data`"
            )
