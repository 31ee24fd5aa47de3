"""A small VPC with a group, created by boto3, for tests of the fake cloud."""

from __future__ import annotations

import base64
import os
from collections.abc import Mapping
from functools import cache
from ipaddress import IPv4Network
from typing import Any

import boto3

REGION = "eu-central-1"
IMAGE = "/aws/service/debian/release/13/latest/amd64"
HOOK = {
    "LifecycleHookName": "drain",
    "LifecycleTransition": "autoscaling:EC2_INSTANCE_TERMINATING",
    "HeartbeatTimeout": 60,
}


@cache
def shared_client(service: str, _key: str | None, **given: Any) -> Any:
    """A client that all tests of this process share, since creating one takes longer than most calls."""
    return boto3.client(service, region_name=REGION, **given)


class Sketch:
    """Three subnets in three zones, and a security group."""

    def __init__(self, cidr: str = "10.0.0.0/20", **client: Any) -> None:
        self._client = client
        self.ec2, self.groups, self.ssm = (self.door(one) for one in ("ec2", "autoscaling", "ssm"))
        self.vpc = self.ec2.create_vpc(CidrBlock=cidr)["Vpc"]["VpcId"]
        ranges = list(IPv4Network(cidr).subnets(new_prefix=24))[1:]  # the first subnet has the gateway
        self.subnets = [self._subnet(str(found), zone) for found, zone in zip(ranges, "abc", strict=False)]
        response = self.ec2.create_security_group(GroupName="nodes", Description="nodes", VpcId=self.vpc)
        self.firewall = response["GroupId"]

    def _subnet(self, cidr: str, zone: str) -> str:
        response = self.ec2.create_subnet(VpcId=self.vpc, CidrBlock=cidr, AvailabilityZone=f"{REGION}{zone}")
        return str(response["Subnet"]["SubnetId"])

    def door(self, service: str) -> Any:
        return shared_client(service, os.environ.get("AWS_ACCESS_KEY_ID"), **self._client)

    def template(self, script: str = "#!/bin/sh\n", **more: Any) -> dict[str, Any]:
        image = self.ssm.get_parameter(Name=IMAGE)["Parameter"]["Value"]
        data = {"ImageId": image, "InstanceType": "t3.small", "UserData": base64.b64encode(script.encode()).decode()}
        return {**data, "SecurityGroupIds": [self.firewall], **more}

    def group(self, size: int, name: str = "web", data: Mapping[str, Any] | None = None, **more: Any) -> None:
        """Create a group of that size, with its own template."""
        given = dict(data or self.template())
        self.ec2.create_launch_template(LaunchTemplateName=f"{name}-template", LaunchTemplateData=given)
        template = {"LaunchTemplateName": f"{name}-template", "Version": "$Latest"}
        settings = {"MinSize": 0, "MaxSize": 9, "VPCZoneIdentifier": ",".join(self.subnets), **more}
        self.groups.create_auto_scaling_group(
            AutoScalingGroupName=name, DesiredCapacity=size, LaunchTemplate=template, **settings
        )

    def members(self, name: str = "web") -> list[dict[str, Any]]:
        """The group's instances, as Auto Scaling lists them."""
        found = self.groups.describe_auto_scaling_groups(AutoScalingGroupNames=[name])["AutoScalingGroups"]
        members: list[dict[str, Any]] = found[0]["Instances"] if found else []
        return members

    def resize(self, size: int, name: str = "web") -> None:
        self.groups.set_desired_capacity(AutoScalingGroupName=name, DesiredCapacity=size)

    def instances(self, **given: Any) -> list[dict[str, Any]]:
        pages = self.ec2.get_paginator("describe_instances").paginate(**given)
        return [one for page in pages for some in page["Reservations"] for one in some["Instances"]]
