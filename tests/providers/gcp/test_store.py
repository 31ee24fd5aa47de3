"""The store in Cloud Storage and Secret Manager, as the command line and as a manager use it."""

from __future__ import annotations

import pytest

from bootstrap.agent.store.objects import ObjectStore
from bootstrap.providers.gcp.state.store import bucket_of
from tests.agent.store.contract import ControlContract, StoreContract
from tests.providers.gcp.machine import stores_of
from tests.providers.gcp.runs import Project, gcp_cluster

pytestmark = pytest.mark.process
PROD = gcp_cluster(pools={})


@pytest.fixture(scope="module")
def prod(project: Project) -> Project:
    project.up(PROD)
    project.gcp.settle(60)
    return project


@pytest.fixture
def empty(prod: Project) -> Project:
    """The cluster without its objects and the versions of its secrets. Each test begins with an empty store."""
    for stored in (prod.gcp.storage.objects, prod.gcp.storage.contents, prod.gcp.secrets.values):
        stored.clear()
    for versions in prod.gcp.secrets.versions.values():
        versions.clear()
    return prod


class TestOperatorsStore(ControlContract):
    """The command line reads and writes no secret."""

    @pytest.fixture
    def store(self, empty: Project) -> ObjectStore:
        return ObjectStore(bucket_of(PROD, empty.open(PROD).api), PROD.name)


class TestManagersStore(StoreContract):
    """A manager has only the permissions of its service account."""

    @pytest.fixture
    def store(self, empty: Project, monkeypatch: pytest.MonkeyPatch) -> ObjectStore:
        return ObjectStore(stores_of(empty.gcp, PROD, "managers", monkeypatch), PROD.name)


@pytest.mark.parametrize(("secret", "count"), [("join-token", 2), ("unlock-key", 10)])
def test_only_the_newest_versions_of_a_secret_are_kept(
    empty: Project, monkeypatch: pytest.MonkeyPatch, secret: str, count: int
) -> None:
    """Google bills each version that is not destroyed. A manager that was off may need an earlier unlock key."""
    manager = stores_of(empty.gcp, PROD, "managers", monkeypatch)
    empty.gcp.fault("forbidden", "secretmanager.versions.destroy", times=1)  # must not prevent the publication
    versions = [manager.set_secret("manager", secret, f"key {number}") for number in range(count + 2)]

    kept = [number for name, number in empty.gcp.secrets.values if name == f"bootstrap-prod-manager-{secret}"]
    assert kept == [int(one) for one in versions[-count:]]
