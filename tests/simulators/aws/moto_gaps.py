"""What AWS does and moto does not: one test for each gap that the patches close."""

from __future__ import annotations

import json
import time
from collections import Counter
from collections.abc import Callable

import boto3
import pytest
from botocore.exceptions import ClientError

from tests.simulators.aws.buckets import NEW
from tests.simulators.aws.cloud import Cloud, Fault
from tests.simulators.aws.roles import REMOVED_TWICE
from tests.simulators.aws.sketch import HOOK, REGION, Sketch

Proof = Callable[[Sketch, Cloud], None]
GAPS: dict[str, Proof] = {}


def gap(closed: str) -> Callable[[Proof], Proof]:
    """Register the function as the test for this gap."""

    def keep(proof: Proof) -> Proof:
        GAPS[closed] = proof
        return proof

    return keep


def refused(code: str) -> pytest.RaisesExc[ClientError]:
    """Expect AWS to refuse with this code."""
    return pytest.raises(ClientError, match=rf"\({code}\)")


@gap("a filter pattern with a regular expression matches every event")
def _filtered(_aws: Sketch, _: Cloud) -> None:
    logs = boto3.client("logs", region_name=REGION)
    group = {"logGroupName": "group"}
    logs.create_log_group(**group)
    logs.create_log_stream(**group, logStreamName="a")
    events = [{"timestamp": int(time.time() * 1000), "message": one} for one in ("failed", "done")]
    logs.put_log_events(**group, logStreamName="a", logEvents=events)
    assert [one["message"] for one in logs.filter_log_events(**group, filterPattern="%ail|x%")["events"]] == ["failed"]
    with refused("InvalidParameterException"):
        logs.filter_log_events(**group, filterPattern="%(ail)%")


@gap("all instances are in the first zone")
def _spread(aws: Sketch, _: Cloud) -> None:
    aws.group(7)
    assert sorted(Counter(one["AvailabilityZone"] for one in aws.members()).values()) == [2, 2, 3]


@gap("a group's spot instances are on demand")
def _spot(aws: Sketch, _: Cloud) -> None:
    aws.ec2.create_launch_template(LaunchTemplateName="mixed", LaunchTemplateData=aws.template())
    template = {
        "LaunchTemplateSpecification": {"LaunchTemplateName": "mixed"},
        "Overrides": [{"InstanceType": "m6i.large"}],
    }
    shares = {"OnDemandBaseCapacity": 1, "OnDemandPercentageAboveBaseCapacity": 25}
    aws.groups.create_auto_scaling_group(
        AutoScalingGroupName="web", MinSize=0, MaxSize=9, DesiredCapacity=5, VPCZoneIdentifier=aws.subnets[0],
        MixedInstancesPolicy={"LaunchTemplate": template, "InstancesDistribution": shares},
    )  # fmt: skip
    found = [one.get("InstanceLifecycle", "on-demand") for one in aws.instances()]
    assert Counter(found) == {"on-demand": 2, "spot": 3}
    assert {one["InstanceType"] for one in aws.instances()} == {"m6i.large"}


@gap("a group with a second version of its template cannot grow")
def _second_version(aws: Sketch, _: Cloud) -> None:
    aws.group(1)
    newer = aws.template("#!/bin/sh\necho new\n")
    aws.ec2.create_launch_template_version(LaunchTemplateName="web-template", LaunchTemplateData=newer)
    aws.resize(2)
    young = aws.members()[-1]["InstanceId"]
    said = aws.ec2.describe_instance_attribute(InstanceId=young, Attribute="userData")["UserData"]["Value"]
    assert said == newer["UserData"]


@gap("a launch template shows only its first tags")
def _template_tags(aws: Sketch, _: Cloud) -> None:
    created = aws.ec2.create_launch_template(LaunchTemplateName="tagged", LaunchTemplateData=aws.template())
    tags = [{"Key": "team", "Value": "ops"}]
    aws.ec2.create_tags(Resources=[created["LaunchTemplate"]["LaunchTemplateId"]], Tags=tags)
    assert aws.ec2.describe_launch_templates(LaunchTemplateNames=["tagged"])["LaunchTemplates"][0].get("Tags") == tags


@gap("only 15 launch templates are listed")
def _many_templates(aws: Sketch, _: Cloud) -> None:
    data = aws.template()
    for number in range(16):
        aws.ec2.create_launch_template(LaunchTemplateName=f"pool-{number}", LaunchTemplateData=data)
    assert len(aws.ec2.describe_launch_templates()["LaunchTemplates"]) >= 16


@gap("an instance does not show its template version")
def _version(aws: Sketch, _: Cloud) -> None:
    aws.group(1)
    newer = {"LaunchTemplateName": "web-template", "LaunchTemplateData": {**aws.template(), "UserData": ""}}
    aws.ec2.create_launch_template_version(**newer)
    aws.resize(2)
    assert [one["LaunchTemplate"]["Version"] for one in aws.members()] == ["1", "2"]


@gap("instances ignore most settings of their template")
def _template(aws: Sketch, cloud: Cloud) -> None:
    iam = aws.door("iam")
    iam.create_instance_profile(InstanceProfileName="node")
    data = aws.template(
        MetadataOptions={"HttpTokens": "required", "InstanceMetadataTags": "enabled"},
        IamInstanceProfile={"Name": "node"},
        PrivateDnsNameOptions={"HostnameType": "resource-name"},
        TagSpecifications=[{"ResourceType": "instance", "Tags": [{"Key": "role", "Value": "worker"}]}],
        NetworkInterfaces=[{"DeviceIndex": 0, "Groups": [aws.firewall]}],
    )
    del data["SecurityGroupIds"]
    cloud.sleep(10)  # until Auto Scaling knows the profile
    aws.group(1, data=data)
    one = aws.instances()[0]
    assert one["MetadataOptions"]["HttpTokens"] == "required"
    assert one["IamInstanceProfile"]["Arn"].endswith("/node")
    assert one["PrivateDnsNameOptions"]["HostnameType"] == "resource-name"
    assert {"Key": "role", "Value": "worker"} in one["Tags"]
    assert [group["GroupId"] for group in one["SecurityGroups"]] == [aws.firewall]


@gap("instances have no resource names")
def _name(aws: Sketch, _: Cloud) -> None:
    aws.group(1, data=aws.template(PrivateDnsNameOptions={"HostnameType": "resource-name"}))
    one = aws.instances()[0]
    assert one["PrivateDnsName"] == f"{one['InstanceId']}.eu-central-1.compute.internal"


@gap("tags that the metadata service cannot return are accepted")
def _untold(aws: Sketch, _: Cloud) -> None:
    tags = [{"ResourceType": "instance", "Tags": [{"Key": "cost center", "Value": "web"}]}]
    with refused("InvalidParameterValue"):
        aws.group(1, data=aws.template(MetadataOptions={"InstanceMetadataTags": "enabled"}, TagSpecifications=tags))


@gap("user-data of any size is accepted")
def _large(aws: Sketch, _: Cloud) -> None:
    with refused("InvalidParameterValue"):
        aws.group(1, data=aws.template("x" * 16385))


@gap("a new group replaces an existing one with its name")
def _exists(aws: Sketch, _: Cloud) -> None:
    aws.group(1)
    with refused("AlreadyExists"):
        aws.groups.create_auto_scaling_group(
            AutoScalingGroupName="web", MinSize=0, MaxSize=1, VPCZoneIdentifier=aws.subnets[0],
            LaunchTemplate={"LaunchTemplateName": "web-template"},
        )  # fmt: skip


@gap("a group with instances is deleted without force")
def _in_use(aws: Sketch, _: Cloud) -> None:
    aws.group(1, NewInstancesProtectedFromScaleIn=True, LifecycleHookSpecificationList=[HOOK])
    with refused("ResourceInUse"):
        aws.groups.delete_auto_scaling_group(AutoScalingGroupName="web")
    aws.groups.delete_auto_scaling_group(AutoScalingGroupName="web", ForceDelete=True)
    assert aws.instances()[0]["State"]["Name"] == "terminated"


@gap("a size outside of the group's limits is accepted")
def _limits(aws: Sketch, _: Cloud) -> None:
    aws.group(1)
    with refused("ValidationError"):
        aws.resize(10)


@gap("a security group in use is deleted")
def _worn(aws: Sketch, _: Cloud) -> None:
    aws.group(1)
    with refused("DependencyViolation"):
        aws.ec2.delete_security_group(GroupId=aws.firewall)
    aws.groups.delete_auto_scaling_group(AutoScalingGroupName="web", ForceDelete=True)
    aws.ec2.delete_security_group(GroupId=aws.firewall)


@gap("a subnet in use is deleted")
def _inhabited(aws: Sketch, _: Cloud) -> None:
    aws.group(1)
    with refused("DependencyViolation"):
        aws.ec2.delete_subnet(SubnetId=aws.subnets[0])
    aws.groups.delete_auto_scaling_group(AutoScalingGroupName="web", ForceDelete=True)
    aws.ec2.delete_subnet(SubnetId=aws.subnets[0])


@gap("a VPC with security groups or a gateway is deleted")
def _furnished(aws: Sketch, _: Cloud) -> None:
    for subnet in aws.subnets:
        aws.ec2.delete_subnet(SubnetId=subnet)
    with refused("DependencyViolation"):
        aws.ec2.delete_vpc(VpcId=aws.vpc)
    aws.ec2.delete_security_group(GroupId=aws.firewall)
    aws.ec2.delete_vpc(VpcId=aws.vpc)


@gap("a gateway endpoint has no routes in tables that are added later")
def _led(aws: Sketch, _: Cloud) -> None:
    tables = [aws.ec2.create_route_table(VpcId=aws.vpc)["RouteTable"]["RouteTableId"] for _ in "ab"]
    given = {"VpcId": aws.vpc, "ServiceName": f"com.amazonaws.{REGION}.s3", "RouteTableIds": tables[:1]}
    endpoint = {"VpcEndpointId": aws.ec2.create_vpc_endpoint(**given)["VpcEndpoint"]["VpcEndpointId"]}
    aws.ec2.modify_vpc_endpoint(**endpoint, AddRouteTableIds=tables[1:], RemoveRouteTableIds=tables[:1])
    found = aws.ec2.describe_route_tables(RouteTableIds=tables)["RouteTables"]
    assert [one["RouteTableId"] for one in found if "vpce" in str(one["Routes"])] == tables[1:]


@gap("a rule for protocol 50 needs ports")
def _esp(aws: Sketch, _: Cloud) -> None:
    rule = {"IpProtocol": "50", "UserIdGroupPairs": [{"GroupId": aws.firewall}]}
    aws.ec2.authorize_security_group_ingress(GroupId=aws.firewall, IpPermissions=[rule])
    found = aws.ec2.describe_security_groups(GroupIds=[aws.firewall])["SecurityGroups"][0]["IpPermissions"]
    assert [(one["IpProtocol"], "FromPort" in one) for one in found] == [("50", False)]
    aws.ec2.revoke_security_group_ingress(GroupId=aws.firewall, IpPermissions=[rule])


@gap("distributions publish no images")
def _images(aws: Sketch, _: Cloud) -> None:
    names = [
        "/aws/service/canonical/ubuntu/server/24.04/stable/current/arm64/hvm/ebs-gp3/ami-id",
        "/aws/service/debian/release/12/latest/amd64",
        "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64",
    ]
    published = [aws.ssm.get_parameter(Name=name)["Parameter"]["Value"] for name in names]
    found = aws.ec2.describe_images(ImageIds=published)["Images"]
    assert {one["ImageId"]: one["Architecture"] for one in found} == dict(
        zip(published, ["arm64", "x86_64", "x86_64"], strict=True)
    )


@gap("all consoles have the same output")
def _console(aws: Sketch, cloud: Cloud) -> None:
    aws.group(1)
    one = aws.instances()[0]["InstanceId"]
    assert one in aws.ec2.get_console_output(InstanceId=one)["Output"]


@gap("conditions in bucket policies are ignored")
def _swaps(aws: Sketch, _: Cloud) -> None:
    s3 = aws.door("s3")
    s3.create_bucket(Bucket="things", CreateBucketConfiguration={"LocationConstraint": REGION})
    tag = s3.put_object(Bucket="things", Key="a", Body=b"1")["ETag"]
    blind = {"Null": {"s3:if-match": "true"}}
    said = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::things/*"}
    s3.put_bucket_policy(Bucket="things", Policy=json.dumps({"Statement": [{**said, "Condition": blind}]}))
    s3.put_object(Bucket="things", Key="a", Body=b"2", IfMatch=tag)
    with refused("AccessDenied"):
        s3.put_object(Bucket="things", Key="a", Body=b"3")


@gap("requests never fail")
def _throttled(aws: Sketch, cloud: Cloud) -> None:
    cloud.faults.add(Fault("throttle", "autoscaling:Describe*", times=2))
    found = aws.groups.describe_auto_scaling_groups()
    assert found["ResponseMetadata"]["RetryAttempts"] == 2


@gap(REMOVED_TWICE)
def _removed_twice(_aws: Sketch, _: Cloud) -> None:
    iam = boto3.client("iam", region_name=REGION)
    iam.create_role(RoleName="unused", AssumeRolePolicyDocument="{}")
    iam.create_instance_profile(InstanceProfileName="empty")
    with refused("NoSuchEntity"):
        iam.remove_role_from_instance_profile(InstanceProfileName="empty", RoleName="unused")


@gap("new instances are listed at once")
def _late(aws: Sketch, cloud: Cloud) -> None:
    cloud.faults.add(Fault("invisible", seconds=20))
    aws.group(1)
    assert (len(aws.members()), len(aws.instances())) == (1, 0)
    with refused("InvalidInstanceID.NotFound"):
        aws.instances(InstanceIds=[aws.members()[0]["InstanceId"]])
    cloud.sleep(20)
    assert len(aws.instances()) == 1


@gap("long lists have one page")
def _pages(aws: Sketch, cloud: Cloud) -> None:
    aws.group(3)
    cloud.faults.add(Fault("pages", size=2))
    assert "NextToken" in aws.ec2.describe_instances()
    assert len(aws.instances()) == 3


@gap("every zone offers every machine type")
def _withheld(aws: Sketch, cloud: Cloud) -> None:
    cloud.allowance.withheld = ("t3.small b",)
    given = {"LocationType": "availability-zone", "Filters": [{"Name": "instance-type", "Values": ["t3.small"]}]}
    found = aws.ec2.describe_instance_type_offerings(**given)["InstanceTypeOfferings"]
    assert sorted(one["Location"] for one in found) == [f"{REGION}a", f"{REGION}c"]


@gap("no region can be enabled")
def _disabled(aws: Sketch, cloud: Cloud) -> None:
    cloud.allowance.disabled = ("af-south-1",)
    regions = aws.ec2.describe_regions(AllRegions=True)["Regions"]
    assert [one["RegionName"] for one in regions if one["OptInStatus"] == "not-opted-in"] == ["af-south-1"]


@gap("Elastic IPs and VPCs have no quota")
def _no_networks(aws: Sketch, cloud: Cloud) -> None:
    cloud.allowance.addresses = 0
    cloud.allowance.vpcs = 1
    with refused("AddressLimitExceeded"):
        aws.ec2.allocate_address(Domain="vpc")
    with refused("VpcLimitExceeded"):
        aws.ec2.create_vpc(CidrBlock="10.9.0.0/16")


@gap("a deleted subnet stays in its route table")
def _associated(aws: Sketch, _: Cloud) -> None:
    table = aws.ec2.create_route_table(VpcId=aws.vpc)["RouteTable"]["RouteTableId"]
    aws.ec2.associate_route_table(RouteTableId=table, SubnetId=aws.subnets[0])
    aws.ec2.delete_subnet(SubnetId=aws.subnets[0])
    assert aws.ec2.describe_route_tables(RouteTableIds=[table])["RouteTables"][0]["Associations"] == []


@gap("the vCPU quota is unknown")
def _few(aws: Sketch, cloud: Cloud) -> None:
    cloud.allowance.vcpus = 5
    asked = {"ServiceCode": "ec2", "QuotaCode": "L-1216C47A"}
    assert aws.door("service-quotas").get_service_quota(**asked)["Quota"]["Value"] == 5
    aws.group(3)
    tried = aws.groups.describe_scaling_activities(AutoScalingGroupName="web")["Activities"][0]
    assert (len(aws.members()), tried["StatusCode"]) == (2, "Failed")
    assert "current vCPU limit of 5" in tried["StatusMessage"]


@gap("the first group of an account does not wait for its role")
def _first(aws: Sketch, cloud: Cloud) -> None:
    cloud.faults.add(Fault("late-role", seconds=300))
    with refused("ServiceLinkedRoleFailure"):
        aws.group(1)
    cloud.sleep(300)
    aws.group(1, "later")
    assert len(aws.members("later")) == 1


@gap("a key policy may exclude its creator")
def _locked_out(aws: Sketch, cloud: Cloud) -> None:
    cloud.checked = True
    tagged = {"StringEquals": {"aws:ResourceTag/cluster": "prod"}}
    said = [
        {"Effect": "Allow", "Action": "kms:CreateKey", "Resource": "*"},
        {"Effect": "Allow", "Action": "kms:PutKeyPolicy", "Resource": "*", "Condition": tagged},
    ]
    iam = aws.door("iam")
    iam.create_user(UserName="anna")
    iam.put_user_policy(
        UserName="anna", PolicyName="may", PolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": said})
    )
    key = iam.create_access_key(UserName="anna")["AccessKey"]
    keys = {"aws_access_key_id": key["AccessKeyId"], "aws_secret_access_key": key["SecretAccessKey"]}
    kms = boto3.client("kms", region_name=REGION, **keys)
    everybody = {"AWS": "arn:aws:iam::123456789012:root"}
    policy = json.dumps(
        {"Statement": [{"Effect": "Allow", "Principal": everybody, "Action": "kms:*", "Resource": "*"}]}
    )
    with refused("MalformedPolicyDocumentException"):
        kms.create_key(Policy=policy)
    kms.create_key(Policy=policy, BypassPolicyLockoutSafetyCheck=True)


@gap("every region has every machine type")
def _absent(aws: Sketch, _: Cloud) -> None:
    seoul = boto3.client("ec2", region_name="ap-northeast-2")
    assert aws.ec2.describe_instance_types(InstanceTypes=["m6i.large", "m6a.large"])["InstanceTypes"]
    with refused("InvalidInstanceType"):
        seoul.describe_instance_types(InstanceTypes=["m6i.large", "m6a.large"])


@gap("a group may have a zone without its machine types")
def _unsupported(aws: Sketch, cloud: Cloud) -> None:
    cloud.allowance.withheld = ("t3.small b",)
    with refused("ValidationError"):
        aws.group(1)
    aws.group(1, "others", VPCZoneIdentifier=",".join(aws.subnets[::2]))


@gap("instances have no detailed monitoring")
def _monitored(aws: Sketch, _: Cloud) -> None:
    aws.group(2, data=aws.template(Monitoring={"Enabled": True}))
    aws.ec2.unmonitor_instances(InstanceIds=[aws.members()[0]["InstanceId"]])
    assert sorted(one["Monitoring"]["State"] for one in aws.instances()) == ["disabled", "enabled"]


@gap(NEW)
def _new_bucket(aws: Sketch, cloud: Cloud) -> None:
    s3 = aws.door("s3")
    cloud.faults.add(Fault("late-bucket", seconds=90))
    s3.create_bucket(Bucket="things", CreateBucketConfiguration={"LocationConstraint": REGION})
    s3.get_bucket_versioning(Bucket="things")
    with refused("NoSuchBucket"):
        s3.get_bucket_versioning(Bucket="things")
    cloud.sleep(90)
    for _ in range(2):
        s3.get_bucket_versioning(Bucket="things")
