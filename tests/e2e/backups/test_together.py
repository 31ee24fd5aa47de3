"""Backups in the cluster of the year: a database, sites, logs and alerts, under traffic, through a roll and failures."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.e2e.face import eventually
from tests.year.cluster import Cluster
from tests.year.outside import BLOG, Journal
from tests.year.schedule import FULL, Step

pytestmark = [pytest.mark.lab, pytest.mark.sweep]

DATA = {"shop_db": {"database": "postgres", "keep": 3}, "logs_data": {"keep": 3}, "shop_rows": {"every": "off"}}


class BackedUp(Cluster):
    def __init__(self, folder, outside):
        super().__init__("bk-all", folder, FULL, Journal(folder))
        self.outside = outside
        self.env |= outside.env

    def describe(self):
        document = super().describe()
        daemon, mirror = document["docker"]["daemon"], self.outside.daemon["insecure-registries"][0]
        daemon["insecure-registries"].append(mirror)
        backup = self.outside.describe(self.name, DATA, image=f"{mirror}/restic:0.18.1")
        return document | ({"backup": backup} if self.services else {})

    def begin(self, kind):
        self.journal.step = kind
        return Step(kind, 1, 1)

    @contextmanager
    def backing_up(self):
        """Ask for a dump again and again. Yields the growing list of answers."""
        answers, ended = [], threading.Event()

        def repeat():
            while len(answers) < 100 and not ended.wait(10):
                answers.append(self.face.json("backup", "--data", "shop_db", code=None))

        with ThreadPoolExecutor(1) as pool:
            repeating = pool.submit(repeat)
            try:
                yield answers
            finally:
                ended.set()
                repeating.result()


@pytest.fixture
def cluster(outside, tmp_path):
    created = BackedUp(tmp_path, outside)
    created.journal.add("runs")
    try:
        with created.running():
            yield created
    finally:
        created.delete()


def test_rows_come_back_after_a_roll_and_failures(cluster, outside):
    face = cluster.face
    eventually("some rows", lambda: len(cluster.list_acknowledged()) > 10, 300)
    with cluster.backing_up() as answers:
        cluster.deploy(cluster.begin("deploy"))
        cluster.elect(cluster.begin("elect"))
        cluster.roll(cluster.begin("roll"))
    assert any(one["backups"][0]["backup"] for one in answers if "backups" in one)

    cluster.begin("failure")
    store = next(node["hostname"] for node in face.status()["nodes"] if node["pool"] == "store")
    for verb in ("kill", "start"):
        cluster.run("local", verb, store)
    face.healthy(600)
    acknowledged = cluster.list_acknowledged()
    eventually("new rows", lambda: cluster.list_acknowledged() > acknowledged)

    cluster.begin("backup")
    acknowledged = cluster.list_acknowledged()
    for name in ("shop_db", "logs_data"):
        face.json("backup", "--data", name)
    for one in face.json("backups", "shop_db")["backups"]:
        dump = outside.restic(cluster.name, "dump", one["id"], "/shop_db.dump") if one["state"] == "good" else None
        assert dump is None or "database cluster dump complete" in dump

    cluster.begin("restore")
    cluster.sql("drop table rows")
    face.json("restore", "shop_db", "--confirm", cluster.name)
    assert acknowledged <= cluster.list_stored()
    acknowledged = cluster.list_acknowledged()
    eventually("new rows", lambda: cluster.list_acknowledged() > acknowledged)
    face.healthy()
    assert face.plan()["changes"] == []
    assert cluster.run("docker", "--", "config", "ls", "-qf", "label=bootstrap.backup-job") == ""

    failed = {(one["during"], one["site"]) for one in cluster.journal.read("requests") if one["error"]}
    assert [key for key in failed if key[0] in {"deploy", "backup"} or key == ("restore", BLOG)] == []
