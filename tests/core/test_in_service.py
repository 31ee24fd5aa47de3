"""The wait until machines are in service, and what ends it early."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from bootstrap import checkpoint
from bootstrap.core.session import Session
from bootstrap.core.wait.blockers import ELECTION_TIMEOUT
from bootstrap.core.wait.progress import BOOT_GRACE
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Size
from bootstrap.providers.base import Fault
from tests.core.formed import formed
from tests.fakes.provider import World

PAUSED = Fault("paused", "its machine is paused", "bootstrap local resume FILE X", silent=True, alone=True)
PARTED = Fault("parted", "the network is parted", "bootstrap local heal FILE X")


def service(one: Session, seconds: float, happens: Callable[[float], None]) -> BootstrapError | None:
    """How a wait for prod-web-1 ends. `happens` is called at each poll with the seconds since the start."""

    def poll(step: str) -> None:
        if step == "wait.service":
            happens(one.clock.now())

    checkpoint.watch(poll)
    wait = one.wait_in_service(lambda _: ["prod-web-1"], seconds)
    try:
        list(wait)
    except BootstrapError as error:
        return error
    finally:
        checkpoint.watch(None)
    return None


def parted(world: World, boot: float) -> dict[str, Any]:
    """A new machine that is booting behind a partition and has not joined, and its node for later."""
    machine = world.machines["prod-web-1"]
    world.machines["prod-web-1"] = replace(machine, fault=PARTED, step="engine" if boot else "joining")
    return world.nodes.pop("prod-web-1")


@pytest.mark.parametrize("boot", [0, 40])
def test_a_new_machine_behind_a_partition_has_time_to_join(boot: float) -> None:
    """It joins within the time of an election after its boot."""
    one, world = formed(web=Size.of(1))
    node = parted(world, boot)

    def happens(now: float) -> None:
        if now >= boot:
            world.machines["prod-web-1"] = replace(world.machines["prod-web-1"], step="joining")
        if now >= boot + ELECTION_TIMEOUT / 2:
            world.nodes["prod-web-1"] = node

    assert service(one, 900, happens) is None
    assert one.clock.now() == boot + ELECTION_TIMEOUT / 2


def test_a_partition_that_lasts_longer_than_an_election_ends_the_wait() -> None:
    """The error names the partition and the command that ends it."""
    one, world = formed(web=Size.of(1))
    parted(world, 0)

    error = service(one, 900, lambda _: None)

    assert one.clock.now() == ELECTION_TIMEOUT
    assert error is not None
    assert "bootstrap local heal FILE X" in error.fix


@pytest.mark.parametrize("majority", [True, False])
def test_the_time_of_an_election_starts_at_the_partition(majority: bool) -> None:
    """The time of an election starts at the partition, however long the wait lasted before."""
    one, world = formed(web=Size.of(1))
    world.control = {**(world.control or {}), "managers": [{"node_id": one, "instance": ""} for one in "abc"]}
    node = parted(world, 0)
    world.machines["prod-web-1"] = replace(world.machines["prod-web-1"], fault=None)

    def happens(now: float) -> None:
        if now == 60:
            world.quorum = False
            for name in set(world.machines) - ({"prod-web-1"} if majority else set()):
                world.machines[name] = replace(world.machines[name], fault=PARTED)
        if now == 70:
            world.quorum = True
        if now == 75:
            world.nodes["prod-web-1"] = node

    assert service(one, 900, happens) is None
    assert one.clock.now() == 75


def test_only_the_awaited_machine_is_started_again() -> None:
    """A new machine that loses power is started again. Other machines stay off."""
    one, world = formed(web=Size.of(1), db=Size.of(1))
    for name in ("prod-web-1", "prod-db-1"):
        world.machines[name] = replace(world.machines[name], state="stopped", step="")

    assert service(one, 900, lambda _: None) is None
    assert one.clock.now() <= BOOT_GRACE
    assert world.machines["prod-db-1"].state == "stopped"


@pytest.mark.parametrize("lost", [True, False])
def test_paused_managers_without_a_quorum_end_the_wait_for_a_machine(lost: bool) -> None:
    """If two of three managers are paused, no machine can join, and the wait ends."""
    one, world = formed(web=Size.of(1))
    node = parted(world, 0)
    world.machines["prod-web-1"] = replace(world.machines["prod-web-1"], fault=None)
    for name in ["prod-managers-a-1", "prod-managers-b-1"][: 1 + lost]:
        world.machines[name] = replace(world.machines[name], fault=PAUSED)
        world.mute.add(name)
    world.quorum = not lost
    world.control = {**(world.control or {}), "managers": [{"node_id": one, "instance": ""} for one in "abc"]}

    def happens(now: float) -> None:
        if now >= 7:
            world.nodes["prod-web-1"] = node

    error = service(one, 900, happens)

    assert one.clock.now() == (0 if lost else 7)
    assert (error is not None and "waiting does not help" in error.what) is lost


@pytest.mark.parametrize(
    "seen", [{"state": "unknown"}, {"state": "ready", "availability": "drain", "labels": {}}, None]
)
def test_a_drained_new_node_ends_the_wait_while_upkeep_is_paused(seen: dict[str, Any] | None) -> None:
    """While upkeep is paused, a new node stays drained, which ends the wait. A node that is unreachable for a moment
    does not.
    """
    one, world = formed(web=Size.of(1))
    one.upkeep(False)
    node = world.nodes.pop("prod-web-1")
    if seen is not None:
        world.nodes["prod-web-1"] = {**node, **seen}

    def happens(now: float) -> None:
        if now >= 7:
            world.nodes["prod-web-1"] = node

    error = service(one, 900, happens)
    drained = seen is not None and seen["state"] == "ready"

    assert one.clock.now() == (0 if drained else 7)
    assert (error is not None and "stays drained" in error.what) is drained


@pytest.mark.parametrize(("there", "look"), [(True, "logs prod.yml prod-web-1"), (False, "status prod.yml")])
def test_a_timeout_names_commands_that_can_be_copied(there: bool, look: str) -> None:
    """A machine that does not exist has no log."""
    one, world = formed(web=Size.of(1))
    one = replace(one, cluster=replace(one.cluster, path=Path("prod.yml")))
    del world.nodes["prod-web-1"]
    if not there:
        del world.machines["prod-web-1"]

    error = service(one, 30, lambda _: None)

    assert error is not None
    assert error.fix == f"run `bootstrap {look}` to see the cause, then `bootstrap up prod.yml` to continue"
