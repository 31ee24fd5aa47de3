"""The entry pool's ports and its load balancer. The operator has only the policies that `bootstrap iam` prints."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

import boto3
import pytest

from bootstrap.apps.https.exposure import exposure_notes
from bootstrap.clouds.aws import Aws
from bootstrap.core.plan.apply import apply
from bootstrap.core.plan.diff import diff
from bootstrap.errors import BootstrapError, FailedTogether
from bootstrap.inventory.providers import provider_named
from bootstrap.inventory.providers.aws import AwsNetwork
from bootstrap.model.cluster import Cluster, Size
from bootstrap.model.https import Https
from bootstrap.model.resource import Plan
from bootstrap.providers.aws.balancer_policy import balancer_policy
from bootstrap.providers.aws.context import CLUSTER, settings_of
from bootstrap.providers.aws.names import aws_balancer
from bootstrap.providers.aws.operator_policy import operator_policy
from bootstrap.providers.aws.policies import Scope
from bootstrap.providers.aws.provider import AwsProvider
from bootstrap.providers.entry import CHECK_INTERVAL, CHECK_THRESHOLD, CHECK_TIMEOUT
from tests.fakes.clock import FakeClock
from tests.fakes.cluster import REGION, cluster, on_aws, pool
from tests.providers.aws.prerequisite_runs import ACCOUNT, aws_cluster
from tests.simulators.aws.balancers import LAG
from tests.simulators.aws.overlay import Cloud, Fault, install
from tests.simulators.aws.permissions import key_of
from tests.simulators.aws.policies import Demand, allowed
from tests.simulators.aws.reserve import arrive_all
from tests.simulators.aws.sketch import Sketch

BALANCED = Https("edge", load_balancer=True)
PARTS = {"load-balancer/bootstrap-prod", "target-group/bootstrap-prod-80", "target-group/bootstrap-prod-443"}
GROUP = "auto-scaling-group/prod-pool-edge"
rarely = pytest.mark.slow


def site(https: Https | None = BALANCED, *, public: bool = False, zones: str = "ab", **network: Any) -> Cluster:
    edge = replace(pool("edge", 2, public=public), size=Size(1, 3, 2))
    spec = on_aws(cluster(edge, managers=1, zones=tuple(zones)))
    settings = settings_of(spec)
    chosen = AwsNetwork(**network) if "vpc" in network else settings.network.changed(**network)
    return replace(spec, https=https, settings=settings.changed(network=chosen))


@dataclass
class Region:
    """`elb` and `iam` have the permissions of the account's owner."""

    cloud: Cloud
    elb: Any
    iam: Any
    monkeypatch: pytest.MonkeyPatch

    def log_in(self, *, balancer: bool = True) -> None:
        scope = Scope.of(site(egress="none"), ACCOUNT)
        policy = operator_policy(scope)
        policy["Statement"] += balancer_policy(scope)["Statement"] if balancer else []
        for name, value in key_of(lambda _: self.iam, f"anna-{balancer}", policy).items():
            self.monkeypatch.setenv(name, value)

    def open(self, spec: Cluster) -> AwsProvider:
        return AwsProvider(spec, lambda _: None, Aws(REGION), self.cloud.sleep)

    def plan(self, spec: Cluster) -> Plan:
        one = self.open(spec)
        with one.one_pass():
            return diff(spec.name, one.desired(), one.existing())

    def up(self, spec: Cluster) -> set[str]:
        plan = self.plan(spec)
        list(apply(plan))
        assert not self.plan(spec)
        return {f"{one.action} {one.resource.key}" for one in plan.changes}

    def notes(self, spec: Cluster) -> dict[str, str]:
        return {one.code: one.message for one in exposure_notes(spec, self.plan(spec))}

    def down(self, spec: Cluster) -> None:
        one = self.open(spec)
        with one.locked("down"):
            plan = diff("prod", [], one.existing())
            one.retire()
            list(apply(plan))
        assert (self.balancers(), self.targets(), list(one.existing())) == ([], {}, [])

    def balancers(self) -> list[Any]:
        return list(self.elb.describe_load_balancers()["LoadBalancers"])

    def targets(self) -> dict[tuple[int, str], set[str]]:
        """The registered instances by the port and protocol of their target group."""
        return {
            (one["Port"], one["Protocol"]): {each["Target"]["Id"] for each in health["TargetHealthDescriptions"]}
            for one in self.elb.describe_target_groups()["TargetGroups"]
            for health in [self.elb.describe_target_health(TargetGroupArn=one["TargetGroupArn"])]
        }

    def serves(self, spec: Cluster) -> bool:
        """Whether exactly the running machines of the entry pool get the traffic, once they have joined."""
        arrive_all()
        edge = {one.id for one in self.open(spec).instances() if (one.pool, one.state) == ("edge", "running")}
        return bool(edge) and self.targets() == {(80, "TCP"): edge, (443, "TCP_UDP"): edge}


@pytest.fixture
def region(monkeypatch: pytest.MonkeyPatch) -> Iterator[Region]:
    clock = FakeClock()
    with install(Cloud(now=clock.now, sleep=clock.sleep, checked=True)) as cloud:
        yield Region(cloud, *(boto3.client(one, region_name=REGION) for one in ("elbv2", "iam")), monkeypatch)


@pytest.mark.long
def test_a_load_balancer_follows_the_entry_pool_until_down(region: Region) -> None:
    region.log_in()
    assert region.open(site()).dns_targets() == []
    assert region.notes(site()) == {
        "ports_opened": "pool edge is opened to the internet on 80/tcp, 443/tcp, 443/udp",
        "cost": "the load balancer is billed by the hour, and also for its traffic",
    }
    assert {f"create {one}" for one in PARTS} <= region.up(site())

    (found,) = region.balancers()
    assert (found["Type"], found["Scheme"], found["State"]["Code"]) == ("network", "internet-facing", "active")
    assert region.open(site()).dns_targets() == [found["DNSName"]]
    assert region.serves(site())
    region.open(site()).set_size("edge", 1)
    assert region.serves(site())
    region.down(site(None))


@pytest.mark.long
def test_running_managers_become_entry_nodes(region: Region) -> None:
    region.log_in()
    region.up(site(None, egress="nat"))
    balanced = site(Https("managers", load_balancer=True), egress="nat")

    assert "managers is opened to the internet on 80/tcp" in region.notes(balanced)["ports_opened"]
    region.up(balanced)

    provider = region.open(balanced)
    managers = {one.id for one in provider.instances() if one.pool == "managers"}
    assert region.targets() == {(80, "TCP"): managers, (443, "TCP_UDP"): managers}
    assert {target.instance for target in provider.targets()} == managers
    assert not list(provider.outdated())
    groups = provider.api.call("autoscaling", "describe_auto_scaling_groups")["AutoScalingGroups"]
    assert {group["HealthCheckType"] for group in groups} == {"EC2"}, "a failing site must not replace a manager"
    region.down(balanced)


@rarely
def test_it_is_switched_on_and_off_without_changing_a_machine(region: Region) -> None:
    region.log_in()
    direct = site(Https("edge"), public=True)
    balanced = site(public=True)
    region.up(site(None, public=True))
    assert set(region.notes(direct)) == {"ports_opened"}
    assert region.up(direct) == {"update security-group/prod-pool-edge", "update control/prod"}
    assert len(set(region.open(direct).dns_targets())) == 2
    assert not [one for one in region.cloud.calls if one.service == "elbv2"]

    assert set(region.notes(balanced)) == {"cost"}
    assert region.up(balanced) == {"update control/prod", f"update {GROUP}", *(f"create {one}" for one in PARTS)}
    assert region.serves(balanced)
    assert not list(region.open(balanced).outdated())
    assert set(region.notes(direct)) == {"address_released"}
    assert region.up(direct) == {"update control/prod", f"update {GROUP}", *(f"delete {one}" for one in PARTS)}
    assert (region.balancers(), region.targets()) == ([], {})
    assert region.up(site(None, public=True)) == {
        "update security-group/prod-pool-edge",
        "update control/prod",
    }


@rarely
def test_a_replaced_machine_is_deregistered_and_released_in_the_same_run(region: Region) -> None:
    region.log_in()
    region.up(site())
    old = next(one for one in region.open(site()).instances() if one.pool == "edge")
    region.open(site()).leave(old, shrink=False)

    assert region.up(site()) == {f"delete host/{old.id}"}
    assert old.id not in {one.id for one in region.open(site()).instances()}
    assert region.serves(site())


@rarely
def test_a_network_without_egress_has_public_subnets_only_for_the_load_balancer(region: Region) -> None:
    region.log_in()
    region.monkeypatch.setattr("bootstrap.providers.aws.network.offered_services", lambda *_: {})  # moto has none
    assert "create internet-gateway/prod" in region.up(site(egress="none"))
    assert {"delete internet-gateway/prod", "delete subnet/prod-public-a"} <= region.up(site(None, egress="none"))


@rarely
def test_it_keeps_a_removed_zone_until_its_last_machine_is_gone(region: Region) -> None:
    region.log_in()
    region.up(site(zones="a"))
    region.up(site(zones="ab"))
    region.open(site()).set_size("edge", 3)
    region.up(site(zones="a"))
    assert len(region.balancers()[0]["AvailabilityZones"]) == 2

    provider = region.open(site(zones="a"))
    provider.leave(next(one for one in provider.instances() if one.zone == "b"), shrink=True)
    list(apply(region.plan(site(zones="a"))))
    assert {"update load-balancer/bootstrap-prod", "delete subnet/prod-public-b"} <= region.up(site(zones="a"))


@rarely
def test_it_uses_the_public_subnets_of_an_existing_vpc(region: Region) -> None:
    own = Sketch()
    gateway = own.ec2.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
    own.ec2.attach_internet_gateway(InternetGatewayId=gateway, VpcId=own.vpc)
    public = own.ec2.create_subnet(VpcId=own.vpc, CidrBlock="10.0.9.0/24", AvailabilityZone=f"{REGION}a")["Subnet"]
    spec = site(zones="a", vpc=own.vpc, subnets={"a": own.subnets[0]}, public_subnets={"a": public["SubnetId"]})
    region.log_in()

    region.up(spec)
    assert [one["SubnetId"] for one in region.balancers()[0]["AvailabilityZones"]] == [public["SubnetId"]]
    assert region.serves(spec)
    region.down(spec)


@rarely
def test_up_reverts_manual_changes(region: Region) -> None:
    region.log_in()
    region.up(site())
    elb = region.elb
    arn = region.balancers()[0]["LoadBalancerArn"]
    plain, secure = sorted(elb.describe_listeners(LoadBalancerArn=arn)["Listeners"], key=lambda one: one["Port"])
    elb.delete_listener(ListenerArn=secure["ListenerArn"])
    elb.delete_target_group(TargetGroupArn=secure["DefaultActions"][0]["TargetGroupArn"])
    elb.create_listener(LoadBalancerArn=arn, Port=443, Protocol="TCP", DefaultActions=plain["DefaultActions"])
    hidden = [{"Key": "preserve_client_ip.enabled", "Value": "false"}]
    elb.modify_target_group_attributes(TargetGroupArn=plain["DefaultActions"][0]["TargetGroupArn"], Attributes=hidden)

    assert region.up(site()) == {
        "create target-group/bootstrap-prod-443",
        "update target-group/bootstrap-prod-80",
        "update load-balancer/bootstrap-prod",
        f"update {GROUP}",
    }
    assert region.balancers()[0]["LoadBalancerArn"] == arn
    assert region.serves(site())


@rarely
@pytest.mark.parametrize("call", ["ModifyTargetGroupAttributes", "ModifyLoadBalancerAttributes", "CreateListener"])
def test_a_failed_run_is_continued_and_lost_answers_create_nothing_twice(region: Region, call: str) -> None:
    region.log_in()
    region.cloud.faults.add(Fault("error", f"elbv2:{call}", code="OperationNotPermitted", status=400))
    for name in ("CreateLoadBalancer", "CreateTargetGroup", "CreateListener"):
        region.cloud.faults.add(Fault("lost", f"elbv2:{name}", times=1))
    with pytest.raises(BootstrapError, match="OperationNotPermitted"):
        region.up(site())
    region.cloud.faults.clear()

    region.up(site())
    assert len(region.balancers()) == 1
    assert region.serves(site())


@rarely
def test_a_load_balancer_that_aws_could_not_set_up_is_replaced(region: Region) -> None:
    region.log_in()
    region.cloud.faults.add(Fault("unprovisioned"))
    with pytest.raises(BootstrapError, match="could not set up the load balancer"):
        region.up(site())
    region.cloud.faults.clear()

    assert "replace load-balancer/bootstrap-prod" in region.up(site())
    assert [one["State"]["Code"] for one in region.balancers()] == ["active"]


@rarely
def test_a_target_group_of_others_with_the_same_name_is_not_changed(region: Region) -> None:
    region.elb.create_target_group(Name="bootstrap-prod-80", Protocol="TCP", Port=80, VpcId=Sketch().vpc)
    theirs = region.elb.describe_target_groups()
    region.log_in()
    with pytest.raises(BootstrapError, match="target group that does not belong to the cluster"):
        region.up(site())

    one = region.open(site())
    list(apply(diff("prod", [], one.existing())))
    assert region.elb.describe_target_groups()["TargetGroups"] == theirs["TargetGroups"]


@rarely
def test_its_policy_is_needed_until_it_is_deleted(region: Region) -> None:
    region.log_in()
    region.up(site())
    region.log_in(balancer=False)

    with pytest.raises(BootstrapError) as refused:
        region.plan(site(None))
    assert "policy `load_balancer`" in refused.value.fix


@pytest.mark.parametrize(
    ("action", "resource", "tags"),
    [
        ("DeleteLoadBalancer", "loadbalancer/net/bootstrap-prod-eu/1", {f"aws:resourcetag/{CLUSTER}": "prod-eu"}),
        ("DeleteLoadBalancer", "loadbalancer/net/bootstrap-prod/1", {}),
        ("AddTags", "loadbalancer/net/bootstrap-prod/1", {f"aws:requesttag/{CLUSTER}": "prod"}),
        ("CreateTargetGroup", "targetgroup/web/*", {f"aws:requesttag/{CLUSTER}": "prod"}),
        ("DeleteListener", "listener/net/bootstrap-prod-eu/1/2", {}),
    ],
)
def test_the_policy_does_not_reach_other_load_balancers(action: str, resource: str, tags: dict[str, str]) -> None:
    scope = Scope.of(site(), ACCOUNT)
    demand = Demand(f"elasticloadbalancing:{action}", scope.arn("elasticloadbalancing", resource), tags)

    assert allowed([balancer_policy(scope)], demand) is None


def test_names_and_the_policy_are_short_enough() -> None:
    clusters = ["internal", "a" * 18, "a" * 19, "a" * 32, "abcdefgh-" + "a" * 20, "a--b", "a--c", "a-b"]
    names = {aws_balancer(one, "-443") for one in clusters}

    assert len(names) == len(clusters)
    assert all(re.fullmatch("bootstrap(-[a-z0-9]+)+", one) and len(one) <= 32 for one in names)
    assert len(json.dumps(balancer_policy(Scope.of(aws_cluster("a" * 32, region="cn-northwest-1"), ACCOUNT)))) < 6144


@pytest.mark.long
def test_a_new_target_is_initial_until_its_checks_have_passed(region: Region) -> None:
    region.log_in()
    region.cloud.faults.add(Fault("slow-targets", seconds=3000))
    region.up(site())
    one = region.open(site())
    assert {(each.state, each.reason) for each in one.targets()} == {
        ("initial", "its Auto Scaling group has not registered it yet")
    }
    arrive_all()
    assert {(each.state, each.reason) for each in one.targets()} == {("initial", "Target registration is in progress")}

    region.cloud.sleep(3000)
    sick = one.targets()[0].instance
    region.cloud.faults.add(Fault("sick-targets", sick))
    assert sorted(each.state for each in one.targets()) == ["healthy", "healthy", "unhealthy", "unhealthy"]
    assert {each.instance for each in one.targets() if each.state == "unhealthy"} == {sick}

    region.cloud.faults.clear()
    arn = region.elb.describe_target_groups()["TargetGroups"][0]["TargetGroupArn"]
    region.elb.deregister_targets(TargetGroupArn=arn, Targets=[{"Id": sick}])
    assert [each.reason.partition(";")[0] for each in one.targets() if each.state != "healthy"] == [
        "it is not registered"
    ]


@pytest.mark.long
def test_a_target_is_drained_for_longer_than_it_gets_connections(region: Region) -> None:
    region.up(site())
    for one in region.elb.describe_target_groups()["TargetGroups"]:
        found = region.elb.describe_target_group_attributes(TargetGroupArn=one["TargetGroupArn"])["Attributes"]
        assert int(next(each["Value"] for each in found if each["Key"].startswith("deregistration_delay.t"))) > 2 * LAG
    assert provider_named("aws").stop_delay > CHECK_THRESHOLD * CHECK_INTERVAL + CHECK_TIMEOUT + LAG


@pytest.mark.long
def test_plan_refuses_a_subnet_without_room_for_the_load_balancer(region: Region) -> None:
    region.up(site(None, cidr="10.0.0.0/24"))
    ec2 = boto3.client("ec2", region_name=REGION)
    (subnet,) = ec2.describe_subnets(Filters=[{"Name": "tag:Name", "Values": ["prod-public-a"]}])["Subnets"]
    for _ in range(subnet["AvailableIpAddressCount"] - 7):
        ec2.create_network_interface(SubnetId=subnet["SubnetId"])

    with pytest.raises(BootstrapError, match="needs 8 free addresses, but prod-public-a has 7"):
        region.plan(site(cidr="10.0.0.0/24"))


@pytest.mark.long
@pytest.mark.parametrize(
    ("code", "fix"), [("OperationNotPermitted", "ask AWS Support"), ("TooManyLoadBalancers", "delete a load balancer")]
)
def test_an_account_that_may_not_create_a_load_balancer(region: Region, code: str, fix: str) -> None:
    region.cloud.faults.add(Fault("error", "elbv2:CreateLoadBalancer", code=code, status=400))
    with pytest.raises(FailedTogether) as failed:
        region.up(site())
    assert [one.fix.startswith(fix) for one in failed.value.errors] == [True]


def add_guardduty(vpc: str, subnets: list[str]) -> None:
    ec2 = boto3.client("ec2", region_name=REGION)
    tags = [{"Key": "GuardDutyManaged", "Value": "true"}]
    group = ec2.create_security_group(GroupName=f"GuardDutyManagedSecurityGroup-{vpc}", Description="-", VpcId=vpc)
    given = {"VpcEndpointType": "Interface", "SubnetIds": subnets, "SecurityGroupIds": [group["GroupId"]]}
    endpoint = ec2.create_vpc_endpoint(VpcId=vpc, ServiceName=f"com.amazonaws.{REGION}.guardduty-data", **given)
    ec2.create_tags(Resources=[group["GroupId"], endpoint["VpcEndpoint"]["VpcEndpointId"]], Tags=tags)


@pytest.mark.long
def test_down_deletes_what_guardduty_has_added_to_its_vpc(region: Region) -> None:
    """With only the printed policy, it says what is missing. Another VPC keeps its endpoint."""
    region.up(site(None))
    other = Sketch()
    ours = other.ec2.describe_subnets(Filters=[{"Name": "tag:Name", "Values": ["prod-private-*"]}])["Subnets"]
    add_guardduty(ours[0]["VpcId"], [one["SubnetId"] for one in ours])
    add_guardduty(other.vpc, other.subnets)
    region.log_in()
    with pytest.raises(FailedTogether) as failed:
        region.down(site(None))
    assert {one.fix.partition(" vpce-")[0] for one in failed.value.errors} == {"GuardDuty has added"}

    region.monkeypatch.setenv("AWS_ACCESS_KEY_ID", "testing")
    region.monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "testing")
    region.cloud.faults.add(Fault("error", "ec2:ModifyVpcEndpoint", times=3, code="OperationInProgress", status=400))
    region.down(site(None))
    left = other.ec2.describe_vpc_endpoints()["VpcEndpoints"]
    assert [one["VpcId"] for one in left if one["State"] != "deleted"] == [other.vpc]
