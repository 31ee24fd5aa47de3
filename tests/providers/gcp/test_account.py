"""What `up` finds out about a project before it creates anything, and why it cannot reach a machine."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner
from google.auth.credentials import AnonymousCredentials

from bootstrap.cli.root import root
from bootstrap.clouds.gcp import api
from bootstrap.core.plan.account import check_account, find_account_refusals
from bootstrap.errors import BootstrapError
from bootstrap.model.backups import IMAGE, DataBackups
from bootstrap.providers.gcp.account import FATAL_POLICIES, MANAGED_POLICIES
from bootstrap.providers.gcp.policies import policies
from bootstrap.providers.gcp.runner import SshAccess
from tests.providers.gcp.runs import Project, gcp_cluster
from tests.simulators.gcp.project import FakeGcp
from tests.simulators.gcp.roles import grants, permission
from tests.support.ssh_keys import GCLOUD_KEY, write_key, write_login_key

pytestmark = pytest.mark.process
STARTER = Path(__file__).parents[3] / "bootstrap/inventory/starters/gcp.yml"
PROD = gcp_cluster()
NO_ACCOUNT = "echo 'ERROR: (gcloud) You do not currently have an active account selected.' >&2; exit 1"


@pytest.fixture
def project():
    with FakeGcp() as gcp:
        yield Project(gcp)
        assert gcp.violations == []


@pytest.fixture(autouse=True)
def gcloud(endpoints, tmp_path, monkeypatch):
    """The script `gcloud`, which is logged in, on a computer without an SSH key. The real program is not on the PATH.

    `make test` must pass without OpenSSH, and the checks only look whether `ssh-keygen` exists.
    """
    (tmp_path / "ssh-keygen").symlink_to("/usr/bin/false")
    for name, value in {"PATH": tmp_path, "HOME": tmp_path, "SHELL": "/bin/sh", "SSH_AUTH_SOCK": ""}.items():
        monkeypatch.setenv(name, str(value))
    monkeypatch.delenv("CLOUDSDK_AUTH_DISABLE_CREDENTIALS")
    monkeypatch.setattr(api, "_read_credentials", lambda _: AnonymousCredentials())
    (program := tmp_path / "gcloud").write_text("#!/bin/sh\n")
    program.chmod(0o755)
    return program


def problems(project, cluster=PROD):
    provider = project.open(cluster)
    return [one for one in (*provider.check_account(), *provider.check_access()) if one.result != "ok"]


def refusal(project, cluster=PROD):
    (found,) = problems(project, cluster)
    assert found.result == "fail"
    return f"{found.what}; {found.fix}"


def test_a_usual_project_passes_with_the_printed_roles_and_nothing_is_created(project, tmp_path):
    before = project.content()

    assert problems(project) == []

    roles = [one["role"] for one in policies(PROD)[1]["operator"]["bindings"]]
    needed = {"iap.tunnelInstances.accessViaIAP", *(permission(call.id) for call in project.gcp.calls)}
    assert [one for one in needed if not any(grants(role, one) for role in roles)] == []
    assert (project.content(), (tmp_path / ".ssh").exists()) == (before, False)


@pytest.mark.parametrize("command", [["up", "--yes"], ["plan"]])
def test_the_production_starter_is_refused_in_a_new_account_before_anything_is_created(project, tmp_path, command):
    project.gcp.limit_to_new_account()
    (file := tmp_path / "prod.yml").write_text(STARTER.read_text().replace("my-project", "demo-project"))

    result = CliRunner().invoke(root, [*command, str(file)])

    assert result.exit_code == 1
    for part in ("need 10 vCPUs", "CPUS in europe-west3 is 8", "write `min: 1` for 'web'", "--trial"):
        assert part in " ".join(result.stderr.split())
    assert [call.id for call in project.gcp.calls if call.id.endswith((".insert", ".create"))] == []


@pytest.mark.parametrize(
    ("quotas", "pool", "fix"),
    [
        ({"CPUS_ALL_REGIONS": 6}, {"count": 5}, "write `count: 3` for 'web'"),
        ({"INSTANCES": 5}, {"min": 1, "max": 9, "desired": 4}, "write `desired: 2` for 'web'"),
        ({"IN_USE_ADDRESSES": 4}, {"count": 5, "public": True}, "needs 6 more; remove `public: true`"),
        ({"CPUS": 3}, {"count": 1}, "write `count: 1` for 'managers'"),
        ({"SSD_TOTAL_GB": 250}, {"count": 1, "disk": {"size": "300GiB"}}, "use fewer or smaller disks"),
    ],
)
def test_a_low_quota_names_the_smallest_change(project, quotas, pool, fix):
    project.gcp.catalog.quotas |= quotas

    assert fix in refusal(project, gcp_cluster(pools={"web": {"machine": "e2-small", **pool}}))


@pytest.mark.long
@pytest.mark.parametrize(("machine", "cpus"), [("e2-micro", 5), ("g2-standard-4", 3)])
def test_shared_cores_and_machines_with_gpus_use_less_quota_than_their_vcpus(project, machine, cpus):
    project.gcp.catalog.quotas |= {"CPUS": cpus, "CPUS_ALL_REGIONS": cpus}
    cluster = gcp_cluster(pools={"web": {"machine": machine, "count": 2}})

    assert problems(project, cluster) == []
    project.up(cluster)
    project.gcp.settle(60)
    assert len(project.gcp.machines()) == 5


def test_a_refusal_has_the_code_that_the_plan_or_google_would_give(project):
    project.gcp.accounts.services["secretmanager.googleapis.com"] = False
    project.gcp.accounts.locations = {"allValues": "DENY"}
    del project.gcp.catalog.types["europe-west3-c"]["e2-small"]

    refusals = find_account_refusals(PROD, project.open(PROD), project.said.append)

    assert [error.code for error in refusals] == ["gcp_disabled", "gcp_policy", "zone_unsuitable"]


def test_backups_without_keys_are_refused_only_for_a_new_cluster(project):
    """G19."""
    cluster = replace(PROD, data_backups=DataBackups("gs:other:/prod", IMAGE, "full", {}, {}))
    assert [one.id for one in check_account(cluster, project.open(cluster)) if one.result == "fail"] == ["backups"]

    project.up(cluster)
    project.gcp.settle(60)
    assert check_account(cluster, project.open(cluster)) == []


def test_no_trial_is_suggested_if_no_machine_fits(project):
    project.gcp.catalog.quotas["CPUS"] = 0

    assert "--trial" not in refusal(project)


@pytest.mark.parametrize(
    ("policy", "fix"),
    [
        ({"allowedValues": ["asia-east1", "europe-west4-a", "europe-west4", "eu"]}, "write `region: europe-west4`"),
        ({"deniedValues": ["is:europe-west3"]}, "choose another region"),
        ({"allValues": "DENY"}, "choose another region"),
        ({"deniedValues": ["europe-west3-b"]}, "zone b; remove it"),
    ],
)
def test_a_location_that_the_organisation_forbids_is_refused(project, policy, fix):
    project.gcp.accounts.locations = policy

    assert fix in refusal(project)


@pytest.mark.parametrize("allowed", [["europe-west3", "europe-west3-a"], ["us-east1", "in:eu-locations"]])
def test_a_location_that_may_be_allowed_passes(project, allowed):
    project.gcp.accounts.locations = {"allowedValues": allowed}

    assert problems(project) == []


@pytest.mark.parametrize("policy", FATAL_POLICIES)
def test_a_fatal_policy_is_refused_with_the_command_that_lifts_it(project, policy):
    project.gcp.accounts.enforced = {policy, "compute.disableSerialPortAccess"}

    (error,) = find_account_refusals(PROD, project.open(PROD), project.said.append)

    assert (error.code, f"constraints/{policy}" in error.what) == ("gcp_policy", True)
    assert f"org-policies disable-enforce {policy} --project demo-project" in error.fix


@pytest.mark.parametrize("policy", MANAGED_POLICIES)
def test_a_managed_policy_is_refused_with_the_command_that_lifts_it(project, policy):
    project.gcp.accounts.enforced = {policy, "compute.managed.disableSerialPortAccess"}

    (error,) = find_account_refusals(PROD, project.open(PROD), project.said.append)

    assert (error.code, f"constraints/{policy}" in error.what) == ("gcp_policy", True)
    assert f"`gcloud org-policies reset {policy} --project demo-project`" in error.fix


def test_the_disabled_api_of_managed_policies_is_a_warning_only_in_an_organisation(project):
    project.gcp.accounts.services["orgpolicy.googleapis.com"] = False
    assert problems(project) == []

    project.gcp.accounts.enforced = set(MANAGED_POLICIES)
    (found,) = problems(project)
    assert (found.result, "enable orgpolicy.googleapis.com" in found.fix) == ("warn", True)


@pytest.mark.parametrize(
    ("policy", "trusted"),
    [
        ({"allowedValues": ["projects/cos-cloud", "is:projects/corp"]}, "projects/corp, projects/cos-cloud"),
        ({"deniedValues": ["projects/debian-cloud"]}, "your own project"),
        ({"allValues": "DENY"}, "your own project"),
    ],
)
def test_an_image_that_the_organisation_does_not_trust_is_refused(project, policy, trusted):
    project.gcp.accounts.trusted_images = policy

    assert f"images of projects/debian-cloud; set `image` to one of {trusted}," in refusal(project)


@pytest.mark.parametrize(
    ("policy", "image"),
    [
        ({"allowedValues": ["is:projects/debian-cloud"]}, "debian-13"),
        ({"allowedValues": ["projects/corp", "under:folders/1"]}, "debian-13"),
        ({"allValues": "DENY"}, "projects/demo-project/global/images/own"),
    ],
)
def test_an_image_that_may_be_trusted_passes(project, policy, image):
    project.gcp.accounts.trusted_images = policy
    cluster = replace(PROD, managers=replace(PROD.managers, image=image), pools=())

    assert problems(project, cluster) == []


@pytest.mark.parametrize(
    ("listed", "enforced"),
    [
        ({"allValues": "DENY"}, set()),
        ({"allowedValues": ["projects/demo-project/zones/europe-west3-a/instances/bastion"]}, set()),
        ({"allValues": "ALLOW"}, {"compute.managed.vmExternalIpAccess"}),
    ],
)
def test_only_public_machines_are_refused_if_a_policy_forbids_them(project, listed, enforced):
    project.gcp.accounts.public_machines = listed
    project.gcp.accounts.enforced = enforced

    text = refusal(project, replace(PROD, managers=replace(PROD.managers, public=True)))

    assert "vmExternalIpAccess forbids public addresses on machines; remove `public: true` for 'managers'," in text
    assert problems(project) == []


def test_the_managed_policy_of_images_is_read_too(project):
    policy = "compute.managed.trustedImageProjects"
    project.gcp.accounts.enforced = {policy}
    project.gcp.accounts.parameters[policy] = {"allowedValues": ["projects/corp"]}
    assert refusal(project).startswith(f"managers, web: the organisation policy constraints/{policy} does not allow")

    project.gcp.accounts.parameters[policy] = {"allowedValues": ["projects/314159"]}  # a number can be any project
    assert problems(project) == []


def test_a_project_that_cannot_have_tags_gets_a_cure_that_works(project):
    scaled = gcp_cluster(pools={"web": {"min": 0, "max": 2, "autoscale": {"tasks": True}}})
    project.gcp.fault("error", "cloudresourcemanager.tag*", status=400)

    with pytest.raises(BootstrapError) as caught:
        project.up(scaled)

    assert "`upkeep: {repair: off}`" in caught.value.fix
    assert not project.open(scaled).instances()
    cured = replace(gcp_cluster(pools={"web": {"count": 1}}), repair=None)
    project.up(cured)
    assert not project.plan(cured)


def in_own_network(project, cidr="10.0.0.0/20", **network):
    """A cluster for the subnetwork `nodes` of the new network `corp`."""
    nodes = {"name": "nodes", "network": "global/networks/corp", "ipCidrRange": cidr}
    corp = {"name": "corp", "autoCreateSubnetworks": False}
    for path, body in (("global/networks", corp), ("regions/europe-west3/subnetworks", nodes)):
        assert project.gcp.request("POST", f"/compute/v1/projects/demo-project/{path}", body)[0] == 200
        project.gcp.settle(30)
    return gcp_cluster(network={"name": "corp", "subnetwork": "nodes", **network})


@pytest.mark.parametrize("wrong", [{"subnetwork": "typo"}, {"name": "other"}])
def test_a_subnetwork_that_the_network_lacks_is_refused(project, wrong):
    assert "gcloud compute networks subnets list" in refusal(project, in_own_network(project, **wrong))


def test_a_subnetwork_in_the_range_of_the_overlay_networks_is_refused(project):
    cluster = in_own_network(project, "10.200.16.0/20")

    assert "set `swarm.address_pool` to a free range, such as 10.201.0.0/16" in refusal(project, cluster)
    assert problems(project, replace(cluster, swarm=replace(cluster.swarm, address_pool="10.201.0.0/16"))) == []
    project.gcp.fault("forbidden", "compute.subnetworks.get")
    assert problems(project, cluster) == []


def test_another_subnetwork_of_the_network_in_that_range_is_refused_too(project):
    cluster = in_own_network(project)
    databases = {"name": "databases", "network": "global/networks/corp", "ipCidrRange": "10.200.0.0/24"}
    project.gcp.request("POST", "/compute/v1/projects/demo-project/regions/europe-west3/subnetworks", databases)
    project.gcp.settle(30)

    assert "10.200.0.0/24 of the subnetwork databases" in refusal(project, cluster)
    project.gcp.fault("forbidden", "compute.subnetworks.list")
    assert problems(project, cluster) == []


def test_a_running_cluster_is_not_refused_for_a_new_policy(project):
    project.up(PROD)
    project.gcp.settle(60)
    project.gcp.accounts.enforced = set(FATAL_POLICIES)

    assert check_account(PROD, project.open(PROD)) == []


def test_a_missing_region_or_machine_type_is_refused(project):
    assert "gcloud compute regions list" in refusal(project, gcp_cluster(region="europe-west99"))
    del project.gcp.catalog.types["europe-west3-c"]["e2-small"]
    assert "write zones: [a, b]" in refusal(project)


def test_disabled_apis_are_refused_but_that_of_iap_alone_is_not(project):
    project.gcp.accounts.services["iap.googleapis.com"] = False
    assert [one.result for one in problems(project)] == ["warn"]

    project.gcp.accounts.services["secretmanager.googleapis.com"] = False
    assert "enable secretmanager.googleapis.com iap.googleapis.com" in refusal(project)


def test_a_disabled_api_of_cloud_storage_is_a_warning(project):
    project.gcp.accounts.services["storage.googleapis.com"] = False

    assert [one.result for one in problems(project)] == ["warn"]
    assert project.up(PROD)


def test_a_check_that_lacks_its_permission_is_skipped(project):
    project.gcp.catalog.quotas |= {"CPUS": 0, "CPUS_ALL_REGIONS": 0}
    project.gcp.accounts.locations = {"allValues": "DENY"}
    project.gcp.accounts.enforced = set(FATAL_POLICIES)
    project.gcp.accounts.services["iap.googleapis.com"] = False
    for lacking in ("compute.regions.get", "compute.projects.get", "orgpolicy.*", "serviceusage.*"):
        project.gcp.fault("forbidden", lacking)

    assert problems(project) == []
    assert project.plan(PROD)


def test_gcloud_must_be_installed_and_logged_in_unless_it_is_not_used(project, gcloud):
    """G15: the login of Google's libraries is not that of `gcloud`."""
    gcloud.write_text(f"#!/bin/sh\n{NO_ACCOUNT}\n")
    assert "active account selected; run `gcloud auth login --update-adc`" in refusal(project)

    gcloud.unlink()
    assert "`gcloud` is not installed" in refusal(project)
    assert problems(project, gcp_cluster(access="ssh")) == []


def test_a_key_with_a_passphrase_is_refused(project, tmp_path):
    key = tmp_path / GCLOUD_KEY
    write_key(key, b"secret")
    assert f"ssh-add {key}" in refusal(project)

    write_login_key(tmp_path)
    assert problems(project) == []


def test_a_missing_permission_for_tunnels_is_a_warning(project):
    project.gcp.fault("forbidden", "iap.*")

    assert [(one.result, "tunnelResourceAccessor" in one.fix) for one in problems(project)] == [("warn", True)]


def test_a_failed_tunnel_has_the_code_of_its_cause(project, gcloud, monkeypatch, tmp_path):
    """G15: a wait ends early for the first two."""
    write_login_key(tmp_path)
    project.up(PROD)
    project.gcp.settle(60)
    monkeypatch.setattr(SshAccess, "host_keys", lambda *_: "")
    tunnel = """[ "$1" = auth ] || {{ echo "ERROR: Error while connecting [{}]." >&2; exit 1; }}"""
    scripts = (NO_ACCOUNT, tunnel.format("4033: 'not authorized'"), tunnel.format("4003: 'failed to connect'"))
    provider = project.open(PROD)
    codes = []

    for script in scripts:
        gcloud.write_text(f"#!/bin/sh\n{script}\n")
        with pytest.raises(BootstrapError) as raised:
            provider.runner(provider.instances()[0]).run(["true"])
        codes.append(raised.value.code)

    assert codes == ["E120", "gcp_denied", "unreachable"]
