"""Which engines may follow which others in a running cluster."""

from __future__ import annotations

from dataclasses import replace

import pytest

from bootstrap.core.plan.engine_versions import Engine, refuse_upgrade
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster, Docker, Host, Packages
from bootstrap.model.engines import oldest_api
from tests.fakes.cluster import cluster, pool


def pinned(version: str | None) -> Cluster:
    """Managers and a pool with this version of docker-ce."""
    spec = cluster(pool("web", 2))
    docker = Docker(Packages.DOCKER_CE, version)
    return replace(spec, managers=replace(spec.managers, docker=docker), pools=(replace(spec.pools[0], docker=docker),))


def running(*versions: str, outdated: bool = True) -> list[Engine]:
    return [Engine(f"prod-web-{number}", "web", one, outdated) for number, one in enumerate(versions, 1)]


def refusal(spec: Cluster, engines: list[Engine], encrypted: tuple[str, ...] = ("app",)) -> BootstrapError | None:
    try:
        refuse_upgrade(spec, {"engine": "29.1.3"}, engines, encrypted)
    except BootstrapError as error:
        return error
    return None


@pytest.mark.parametrize("version", ["28.5.2", None], ids=["in the inventory", "of the cluster"])
def test_engines_are_not_downgraded(version: str | None) -> None:
    error = refusal(pinned(version), running("29.10.1"))

    assert error is not None
    assert (error.code, error.where) == ("engine_downgrade", "prod-web-1")


def test_an_older_release_of_debian_is_a_downgrade() -> None:
    spec = cluster(replace(pool("web", 2), image="debian-12"))

    error = refusal(spec, running("26.1.5+dfsg1"))

    assert error is not None
    assert "engine 20.10.24" in error.what


def test_the_first_new_machine_shows_the_engine_of_its_image() -> None:
    spec = cluster(replace(pool("web", 2), image="ami-1"))

    assert refusal(spec, running("28.5.2", "28.5.2")) is None
    error = refusal(spec, [*running("28.5.2"), *running("28.0.0", outdated=False)])
    assert error is not None
    assert error.code == "engine_downgrade"


@pytest.mark.parametrize(
    ("now", "after", "hint"),
    [
        ("28.5.2", "29.1.3", 'version: "29.10.1"'),  # the newest one works together with 28
        ("29.1.3", "29.10.1", "bootstrap replace FILE prod-web-1"),  # no version works together with both
    ],
)
def test_a_version_that_separates_encrypted_networks_is_refused(now: str, after: str, hint: str) -> None:
    error = refusal(pinned(after), running(now, now))

    assert error is not None
    assert error.code == "engine_mix"
    assert hint in error.fix
    assert refusal(pinned(after), running(now, now), encrypted=()) is None


def test_on_listed_hosts_the_first_engine_is_upgraded_by_hand():
    spec = pinned("29.10.1")
    error = refusal(replace(spec, managers=replace(spec.managers, hosts=(Host("10.0.0.1"),))), running("29.1.3"))

    assert error is not None
    assert "`bootstrap drain FILE prod-web-1`" in error.fix


def test_the_engines_of_a_pool_that_stays_are_not_checked() -> None:
    refuse_upgrade(pinned("28.5.2"), None, running("29.10.1"), (), only="managers")


def test_an_upgrade_that_has_begun_is_completed() -> None:
    """Replacing the other machines ends the separation."""
    assert refusal(pinned("29.10.1"), [*running("29.1.3"), *running("29.10.1", outdated=False)]) is None


def test_upgrades_between_compatible_versions_are_allowed() -> None:
    assert refusal(pinned("29.10.1"), running("28.5.2", "28.5.2")) is None
    assert refusal(pinned("29.1.3"), running("29.1.3")) is None


@pytest.mark.parametrize(
    ("before", "after", "api"),
    [
        ("28.5.2", "29.2.1", "1.44"),
        ("28.5.2", "29.3.0", "1.40"),
        ("28.5.2", "29.10.1", "1.40"),
        ("29.0.0", "29.10.1", ""),
        ("20.10.24", "28.5.2", ""),
        ("unknown", "29.10.1", ""),
    ],
)
def test_clients_need_a_newer_api_from_version_29_on(before: str, after: str, api: str) -> None:
    assert oldest_api(before, after) == api
