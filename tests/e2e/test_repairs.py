"""Repairs on `local`, together with `roll` and `up`, under traffic. The tests share a cluster, which each leaves healthy."""

import json
import ssl
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e import moves, overlay
from tests.e2e.face import eventually
from tests.e2e.https import rig

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.timeout(1500)]

CLUSTER = "repairing"
MACHINES = f"""\
managers: {{count: 1, availability: active}}
pools: {{db: {{count: 1}}, app: {{count: 2}}}}
upkeep: {{repair: 1m}}
stacks: {{shop: shop.yml, notes: notes.yml}}
https: {{pool: managers, sites: {{{moves.SITE}: "shop_web:8080"}}, tls: internal}}
"""
FAILS_LATE = """\
#!/bin/sh
[ -e /root/licence ] && exit
[ -e /root/failed ] || { sleep 40; date +%s >/root/failed; }
exit 1
"""


def write_notes(folder):
    """A service with a volume in the pool `db`, and a log shipper that writes to a folder of each host."""
    deploy = {"endpoint_mode": "dnsrr", "placement": {"constraints": ["node.labels.bootstrap.pool == db"]}}
    sleeping = {"image": rig.IMAGE, "command": moves.SLEEP}
    services = {
        "db": {**sleeping, "volumes": ["rows:/rows"], "deploy": deploy},
        "shipper": {**sleeping, "volumes": ["/var/log:/logs"], "deploy": {"endpoint_mode": "dnsrr", "mode": "global"}},
    }
    (folder / "notes.yml").write_text(json.dumps({"services": services, "volumes": {"rows": {}}}))


class Shop:
    def __init__(self, sites):
        self.sites = sites
        self.face = sites.face
        self.trust = ssl.create_default_context(cadata=self.face.healthy()["https"]["root_certificate"])
        self.in_database("echo kept >/rows/row")

    def host(self, name):
        return self.sites.host(f"{CLUSTER}-{name}")

    def hang(self, name):
        """Unlike a pause, this is no fault that `local` knows of."""
        overlay.on(self.host(name), "ip", "link", "set", "eth0", "down")

    def list_codes(self, section):
        return [entry["code"] for entry in self.face.status()[section]]

    def in_database(self, script):
        return overlay.on(self.host("db-1"), "sh", "-c", f"docker exec $(docker ps -qf name=notes_db) sh -c '{script}'")

    def change_pool(self, keys):
        self.face.file.write_text(self.sites.head.replace("app: {count: 2}", f"app: {{count: 2, {keys}}}"))

    def traffic(self):
        entries = [host.address for host in overlay.hosts(CLUSTER) if host.pool == "managers"]
        return moves.traffic(lambda: entries, self.trust)

    def count_repairs(self):
        return sum(event["what"].startswith("repair") for event in self.face.json("events")["events"])

    def assert_whole(self):
        status = self.face.healthy()
        with self.traffic() as results:
            time.sleep(3)
        assert set(results) == {200}
        assert [node["state"] for node in status["nodes"]] == ["ready"] * 4
        assert status["outdated"] == []
        assert self.in_database("cat /rows/row").strip() == "kept"


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    folder = tmp_path_factory.mktemp(CLUSTER)
    moves.write_stack(folder)
    write_notes(folder)
    with rig.local_sites(folder, CLUSTER, MACHINES) as sites:
        yield Shop(sites)


def test_roll_replaces_a_worker_that_has_hung_just_before_it(shop):
    shop.change_pool('os: {sysctl: {net.core.somaxconn: "2048"}}')
    repairs = shop.count_repairs()

    with shop.traffic() as results:
        shop.hang("app-2")
        done = shop.face.run("roll", str(shop.face.file), "--yes", "-o", "json")

    print(done.stderr, f"requests: {dict(results)}")  # noqa: T201 - shown with -s
    assert len(json.loads(done.stdout)["replaced"]) == 2
    assert shop.count_repairs() == repairs
    shop.assert_whole()


def test_a_new_worker_that_hangs_during_roll_is_repaired_once_that_has_ended(shop, tmp_path):
    shop.change_pool('os: {sysctl: {net.core.somaxconn: "4000"}}')
    repairs = shop.count_repairs()
    hold = {"BOOTSTRAP_CHECKPOINT": "roll.replaced=hold", "BOOTSTRAP_CHECKPOINT_DIR": str(tmp_path)}
    held = tmp_path / "roll.replaced.held"

    with shop.traffic() as results, ThreadPoolExecutor(1) as threads:
        rolling = threads.submit(shop.face.run, "roll", str(shop.face.file), "--yes", code=1, env=hold)
        eventually("the first step", held.exists, 400)
        shop.hang("app-1")
        try:
            eventually("its repair is planned", lambda: "repair_planned" in shop.list_codes("notes"))
        finally:
            held.unlink()
        failed = rolling.result().stderr
        shop.face.healthy(300)
        replaced = shop.face.json("roll", "--yes")["replaced"]

    print(failed, f"requests: {dict(results)}")  # noqa: T201 - shown with -s
    assert [step["node"] for step in replaced] == [f"{CLUSTER}-app-2"]
    assert shop.count_repairs() == repairs + 1
    shop.assert_whole()


def test_up_waits_for_a_hook_whose_failure_is_a_problem_within_a_minute(shop):
    (shop.sites.folder / "late.sh").write_text(FAILS_LATE)
    pool = "pools: {late: {count: 1, hooks: {post_join: [late.sh]}}, "
    shop.face.file.write_text(shop.face.file.read_text().replace("pools: {", pool))

    with ThreadPoolExecutor(1) as threads:
        running = threads.submit(shop.face.up)
        eventually("the problem", lambda: "hook_failed" in shop.list_codes("problems"), 300)
        delay = time.time() - int(overlay.on(shop.host("late-1"), "cat", "/root/failed"))
        is_waiting = not running.done()
        overlay.on(shop.host("late-1"), "touch", "/root/licence")

    print(f"seconds until the problem: {delay:.0f}")  # noqa: T201 - shown with -s
    assert is_waiting
    assert delay < 60
    assert running.result()["healthy"]
    shop.face.file.write_text(shop.face.file.read_text().replace(pool, "pools: {"))
    shop.face.up()
