"""A backup without `stop` is not good if it copies a database that is in use."""

import os
import signal
import sqlite3
import subprocess
from contextlib import closing, suppress

import pytest

from bootstrap.agent.backups import live_copy, scripts
from tests.agent.backups.swarm import FILES, Swarm, item, read_job, service
from tests.agent.backups.test_schedule import problems, started

CURE = "add `stop: true` to the entry shop_files"
LATER = 4_000_000_000  # the time of a file that changes during the copy


def copy(folder, *, excluded=(), has_writers=True, has_report=True):
    """Run the job's script with a restic that only notes its calls. Returns (exit code, stderr, calls)."""
    calls = folder.parent / "calls"
    calls.touch()
    for name, text in {"restic": f'echo "$*" >>{calls}', "sleep": ":"}.items():
        (folder.parent / name).write_text(f"#!/bin/sh\n{text}\n")
        (folder.parent / name).chmod(0o755)
    patterns = [f"{folder}/{pattern}" for pattern in excluded]
    env = live_copy.describe_checks(patterns, has_writers=has_writers, has_report=has_report)
    env |= {"PATH": f"{folder.parent}:{os.environ['PATH']}", "TMPDIR": str(folder.parent)}
    env |= {"LIST_TIMEOUT": "9", "STALL_TIMEOUT": "9"}
    command = ["sh", "-c", scripts.BACK_UP_VOLUME, "sh", str(folder)]
    errors = folder.parent / "errors"
    with errors.open("w") as file:
        job = subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, stderr=file, start_new_session=True)
    try:
        code = job.wait(timeout=60)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(job.pid, signal.SIGKILL)  # as in a container, the script's other processes end with it
    return code, errors.read_text(), calls.read_text()


def fill(tmp_path, names, changed=""):
    folder = tmp_path / "volume"
    for name in names.split():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("1")
    if changed:
        os.utime(folder / changed, (LATER, LATER))
    return folder


@pytest.mark.process
@pytest.mark.parametrize(("names", "keys", "server"), [
    ("pg/PG_VERSION pg/postmaster.pid", {}, "PostgreSQL"), ("databases/ibdata1 databases/ibtmp1", {}, "MariaDB"),
    ("WiredTiger mongod.lock", {}, "MongoDB"), ("dump.rdb", {"has_report": False}, "Redis"),
    ("PG_VERSION postmaster.pid", {"excluded": ["**/*.pid"]}, "PostgreSQL"),
    ("a/pg/PG_VERSION a/pg/postmaster.pid", {"excluded": ["p*"]}, "PostgreSQL"),
])  # fmt: skip
def test_a_running_server_is_refused_before_anything_is_saved(tmp_path, names, keys, server):
    code, said, calls = copy(fill(tmp_path, names), **keys)
    assert (code, server in said, calls) == (scripts.EXIT_UNSAFE, True, "")


@pytest.mark.process
@pytest.mark.parametrize(("names", "changed", "keys"), [
    ("PG_VERSION ibdata1 dump.rdb app.db", "", {}), ("photo.jpg", "photo.jpg", {}), ("CURRENT LOCK LOG", "LOG", {}),
    ("PG_VERSION postmaster.pid", "", {"has_writers": False}), ("a/c++/x.db", "a/c++/x.db", {"excluded": ["**/c++"]}),
    ("pg1/PG_VERSION pg1/postmaster.pid", "", {"excluded": ["other", "p?[0-9]"]}),
])  # fmt: skip
def test_a_harmless_copy_is_made(tmp_path, names, changed, keys):
    code, said, calls = copy(fill(tmp_path, names, changed), **keys)
    assert (code, said, "mark" in calls) == (0, "", False)


@pytest.mark.process
@pytest.mark.parametrize("changed", ["wiki", "wiki-wal", "wiki-journal", "bolt.db", "level/000003.log"])
def test_a_database_that_changes_during_the_copy_marks_the_snapshot_as_incomplete(tmp_path, changed):
    folder = fill(tmp_path, "bolt.db level/CURRENT level/LOCK")
    with closing(sqlite3.connect(folder / "wiki")) as database:
        database.execute("create table pages (text)")
    (folder / changed).touch()
    os.utime(folder / changed, (LATER, LATER))

    code, said, calls = copy(folder)

    assert (code, "changed during the copy" in said, ",mark" in calls) == (scripts.EXIT_UNSAFE, True, True)


def find_changed(folder):
    """Return the files that the job's last check takes for those of a database, if all have changed."""
    script = (
        f'{scripts.CHECKS}volume=$1; find "$1" -type f | while read -r own; do is_database "$own" && echo "$own"; done'
    )
    found = subprocess.run(["sh", "-c", script, "sh", str(folder)], capture_output=True, text=True, check=False).stdout
    return {os.path.relpath(path, folder) for path in found.split()}


# The first file of each changes while the database is written to.
LAYOUTS = {
    "pebble": "000004.log LOCK marker.manifest.000001.MANIFEST-000001",
    "badger": "00001.mem MANIFEST KEYREGISTRY",
    "lucene": "_1.cfs segments_2 write.lock",
    "elasticsearch": "0/translog/translog-2.tlog",
    "clickhouse": "all_1_1_0/data.bin all_1_1_0/checksums.txt all_1_1_0/columns.txt all_1_1_0/count.txt",
    "influxdb": "wal/shop/autogen/1/_00001.wal",
    "etcd": "member/wal/0000000000000000-0000000000000000.wal",
    "prometheus": "wal/00000002 chunks_head/000001",
    "victoriametrics": "values.bin index.bin metaindex.bin",
    "cassandra": "commitlog/CommitLog-7-1735662812573.log",
    "neo4j": "transactions/neo4j/neostore.transaction.db.0",
    "kafka": "00000000000000000000.log 00000000000000000000.timeindex leader-epoch-checkpoint",
    "sqlserver": "data/shop_log.ldf",
    "firebird": "shop.fdb",
    "derby": "shop/seg0/c10.dat",
    "zookeeper": "version-2/log.1",
    "nats": "jetstream/G/streams/orders/msgs/1.blk",
    "rabbitmq": "msg_stores/vhosts/6/msg_store_persistent/0.rdq",
    "duckdb": "shop.duckdb.wal shop.duckdb",
    "sqlcipher": "vault-wal vault vault-shm",
    "h2": "shop.mv.db",
}
HEADERS = {
    "bbolt": bytes(16) + b"\xed\xda\x0c\xed",
    "lmdb": bytes(16) + b"\xde\xc0\xef\xbe",
    "duck": bytes(8) + b"DUCK",
}


@pytest.mark.process
def test_databases_are_recognised_by_their_files(tmp_path):
    layouts = [[f"{engine}/{name}" for name in names.split()] for engine, names in LAYOUTS.items()]
    folder = fill(tmp_path, " ".join(name for names in layouts for name in names))
    for name, header in HEADERS.items():
        (folder / name).write_bytes(header + bytes(100))

    assert {*HEADERS, *(names[0] for names in layouts)} - find_changed(folder) == set()


@pytest.mark.process
def test_similar_files_and_those_of_couchdb_are_no_such_database(tmp_path):
    names = (
        "shards/shop.couch shop.trace.db a/MANIFEST b/LOCK c/write.lock wal/00000001 paper.wal app.log d/checksums.txt"
    )

    assert find_changed(fill(tmp_path, names)) == set()


def test_the_refusal_of_the_job_names_the_cure():
    swarm = started()
    swarm.failing[scripts.BACK_UP_VOLUME] = scripts.EXIT_UNSAFE
    assert CURE in swarm.finish(swarm.ask("backup", FILES))["fix"]
    assert CURE in problems(swarm)["data_backup_unsafe"].fix


@pytest.mark.parametrize("stop", [False, True])
def test_the_volume_of_a_running_redis_needs_stop(stop):
    swarm = started(stop=stop)
    swarm.machine["volumes_unsaved"] = {FILES: "shop_web"}
    swarm.clock.sleep(1)

    result = swarm.finish(swarm.ask("backup", FILES))

    assert (CURE in result["fix"], bool(swarm.snapshots)) == (not stop, stop)
    assert not any("IS_LIVE" in read_job(job)[2] for job in swarm.jobs)


@pytest.mark.parametrize(("folder", "pattern", "is_saved"), [
    ("/redis", "redis", True), ("/a/redis/db", "/a/r*/", True), ("", "*.rdb", True),
    ("/redis", "cache", False), ("/redis", "*.log", False), ("", "redis", False), ("/redis", "[z-a]", False),
])  # fmt: skip
def test_a_redis_whose_files_are_excluded_needs_no_stop(folder, pattern, is_saved):
    swarm = started(exclude=[pattern])
    swarm.machine["volumes_unsaved"] = {FILES + folder: "shop_web", f"{FILES}2": "shop_other"}
    swarm.clock.sleep(1)

    result = swarm.finish(swarm.ask("backup", FILES))

    assert (CURE in result["fix"], bool(swarm.snapshots)) == (not is_saved, is_saved)


@pytest.mark.parametrize(("replicas", "is_read_only", "expected"), [(1, False, "1"), (0, False, ""), (1, True, "")])
def test_only_a_running_task_that_can_write_may_be_a_server(replicas, is_read_only, expected):
    spec = service("shop_web", FILES, {"Replicated": {"Replicas": replicas}})
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["ReadOnly"] = is_read_only
    swarm = Swarm((spec,)).configure({FILES: item()}).settle()

    (env,) = (env for script, _, env, _ in map(read_job, swarm.jobs) if script == scripts.BACK_UP_VOLUME)
    assert env["HAS_WRITERS"] == expected
