"""The quotas of networks and addresses."""

from dataclasses import replace

import pytest

from bootstrap.errors import BootstrapError
from bootstrap.model.https import Https
from tests.providers.gcp.runs import gcp_cluster
from tests.providers.gcp.test_account import gcloud, in_own_network, problems, project, refusal

__all__ = ["gcloud", "project"]
pytestmark = pytest.mark.process
PLAIN = gcp_cluster()
BALANCED = replace(PLAIN, https=Https("web", load_balancer=True))
SETTINGS = {
    "NETWORKS": "gcp.network.name",
    "SUBNETWORKS": "gcp.network.name",
    "ROUTERS": "gcp.network.name",
    "STATIC_ADDRESSES": "https.load_balancer",
    "IN_USE_ADDRESSES": "https.load_balancer",
}


@pytest.mark.parametrize("metric", SETTINGS)
def test_a_low_quota_is_refused_with_the_setting_that_needs_less(project, metric):
    project.gcp.catalog.quotas[metric] = 0

    text = refusal(project, BALANCED)

    assert f"the quota {metric} in " in text
    assert SETTINGS[metric] in text


def test_an_existing_network_and_no_load_balancer_need_no_quota(project):
    cluster = in_own_network(project)
    project.gcp.catalog.quotas |= dict.fromkeys(SETTINGS, 0)

    assert problems(project, cluster) == []


def test_a_half_created_cluster_needs_only_the_rest(project):
    project.gcp.catalog.quotas |= dict.fromkeys(SETTINGS, 1) | {"STATIC_ADDRESSES": 2, "IN_USE_ADDRESSES": 3}
    project.gcp.fault("forbidden", "compute.routers.insert")
    with pytest.raises(BootstrapError):
        project.up(BALANCED)
    project.gcp.faults.clear()

    assert problems(project, BALANCED) == []
    project.up(BALANCED)
    assert not project.plan(BALANCED)


def test_a_running_cluster_gets_no_load_balancer_without_an_address(project):
    project.up(PLAIN)
    project.gcp.catalog.quotas["STATIC_ADDRESSES"] = 0

    assert "STATIC_ADDRESSES" in refusal(project, BALANCED)
    assert project.plan(BALANCED), "`replace` and `recover` need a plan all the same"


def test_public_machines_and_each_forwarding_rule_share_one_quota(project):
    private = replace(gcp_cluster(pools={}), https=Https("managers", load_balancer=True))
    small = replace(private, managers=replace(private.managers, public=True))
    project.gcp.catalog.quotas["IN_USE_ADDRESSES"] = 4

    assert "needs 5 more; remove `public: true`" in refusal(project, small)
    assert problems(project, private) == []
    project.up(private)
    assert len(project.open(private).instances()) == 3


@pytest.mark.parametrize("metric", ["STATIC_ADDRESSES", "IN_USE_ADDRESSES"])
def test_cloud_nat_needs_an_address(project, metric):
    project.gcp.catalog.quotas[metric] = 0

    assert "needs 1 more; free one for Cloud NAT" in refusal(project, PLAIN)


def test_a_negative_limit_is_no_limit(project):
    project.gcp.catalog.quotas |= dict.fromkeys(project.gcp.catalog.quotas, -1)

    assert problems(project, BALANCED) == []


@pytest.mark.parametrize("metric", ["NETWORKS", "STATIC_ADDRESSES"])
def test_an_unreadable_quota_is_a_warning_and_the_refusal_of_google_has_a_fix(project, metric):
    project.gcp.catalog.quotas[metric] = 0
    for permission in ("compute.regions.get", "compute.projects.get"):
        project.gcp.fault("forbidden", permission)

    with pytest.raises(BootstrapError, match=f"Quota '{metric}' exceeded") as raised:
        project.up(BALANCED)

    assert any(line.startswith(f"warning: cannot read the quota {metric} ") for line in project.said)
    assert SETTINGS[metric] in raised.value.fix
