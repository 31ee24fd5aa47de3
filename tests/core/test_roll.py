"""The order of `roll`, and whole runs with a fake provider."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import product

import pytest

from bootstrap.core.events import Event, Notice
from bootstrap.core.operations.renewers import NewMachines
from bootstrap.core.operations.roll import plan_roll, roll
from bootstrap.core.operations.roll_steps import OutdatedMember, Step, all_steps
from bootstrap.core.session import Session
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Role, Size
from bootstrap.providers.base import Instance
from bootstrap.swarm.view import View
from tests.core.formed import actions, after, formed
from tests.core.test_replace import KilledError, killed_at, up, watched
from tests.fakes.cluster import pool
from tests.fakes.provider import World, node

SIZES = [(managers, web, db) for managers, web, db in product((1, 3, 5), (0, 1, 2, 7), (0, 3))]


def member(pool: str, number: int, *, leader: bool = False, works: bool = True) -> OutdatedMember:
    role = Role.MANAGER if pool == "managers" else Role.WORKER
    name = f"{pool}-{number}"
    machine = Instance(f"i-{name}", name, role, pool, "a", "10.0.0.1", "running", 9.0, "joined")
    return OutdatedMember(node(machine, leader=leader) if works else None, machine, why="its image")


def members(managers: int, web: int, db: int, *, leader: int = 1, broken: Sequence[str] = ()) -> list[OutdatedMember]:
    sizes = {"managers": managers, "web": web, "db": db}
    return [
        member(pool, number, leader=(pool, number) == ("managers", leader), works=f"{pool}-{number}" not in broken)
        for pool, size in sizes.items()
        for number in range(1, size + 1)
    ]


def names(steps: Sequence[Step]) -> list[list[str]]:
    return [[one.name for one in step] for step in steps]


@pytest.mark.parametrize(("managers", "web", "db"), SIZES)
def test_the_order_for_all_sizes_and_leaders(managers: int, web: int, db: int) -> None:
    """One worker, the managers with the leader last, then batches of one pool each. Each machine is replaced once."""
    for leader in range(1, managers + 1):
        found = members(managers, web, db, leader=leader)
        steps = all_steps(found, {"web": 3, "db": 2})

        first = 1 if web or db else 0
        assert Counter(one.name for step in steps for one in step) == Counter(one.name for one in found)
        assert [len(step) for step in steps[: first + managers]] == [1] * (first + managers)
        assert not first or not steps[0][0].manager
        assert all(step[0].manager for step in steps[first : first + managers])
        assert steps[first + managers - 1][0].leads
        for step in steps[first + managers :]:
            assert {one.manager for one in step} == {False}
            assert len({one.pool for one in step}) == 1
            assert len(step) <= {"web": 3, "db": 2}[step[0].pool]


def test_machines_that_do_not_work_are_replaced_first() -> None:
    """They also are the test of the new machines."""
    found = members(3, 3, 0, broken=["managers-2", "web-3"])

    assert names(all_steps(found, {"web": 2})) == [
        ["managers-2"], ["web-3"], ["managers-3"], ["managers-1"], ["web-1", "web-2"],
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("limit", "size", "batch"),
    [("10%", 9, 1), ("10%", 30, 3), ("25%", 7, 1), ("100%", 4, 4), ("2", 9, 2), ("10%", 0, 1)],
)
def test_max_unavailable_is_a_number_or_a_percentage(limit: str, size: int, batch: int) -> None:
    assert replace(pool("web", 1), max_unavailable=limit).batch(size) == batch


def outdate(world: World) -> None:
    """The next machines boot with another script."""
    world.script = "2"


def done(session: Session, pool: str | None = None) -> list[str]:
    """Runs `roll` without its output, and returns its notes."""
    return [one.text for one in roll(session, pool, parallel=8) if isinstance(one, Notice)]


def test_every_machine_is_replaced_once_and_the_leader_last() -> None:
    one, world = formed(3, web=Size.of(3))
    before = {name: machine.id for name, machine in world.machines.items()}
    outdate(world)

    notes = [text for text in done(one) if text.startswith("replacing")]

    after = {name: machine.id for name, machine in world.machines.items()}
    assert set(after) == set(before)
    assert not set(after.values()) & set(before.values())
    assert [("(leader)" in text) for text in notes] == [False, False, False, True, False, False]
    assert plan_roll(one, None) == []
    assert one.status()["healthy"]
    assert actions(one) == []
    assert {each["node"] for each in world.trail if each["what"] == "roll"} == set(before)


def test_the_present_leader_is_the_last_manager() -> None:
    """The leader can change after each replacement."""
    one, world = formed(3)
    outdate(world)

    def elect(step: str) -> None:
        """The fake swarm is led by its first manager."""
        if step == "roll.replaced":
            world.nodes = {"prod-managers-c-1": world.nodes["prod-managers-c-1"], **world.nodes}

    with watched(elect):
        order = [text.partition(";")[0] for text in done(one) if text.startswith("replacing")]

    assert order == [
        "replacing prod-managers-b-1",
        "replacing prod-managers-a-1",
        "replacing prod-managers-c-1 (leader)",
    ]


def test_a_manager_that_is_elected_while_its_replacement_boots_becomes_the_last_one() -> None:
    """Only one leader is removed. Other managers do not get the availability that a person has set."""
    one, world = formed(3)
    world.mark("n-prod-managers-b-1", "pause", {"bootstrap.hold": "by-hand"})
    outdate(world)
    leaders: list[bool] = []

    def elect(step: str) -> None:
        """The fake swarm is led by its first manager."""
        if step == "wait.service" and len(world.nodes) == 4 and not leaders:
            world.nodes = {"prod-managers-b-1": world.nodes["prod-managers-b-1"], **world.nodes}
        if step == "remove.marked":
            leaders.append(next(iter(world.nodes)) in world.leaving)

    with watched(elect):
        notes = done(one)

    order = [text.partition(";")[0] for text in notes if text.startswith("replacing")]
    assert order == [
        "replacing prod-managers-b-1",
        "replacing prod-managers-a-1",
        "replacing prod-managers-c-1",
        "replacing prod-managers-b-1 (leader)",
    ]
    assert leaders == [False, False, True]
    assert {world.booted[machine.id] for machine in world.machines.values()} == {world.script}
    assert {name for name, node in world.nodes.items() if node["availability"] == "pause"} == {"prod-managers-b-1"}
    assert len([each for each in world.trail if each["what"] == "roll"]) == len(world.machines) == 3
    assert (actions(one), one.status()["healthy"]) == ([], True)


def test_a_manager_that_is_elected_again_and_again_is_replaced() -> None:
    """Otherwise, the run would not end."""
    one, world = formed(3)
    outdate(world)

    def elect(step: str) -> None:
        if step == "replace.covered":
            name = (world.control or {})["surge"]["hostname"]
            world.nodes = {name: world.nodes[name], **world.nodes}

    with watched(elect):
        notes = done(one)

    assert len([text for text in notes if text.startswith("replacing")]) <= 6
    assert plan_roll(one, None) == []


@pytest.mark.parametrize("managers", [1, 4])
def test_there_are_never_fewer_managers_than_wanted(managers: int) -> None:
    one, world = formed(managers)
    outdate(world)
    seen: list[int] = []

    with watched(lambda _: seen.append(len(world.nodes))):
        done(one)

    assert (min(seen), max(seen)) == (managers, managers + 1)
    assert one.status()["healthy"]


def test_one_of_two_managers_is_not_replaced_but_workers_are() -> None:
    """`roll` refuses before it replaces anything."""
    one, world = formed(2, web=Size.of(1))
    outdate(world)

    with pytest.raises(BootstrapError, match="one of two managers"):
        plan_roll(one, None)
    assert names(plan_roll(one, "web")) == [["prod-web-1"]]


@pytest.mark.parametrize(
    ("held", "kept"),
    [("by-hand", "pause"), ("upgrade:pause", "pause"), ("upgrade", "active")],
)
def test_only_an_availability_that_was_set_by_hand_is_kept(held: str, kept: str) -> None:
    """Also that of a node whose upgrade in place was interrupted."""
    one, world = formed(1, web=Size.of(1))
    world.mark("n-prod-web-1", "drain" if held.startswith("upgrade") else "pause", {"bootstrap.hold": held})
    outdate(world)

    done(one)

    assert world.nodes["prod-web-1"]["availability"] == kept


@pytest.mark.parametrize("step", ["", "remove.marked", "apply.host.delete.end", "wait.service"])
@pytest.mark.parametrize("name", ["prod-web-1", "prod-managers-b-1"])
def test_a_node_that_was_drained_by_hand_stays_drained(name: str, step: str) -> None:
    """Also if the run is killed while it replaces the machine."""
    one, world = formed(3, web=Size.of(2))
    one.drain(f"n-{name}", 60)
    outdate(world)

    if step:
        with pytest.raises(KilledError), killed_at(step):
            done(one)
        up(one)
    done(one)

    drained = {name: node["availability"] for name, node in world.nodes.items() if "bootstrap.hold" in node["labels"]}
    assert drained == {name: "drain"}


def test_only_the_machines_of_one_pool_are_replaced() -> None:
    one, world = formed(1, web=Size.of(2), db=Size.of(1))
    outdate(world)

    done(one, "db")

    assert [name for name, machine in world.machines.items() if world.booted[machine.id] == "2"] == ["prod-db-1"]
    assert {name for step in names(plan_roll(one, None)) for name in step} == {
        "prod-managers-a-1",
        "prod-web-1",
        "prod-web-2",
    }


def test_a_batch_is_replaced_at_the_same_time() -> None:
    """20 machines and 10% are two at a time, after a first one."""
    one, world = formed(1, web=Size.of(20))
    outdate(world)

    steps = names(plan_roll(one, None))
    done(one)

    assert [len(step) for step in steps] == [1, 1, *[2] * 9, 1]
    assert {world.booted[machine.id] for machine in world.machines.values()} == {"2"}


@pytest.mark.usefixtures("rare_polls")
def test_nothing_else_is_replaced_after_a_new_machine_has_failed() -> None:
    """The error names the machine. After a correction, it is replaced first."""
    one, world = formed(3, web=Size.of(2))
    outdate(world)

    def fail(step: str) -> None:
        if step == "wait.service":
            world.nodes.pop("prod-web-1", None)

    with watched(fail), pytest.raises(BootstrapError, match="prod-web-1") as caught:
        done(one)
    assert "bootstrap roll FILE" in caught.value.fix
    assert sum(version == "2" for version in world.booted.values()) == 1

    world.script = "3"
    assert names(plan_roll(one, None))[0] == ["prod-web-1"]
    done(one)
    assert one.status()["healthy"]


def test_a_machine_that_its_group_created_from_the_old_template_is_replaced_too() -> None:
    """For example by autoscaling, while machines of another pool are replaced."""
    one, world = formed(1, db=Size.of(1), web=Size.of(2))
    outdate(world)

    def create(step: str) -> None:
        if step == "roll.replaced" and "i-old" not in world.booted:
            world.machines["prod-web-2"] = replace(world.machines["prod-web-2"], id="i-old")
            world.nodes["prod-web-2"] |= {"instance": "i-old"}
            world.booted["i-old"] = "1"

    with watched(create):
        done(one)

    assert {world.booted[machine.id] for machine in world.machines.values()} == {"2"}


def test_a_new_machine_is_not_replaced_again() -> None:
    """If it is outdated too, replacing others would not end."""
    one, world = formed(1, web=Size.of(2))
    outdate(world)

    def outdate_new(step: str) -> None:
        if step == "roll.replaced":
            world.booted[world.machines["prod-web-1"].id] = "1"

    with watched(outdate_new), pytest.raises(BootstrapError, match="the new machine is outdated too") as caught:
        done(one)

    assert (caught.value.where, sum(version == "2" for version in world.booted.values())) == ("prod-web-1", 0)


def test_a_new_machine_with_the_id_of_the_old_one_is_not_replaced_again() -> None:
    """A cloud can recreate a machine with its ID."""
    one, world = formed(1, web=Size.of(1))
    outdate(world)
    renewed: list[str] = []

    class SameMachines(NewMachines):
        def renew(self, session, step, parallel, *, leader_stays):
            renewed.extend(member.name for member in step)
            assert len(renewed) == 1
            yield from ()
            return step

    with pytest.raises(BootstrapError, match="the new machine is outdated too"):
        list(roll(one, "web", parallel=8, renewer=SameMachines()))


@pytest.mark.usefixtures("rare_polls")
def test_an_unhealthy_cluster_stops_before_the_first_step() -> None:
    """The error has the problem, which is not about an outdated machine."""
    one, world = formed(3, web=Size.of(2))
    outdate(world)
    world.booted[world.machines["prod-web-2"].id] = "2"
    world.nodes.pop("prod-web-2")

    with pytest.raises(BootstrapError, match="pool web has 1 of 2 nodes"):
        done(one)

    assert sum(version == "2" for version in world.booted.values()) == 1


@pytest.mark.usefixtures("rare_polls")
def test_a_machine_that_leaves_gets_its_time_to_drain(monkeypatch: pytest.MonkeyPatch) -> None:
    """An autoscaler has removed it. This may take longer than `timeouts.healthy`."""
    one, world = formed(1, web=Size.of(2))
    extra = replace(world.machines["prod-web-2"], id="i-extra", hostname="prod-web-3")
    world.machines["prod-web-3"] = extra
    world.nodes["prod-web-3"] = node(extra)
    outdate(world)

    def leave() -> None:
        world.machines.pop("prod-web-3", None)
        world.nodes.pop("prod-web-3", None)

    after(one, 800, monkeypatch, leave)
    done(one)

    assert {world.booted[machine.id] for machine in world.machines.values()} == {"2"}


def test_a_machine_that_recovers_within_a_minute_is_replaced_in_its_turn() -> None:
    one, world = formed(3, web=Size.of(2))
    outdate(world)
    world.nodes["prod-managers-b-1"] |= {"state": "down", "reachability": "unreachable"}

    def recover(step: str) -> None:
        if step == "wait.health" and one.clock.now() > 20:
            world.nodes["prod-managers-b-1"] |= {"state": "ready", "reachability": "reachable"}

    with watched(recover):
        notes = done(one)

    assert next(text for text in notes if text.startswith("replacing")).startswith("replacing prod-web-1")


def test_an_election_does_not_make_machines_look_broken(monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader can change again right after an answer."""
    one, world = formed(3, web=Size.of(1))
    outdate(world)
    ask = Session.ask

    def ask_between_elections(session: Session) -> View:
        world.quorum = True
        view = ask(session)
        world.quorum = False
        return view

    monkeypatch.setattr(Session, "ask", ask_between_elections)

    assert [each.works for each in NewMachines().find(one, None)] == [True] * 4


def test_a_machine_that_fails_after_the_check_gets_time_to_recover(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a manager would be removed without an additional one."""
    one, world = formed(3, web=Size.of(1))
    outdate(world)
    wait = Session.wait_healthy
    manager = world.nodes["prod-managers-c-1"]
    states = iter([{"state": "down", "reachability": "unreachable"}, {"state": "ready", "reachability": "reachable"}])

    def wait_then_change(session: Session, timeout: float, seen) -> Iterator[Event]:
        yield from wait(session, timeout, seen) if manager["state"] == "ready" else ()
        manager.update(next(states, {}))

    monkeypatch.setattr(Session, "wait_healthy", wait_then_change)

    notes = done(one)

    assert next(text for text in notes if text.startswith("replacing")).startswith("replacing prod-web-1")


APPLIED = product(("control.create", "control.delete", "host.create", "host.delete", "node.delete"), ("begin", "end"))
STEPS = (
    *(f"apply.{change}.{end}" for change, end in APPLIED),
    *("remove.marked", "replace.covered", "replace.renewed", "replace.surged", "roll.replaced", "roll.step"),
    *("wait.health", "wait.service"),
)


def test_every_checkpoint_of_roll_is_tested() -> None:
    one, world = formed(3, web=Size.of(2))
    outdate(world)
    seen: list[str] = []
    with watched(seen.append):
        done(one)

    assert sorted(set(seen)) == sorted(STEPS)


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("time", [1, 3])
def test_a_killed_run_is_continued(step: str, time: int) -> None:
    """At every checkpoint; `roll` begins with the stages of `up`."""
    one, world = formed(3, web=Size.of(2))
    outdate(world)
    times = 0

    def kill(name: str) -> None:
        nonlocal times
        times += name == step
        if times == time and name == step:
            raise KilledError

    with suppress(KilledError), watched(kill):
        done(one)
    assert world.quorum
    for machine in one.provider.instances():  # the agent of a machine whose node was removed joins again
        if machine.state == "running":
            world.nodes.setdefault(machine.hostname, node(machine))

    up(one)
    done(one)

    assert {world.booted[machine.id] for machine in world.machines.values()} == {"2"}
    assert len(world.machines) == len(world.nodes) == 5
    assert one.status()["healthy"]
    assert actions(one) == []


def test_an_outdated_machine_that_goes_down_during_the_wait_is_replaced_first(monkeypatch: pytest.MonkeyPatch) -> None:
    """The run keeps the leader from repairing it, so waiting for health would never succeed."""
    one, world = formed(1, web=Size.of(2))
    outdate(world)
    wait = Session.wait_healthy
    working = [world.nodes["prod-web-2"]]

    def hang_then_wait(session: Session, timeout: float, seen) -> Iterator[Event]:
        if working:
            working.pop()["state"] = "down"
        return wait(session, timeout, seen)

    monkeypatch.setattr(Session, "wait_healthy", hang_then_wait)
    steps = [text for text in done(one, "web") if text.startswith("replacing")]

    assert [text.partition(";")[0] for text in steps] == ["replacing prod-web-2", "replacing prod-web-1"]
    assert one.clock.now() < 120
