"""The leader replaces waiting tasks that swarm has forgotten after a write to their service."""

import pytest

from tests.agent.fake_tasks import spec
from tests.agent.moving import A, B, C, Moving, scale


@pytest.fixture
def world(tmp_path):
    """Each worker has room for one task. Two more wait, and `other` then frees its node."""
    moving = Moving(tmp_path)
    moving.swarm.create(spec("other", 2, memory=600), B, C)
    moving.swarm.create(spec("web", 2, memory=600), A)
    moving.run(20)
    moving.write("web", scale(3))
    return moving


@pytest.mark.parametrize(("reconciles", "running"), [(True, 3), (False, 2)])
def test_they_start_when_there_is_room(world, reconciles, running):
    world.cluster.store.control["reconcile"] = reconciles
    (first,) = world.swarm.running("web")
    world.run(60)
    world.write("other", scale(0))
    world.run(20)
    assert (len(world.swarm.running("web")), first in world.swarm.running("web")) == (running, True)
    assert world.spec("web") == spec("web", 3, memory=600)


def test_they_are_replaced_only_once(world):
    world.run(60)
    started = world.swarm.started["web"]
    world.run(300)
    assert world.swarm.started["web"] == started == 4


def test_a_later_rollback_does_not_pass_through_the_smaller_number(world):
    world.run(60)
    world.write("other", scale(0))
    world.run(90)
    world.swarm.seen.clear()
    world.write("web", rollback="previous")
    world.run(60)
    assert (world.swarm.seen["web"], world.spec("web")) == ({2, 3}, spec("web", 2, memory=600))
