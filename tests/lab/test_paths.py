from __future__ import annotations

from pathlib import Path

import pytest

from bootstrap.lab import paths
from bootstrap.lab.records import LanRecord, save_lan


def test_the_directories_can_be_changed(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("BOOTSTRAP_LOCAL_DIR", str(tmp_path / "local"))
    monkeypatch.setenv("BOOTSTRAP_CACHE_DIR", str(tmp_path / "images"))

    assert paths.host_dir("prod", "prod-web-1") == tmp_path / "local/prod/hosts/prod-web-1"
    assert paths.images() == tmp_path / "images"


def test_the_default_directories() -> None:
    assert paths.cluster_dir("prod") == Path("/var/lib/bootstrap/local/prod")
    assert paths.images() == Path("/var/cache/bootstrap/images")


def test_clusters_with_a_common_prefix_share_no_namespace() -> None:
    mine = paths.namespace_prefix("prod")

    assert paths.host_namespace("prod", "prod-managers-a-1") == "bs-prod.managers-a-1"
    assert paths.lan_namespace("prod").startswith(mine)
    assert not paths.lan_namespace("prod-eu").startswith(mine)
    assert not paths.host_namespace("prod-eu", "prod-eu-web-1").startswith(mine)


def test_a_directory_without_a_lan_is_not_a_cluster(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("BOOTSTRAP_LOCAL_DIR", str(tmp_path))
    (tmp_path / "half").mkdir()
    save_lan(tmp_path / "prod", LanRecord("prod", "u", "10.91.0.0/20", "10.91.0.1", "10.91.0.2", "now"))

    assert paths.clusters() == ["prod"]


def test_hosts_of_clusters_in_other_directories_are_counted(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("BOOTSTRAP_LOCAL_DIR", str(tmp_path / "local"))
    monkeypatch.setattr(paths, "NAMESPACES", tmp_path / "netns")
    for hostname in ("prod-web-1", "prod-web-2"):
        paths.host_dir("prod", hostname).mkdir(parents=True)
        (paths.host_dir("prod", hostname) / paths.RECORD).touch()
    for name in ("bs-prod.fabric", "bs-prod.web-1", "bs-other.fabric", "bs-other.web-1", "docker"):
        (tmp_path / "netns" / name).mkdir(parents=True)

    assert paths.hosts() == 3
