"""Errors of Google: those that a person must resolve stop `up` with a command, and it survives all others.

The tests share one cluster, which each of them continues.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

import pytest

from bootstrap.clouds.gcp.errors import RERUN_HINT, explain_error
from bootstrap.errors import BootstrapError
from bootstrap.providers.gcp.identity import existing_accounts, wanted_accounts
from tests.providers.gcp.runs import Project, gcp_cluster
from tests.simulators.gcp.instances import UNUSABLE

pytestmark = pytest.mark.process
PROD = gcp_cluster()


@pytest.mark.parametrize(
    ("kind", "call", "code", "fix"),
    [
        ("disabled", "secretmanager.*", "gcp_disabled", "gcloud services enable secretmanager.googleapis.com"),
        ("disabled", "compute.*", "gcp_disabled", "gcloud services enable compute.googleapis.com"),
        ("forbidden", "compute.networks.create", "gcp_denied", "bootstrap iam"),
        ("policy", "compute.networks.insert", "gcp_policy", "administrators of your organisation"),
        ("throttle", "compute.networks.insert", "gcp_throttled", "wait a minute"),
    ],
)  # fmt: skip
def test_errors_say_what_to_do(project: Project, kind: str, call: str, code: str, fix: str) -> None:
    project.gcp.fault(kind, call)

    with pytest.raises(BootstrapError) as caught:
        project.up(PROD, parallel=1)

    assert caught.value.code == code
    assert fix in caught.value.fix


def test_an_old_library_is_reported(project: Project) -> None:
    """A network has no such field, like a field that an earlier version does not know."""
    with pytest.raises(BootstrapError, match="google-cloud-compute is too old") as caught:
        project.open(PROD).api.change("global/networks", "insert", {"name": "prod", "nextYear": True})

    assert "install 'google-cloud-compute>=" in caught.value.fix


def test_a_full_quota_stops_up(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """The plan cannot read the quota. Google accepts the call, and its operation fails later."""
    monkeypatch.setitem(project.gcp.catalog.quotas, "NETWORKS", 0)
    project.gcp.fault("forbidden", "compute.projects.get")

    with pytest.raises(BootstrapError, match="Quota 'NETWORKS' exceeded") as caught:
        project.up(PROD, parallel=1)

    assert (caught.value.code, "request a higher quota" in caught.value.fix) == ("gcp_quota", True)


@pytest.mark.parametrize(
    ("metric", "where", "need"),
    [
        ("CPUS", "europe-west3", "4 vCPUs (managers 3, web 1)"),
        ("CPUS_ALL_REGIONS", "demo-project", "4 vCPUs (managers 3, web 1)"),
        ("SSD_TOTAL_GB", "europe-west3", "80 GB of disks (managers 60, web 20)"),
    ],
)
def test_a_small_quota_is_reported_before(
    project: Project, monkeypatch: pytest.MonkeyPatch, metric: str, where: str, need: str
) -> None:
    """By `plan` as a warning, and by `doctor`."""
    monkeypatch.setitem(project.gcp.catalog.quotas, metric, 3)
    provider = project.open(PROD)
    project.said.clear()
    provider.desired(None)

    what = f"the missing machines need {need}; the quota {metric} in {where} is 3, of which 0 are in use"
    assert [one for one in project.said if what in one] == project.said != []
    doctor = [one.id for one in provider.checks() if one.result != "ok"]
    assert doctor == ["quota"]


def test_up_survives_what_passes_by_itself(project: Project) -> None:
    """Throttling, short failures, lost answers, failed operations, and permissions that take effect late."""
    project.gcp.fault("late-iam", seconds=50)
    project.gcp.fault("throttle", "compute.*", times=3)
    project.gcp.fault("unready", "compute.*.insert", times=3)
    project.gcp.fault("error", "storage.*", times=2)
    project.gcp.fault("throttle", "secretmanager.*", times=2)
    project.gcp.fault("error", "secretmanager.*", times=1, status=500)
    for call in ("*.insert", "*.create", "*IamPolicy", "*.patch"):
        project.gcp.fault("lost", call, times=2)

    project.up(PROD)

    project.gcp.faults.clear()
    assert project.up(PROD) == []
    assert len([key for key in project.content() if "/instances/" in key]) == 4


def test_every_change_is_repeated_if_google_was_too_busy_for_it(project: Project) -> None:
    """Also changes of groups, which nothing else repeats."""
    project.gcp.fault("unready", "compute.networks.insert", times=2)

    project.open(PROD).api.change("global/networks", "insert", {"name": "late", "autoCreateSubnetworks": False})

    assert [key for key in project.content() if key.endswith("/networks/late")]


def test_a_new_or_deleted_service_account_looks_like_a_missing_permission(project: Project) -> None:
    """Google does not know a new account everywhere at once, and forbids deleting one a second time."""
    cluster = replace(gcp_cluster("young"), registries={"europe-west3-docker.pkg.dev": {}})
    accounts = wanted_accounts(cluster, project.open(cluster)._context)
    project.gcp.fault("forbidden", "*.serviceAccounts.getIamPolicy", times=2)
    project.gcp.fault("lost", "*.serviceAccounts.delete", times=1)

    for one in accounts:
        one.create()
    assert [one.users for one in existing_accounts(cluster, accounts[0].context)] == [one.users for one in accounts]
    for one in reversed(accounts):
        one.delete()

    assert not project.gcp.faults
    assert [one for one in project.gcp.accounts.accounts if one.startswith("young")] == []


def test_a_call_that_waits_ends_after_google_answers(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """Google answers after two minutes if an operation takes longer, such as deleting a large group."""
    api = project.open(PROD).api
    limits = []
    session = api._authorized()
    request = session.request

    def recorded(method: str, url: str, *, timeout: tuple[float, float], **given: Any) -> Any:
        limits.append((url.rpartition("/")[2], timeout[1]))
        return request(method, url, timeout=timeout, **given)

    monkeypatch.setattr(session, "request", recorded)
    api.change("global/networks", "insert", {"name": "slow", "autoCreateSubnetworks": False})

    assert [name for name, timeout in limits if timeout > 120] == ["wait"]


def test_a_zone_without_machines_is_reported(project: Project) -> None:
    """`up` keeps waiting, since Google may have machines again soon. A quota needs a person."""
    provider = project.open(PROD)
    project.gcp.fault("exhausted")
    provider.set_size("web", 2)
    project.gcp.settle(60)

    assert re.search("ZONE_RESOURCE_POOL_EXHAUSTED", provider.lacking()["web"])
    assert provider.refused() == {}

    project.gcp.faults.clear()
    project.gcp.catalog.quotas["CPUS"] = 4
    project.gcp.settle(300)
    assert "QUOTA_EXCEEDED" in provider.lacking()["web"]
    assert "request a higher quota" in provider.refused()["web"].fix

    project.gcp.catalog.quotas["CPUS"] = 500
    project.gcp.settle(300)
    assert (provider.lacking(), len(provider.instances())) == ({}, 5)


def test_doctor_checks_the_api_for_registry_logins(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only managers of clusters with such logins call it."""
    monkeypatch.setitem(project.gcp.accounts.services, "iamcredentials.googleapis.com", False)
    pulling = replace(PROD, registries={"europe-west3-docker.pkg.dev": {}})

    found = [{one.id: one for one in project.open(cluster).checks()}["apis"] for cluster in (PROD, pulling)]

    assert [one.result for one in found] == ["ok", "fail"]
    assert "enable iamcredentials.googleapis.com" in found[1].fix


def test_a_disk_that_the_machine_type_does_not_support_is_reported(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`plan` does not know this of every series."""
    monkeypatch.setitem(UNUSABLE, "t2a", ("pd-ssd",))
    cluster = gcp_cluster(pools={"arm": {"count": 1, "machine": "t2a-standard-1", "disk": {"type": "pd-ssd"}}})
    project.up(cluster)
    project.gcp.settle(60)

    refusal = project.open(cluster).refused()["arm"]
    assert ("pd-ssd disk type" in refusal.what, "disk.type" in refusal.fix) == (True, True)


@pytest.mark.parametrize(
    ("status", "reason", "message", "code", "begins"),
    [
        (400, "invalid", "Invalid value for field 'resource.name': 'billing'", "gcp_refused", "Google refuses this"),
        (400, "UNSUPPORTED_OPERATION", "It is not supported", "gcp_refused", "Google refuses this"),
        (412, "conditionNotMet", "It is not allowed", "gcp_refused", "Google refuses this"),
        (404, "notFound", "The resource 'billing-pool-web' was not found", "gcp_refused", "check that"),
        (409, "alreadyExists", "The resource exists", "gcp_refused", "delete or rename"),
        (400, "resourceInUseByAnotherResource", "It is used by 'x'", "gcp_refused", "delete or detach"),
        (403, "forbidden", "Required permission for 'billing-pool-web'", "gcp_denied", "use the operator's role"),
        (403, "BILLING_DISABLED", "Not possible", "gcp_billing", "enable billing"),
        (403, "accountDisabled", "The account is absent", "gcp_billing", "enable billing"),
        (403, "SECURITY_POLICY_VIOLATED", "Request is prohibited", "gcp_policy", "ask the administrators"),
        (403, "ACCESS_TOKEN_SCOPE_INSUFFICIENT", "Too few scopes", "gcp_denied", "run `gcloud auth"),
        (403, "CONCURRENT_OPERATIONS_QUOTA_EXCEEDED", "Too many", "gcp_throttled", "Google limits"),
        (412, "conditionNotMet", "Invalid fingerprint", "gcp_refused", RERUN_HINT),
        (409, "ABORTED", "There were concurrent policy changes", "gcp_refused", RERUN_HINT),
        (500, "internalError", "Internal error", "gcp_refused", RERUN_HINT),
    ],
)
def test_only_an_error_that_passes_is_answered_with_another_run(
    status: int, reason: str, message: str, code: str, begins: str
) -> None:
    error = explain_error(message, "global/networks:insert", status, reason, "demo-project")

    assert (error.code, error.fix[: len(begins)]) == (code, begins)
    assert ("same command again" in error.fix) == (begins != "Google refuses this")
