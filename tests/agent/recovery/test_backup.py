"""Backups of the swarm's state, by command and by schedule."""

from __future__ import annotations

import io
import json
import stat
import tarfile
import threading
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import pytest

from bootstrap.agent.base import checkpoint
from bootstrap.agent.base.errors import AgentError, Refused
from bootstrap.agent.context import Context
from bootstrap.agent.member import state_copy
from bootstrap.agent.recovery import backup, schedule
from bootstrap.agent.store import StoreUnavailable, backup_file
from tests.agent.fake_service import FakeService, with_service
from tests.agent.fakes import Cluster, Host, formed_cluster
from tests.agent.interruption import KilledError, kill

HOUR = 3600.0


def prepared(tmp_path: Path, managers: int = 3) -> Cluster:
    """A cluster whose managers have systemd and files of the engine."""
    cluster = formed_cluster(tmp_path, managers=managers)
    for host in cluster.hosts.values():
        with_service(host)
        folder = Path(host.context.swarm_dir)
        for name in ("raft/wal/0.wal", "raft/wal/1.tmp", "worker/tasks.db"):
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(f"{host.instance} {name}")
    cluster.store.control["backup"] = {"every": 6 * HOUR}
    cluster.run(30)
    cluster.clock.meanwhile = cluster.speak
    return cluster


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return prepared(tmp_path)


def follower(cluster: Cluster) -> Host:
    return next(host for host in cluster.hosts.values() if host is not cluster.leader)


def service(host: Host) -> FakeService:
    found = host.context.service
    assert isinstance(found, FakeService)
    return found


def restarts(cluster: Cluster) -> list[str]:
    """The instances whose engine was restarted."""
    return [name for name, host in cluster.hosts.items() if "restart" in service(host).log]


def files(content: bytes) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        return {one.name: archive.extractfile(one).read() for one in archive if one.isfile()}  # type: ignore[union-attr]


def tasks(cluster: Cluster, host: Host, count: int) -> None:
    """Let tasks run on a host."""
    swarm = cluster.world.swarms[cluster.control["swarm_id"]]
    swarm.tasks += [{"NodeID": host.engine.node_id, "Status": {"State": "running"}} for _ in range(count)]


def timer(cluster: Cluster, times: int = 2) -> None:
    """What the timer runs on each manager."""
    for _ in range(times):
        for host in cluster.hosts.values():
            schedule.run_scheduled(host.context)


def test_a_backup_has_the_state_and_describes_it(cluster: Cluster) -> None:
    host = follower(cluster)

    described, content = backup.make(host.context)
    backup.save(host.context, described, content)

    parts = files(content)
    assert json.loads(parts[backup_file.DESCRIPTION]) == described
    assert described["swarm_id"] == cluster.control["swarm_id"]
    assert (described["uid"], described["epoch"], described["autolock"]) == ("uid-1", 1, False)
    state = files(parts[backup_file.ARCHIVE])
    assert state["raft/wal/0.wal"] == f"{host.instance} raft/wal/0.wal".encode()
    assert not [name for name in state if name.startswith("worker") or name.endswith(".tmp")]
    assert cluster.store.backed_up == {described["name"]: content}
    assert cluster.control["last_backup"]["created"] == described["created"]
    assert cluster.store.audit[-1]["what"] == "backup"
    assert restarts(cluster) == [host.instance]
    assert not Path(host.context.paths.state, backup_file.ARCHIVE).exists()  # it contains the swarm's keys


def test_the_copy_is_only_readable_by_root_and_made_only_once(cluster: Cluster) -> None:
    """The engine may restart after the command has timed out. This must not leave another copy."""
    host = follower(cluster)
    Path(host.context.paths.run, "backup").touch()

    service(host).restart()
    copy = Path(host.context.paths.state, backup_file.ARCHIVE)
    assert stat.S_IMODE(copy.stat().st_mode) == 0o600
    copy.unlink()
    service(host).restart()

    assert not copy.exists()


@pytest.mark.parametrize("error", [OSError(28, "No space left on device"), ValueError("a file has a strange name")])
def test_a_failed_copy_does_not_keep_the_engine_off(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    def fail(folder: str, path: str) -> None:
        Path(path).touch()
        raise error

    monkeypatch.setattr(state_copy, "_archive", fail)
    host = follower(cluster)

    with pytest.raises(AgentError, match="was not copied"):
        backup.make(host.context)

    assert list(Path(host.context.paths.state).glob(f"{backup_file.ARCHIVE}*")) == []  # else the disk would stay full
    assert host.engine.up
    assert cluster.control["change"] is None


@pytest.mark.parametrize("step", ["backup.restart", "backup.restarted", "backup.saved"])
def test_after_a_crash_the_next_backup_succeeds(cluster: Cluster, step: str) -> None:
    host = follower(cluster)

    def crash(name: str) -> None:
        if name == step:
            kill()

    checkpoint.watch(crash)
    try:
        with pytest.raises(KilledError):
            backup.save(host.context, *backup.make(host.context))
    finally:
        checkpoint.watch(None)
    cluster.run(130)

    described, content = backup.make(host.context)
    backup.save(host.context, described, content)

    assert host.engine.up
    assert cluster.control["last_backup"]["name"] == described["name"]
    assert not Path(host.context.paths.state, backup_file.ARCHIVE).exists()


def test_two_backups_on_one_manager_do_not_delete_each_other_s_copy(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An operator makes one during a scheduled one: both choose the same manager."""
    host = follower(cluster)
    restart = backup.restart_engine
    lock = backup.machine_lock
    made = list[Any]()
    waits = threading.Event()
    second = threading.Thread(target=lambda: made.append(backup.make(host.context)), daemon=True)

    def take_lock(context: Context, name: str) -> AbstractContextManager[None]:
        if threading.current_thread() is second:
            waits.set()
        return lock(context, name)

    def restart_late(*arguments) -> None:
        if second.ident is None:
            second.start()
            assert waits.wait(60)
        restart(*arguments)

    monkeypatch.setattr(backup, "machine_lock", take_lock)
    monkeypatch.setattr(backup, "restart_engine", restart_late)
    made.append(backup.make(host.context))
    second.join(60)

    assert len(made) == 2


def test_the_leader_and_unstable_managers_are_refused(cluster: Cluster) -> None:
    with pytest.raises(Refused, match="is the leader"):
        backup.make(cluster.leader.context)
    host = follower(cluster)
    other = next(one for one in cluster.hosts.values() if one not in (host, cluster.leader))
    other.engine.up = False

    with pytest.raises(Refused, match="not stable"):
        backup.make(host.context, timeout=30)

    assert restarts(cluster) == []


@pytest.mark.parametrize("managers", [1, 2])
def test_without_consent_no_backup_takes_the_quorum(tmp_path: Path, managers: int) -> None:
    cluster = prepared(tmp_path, managers)
    host = cluster.leader if managers == 1 else follower(cluster)

    with pytest.raises(Refused, match="no quorum"):
        backup.make(host.context)
    assert restarts(cluster) == []

    assert backup.make(host.context, downtime=True)[0]["node"]
    assert backup.choose(host.context).downtime


def test_the_manager_with_the_fewest_tasks_is_chosen(cluster: Cluster) -> None:
    """Among equal ones, drained and paused managers come first. The leader is never chosen."""
    first, second = (host for host in cluster.hosts.values() if host is not cluster.leader)
    tasks(cluster, first, 2)
    assert backup.choose(cluster.leader.context).node.id == second.engine.node_id
    tasks(cluster, second, 2)
    cluster.world.swarms[cluster.control["swarm_id"]].nodes[second.engine.node_id]["Spec"]["Availability"] = "drain"

    found = backup.choose(cluster.leader.context)

    assert (found.node.id, found.tasks, found.downtime) == (second.engine.node_id, 2, False)


def test_the_schedule_makes_a_backup_when_it_is_due_and_keeps_the_newest(cluster: Cluster) -> None:
    cluster.store.control["backup"] = {"every": HOUR, "keep": 2}
    cluster.store.backed_up["20200101T000000Z-other"] = b"of an earlier cluster of this name"
    for number in range(1, 5):
        timer(cluster)
        assert len(restarts(cluster)) == min(1, number - 1)
        cluster.clock.time += HOUR
        cluster.run(30)
    timer(cluster)

    ours = [name for name in cluster.store.backups() if name.endswith("-uid-1")]
    assert len(ours) == 2
    assert cluster.control["last_backup"]["name"] == ours[-1]
    assert len(cluster.store.backups()) == 3


@pytest.mark.parametrize("change", [{"backup": {"every": None}}, {"reconcile": False}, {}])
def test_no_backup_is_scheduled(cluster: Cluster, change: dict[str, Any]) -> None:
    """It is off, upkeep is paused, or there is no place for backups."""
    cluster.store.control.update(change)
    cluster.store.has_folder = bool(change)
    cluster.clock.time += 24 * HOUR
    cluster.run(30)

    timer(cluster)

    assert restarts(cluster) == []


def test_the_schedule_stops_no_tasks_without_permission(cluster: Cluster) -> None:
    """The control object says why there is no backup."""
    for host in cluster.hosts.values():
        tasks(cluster, host, 1)
    cluster.clock.time += 24 * HOUR
    cluster.run(30)
    timer(cluster)
    assert "would stop 1 tasks" in cluster.control["backup_run"]["why"]
    assert restarts(cluster) == []
    cluster.store.control["backup"] = {"every": 6 * HOUR, "allow_downtime": True}
    cluster.clock.time += HOUR
    cluster.run(30)

    timer(cluster)

    assert len(restarts(cluster)) == 1
    assert cluster.control["backup_run"] is None


def test_after_a_failure_another_manager_makes_the_backup(cluster: Cluster) -> None:
    cluster.clock.time += 24 * HOUR
    cluster.run(30)
    first = cluster.hosts[next(name for name in cluster.hosts if cluster.hosts[name] is not cluster.leader)]
    first.engine.containers = 3  # outside of the swarm, so the leader does not know them
    timer(cluster)
    assert "would stop 3 containers" in cluster.control["backup_run"]["why"]
    assert cluster.store.audit[-1]["outcome"] == "failed"
    cluster.clock.time += HOUR
    cluster.run(30)

    timer(cluster)

    assert restarts(cluster) != [first.instance]
    assert cluster.control["last_backup"]


def due(cluster: Cluster, hours: int = 24) -> None:
    """Let the time pass until the next backup is due."""
    cluster.clock.time += hours * HOUR
    cluster.run(30)


def test_no_engine_restarts_if_backups_cannot_be_stored(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """For example with a role that must not write them, or without the mounted file system."""

    def refuse(name: str, content: bytes) -> None:
        raise StoreUnavailable("AccessDenied")

    monkeypatch.setattr(cluster.store, "save_backup", refuse)
    due(cluster)

    timer(cluster)

    assert cluster.control["backup_run"]["why"] == "backups cannot be stored: AccessDenied"
    assert restarts(cluster) == []


def test_an_attempt_that_is_killed_is_not_repeated_at_once(cluster: Cluster) -> None:
    """Otherwise a manager that runs out of memory meanwhile would restart its engine every five minutes."""

    def crash(name: str) -> None:
        if name == "backup.restarted":
            kill()

    due(cluster)
    checkpoint.watch(crash)
    try:
        with pytest.raises(KilledError):
            timer(cluster)
    finally:
        checkpoint.watch(None)
    before = sum(service(host).log.count("restart") for host in cluster.hosts.values())

    due(cluster, 1)
    timer(cluster, 5)
    assert sum(service(host).log.count("restart") for host in cluster.hosts.values()) == before == 1

    due(cluster, 6)
    timer(cluster)
    assert cluster.control["last_backup"]


def test_no_backup_is_scheduled_while_a_manager_is_upgraded(cluster: Cluster) -> None:
    """Two engines that are off at the same time would cost the quorum."""
    nodes = cluster.world.swarms[cluster.control["swarm_id"]].nodes
    labels = nodes[follower(cluster).engine.node_id]["Spec"]["Labels"]
    labels["bootstrap.hold"] = "upgrade"
    due(cluster)
    timer(cluster)
    assert restarts(cluster) == []

    del nodes[follower(cluster).engine.node_id]["Spec"]["Labels"]["bootstrap.hold"]
    timer(cluster)
    assert len(restarts(cluster)) == 1


def test_backups_continue_if_old_ones_cannot_be_deleted(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(name: str) -> None:
        raise StoreUnavailable("the bucket keeps them")

    monkeypatch.setattr(cluster.store, "delete_backup", refuse)
    cluster.store.control["backup"] = {"every": 6 * HOUR, "keep": 1}
    for _ in range(3):
        due(cluster)
        timer(cluster)

    assert cluster.control["backup_run"] is None
    assert len([name for name in cluster.store.backups() if name.endswith("-uid-1")]) == 3


def test_a_wrong_clock_does_not_cause_one_backup_after_the_other(cluster: Cluster) -> None:
    """The clock of the last manager was an hour ahead."""
    cluster.store.control["last_backup"] = {"created": "2026-01-01T02:00:00Z"}

    timer(cluster)

    assert restarts(cluster) == []
