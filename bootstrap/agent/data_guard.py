"""The rule for data: no step deletes a volume or leaves it behind, unless the user has named it.

All commands and the leader ask `find_losses` before such a step. It contacts nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from enum import Enum, auto
from types import MappingProxyType
from typing import NamedTuple

from .protocol.control import Control, Home


class Fate(Enum):
    """What a step does to data."""

    DELETED = auto()  # with its machine
    AT_RISK = auto()  # its pool shrinks, and the cloud chooses the machine
    LEFT = auto()  # its host leaves the swarm, or its disk gets no machine any more
    UNUSED = auto()  # no service mounts it any more
    REMOVED = auto()  # a stack that mounts it is removed
    DISPLACED = auto()  # its services may not run on its node any more
    DROPPED = auto()  # it is in an anonymous volume, and its task is replaced
    STAYS = auto()  # its node is out of service for a while, or is dead and only leaves the swarm
    ON_DISK = auto()  # its machine is deleted, and the next one gets its disk


class Data(NamedTuple):
    """A volume or a folder in one place."""

    name: str
    services: Mapping[str, str]  # those that mount it, each with its stack
    place: str  # a hostname, or the name of a disk without a machine
    instance: str  # empty if it has no machine now
    disk: str = ""  # the data disk that has it
    is_protected: bool = True
    is_anonymous: bool = False


def describe_anonymous(service: str, stack: str, place: str = "", instance: str = "", *, is_protected: bool) -> Data:
    """The anonymous volumes of a service."""
    return Data(f"{service}:anonymous", {service: stack}, place, instance, is_protected=is_protected, is_anonymous=True)


class Step(NamedTuple):
    """What a command or the leader is about to do."""

    machines: Mapping[str, Fate] = MappingProxyType({})  # by instance: the fate of what is on the machine itself
    disks: Collection[str] = ()  # those that get no machine any more
    volumes: Mapping[str, Fate] = MappingProxyType({})  # by name: UNUSED or DISPLACED
    stacks: Collection[str] = ()  # those that are removed
    services: Collection[str] = ()  # those whose tasks are replaced


class Loss(NamedTuple):
    """The effect of a step on some data."""

    data: Data
    fate: Fate
    is_refused: bool


_HARMLESS = (Fate.STAYS, Fate.ON_DISK)


def find_losses(all_data: Iterable[Data], step: Step, given_up: Collection[str] = ()) -> list[Loss]:
    """All effects of a step, which must not begin if one is refused. `given_up` has names of volumes and stacks."""
    losses = []
    for data in all_data:
        if fate := _find_fate(data, step):
            stacks = {stack for stack in data.services.values() if fate is not Fate.REMOVED or stack in step.stacks}
            is_allowed = fate in _HARMLESS or not data.is_protected or is_given_up(data.name, stacks, given_up)
            losses.append(Loss(data, fate, not is_allowed))
    return losses


def is_given_up(volume: str, stacks: Collection[str], given_up: Collection[str]) -> bool:
    """Whether the user has named the volume, or each of its stacks."""
    return volume in given_up or (bool(stacks) and all(stack in given_up for stack in stacks))


def _find_fate(data: Data, step: Step) -> Fate | None:
    """The worst one."""
    of_machine = step.machines.get(data.instance)
    if data.is_anonymous and (of_machine or any(service in step.services for service in data.services)):
        return Fate.DROPPED
    if data.disk and data.disk in step.disks:
        return Fate.LEFT
    if data.disk and of_machine in (Fate.DELETED, Fate.AT_RISK):
        of_machine = Fate.ON_DISK
    if of_machine and of_machine not in _HARMLESS:
        return of_machine
    of_volume = step.volumes.get(data.name)
    if of_volume is not Fate.DISPLACED and any(stack in step.stacks for stack in data.services.values()):
        return Fate.REMOVED
    return of_volume or of_machine


def list_homes(control: Control) -> list[Data]:
    """The data that is known without asking a node."""
    return [describe_data(volume, home) for volume, home in control["homes"].items()]


def describe_data(volume: str, home: Home) -> Data:
    data = Data(volume, home["services"], home["name"], "")
    return data._replace(disk=home["name"]) if home["is_disk"] else data._replace(instance=home["id"])


def list_kept_machines(control: Control, instances: Iterable[str]) -> set[str]:
    """Those of these machines that the leader must not delete."""
    losses = find_losses(list_homes(control), Step(dict.fromkeys(instances, Fate.DELETED)))
    return {loss.data.instance for loss in losses if loss.is_refused}
