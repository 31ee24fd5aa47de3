"""Killed commands, five managers that start at once, and another cluster with a similar name. The order matters."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_network

import pytest

from bootstrap.checkpoint import VARIABLE
from bootstrap.lab import state
from bootstrap.lab.records import HostRecord
from tests.chaos.election import CLAIM, HOLD, reached_steps, set_checkpoints
from tests.chaos.history import inits
from tests.e2e.clouds.simulated import Simulated
from tests.e2e.face import Face, by_role, eventually
from tests.lab.live import output_of

pytestmark = [pytest.mark.lab, pytest.mark.slow]

COUNT = 5
JOURNAL = "journalctl --no-pager --output=short-iso-precise --unit=docker-swarm-join"


@pytest.fixture(scope="module")
def prod(cloud: Simulated) -> Face:
    """Five managers, each of which stops before it claims the cluster."""
    (cloud.folder / "hold.sh").write_text(HOLD)
    return cloud.face(managers=COUNT, cidr=half(cloud, 0), others="hooks: {pre_docker: [hold.sh]}")


@pytest.fixture(scope="module")
def europe(cloud: Simulated) -> Face:
    """The cluster `prod-eu` with one manager."""
    return cloud.face("prod-eu", managers=1, cidr=half(cloud, 1))


def half(cloud: Simulated, number: int) -> str:
    """One half of the addresses that hosts can have."""
    return str(list(ip_network(cloud.cidr).subnets())[number])


def kill(face: Face, command: str, step: str) -> None:
    """Run a command that is killed when it reaches this step."""
    face.run(command, str(face.file), "--yes", code=-9, env={VARIABLE: f"{step}=kill"})


def hosts(cloud: Simulated) -> Iterator[HostRecord]:
    """The hosts of `prod` that run."""
    for name in cloud.machines():
        record = cloud.host(name)
        if record and state.ready(record):
            yield record


def test_up_continues_after_it_was_killed(prod: Face, cloud: Simulated) -> None:
    """Only some groups exist then. The five managers continue at the same time and create one swarm."""
    kill(prod, "up", f"apply.{cloud.group}.create.end")

    with ThreadPoolExecutor(1) as hand:
        ending = hand.submit(prod.up)
        try:
            eventually("all wait", lambda: sum(CLAIM in reached_steps(one) for one in hosts(cloud)) == COUNT, 400)
        finally:
            for one in list(hosts(cloud)):
                set_checkpoints(one, "")
        document = ending.result()

    assert document["healthy"] is True
    assert [one["managers"] for one in document["zones"].values()] == [2, 2, 1]
    assert document["epoch"] == 1
    assert len([init for one in hosts(cloud) for init in inits(one.hostname, output_of(one, JOURNAL))]) == 1


def test_a_manager_that_dies_is_replaced(prod: Face, cloud: Simulated) -> None:
    """The leader removes it once the cloud no longer lists it."""
    lost = next(one for one in by_role(prod.status(), "manager") if not one["leader"])
    cloud.terminate(lost["hostname"])
    prod.gone(lost)

    assert len(by_role(prod.healthy(300), "manager")) == COUNT


def test_down_continues_after_it_was_killed(prod: Face, europe: Face, cloud: Simulated) -> None:
    """It deletes nothing of a cluster with a similar name."""
    before = europe.up()
    kill(prod, "down", f"apply.{cloud.group}.delete.end")
    prod.json("down", "--yes")

    assert cloud.machines() == []
    assert prod.json("down", "--yes")["deleted"] == []
    assert [one["id"] for one in europe.healthy()["nodes"]] == [one["id"] for one in before["nodes"]]
    assert europe.plan()["changes"] == []

    europe.json("down", "--yes")
    assert cloud.machines("prod-eu") == []
