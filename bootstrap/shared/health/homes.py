"""Describe the homes of volumes for `status`, and report lost homes with the commands that recover from the loss."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping

from bootstrap.shared.protocol.control import NO_CONTROL, Home
from bootstrap.shared.protocol.homes import (
    describe_home,
    format_removal,
    has_disk,
    is_database_folder,
    is_home,
    is_recorded,
    list_pinned,
)
from bootstrap.shared.protocol.machine import MachineState
from bootstrap.shared.protocol.names import LABEL_DISK
from bootstrap.shared.protocol.status import HomeStatus, NodeStatus

from . import Facts, Note, Problem, once
from .observed import SwarmView

LOST = "home_lost"


def describe_homes(facts: Facts) -> list[HomeStatus]:
    """Return each volume with its home. `retired` names its former homes that still exist."""
    control = facts.control or NO_CONTROL
    existing = {machine.id for machine in facts.instances} | {disk.get("id") for disk in control["disks"].values()}
    described: list[HomeStatus] = []
    for volume, home in sorted(control["homes"].items()):
        node = _find_node(facts, volume)
        described.append(
            {
                "volume": volume,
                "node": node["hostname"] if node else None,
                "disk": home["name"] if home["is_disk"] else None,
                "services": sorted(home["services"]),
                "retired": sorted(name for key, name in home["retired"].items() if key in existing),
            }
        )
    return described


def _read_homes(facts: Facts) -> Mapping[str, Home]:
    return (facts.control or NO_CONTROL)["homes"]


@once
def _find_node(facts: Facts, volume: str) -> NodeStatus | None:
    """Return the node that is the volume's home, preferring a ready one; None if there is none."""
    control = facts.control or NO_CONTROL
    home = control["homes"][volume]
    found = (node for node in facts.nodes if node["instance"] and is_home(control, home, node["id"], node["labels"]))
    return min(found, key=lambda node: node["state"] != "ready", default=None)


def find_lost(facts: Facts) -> Iterator[Problem]:
    """Yield a problem for each volume whose home is lost or unconfirmed.

    A machine can join again with an empty disk. So as a new node it is unconfirmed until `up` has found the volume.
    """
    for volume in sorted(_read_homes(facts)):
        if problem := _judge(facts, volume):
            yield problem


def find_awaited(facts: Facts, constraints: Iterable[str]) -> Problem | None:
    """Return the problem of the lost home for which a service with these constraints waits, or None."""
    for volume in list_pinned(constraints):
        if problem := _judge(facts, volume):
            return problem
    return None


def _judge(facts: Facts, volume: str) -> Problem | None:
    """Return a problem if the machine of the volume's home is gone, or has joined again and not confirmed the volume.

    Otherwise returns None. A disk without a machine and a machine without a node are reported elsewhere.
    """
    control = facts.control or NO_CONTROL
    home = control["homes"].get(volume)
    # The home is fine if it is a disk that the cluster still uses, or a node of the swarm. While the provider does not
    # list some zones (`unlisted`), a missing machine proves nothing.
    if home is None or has_disk(control, home) or _find_node(facts, volume) or facts.unlisted:
        return None
    if facts.machine(home["id"]) is None:
        message = f"volume {volume} is lost with {describe_home(home)}, so its services wait"
        fix = _advise_on_loss(facts, volume, home)
        return Problem("home_lost", None, message, fix, subject=f"volume {volume}", final=True)
    node = next((node for node in facts.nodes if node["instance"] == home["id"]), None)
    if node is None:
        return None
    message = f"{home['name']} has not shown that it still has volume {volume}, so its services wait"
    fix = f"`{facts.up}` looks for it; if it is lost, {_advise_on_loss(facts, volume, home)}"
    return Problem("home_unconfirmed", None, message, fix, facts.settling(node), subject=f"volume {volume}")


def _advise_on_loss(facts: Facts, volume: str, home: Home) -> str:
    """Return the fix for a lost home: restore the newest backup, or give up the data."""
    backups = facts.view.swarm["backups"] if isinstance(facts.view, SwarmView) else None
    items = backups["items"] if backups else {}
    # An entry of `backup.data` has the name of the volume or of one of its services.
    entries = [name for name in (volume, *home["services"]) if name in items]
    last_good = {}  # the time of each entry's last successful backup
    for entry in entries:
        if good := items[entry]["good"]:
            last_good[entry] = good["time"]
    give_up = f"`{facts.up} --give-up {volume}` starts its services without its data"
    if not entries:
        return f"`backup.data` has no entry from which to restore it; {give_up}"
    name = max(last_good, key=lambda entry: last_good[entry], default=entries[0])
    return f"`{facts.command('restore', name)}` restores its last backup on another node; {give_up}"


def list_beside(services: Container[str], machines: Mapping[str, MachineState]) -> Iterator[tuple[str, str, str]]:
    """Yield (node ID, service name, path) for each of these services that keeps a database in an anonymous volume.

    The database is then *beside* the service's named volumes, not in one of them. `machines` has the nodes' reports by
    node ID.
    """
    for node, state in machines.items():
        for service, path in state["anonymous"].items():
            if service in services and is_database_folder(path):
                yield node, service, path


def advise_beside(file: str, service: str) -> str:
    """Return the steps that bring a service's database from an anonymous volume into a named one."""
    steps = f"add a new named volume for the database's folder, run `bootstrap up {file} --give-up {service}:anonymous`"
    save = f"first save a dump, such as with `bootstrap backup {file} --data {service}` if `backup.data` lists it"
    return f"{save}; then {steps}, and load the dump, such as with `bootstrap restore {file} {service}`"


def find_beside(facts: Facts) -> Iterator[Problem]:
    """Yield a problem for each service that has a home, but keeps its database in an anonymous volume."""
    machines = facts.view.swarm["machines"] if isinstance(facts.view, SwarmView) else {}
    services_with_home = {service for home in _read_homes(facts).values() for service in home["services"]}
    for _, service, path in list_beside(services_with_home, machines):
        message = f"service {service} has its data in an anonymous volume at {path}, which its next task will lack"
        yield Problem(
            "data_anonymous", None, message, advise_beside(facts.outline.file, service), subject=f"data {service}"
        )


def find_left(facts: Facts) -> Iterator[Problem]:
    """Yield a problem for each written copy of an image volume that its service lacks, because it runs on another node.

    That happens if a node fails between the service's first write and its pin.
    """
    control = facts.control or NO_CONTROL
    users = {volume: min(home["services"], default="") for volume, home in control["homes"].items()}
    for stack in facts.view.stacks if isinstance(facts.view, SwarmView) else ():
        starting = {*stack["updating"], *(service["name"] for service in stack["waiting"])}  # it may return to the copy
        for service in set(stack["single"]) - starting:
            users.update(dict.fromkeys(stack["image_volumes"][service].values(), service))
    for node in facts.nodes:
        state = facts.reports.get(node["instance"])
        for volume in users.keys() & state["volumes_left"] if state else ():
            if not is_recorded(control, volume, str(node["instance"]), node["labels"].get(LABEL_DISK, "")):
                message = f"service {users[volume]} runs without the files that it has written to volume {volume} here"
                fix = _advise_on_left(facts, node["hostname"], volume)
                yield Problem("data_left", node["hostname"], message, fix, subject=f"volume {volume}")


def _advise_on_left(facts: Facts, node: str, volume: str) -> str:
    pack = f"tar -c -C $(docker volume inspect -f {{{{.Mountpoint}}}} {volume}) ."
    save = f"{facts.command('ssh', node, '--', pack)} >{volume}.tar"
    remove = format_removal(node, [volume], facts.outline.file)
    return f"save them with `{save}`, and give the service those that it needs; then delete this copy with `{remove}`"


def note_homes(facts: Facts) -> Iterator[Note]:
    """Yield a note for each home that is being moved, is down, or is on a boot disk that a cloud's group can delete."""
    backups = facts.view.swarm["backups"] if isinstance(facts.view, SwarmView) else None
    for service in backups["moving"] if backups else ():
        message = f"the leader is moving the volumes of {service}, and stops their services meanwhile"
        yield Note(
            "home_moving", None, message, "do not start them by hand; repeat `bootstrap move` to wait for the end"
        )
    if not facts.nodes:
        return
    for volume, home in sorted(_read_homes(facts).items()):
        node = _find_node(facts, volume)
        if (node is None or node["state"] == "down") and not _judge(facts, volume):
            message = f"the services of volume {volume} wait for {describe_home(home)}, which has their data"
            has_successor = home["is_disk"] and node is None
            first = "wait for the disk's next machine; if none joins" if has_successor else "if it does not return"
            yield Note("home_down", None, message, f"{first}, {_advise_on_loss(facts, volume, home)}")
        elif node and facts.outline.on_cloud and not home["is_disk"]:
            message = f"volume {volume} is on the boot disk, which is deleted if the group replaces this machine"
            move = facts.command("move", min(home["services"]), "NODE")
            yield Note(
                "data_on_boot_disk", node["hostname"], message, f"run `{move}` with a node of a pool that has `data`"
            )
