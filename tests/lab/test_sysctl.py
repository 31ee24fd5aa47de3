from __future__ import annotations

import json
from pathlib import Path

import pytest

from bootstrap.errors import BootstrapError
from bootstrap.lab import paths, sysctl
from bootstrap.lab.records import LanRecord, save_lan


@pytest.fixture(autouse=True)
def kernel(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A machine with Debian's default settings."""
    settings = tmp_path / "proc"
    (settings / "fs/inotify").mkdir(parents=True)
    (settings / "net/ipv4").mkdir(parents=True)
    (settings / "fs/inotify/max_user_instances").write_text("128\n")
    (settings / "net/ipv4/ip_forward").write_text("0\n")
    (settings / "kernel/random").mkdir(parents=True)
    (settings / "kernel/random/boot_id").write_text("first\n")
    monkeypatch.setattr(sysctl, "SETTINGS", settings)
    monkeypatch.setattr(sysctl, "ORIGINALS_FILE", tmp_path / "run/bootstrap-local.json")
    monkeypatch.setattr(paths, "NAMESPACES", tmp_path / "netns")
    monkeypatch.setenv("BOOTSTRAP_LOCAL_DIR", str(tmp_path / "local"))
    return settings


def test_a_sufficient_limit_is_not_changed() -> None:
    messages: list[str] = []

    sysctl.raise_limits(3, messages.append)

    assert sysctl.read(sysctl.INOTIFY) == "128"
    assert not messages
    assert sysctl.load() == {}


def test_many_hosts_raise_the_limit() -> None:
    messages: list[str] = []

    sysctl.raise_limits(30, messages.append)

    assert sysctl.read(sysctl.INOTIFY) == "8192"
    assert sysctl.INOTIFY in messages[0]
    assert sysctl.load() == {sysctl.INOTIFY: "128"}


def test_the_original_value_is_restored() -> None:
    sysctl.change(sysctl.FORWARD, "1")
    sysctl.change(sysctl.FORWARD, "0")
    sysctl.change(sysctl.FORWARD, "1")

    sysctl.restore()

    assert sysctl.read(sysctl.FORWARD) == "0"
    assert not sysctl.ORIGINALS_FILE.exists()


def test_settings_are_kept_while_a_cluster_exists() -> None:
    sysctl.change(sysctl.FORWARD, "1")
    record = LanRecord("prod", "u", "10.91.0.0/20", "10.91.0.1", "10.91.0.2", "now")
    save_lan(paths.cluster_dir("prod"), record)

    sysctl.restore()
    assert sysctl.read(sysctl.FORWARD) == "1"

    (paths.cluster_dir("prod") / "fabric.json").unlink()
    sysctl.restore()
    assert sysctl.read(sysctl.FORWARD) == "0"


def test_the_last_cluster_restores_settings_of_clusters_in_other_directories(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sysctl.raise_limits(30, lambda _: None)
    other = paths.NAMESPACES / "bs-other.fabric"
    other.mkdir(parents=True)
    sysctl.restore()
    assert sysctl.read(sysctl.INOTIFY) == "8192"

    other.rmdir()
    monkeypatch.setenv("BOOTSTRAP_LOCAL_DIR", str(tmp_path / "other"))
    sysctl.restore()
    assert sysctl.read(sysctl.INOTIFY) == "128"


def test_unchanged_settings_are_not_restored(kernel: Path) -> None:
    (kernel / "net/ipv4/ip_forward").write_text("1\n")

    sysctl.change(sysctl.FORWARD, "1")
    sysctl.restore()

    assert sysctl.read(sysctl.FORWARD) == "1"


def test_settings_from_before_a_reboot_are_not_restored(kernel: Path) -> None:
    sysctl.change(sysctl.FORWARD, "1")
    (kernel / "kernel/random/boot_id").write_text("second\n")

    sysctl.change(sysctl.FORWARD, "1")
    sysctl.restore()

    assert sysctl.read(sysctl.FORWARD) == "1"
    assert not sysctl.ORIGINALS_FILE.exists()


def test_the_original_value_is_saved_before_the_change() -> None:
    writes: list[dict[str, str]] = []

    def refuse(self: Path, text: str) -> int:
        writes.append(json.loads(sysctl.ORIGINALS_FILE.read_text()))
        raise OSError(30, "Read-only file system")

    with pytest.MonkeyPatch.context() as patch, sysctl.locked():
        patch.setattr(Path, "write_text", refuse)
        with pytest.raises(BootstrapError, match="Read-only") as caught:
            sysctl.change(sysctl.FORWARD, "1")

    assert writes == [{sysctl.FORWARD: "0", sysctl.BOOT_ID: "first"}]
    assert "sysctl -w net.ipv4.ip_forward=1" in caught.value.fix


def test_settings_that_docker_needs_are_kept() -> None:
    with sysctl.locked():
        sysctl.change(sysctl.FORWARD, "1")
        sysctl.restore(keep={sysctl.FORWARD})

    assert sysctl.read(sysctl.FORWARD) == "1"
    assert sysctl.load() == {}


@pytest.mark.parametrize(("hosts", "raised"), [(10, False), (30, True), (200, True)])
def test_the_arp_table_has_room_for_each_pair_of_hosts(hosts: int, raised: bool) -> None:
    for name, default in zip(sysctl.ARP, ("1024", "512"), strict=True):
        path = sysctl.SETTINGS / name.replace(".", "/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(default)

    sysctl.raise_limits(hosts, lambda _: None)

    assert all(int(sysctl.read(name)) > hosts * hosts for name in sysctl.ARP)
    assert [name in sysctl.load() for name in sysctl.ARP] == [raised, raised]
