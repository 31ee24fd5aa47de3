"""The commands keep the data of containers outside the swarm."""

import pytest

from tests.agent.backups.homes import Volume
from tests.core.homes.shop import WEB_1, WEB_2

PLACES = {"pgdata": {"container": "pg", "kind": "local"}}


@pytest.fixture
def with_container(shop):
    shop.up()
    shop.world.unmanaged[shop.world.machines[WEB_1].id] = PLACES
    shop.volumes(WEB_1)["pgdata"] = Volume(files={"rows"})
    return shop


def test_its_machine_is_deleted_only_if_the_container_is_given_up(with_container):
    expected = ["data_guard", "container pg", "pgdata", "docker rm -f pg", "--give-up container:pg"]
    with_container.refuses(expected, "replace", WEB_1)
    with_container.run("replace", WEB_2)

    assert "its data in pgdata is deleted" in with_container.run("replace", WEB_1, "--give-up", "container:pg")["said"]


def test_an_empty_volume_keeps_no_machine(with_container):
    with_container.volumes(WEB_1)["pgdata"] = Volume()
    with_container.run("replace", WEB_1)


def test_the_leader_knows_the_containers_of_a_node_that_is_down(shop):
    shop.up()
    entry = {"nodes": "", "data": "it may have data", "stays": "it may have data", "unmanaged": PLACES}
    shop.world.control = {**shop.world.control, "broken": {shop.world.machines[WEB_1].id: entry}}
    shop.set_power(WEB_1, is_on=False)

    shop.refuses(["container pg"], "replace", WEB_1)
