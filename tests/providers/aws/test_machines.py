"""Templates, groups and instances of one cluster. The tests share it, and the last two change it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

import pytest

from bootstrap.clouds.aws import Aws
from bootstrap.core.plan.apply import Part, Step, apply, order
from bootstrap.core.plan.diff import diff
from bootstrap.errors import BootstrapError
from bootstrap.inventory.providers.aws import AwsIam, AwsNetwork, AwsProfiles
from bootstrap.model.cluster import Cluster, Size, Timeouts
from bootstrap.model.resource import Plan
from bootstrap.providers.aws.context import CLUSTER, POOL, ROLE, UID, AwsContext, settings_of, tag_list
from bootstrap.providers.aws.machines.group_plan import wanted_groups
from bootstrap.providers.aws.provider import AwsProvider
from tests.fakes.clock import FakeClock
from tests.fakes.cluster import REGION, cluster, on_aws, pool
from tests.simulators.aws.ec2 import forget_terminated
from tests.simulators.aws.overlay import Cloud, Fault, install

WEB = pool("web", Size(1, 6, 2))
BUSY: dict[str, Any] = {"code": "ScalingActivityInProgress", "status": 400}  # AWS is changing a group
MADE = on_aws(cluster(WEB, zones=("a", "b")), egress="nat")


@dataclass
class Region:
    cloud: Cloud
    clock: FakeClock

    def open(self, spec: Cluster, messages: list[str] | None = None) -> AwsProvider:
        return AwsProvider(spec, (messages if messages is not None else []).append, Aws(REGION), self.clock.sleep)

    def plan(self, spec: Cluster) -> Plan:
        one = self.open(spec)
        return diff(spec.name, one.desired(None), one.existing())

    def up(self, spec: Cluster) -> dict[str, Any]:
        """Apply the plan and return the changes other than creations."""
        found = self.plan(spec)
        list(apply(found))
        return {f"{one.action} {one.resource.name}": {field.name for field in one.fields} for one in found.changes}

    def subnets(self, spec: Cluster, group: str) -> list[str]:
        """The names of a group's subnets."""
        found = self.open(spec).existing()
        return [name for one in found if one.name == group for name in getattr(one, "subnets", ())]


@pytest.fixture(scope="module")
def region() -> Iterator[Region]:
    """The cluster is the first in its account, so Auto Scaling's service-linked role is not usable at once."""
    clock = FakeClock()
    with install(Cloud(now=clock.now, sleep=clock.sleep)) as cloud:
        cloud.faults.add(Fault("late-role", seconds=200))
        region = Region(cloud, clock)
        region.up(MADE)
        yield region


@pytest.mark.long
def test_the_first_group_of_an_account_waits_for_its_role(region: Region) -> None:
    assert "ServiceLinkedRoleFailure" in {one.error for one in region.cloud.calls}
    assert len(region.open(MADE).instances()) == 5


@pytest.mark.long
def test_a_quota_that_the_running_machines_use_up_is_not_mentioned(region: Region) -> None:
    region.cloud.allowance.vcpus = 10
    messages: list[str] = []
    region.open(MADE, messages).desired(None)
    region.cloud.allowance.vcpus = None

    assert messages == []


def calls_of_a_plan(region: Region) -> Counter[tuple[str, str]]:
    """Each different call with its number."""
    first = len(region.cloud.calls)
    one = region.open(MADE)
    with one.one_pass():
        assert diff("prod", one.desired(None), one.existing(), outdated=one.outdated()).changes == ()
    return Counter((call.name, str(call.parameters)) for call in region.cloud.calls[first:])


@pytest.mark.long
def test_a_plan_reads_each_source_once(region: Region) -> None:
    """The calls do not depend on the number of machines."""
    few = calls_of_a_plan(region)
    client = Aws(REGION)
    uid = str((region.open(MADE).control() or {})["uid"])
    marks = {CLUSTER: "prod", UID: uid, ROLE: "worker", POOL: "web"}
    tags = [{"ResourceType": "instance", "Tags": tag_list(marks)}]
    more = client.call("ec2", "run_instances", MinCount=200, MaxCount=200, TagSpecifications=tags)["Instances"]
    many = calls_of_a_plan(region)
    client.call("ec2", "terminate_instances", InstanceIds=[one["InstanceId"] for one in more])
    forget_terminated(REGION)  # otherwise each later plan takes twice as long

    assert many == few
    assert [call for call, times in few.items() if times > 1] == []
    assert sum(few.values()) == 45
    lists = [call for call in region.cloud.calls if call.name == "ec2:DescribeInstances"]
    assert lists[-1].parameters["MaxResults"] == 1000, "a list of many machines has one page"


@pytest.mark.long
def test_a_status_needs_four_calls(region: Region) -> None:
    """The account's ID, the control object, the machines, and their groups."""
    first = len(region.cloud.calls)
    one = region.open(MADE)
    with one.one_pass():
        assert one.control() is not None
        assert (len(one.instances()), list(one.outdated()), sum(one.sizes().values())) == (5, [], 5)

    assert len(region.cloud.calls) - first == 4


@pytest.mark.long
def test_a_cluster_keeps_its_zones(region: Region) -> None:
    """Whatever AWS offers later."""
    network = AwsNetwork(cidr="10.20.0.0/16", egress="nat").filled(REGION)
    unplaced = replace(MADE, settings=settings_of(MADE).changed(network=network), zones=("a", "b", "c"))
    region.cloud.allowance.withheld = ("t3.small a",)

    assert region.open(unplaced).placed().zones == ("a", "b")
    assert not region.plan(unplaced)
    region.cloud.allowance.withheld = ()


@pytest.mark.long
def test_managers_do_not_move_between_zones(region: Region) -> None:
    """Removing and adding a manager at once could lose the quorum, so the plan is refused."""
    with pytest.raises(BootstrapError) as refused:
        region.plan(on_aws(cluster(WEB, zones=("a", "c")), egress="nat"))
    assert refused.value.code == "manager_move"


@pytest.mark.long
def test_down_deletes_machines_first(region: Region) -> None:
    """`down` deletes roles, keys, parameters and gateways after the last group."""
    waits = order(diff("prod", [], region.open(MADE).existing()))

    def all_before(step: Step) -> set[str]:
        found = set(waits[step])
        return {one.key for one in found} | {key for one in found for key in all_before(one)}

    for kind in ("role/", "kms-key/", "parameter/", "nat-gateway/", "vpc/", "control/", "bucket/"):
        steps = [one for one in waits if one.key.startswith(kind)]
        assert steps, kind
        for step in steps:
            assert step.part is Part.DELETE
            assert "auto-scaling-group/prod-managers-a" in all_before(step), step.key


def test_a_public_pool_uses_zones_with_a_public_subnet() -> None:
    """In the user's VPC, not every zone may have one."""
    subnets = {zone: f"subnet-{number}" for number, zone in enumerate("abc")}
    theirs = {"vpc": "vpc-1", "cidr": None, "zones": None, "egress": None, "subnets": subnets}
    spec = on_aws(cluster(pool("dmz", 1, public=True)), **theirs, public_subnets={"b": "subnet-9"})

    groups = wanted_groups(spec, AwsContext(Aws(REGION), "prod", "0123456789abcdef"), {"dmz": "abc"})

    assert next(one for one in groups if one.pool == "dmz").subnets == ("subnet-9",)


@pytest.mark.long
def test_a_manager_that_its_group_terminates_is_not_in_the_plan(region: Region) -> None:
    """Terminating it twice would also shrink the group."""
    one = region.open(MADE)
    gone = next(machine for machine in one.instances() if machine.pool == "managers")
    one.leave(gone, shrink=True)
    assert [change.resource.name for change in region.plan(MADE).changes] == [gone.id]

    given = {"InstanceId": gone.id, "ShouldDecrementDesiredCapacity": False}
    Aws(REGION).call("autoscaling", "terminate_instance_in_auto_scaling_group", **given)

    assert not region.plan(MADE)


@pytest.mark.long
def test_a_termination_whose_answer_is_lost_is_not_sent_again(region: Region) -> None:
    """It has no client token, and AWS does not document that a repetition leaves the group's size unchanged."""
    one = region.open(MADE)
    gone = next(machine for machine in one.instances() if machine.pool == "managers" and machine.state == "running")
    one.leave(gone, shrink=True)
    (change,) = region.plan(MADE).changes
    operation = "autoscaling:TerminateInstanceInAutoScalingGroup"
    region.cloud.faults.add(Fault("lost", operation, times=1))
    earlier = len(region.cloud.calls)

    change.resource.delete()

    assert [call.name for call in region.cloud.calls[earlier:]].count(operation) == 1


@pytest.mark.long
def test_only_the_leader_removes_machines_of_a_pool_that_follows_its_tasks(region: Region) -> None:
    """AWS would also terminate machines with jobs or data, to keep the zones equally large."""
    following = replace(MADE, pools=tuple(replace(one, autoscale={"tasks": True, "idle": 600}) for one in MADE.pools))
    group = {"AutoScalingGroupName": "prod-pool-web"}
    process = {"ScalingProcesses": ["AZRebalance"]}

    assert region.up(following)["update prod-pool-web"] == {"pinned"}
    found = Aws(REGION).call("autoscaling", "describe_auto_scaling_groups", AutoScalingGroupNames=[*group.values()])
    assert [one["ProcessName"] for one in found["AutoScalingGroups"][0]["SuspendedProcesses"]] == ["AZRebalance"]
    assert not region.plan(following)

    assert region.up(MADE)["update prod-pool-web"] == {"pinned"}
    Aws(REGION).call("autoscaling", "suspend_processes", **group, **process)
    assert not region.plan(MADE), "an operator may suspend it in any pool"
    Aws(REGION).call("autoscaling", "resume_processes", **group, **process)


@pytest.mark.long
def test_an_interrupted_end_of_that_rule_is_completed(region: Region) -> None:
    following = replace(MADE, pools=tuple(replace(one, autoscale={"tasks": True, "idle": 600}) for one in MADE.pools))
    region.up(following)
    region.cloud.faults.add(Fault("error", "autoscaling:ResumeProcesses", times=1, code="AccessDenied", status=403))
    with pytest.raises(BootstrapError):
        region.up(MADE)
    assert region.up(MADE)["update prod-pool-web"] == {"pinned"}


@pytest.mark.long
def test_a_pool_is_added_and_removed_whatever_happens_meanwhile(region: Region) -> None:
    """AWS's answer about the new group is lost, a person gives its template another `Name`, and AWS is changing the group."""
    aws = Aws(REGION)
    more = replace(MADE, pools=(*MADE.pools, replace(MADE.pools[0], name="batch")))
    region.cloud.faults.add(Fault("lost", "autoscaling:CreateAutoScalingGroup", times=1))
    region.up(more)
    assert not region.plan(more)

    named = {"LaunchTemplateNames": ["prod-pool-batch"]}
    (template,) = aws.call("ec2", "describe_launch_templates", **named)["LaunchTemplates"]
    aws.call("ec2", "create_tags", Resources=[template["LaunchTemplateId"]], Tags=[{"Key": "Name", "Value": "Batch"}])
    region.cloud.faults.add(Fault("error", "autoscaling:DeleteAutoScalingGroup", times=2, **BUSY))
    region.up(MADE)

    assert not region.plan(MADE)


@pytest.mark.long
def test_aws_waits_for_the_longest_drain(region: Region) -> None:
    """It ends each wait after 100 times the hook's timeout, even if the leader asks for more time."""
    slow = replace(MADE, pools=tuple(replace(one, timeouts=Timeouts(drain=86400)) for one in MADE.pools))

    assert region.up(slow)["update prod-pool-web"] == {"departure"}

    found = Aws(REGION).call(
        "autoscaling",
        "describe_lifecycle_hooks",
        AutoScalingGroupName="prod-pool-web",
        LifecycleHookNames=["bootstrap-drain"],
    )
    assert [one["HeartbeatTimeout"] * 100 > 86400 for one in found["LifecycleHooks"]] == [True]
    assert not region.plan(slow)
    region.up(MADE)


class LateTags(Aws):
    """Shows the new tags of instances after some seconds."""

    def __init__(self, clock: FakeClock) -> None:
        super().__init__(REGION)
        self.clock = clock
        self.until = 0.0
        self.before = dict[str, Any]()

    def call(self, service: str, operation: str, **given: Any) -> dict[str, Any]:
        if operation in {"create_tags", "delete_tags"}:
            self.until = self.clock.now() + 5
            self.before = super().call("ec2", "describe_instances", InstanceIds=given["Resources"])
        late = operation == "describe_instances" and self.clock.now() < self.until
        return self.before if late else super().call(service, operation, **given)


@pytest.mark.long
def test_the_plan_after_a_mark_contains_the_machine(region: Region) -> None:
    """Otherwise, `remove` would report success, and `replace` would wait for a new machine in vain."""
    late = LateTags(region.clock)
    one = AwsProvider(MADE, lambda _: None, late, region.clock.sleep)
    worker = next(machine for machine in one.instances() if machine.pool == "web")
    for change in (lambda: one.leave(worker, shrink=True), lambda: one.stay(worker)):
        change()
        assert region.clock.now() >= late.until > 0

    assert not region.plan(MADE)


@pytest.mark.long
def test_a_change_of_size_waits_for_other_changes_of_the_group(region: Region) -> None:
    region.cloud.faults.add(Fault("error", "autoscaling:SetDesiredCapacity", times=2, **BUSY))

    region.open(MADE).set_size("web", 2)

    assert region.open(MADE).sizes()["web"] == 2


@pytest.mark.long
def test_machines_that_are_replaced_together_share_a_template_version(region: Region) -> None:
    one = region.open(MADE)
    before = len(region.cloud.calls)
    workers = [machine for machine in one.instances() if machine.pool == "web"]
    for machine in workers:
        one.leave(machine, shrink=False)
    versions = [call for call in region.cloud.calls[before:] if call.name == "ec2:CreateLaunchTemplateVersion"]
    for machine in workers:
        one.stay(machine)

    assert (len(workers), len(versions)) == (2, 1)


@pytest.mark.long
def test_a_replacement_does_not_need_the_images_of_other_pools(region: Region) -> None:
    """A person may have deleted them."""
    spec = replace(MADE, pools=tuple(replace(one, image="debian-12") for one in MADE.pools))
    region.up(spec)
    before = len(region.cloud.calls)
    region.open(spec).update_template("managers")
    read = [
        one.name for one in region.cloud.calls[before:] if "Filter" not in str(one.parameters)
    ]  # a search cannot fail
    region.up(MADE)

    assert read.count("ec2:DescribeImages") == 1


@pytest.mark.long
def test_another_machine_type_adds_a_template_version(region: Region) -> None:
    """Running machines are listed as outdated."""
    before = {one.id for one in region.open(MADE).instances()}
    (web,) = (replace(one, machines=("t3.large",)) for one in MADE.pools)
    larger = replace(MADE, pools=(web,))

    assert region.up(larger) == {"update prod-pool-web": {"machine"}}
    assert {one.id for one in region.open(larger).instances()} == before
    assert {one.why for one in region.open(larger).outdated()} == {"it is a t3.small, the inventory says t3.large"}


@pytest.mark.long
def test_new_machines_get_the_instance_profiles_of_the_inventory(region: Region) -> None:
    for name in ("boss", "hand"):
        Aws(REGION).call("iam", "create_instance_profile", InstanceProfileName=name)
    profiles = AwsIam(profiles=AwsProfiles(manager="boss", worker="hand"))
    theirs = replace(MADE, settings=settings_of(MADE).changed(iam=profiles))

    changes = [(one.resource.name, field) for one in region.plan(theirs).changes for field in one.fields]

    assert {name: field.new for name, field in changes if field.name == "profile"} == {
        "prod-managers": "boss",
        "prod-pool-web": "hand",
    }
    assert {one.why.rpartition(" ")[2] for one in region.open(theirs).outdated()} == {"boss", "hand"}


@pytest.mark.long
def test_a_change_of_egress_changes_the_subnets_of_groups(region: Region) -> None:
    """New machines need a subnet that suits their template: with a public address, or with a NAT gateway."""
    public = on_aws(cluster(WEB, zones=("a", "b")))
    assert region.subnets(MADE, "prod-managers-a") == ["prod-private-a"]

    changes = region.up(public)

    assert changes["update prod-managers-a"] == {"subnets"}
    assert changes["update prod-managers"] == {"public"}
    assert region.subnets(public, "prod-pool-web") == ["prod-public-a", "prod-public-b"]
    assert not region.plan(public)
