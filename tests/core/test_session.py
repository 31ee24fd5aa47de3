from __future__ import annotations

import itertools
import threading
from collections.abc import Collection, Generator, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, ClassVar

import pytest

from bootstrap.core.events import ChangeFailed, ChangeSkipped, NodeProgress, Notice
from bootstrap.core.session import Session
from bootstrap.errors import BootstrapError, FailedTogether, InterruptedRun
from bootstrap.model.cluster import Cluster, Network, Size, Stack
from bootstrap.providers.base import Instance
from bootstrap.remote.agent import Agent
from bootstrap.swarm.node import Node
from tests.fakes.clock import FakeClock
from tests.fakes.cluster import cluster, pool
from tests.fakes.provider import FakeProvider, World


def session(spec: Cluster, world: World | None = None, recorded: dict[str, int] | None = None) -> Session:
    """A session with a fake provider."""
    return Session(spec, FakeProvider(spec, world or World(), {} if recorded is None else recorded), FakeClock())


def up(one: Session) -> None:
    """Runs `up` without its output."""
    plan = one.plan_up()
    list(one.apply(plan))
    if plan.unknown:
        list(one.wait_formed(60))
        list(one.apply(one.plan_up()))


def actions(one: Session) -> list[tuple[str, str]]:
    """(action, key) of what `up` would do."""
    return [(str(change.action), change.resource.key) for change in one.plan_up().changes]


FULL = cluster(
    pool("web", Size(1, 6, 1)), networks=(Network("app"),), stacks=(Stack("site", (("site.yml", "services: {}"),)),)
)


class CloudWithoutZone(FakeProvider):
    """Its cloud does not list zone b."""

    partial: ClassVar[bool] = False

    @contextmanager
    def partial_lists(self) -> Iterator[Collection[str]]:
        type(self).partial = True
        yield {"b"}
        type(self).partial = False

    def instances(self) -> Sequence[Instance]:
        if not self.partial:
            raise BootstrapError("zone b is not listed")
        return [one for one in super().instances() if one.zone != "b"]


def test_machines_in_a_zone_that_the_cloud_does_not_list_are_unknown() -> None:
    """Their nodes are no orphans, and commands that only connect to machines still reach the others."""
    world = World()
    said = list[str]()
    up(session(FULL, world))
    zones = {one.hostname: one.zone for one in world.machines.values()}
    for name, node in world.nodes.items():
        node["labels"] |= {"bootstrap.zone": zones[name]}
    one = Session(FULL, CloudWithoutZone(FULL, world), FakeClock(), said.append)

    document = one.status()

    assert [problem["code"] for problem in document["problems"]] == ["zone_unknown"]
    states = {name: "unknown" if zone == "b" else "running" for name, zone in zones.items()}
    assert "unknown" in states.values()
    assert {node["hostname"]: node["machine"] for node in document["nodes"]} == states
    assert {machine.hostname: machine.state for machine in one.known_instances()[0]} == states
    assert {machine.hostname: machine.state for machine in one.survey().instances} == states
    assert "zone b" in said[0]
    with pytest.raises(BootstrapError, match="not listed"):
        one.plan_up()
    assert list(one.known_instances()[1]) == []

    world.quorum = False
    machines, hidden = one.known_instances()
    assert ({machine.zone for machine in machines}, hidden) == ({"a", "c"}, {"b"})


def test_a_plan_without_a_manager_has_unknown_kinds() -> None:
    """Kinds inside the swarm are `unknown`, and nothing is planned for them."""
    plan = session(FULL).plan_up()

    assert set(plan.unknown) == {"swarm", "network", "stack"}
    assert {change.resource.kind for change in plan.changes} == {"host"}


def test_a_second_up_is_an_empty_plan() -> None:
    one = session(FULL)
    up(one)

    again = one.plan_up()

    assert not again
    assert again.unknown == ()
    assert one.status()["healthy"] is True


def test_up_restores_networks_and_stacks() -> None:
    """A network that was deleted by hand is created again, and a changed stack is deployed again."""
    world = World()
    one = session(FULL, world)
    up(one)

    world.networks.clear()
    world.stacks["site"]["live"] = False

    assert actions(one) == [("create", "network/app"), ("update", "stack/site")]
    assert {problem["code"] for problem in one.status()["problems"]} == {"drift"}


def test_a_plan_notes_that_upkeep_is_paused() -> None:
    """The leader removes a node without a machine, except while upkeep is paused: then the plan has a note."""
    world = World()
    one = session(FULL, world)
    up(one)
    world.nodes["ghost"] = {**world.nodes["prod-web-1"], "id": "n-ghost", "instance": "i-gone", "state": "down"}
    assert one.plan_up().notes == ()

    one.upkeep(False)

    plan = one.plan_up()
    assert not plan
    (note,) = plan.notes
    assert note in one.status()["notes"]
    assert note["code"] == "reconcile_off"
    assert "bootstrap reconcile FILE on" in str(note["fix"])
    assert "lost nodes are not removed" in str(note["message"])


def test_up_never_deletes_a_foreign_network() -> None:
    world = World()
    one = session(FULL, world)
    up(one)
    base = {"encrypted": False, "attachable": False, "internal": False, "subnet": "10.200.8.0/24"}

    world.networks["theirs"] = {"name": "theirs", "ours": False, **base}
    assert actions(one) == []

    world.networks["old"] = {"name": "old", "ours": True, **base}
    assert actions(one) == [("delete", "network/old")]


def test_a_smaller_pool_removes_nodes_before_their_machines() -> None:
    """The agent drains and removes the worker, then its machine is deleted."""
    world = World()
    recorded = {"prod-pool-web": 3}
    one = session(FULL, world, recorded)
    up(one)
    recorded["prod-pool-web"] = 1
    world.calls.clear()

    assert set(actions(one)) == {
        ("delete", "node/prod-web-2"), ("delete", "node/prod-web-3"),
        ("delete", "host/prod-web-2"), ("delete", "host/prod-web-3"),
    }  # fmt: skip
    up(one)

    assert sorted(world.machines) == [f"prod-managers-{zone}-1" for zone in "abc"] + ["prod-web-1"]
    done = [call[:2] for call in world.calls if call[0] in {"remove", "destroy"}]
    for name in ("prod-web-2", "prod-web-3"):
        assert done.index(("remove", f"n-{name}")) < done.index(("destroy", name))
    assert len(done) == 4


def test_an_interruption_skips_the_rest_of_a_session() -> None:
    """Changes that have not started are skipped, and the run ends as interrupted."""
    one = session(FULL)
    events = one.apply(one.plan_up(), parallel=1)
    assert isinstance(events, Generator)
    seen = [next(events), events.throw(KeyboardInterrupt())]

    with pytest.raises(InterruptedRun):
        seen.extend(events)

    assert any(isinstance(event, ChangeSkipped) for event in seen)


def test_managers_are_removed_one_at_a_time() -> None:
    """From five managers to three, the removals run one after the other."""
    world = World()
    up(session(cluster(managers=5), world))

    plan = session(cluster(managers=3), world).plan_up()

    nodes = [change.resource for change in plan.changes if change.resource.kind == "node"]
    chained = [one for one in nodes if any(key.startswith("node/") for key in one.after)]
    assert len(nodes) == 2
    assert len(chained) == 1


@pytest.mark.parametrize("number", [0, 1])
def test_the_leader_is_the_last_manager_that_is_removed(number: int) -> None:
    """Otherwise, the next leader could be removed too, which causes another election."""
    world = World()
    up(session(cluster(managers=5), world))
    smaller = session(cluster(managers=3), world)
    going = [change.resource.name for change in smaller.plan_up().changes if change.resource.kind == "node"]
    world.nodes = {going[number]: world.nodes[going[number]], **world.nodes}  # the first one leads

    list(smaller.apply(smaller.plan_up()))

    removed = [call[1].removeprefix("n-") for call in world.calls if call[0] == "remove"]
    assert removed == [going[1 - number], going[number]]


@pytest.mark.parametrize(("parallel", "slow"), [(1, ""), (2, ""), (8, ""), (8, "prod-web-3")])
def test_a_leaving_manager_does_not_remove_itself(parallel: int, slow: str, monkeypatch) -> None:
    """If only a manager that must leave responds, it is not asked to remove itself, and its machine stays.

    Nothing begins after the refusal. So a `slow` node, whose removal ends later, keeps its machine until the next run.
    """
    world = World()
    recorded = {"prod-pool-web": 6}
    pools = pool("web", Size(1, 6, 1))
    up(session(cluster(pools, managers=5), world, recorded))
    recorded["prod-pool-web"] = 1
    smaller = session(cluster(pools, managers=3), world, recorded)
    going = {change.resource.name for change in smaller.plan_up().changes if change.resource.kind == "node"}
    world.mute = set(world.machines) - going
    world.target = 3
    refused = threading.Event()
    skipped = set()
    delete = Node.delete

    def delete_slowly(node: Node) -> None:
        assert node.name != slow or refused.wait(60)
        delete(node)

    def apply() -> None:
        for event in smaller.apply(smaller.plan_up(), parallel=parallel):
            if isinstance(event, ChangeFailed):
                refused.set()
            elif isinstance(event, ChangeSkipped) and event.change.resource.kind == "host":
                skipped.add(event.change.resource.name)

    monkeypatch.setattr(Node, "delete", delete_slowly)
    with pytest.raises(FailedTogether) as caught:
        apply()

    (error,) = caught.value.errors
    members = {one["hostname"] for one in world.nodes.values()}
    assert "no other manager is available" in error.what
    assert world.mute | {error.where} <= members <= set(world.machines)
    assert set(world.machines) == world.mute | skipped
    assert not slow or slow in skipped - members
    staying = world.mute
    world.mute = set()
    up(smaller)
    assert {one["hostname"] for one in world.nodes.values()} == set(world.machines) == staying


def test_a_refused_removal_keeps_the_machine() -> None:
    """If the guard refuses, the machine is not deleted, and the refusal is raised."""
    world = World()
    up(session(cluster(managers=5), world))
    world.refuse = "remove"
    smaller = session(cluster(managers=3), world)

    with pytest.raises(FailedTogether) as caught:
        list(smaller.apply(smaller.plan_up()))

    assert "quorum could be lost" in str(caught.value.errors[0])
    assert len(world.machines) == 5


def test_no_machine_is_deleted_without_a_quorum() -> None:
    """A machine that may be a member is not deleted until a manager responds."""
    world = World()
    recorded = {"prod-pool-web": 3}
    one = session(FULL, world, recorded)
    up(one)
    recorded["prod-pool-web"] = 1
    world.quorum = False

    plan = one.plan_up()

    assert plan.changes == ()
    assert "node" in plan.unknown


def test_down_deletes_every_machine() -> None:
    world = World()
    one = session(FULL, world)
    up(one)
    world.calls.clear()

    list(one.apply(one.plan_down()))

    assert world.machines == {}
    assert {call[0] for call in world.calls} == {"destroy"}
    assert not one.plan_down()


def test_every_node_of_a_leaving_machine_is_removed() -> None:
    """A machine that joined twice has two nodes, and both are removed."""
    world = World()
    recorded = {"prod-pool-web": 2}
    one = session(FULL, world, recorded)
    up(one)
    world.nodes["ghost"] = {**world.nodes["prod-web-2"], "id": "n-ghost-of-web-2", "state": "down"}
    recorded["prod-pool-web"] = 1

    assert {key for action, key in actions(one) if key.startswith("node/")} == {
        "node/prod-web-2.n-ghost-of-w", "node/prod-web-2.n-prod-web-2",
    }  # fmt: skip
    up(one)
    assert "ghost" not in world.nodes


def test_a_node_of_another_machine_with_the_same_hostname_stays() -> None:
    """The machine's instance ID decides, not the node's hostname."""
    world = World()
    recorded = {"prod-pool-web": 2}
    one = session(FULL, world, recorded)
    up(one)
    world.nodes["prod-web-2"]["instance"] = "i-somebody-else"
    recorded["prod-pool-web"] = 1

    assert actions(one) == [("delete", "host/prod-web-2")]


def test_moving_managers_to_another_zone_is_refused() -> None:
    """The guard would always refuse such a move, so it is refused before anything changes."""
    world = World()
    up(session(cluster(), world))

    with pytest.raises(BootstrapError, match="cannot move managers") as caught:
        session(cluster(zones=("a", "b")), world).plan_up()

    assert caught.value.code == "manager_move"


def test_a_stack_is_deleted_before_its_network() -> None:
    """If both are removed from the inventory, the stack is deleted first."""
    world = World()
    up(session(FULL, world))

    bare = session(cluster(pool("web", Size(1, 6, 1))), world)
    up(bare)

    assert world.networks == {}
    assert world.stacks == {}


def test_a_lost_quorum_has_the_number_of_managers() -> None:
    """The number of managers comes from the control object, and machines that have joined are not listed
    as unjoined.
    """
    world = World()
    one = session(FULL, world)
    up(one)
    seats = {"i-1": {"node_id": "a"}, "i-2": {"node_id": "b"}, "i-3": {"node_id": "c"}, "i-4": {"node_id": None}}
    world.control = {**(world.control or {}), "managers": [{"node_id": "a", "instance": "i-1"}], "seats": seats}
    world.quorum = False

    document = one.status()

    assert document["quorum"] == {"managers": 3, "reachable": 0, "needed": 2, "can_lose": 0}
    assert document["unjoined"] == []
    assert [problem["code"] for problem in document["problems"]] == ["no_quorum"]


def test_machines_without_a_control_object_are_a_problem() -> None:
    world = World()
    one = session(FULL, world)
    up(one)
    world.control = None

    assert [problem["code"] for problem in one.status()["problems"]] == ["control_lost"]


def test_a_wait_shows_its_reason_after_a_moment() -> None:
    """If no machine is booting, the reason for waiting is shown once after a moment."""
    world = World()
    one = session(FULL, world)
    up(one)
    world.nodes["prod-web-1"]["state"] = "down"
    clock = FakeClock()
    again = Session(FULL, FakeProvider(FULL, world), clock)
    documents = []
    for event in again.wait_healthy(60):
        if isinstance(event, Notice):
            documents.append(event.text)
            assert clock.now() >= 3
            world.nodes["prod-web-1"]["state"] = "ready"
    assert documents == [
        "waiting: prod-web-1: its engine does not respond to the managers (state down, node n-prod-web-1)"
    ]


def test_a_stopped_machine_is_one_problem() -> None:
    """Its engine is not reported separately."""
    world = World()
    one = session(FULL, world)
    up(one)
    stop(world, "prod-web-1")
    world.nodes["prod-web-1"]["state"] = "down"

    assert [problem["code"] for problem in one.status()["problems"]] == ["machine_stopped"]


def test_the_answer_of_another_swarm_is_ignored() -> None:
    """The answer of a manager of another swarm is ignored, and `status` says so."""
    world = World()
    one = session(FULL, world)
    up(one)
    world.control = {**(world.control or {}), "swarm_id": "the-published-one"}

    document = one.status()

    assert [problem["code"] for problem in document["problems"]] == ["no_quorum"]
    assert "the manager belongs to another swarm (s1)" in document["problems"][0]["message"]


def test_a_cluster_with_an_unfinished_down_is_not_healthy() -> None:
    """After an interrupted `down` the cluster is not healthy, even if all machines are."""
    world = World()
    one = session(FULL, world)
    up(one)
    one.provider.retire()

    document = one.status()

    assert document["healthy"] is False
    assert [problem["code"] for problem in document["problems"]] == ["going"]


def test_an_unfinished_down_suggests_down() -> None:
    """The fix of machines that are off is `down`, because `up` would refuse."""
    world = World()
    one = session(FULL, world)
    up(one)
    one.provider.retire()
    stop(world, "prod-web-1")

    assert {problem["fix"] for problem in one.status()["problems"]} == {"bootstrap down FILE"}


def test_tasks_killed_by_a_drain_are_reported() -> None:
    """Tasks that do not end in time are killed, and a message says so."""
    world = World()
    recorded = {"prod-pool-web": 2}
    messages = list[str]()
    one = Session(FULL, FakeProvider(FULL, world, recorded), FakeClock(), say=messages.append)
    up(one)
    world.emptied = False
    recorded["prod-pool-web"] = 1

    up(one)

    assert len(messages) == 1
    assert "prod-web-2" in messages[0]


def test_up_is_refused_after_an_unfinished_down() -> None:
    """The fix is to complete the `down`."""
    world = World()
    one = session(FULL, world)
    up(one)
    one.provider.retire()

    with pytest.raises(BootstrapError, match="did not finish") as caught:
        one.plan_up()

    assert "bootstrap down" in caught.value.fix
    assert one.plan_down()


def test_up_starts_a_stopped_machine() -> None:
    """A machine that is off is an update in the plan and a problem in the status."""
    world = World()
    one = session(FULL, world)
    up(one)
    stop(world, "prod-web-1")

    assert actions(one) == [("update", "host/prod-web-1")]
    assert ("machine_stopped", "prod-web-1") in {(p["code"], p["node"]) for p in one.status()["problems"]}


def test_status_asks_the_next_manager() -> None:
    world = World()
    one = session(FULL, world)
    up(one)
    stop(world, "prod-managers-a-1")

    assert one.status()["quorum"]["managers"] == 3


def test_status_before_the_first_up() -> None:
    """Before the first `up`, swarm ID and epoch are null, and every zone is listed."""
    document = session(FULL).status()

    assert (document["swarm_id"], document["epoch"], document["healthy"]) == (None, None, False)
    assert [problem["code"] for problem in document["problems"]] == ["no_cluster"]
    assert document["zones"] == {zone: {"managers": 0, "workers": 0} for zone in "abc"}


def test_a_wait_shows_each_step_once() -> None:
    """Progress is shown when it changes, not at each poll."""
    world = World()
    one = session(FULL, world)
    list(one.apply(one.plan_up()))
    list(one.apply(one.plan_up()))

    steps = [event for event in one.wait_healthy(60) if isinstance(event, NodeProgress)]

    assert sorted(event.hostname for event in steps) == sorted(world.machines)


def test_wait_healthy_fails_with_every_problem() -> None:
    """At the timeout, the error has every problem."""
    world = World()
    one = session(FULL, world)
    up(one)
    world.nodes["prod-web-1"]["state"] = "down"

    with pytest.raises(BootstrapError, match="prod-web-1: its engine does not respond"):
        list(itertools.islice(one.wait_healthy(5), 1000))


def stop(world: World, hostname: str) -> None:
    """Simulates a power failure."""
    from dataclasses import replace

    world.machines[hostname] = replace(world.machines[hostname], state="stopped", step="")


def problems(one: Session) -> set[Any]:
    """The problem codes of `status`."""
    return {problem["code"] for problem in one.status()["problems"]}


@pytest.mark.parametrize(
    ("hostname", "changed", "code"),
    [
        ("prod-web-1", {"state": "down"}, "node_not_ready"),
        ("prod-web-1", {"availability": "drain"}, "availability"),
        ("prod-web-1", {"instance": "i-gone", "state": "down"}, "ghost"),
        ("prod-web-1", {"instance": None}, "stranger"),
        ("prod-managers-b-1", {"reachability": "unreachable"}, "manager_unreachable"),
    ],
)
def test_each_problem_of_a_node_has_its_code(hostname: str, changed: dict[str, Any], code: str) -> None:
    """Each cause is one problem with the node's name and a fix."""
    world = World()
    one = session(FULL, world)
    up(one)
    world.nodes[hostname].update(changed)

    document = one.status()

    assert document["healthy"] is False
    found = [problem for problem in document["problems"] if problem["code"] == code]
    assert [problem["node"] for problem in found] == [hostname]
    assert all(problem["fix"] for problem in found)


def test_a_node_drained_by_hand_is_healthy() -> None:
    """The label `bootstrap.hold` marks a drain by a person."""
    world = World()
    one = session(FULL, world)
    up(one)
    world.nodes["prod-web-1"].update(availability="drain", labels={"bootstrap.hold": ""})

    assert one.status()["healthy"] is True
    assert one.status()["nodes"][-1]["hold"] is True


def test_plans_for_machines_ask_no_registry(monkeypatch: pytest.MonkeyPatch) -> None:
    """`scale`, `replace`, `remove` and `recover` plan several times, and registries limit their requests."""
    one = session(replace(FULL, stacks=(replace(FULL.stacks[0], images={"web": "app"}),)))
    call = Agent.call
    verbs = []
    up(one)
    one.provider.world.stacks[FULL.stacks[0].name]["images"] = {f"{FULL.stacks[0].name}_web": "app:latest@sha256:0"}
    monkeypatch.setattr(Agent, "call", lambda *argv, **options: verbs.append(argv[1]) or call(*argv, **options))

    one.plan_up()
    assert "find-digests" not in verbs
    one.plan_with_previews()
    assert "find-digests" in verbs
