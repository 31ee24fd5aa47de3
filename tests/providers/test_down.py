"""`down` deletes all that it can, on both simulated clouds, and says what is left."""

from __future__ import annotations

import os
from dataclasses import replace
from unittest.mock import Mock, patch

import pytest
from botocore.exceptions import ClientError

from bootstrap.cli.commands.down import _report_remains
from bootstrap.clouds.aws import Aws
from bootstrap.core.phases.down import delete_cluster
from bootstrap.core.plan.apply import apply
from bootstrap.errors import BootstrapError, FailedTogether
from bootstrap.model.https import Https
from bootstrap.providers.aws.provider import AwsProvider
from tests.fakes.clock import FakeClock
from tests.fakes.cluster import REGION, cluster, on_aws
from tests.providers.gcp.runs import Project, gcp_cluster
from tests.providers.test_bucket_losses import Account, console
from tests.simulators.aws.hostless import OWNER
from tests.simulators.aws.overlay import Cloud, install
from tests.simulators.gcp.project import FakeGcp

pytestmark = [pytest.mark.process, pytest.mark.long]
BILLED = {"nat-gateway", "load-balancer", "router", "forwarding-rule", "address"}
HTTPS = Https("managers", load_balancer=True)
DENIAL = BootstrapError("a policy denies it")
BACKUP = "prod/backup/20260101T000000Z-0123abcd.tar"


@pytest.fixture(params=["aws", "gcp"])
def account(request):
    """A cluster with NAT and a load balancer."""
    if request.param == "aws":
        clock = FakeClock()
        with install(Cloud(now=clock.now, sleep=clock.sleep)):
            aws = Aws(REGION)
            spec = replace(on_aws(cluster(zones=("a",)), egress="nat"), https=HTTPS)
            account = Account(spec, lambda one: AwsProvider(one, print, aws, clock.sleep), OWNER)
            list(apply(account.plan()))
            yield account
        return
    with FakeGcp() as gcp, patch.dict(os.environ, gcp.env):
        account = Account(replace(gcp_cluster(pools={}), https=HTTPS), Project(gcp).open, gcp.env)
        list(apply(account.plan()))
        gcp.settle(120)
        yield account


def list_kinds(account):
    return {change.resource.kind for change in account.session.plan_down().changes}


def fail_down(account, *, purge=False):
    """The errors of a `down` that fails, and its last words."""
    run = Mock()

    def report(remains):
        _report_remains(run, account.cluster, remains)

    with pytest.raises(FailedTogether) as caught:
        delete_cluster(
            account.session, console(), purge=purge, confirm=Mock(), remove_context=Mock(), report_remains=report
        )
    return caught.value.errors, run.leftovers


def refuse(account, *kinds):
    """A context in which the resources of the first of these kinds that the cluster has cannot be deleted."""
    resources = [change.resource for change in account.session.plan_down().changes]
    refused = next(type(resource) for resource in resources if resource.kind in kinds)
    return patch.object(refused, "delete", side_effect=BootstrapError("a policy denies it"))


def test_each_down_deletes_what_the_failures_allow_and_the_last_one_the_rest(account):
    account.provider._bucket.put(BACKUP, b"swarm")

    with refuse(account, "auto-scaling-group", "instance-group"):
        _, words = fail_down(account, purge=True)
    left = list_kinds(account)
    assert not left & BILLED
    assert left >= {"control", "bucket", "role" if account.is_aws else "service-account"}
    assert "(failed: a policy denies it)" in words
    assert "control prod" in words.partition("(failed")[2]
    machines = account.provider.estimate_remains([])
    assert sum(item.count.most for item in machines.items if item.pool) == len(account.provider.instances()) > 0
    assert words.endswith(" USD a month")
    assert account.provider._bucket.contains(BACKUP)

    with refuse(account, "launch-template", "instance-template"):
        _, words = fail_down(account)
    assert list_kinds(account) == {"launch-template" if account.is_aws else "instance-template", "control", "bucket"}
    assert words.endswith("their estimated cost: nothing, apart from what the bucket stores")

    account.down()
    assert not list_kinds(account)
    assert account.provider._bucket.contains(BACKUP)


def test_what_cannot_be_listed_is_left_and_the_rest_is_deleted(account):
    module = f"bootstrap.providers.{'aws' if account.is_aws else 'gcp'}.provider"
    identity, listing = ("role", "roles") if account.is_aws else ("service-account", "accounts")
    denial = BootstrapError("a policy denies it")

    with patch(f"{module}.instances.find_machines", side_effect=denial):
        _, words = fail_down(account)
    left = list_kinds(account)
    assert not left & {*BILLED, "auto-scaling-group", "instance-group"}
    assert left >= {"control", "bucket", identity}
    assert "unlisted machines (failed: a policy denies it)" in words

    with (
        patch(f"{module}.existing_{listing}", side_effect=denial),
        patch.object(type(account.provider), "disks", side_effect=denial),
    ):
        errors, words = fail_down(account, purge=True)
    assert set(errors) == {denial}
    assert list_kinds(account) == {identity, "control", "bucket"}
    assert "their cost is unknown" in words

    account.down()
    assert not list_kinds(account)


@pytest.mark.parametrize("account", ["aws"], indirect=True)
def test_a_gateway_that_is_left_is_priced(account):
    with refuse(account, "nat-gateway"):
        _, words = fail_down(account)

    assert list_kinds(account) == {"nat-gateway", "internet-gateway", "subnet", "vpc", "control", "bucket"}
    assert "  nat-gateway prod-a (failed: a policy denies it)\n" in words
    assert "    vpc prod\n" in words.partition("  skipped:\n")[2]
    assert 30 < int(words.rpartition(": ")[2].split()[0]) < 50

    with refuse(account, "nat-gateway"), patch.object(AwsProvider, "instances", side_effect=[[], DENIAL]):
        _, words = fail_down(account)
    assert 30 < int(words.partition("cost: at least ")[2].split()[0]) < 50


@pytest.mark.parametrize("account", ["aws"], indirect=True)
@pytest.mark.parametrize("listing", ["describe_subnets", "describe_addresses"])
def test_gateways_are_deleted_although_another_listing_of_the_network_is_denied(account, listing):
    aws = account.provider.api
    denial = ClientError({"Error": {"Code": "UnauthorizedOperation"}}, listing)

    with patch.object(aws._client("ec2"), listing, side_effect=denial):
        _, words = fail_down(account)

    assert {raw["State"] for raw in aws.call("ec2", "describe_nat_gateways")["NatGateways"]} == {"deleted"}
    assert "nat-gateway" not in words
    assert not list_kinds(account) & {"vpc-endpoint", "load-balancer"}
    account.down()
    assert not list_kinds(account)
    assert not aws.call("ec2", "describe_addresses")["Addresses"]


@pytest.mark.parametrize("account", ["gcp"], indirect=True)
def test_cloud_nat_is_deleted_although_the_network_is_not_listed(account):
    with patch("bootstrap.providers.gcp.provider.existing_network", side_effect=DENIAL):
        fail_down(account)

    assert list_kinds(account) == {"vpc-network", "subnetwork", "control", "bucket"}


@pytest.mark.parametrize("account", ["aws"], indirect=True)
def test_foreign_resources_on_aws_are_named_at_once(account):
    aws = account.provider.api
    ours = [{"Name": "tag:bootstrap:cluster", "Values": ["prod"]}]
    subnet = aws.call("ec2", "describe_subnets", Filters=ours)["Subnets"][0]
    group = aws.call("ec2", "describe_security_groups", Filters=ours)["SecurityGroups"][0]["GroupId"]
    params = {"SubnetId": subnet["SubnetId"], "Groups": [group], "Description": "RDSNetworkInterface"}
    interface = aws.call("ec2", "create_network_interface", **params)["NetworkInterface"]["NetworkInterfaceId"]
    own = aws.call("ec2", "create_security_group", VpcId=subnet["VpcId"], GroupName="db", Description="db")["GroupId"]
    clock = account.provider.sleep.__self__
    began = clock.now()

    errors, _ = fail_down(account)

    assert {error.where.split()[0] for error in errors} == {"subnet", "security-group"}
    assert all(error.what.endswith(f": network interface {interface} (RDSNetworkInterface)") for error in errors)
    assert list_kinds(account) == {"subnet", "security-group", "vpc", "control", "bucket"}
    aws.call("ec2", "delete_network_interface", NetworkInterfaceId=interface)
    (error,), _ = fail_down(account)
    assert error.what.endswith(f": security-group {own} (db)")
    assert clock.now() - began < 300  # one wait for a resource in use takes 600 s
    aws.call("ec2", "delete_security_group", GroupId=own)
    account.down()
    assert not list_kinds(account)


@pytest.mark.parametrize("account", ["gcp"], indirect=True)
def test_a_foreign_resource_on_gcp_is_named_at_once(account):
    gcp = account.provider.api
    rule = {"name": "vpn", "network": "global/networks/prod", "allowed": [{"IPProtocol": "icmp"}]}
    gcp.change("global/firewalls", "insert", {**rule, "sourceRanges": ["10.9.0.0/16"]})

    with patch("bootstrap.providers.gcp.context.awaiting") as awaiting:
        (error,), _ = fail_down(account)

    assert "firewalls/vpn" in error.what
    assert not [call for call in awaiting.call_args_list if "firewalls/vpn" in call.args[0]]
    assert list_kinds(account) == {"vpc-network", "control", "bucket"}
    gcp.change("global/firewalls/vpn", "delete")
    account.down()
    assert not list_kinds(account)
