"""A swarm from a backup that is older than a move, and hosts that join again."""

import pytest

from bootstrap.lab import host, power
from tests.e2e.face import GUARDED, eventually
from tests.e2e.homes.shop import ROWS, Shop
from tests.e2e.ssh.bare import ROOT, Bare
from tests.lab.live import booted, greets, output_of, until

pytestmark = [pytest.mark.lab, pytest.mark.slow]


def back_up_and_move(shop, node):
    """Returns the file with the swarm's state from before the move."""
    backup = str(shop.folder / "swarm.tar")
    shop.face.insist("backup", "--to", backup, "--yes", later=GUARDED)
    shop.face.healthy()
    shop.run("move", shop.service, node)
    shop.check()
    return backup


def test_a_recovered_swarm_keeps_the_new_home(outside, tmp_path):
    with Shop("hm-back", tmp_path, outside, managers={"count": 1, "availability": "drain"}).running() as shop:
        backup = back_up_and_move(shop, "hm-back-web-2")
        shop.fault("wipe", "hm-back-managers-a-1")
        eventually("a new engine", lambda: shop.face.ssh("hm-back-managers-a-1", "docker", "info"))

        shop.run("recover", "--from", backup, "--confirm", shop.name)

        shop.check()
        assert shop.home() == "hm-back-web-2"


@pytest.fixture
def bare(tmp_path):
    bare = Bare("hm-ssh", tmp_path, dict.fromkeys(("m1", "w1", "w2"), ROOT))
    yield bare
    bare.down()


def list_hosts(bare):
    hosts = [
        {"name": name, "address": own.address, "host_key": bare.host_key(name)} for name, own in bare.by_name.items()
    ]
    return {"managers": {"hosts": hosts[:1]}, "pools": {"web": {"hosts": hosts[1:]}}}


def reinstall(shop, bare, name):
    power.kill(bare.by_name[name])
    bare.by_name[name] = host.wipe(bare.by_name[name])
    power.boot(bare.by_name[name])
    until(booted, bare.by_name[name])
    until(greets, bare.by_name[name])
    shop.inventory |= list_hosts(bare)


def test_hosts_keep_their_homes_unless_they_are_reinstalled(outside, bare, tmp_path):
    keys = {
        "provider": "ssh",
        "ssh": {"user": "root", "key": str(bare.key)},
        "docker": {"packages": "image", "daemon": outside.daemon},
    }
    shop = Shop(
        "hm-ssh",
        tmp_path,
        outside,
        **keys,
        **list_hosts(bare),
        upkeep={"stable": "10s", "dead": "20s", "settle": "20s"},
    )
    with shop.running():
        assert shop.home() == "w1"
        backup = back_up_and_move(shop, "w2")
        reinstall(shop, bare, "m1")
        shop.run("recover", "--from", backup, "--confirm", shop.name)
        shop.check()
        assert shop.home() == "w2"

        shop.run("replace", "w2")
        shop.check()
        assert shop.refused("remove", "w2")["code"] == "data_guard"

        shop.run("down")
        shop.run("up", "--inherit-backups")
        shop.check()
        assert shop.home() == "w2"

        reinstall(shop, bare, "w2")
        assert "is lost" in shop.refused("up")["what"]
        assert ROWS not in output_of(bare.by_name["w2"], "docker volume ls -q")
