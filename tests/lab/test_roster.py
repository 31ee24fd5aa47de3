from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path

import pytest

from bootstrap.errors import BootstrapError
from bootstrap.lab.records import GroupRecord, delete_group, remove, save_group, save_host
from bootstrap.lab.roster import Roster, supervised
from tests.lab.folders import EXTRA, MANAGER, WORKER, cluster, roster


def test_hosts_are_found_by_address_mac_and_name(tmp_path: Path) -> None:
    found = roster(cluster(tmp_path))
    assert found.at("10.91.0.12") == WORKER
    assert found.by_mac("02:00:0a:5b:00:0b") == MANAGER
    assert found.names()["prod-web-1"] == found.names()["prod-web-1.prod.internal"] == "10.91.0.12"
    assert (found.at("10.91.0.99"), found.by_mac("00:00:00:00:00:00")) == (None, None)


def test_changes_are_visible_at_once(tmp_path: Path) -> None:
    found = roster(cluster(tmp_path))
    assert len(found.hosts()) == 3
    save_host(tmp_path, replace(WORKER, address="10.91.0.77"))
    assert (found.at("10.91.0.12"), found.at("10.91.0.77")) == (None, replace(WORKER, address="10.91.0.77"))
    remove(tmp_path / "hosts" / EXTRA.hostname)
    assert [one.hostname for one in found.hosts()] == ["prod-managers-a-1", "prod-web-1"]


def test_unchanged_files_are_not_read_again(tmp_path: Path) -> None:
    found = roster(cluster(tmp_path))
    assert found.hosts() is found.hosts()


@pytest.mark.parametrize(
    ("running", "booted", "state"),
    [(False, False, "pending"), (False, True, "stopped"), (True, True, "running"), (True, False, "running")],
)
def test_states_of_a_host(tmp_path: Path, running: bool, booted: bool, state: str) -> None:
    name = frozenset({WORKER.hostname})
    none: frozenset[str] = frozenset()
    found = roster(cluster(tmp_path), running=name if running else none, booted=name if booted else none)
    assert found.state(WORKER) == state


def test_a_host_without_a_place_is_terminating(tmp_path: Path) -> None:
    cluster(tmp_path)
    assert roster(tmp_path, running=frozenset({EXTRA.hostname})).state(EXTRA) == "terminating"
    assert roster(tmp_path).state(EXTRA) == "terminating"
    save_group(tmp_path, GroupRecord("prod-pool-web", "web", "worker", "", 2))
    assert roster(tmp_path).state(EXTRA) == "pending"


def test_a_missing_group_terminates_no_host(tmp_path: Path) -> None:
    cluster(tmp_path)
    delete_group(tmp_path, "prod-pool-web")
    assert roster(tmp_path).state(EXTRA) == "pending"


def test_a_broken_record_is_an_error(tmp_path: Path) -> None:
    """A missing host would count as deleted."""
    found = roster(cluster(tmp_path))
    (tmp_path / "hosts" / WORKER.hostname / "host.json").write_text("{")
    with pytest.raises(BootstrapError) as caught:
        found.hosts()
    assert caught.value.code == "record_broken"


def test_an_unreadable_directory_is_an_error(tmp_path: Path) -> None:
    cluster(tmp_path)
    remove(tmp_path / "hosts")
    (tmp_path / "hosts").write_text("a file")
    with pytest.raises(OSError, match="hosts"):
        roster(tmp_path).hosts()


def test_a_directory_without_a_record_is_not_a_host(tmp_path: Path) -> None:
    cluster(tmp_path)
    (tmp_path / "hosts" / "prod-web-9").mkdir()
    assert len(roster(tmp_path).hosts()) == 3


def test_a_missing_lan_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(BootstrapError, match="has no network yet"):
        Roster(tmp_path).lan()


def test_dead_and_foreign_processes_are_not_supervisors(tmp_path: Path) -> None:
    assert not supervised(tmp_path)
    (tmp_path / "supervisor.pid").write_text("nonsense")
    assert not supervised(tmp_path)
    (tmp_path / "supervisor.pid").write_text(f"{os.getpid()}\n")
    assert not supervised(tmp_path)


def test_a_supervisor_runs_in_the_hosts_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "supervisor.pid").write_text(f"{os.getpid()}\n")
    assert supervised(tmp_path)


def test_missing_keys_and_user_data(tmp_path: Path) -> None:
    found = roster(cluster(tmp_path))
    assert found.public_keys() == ["ssh-ed25519 AAAA prod"]
    assert found.user_data(WORKER) == b"#!/bin/sh\n# web\n"
    (tmp_path / "ssh" / "id_ed25519.pub").unlink()
    (tmp_path / "hosts" / WORKER.hostname / "user-data").unlink()
    assert (found.public_keys(), found.user_data(WORKER)) == ([], None)


def test_an_additional_address_belongs_to_the_host_that_uses_it(tmp_path: Path) -> None:
    used = {"prod-web-1": ("127.0.0.1", "172.17.0.1", "10.91.0.12", "10.91.0.112", "10.91.0.11")}
    found = Roster(cluster(tmp_path), using=lambda folder: used.get(folder.name, ()))

    assert found.others(WORKER) == ("10.91.0.112",)
    assert found.at("10.91.0.112") == WORKER
    assert found.at("10.91.0.11") == MANAGER
    assert found.at("172.17.0.1") is None
