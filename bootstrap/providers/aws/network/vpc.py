"""The VPC that is created for a cluster, and its subnets: private ones, and public ones if something needs them."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from ipaddress import ip_network
from typing import Any, ClassVar, Self

from bootstrap.clouds.reads import read_all
from bootstrap.errors import BootstrapError
from bootstrap.inventory.providers.aws import ZONES
from bootstrap.model.resource import Resource
from bootstrap.providers.aws.context import (
    SUBNETS,
    VPCS,
    AwsContext,
    FindAll,
    call_when_ready,
    delete_when_unused,
    find_resources,
    resource_name,
)
from bootstrap.providers.aws.network import blockers, guardduty
from bootstrap.providers.aws.network.resource import Ec2Resource

_DNS = {"enableDnsSupport": "EnableDnsSupport", "enableDnsHostnames": "EnableDnsHostnames"}  # AWS requires this order


@dataclass(frozen=True)
class Vpc(Ec2Resource):
    """The cluster's own VPC. With `dns`, its machines get DNS names and a resolver, which VPC endpoints need."""

    kind: ClassVar[str] = "vpc"
    ec2_type = VPCS

    cidr: str
    dns: bool = True

    @property
    def after(self) -> tuple[str, ...]:
        """The control object. It is deleted last, since it contains the UID that identifies all other resources."""
        return (f"control/{self.context.cluster}",)

    def create(self) -> None:
        """Create it. Delete an empty duplicate, which a repeated call can create."""
        vpc, *copies = self._find_or_create("create_vpc", CidrBlock=self.cidr)
        for copy in copies:
            delete_when_unused(self.context, "delete_vpc", VpcId=copy["VpcId"])
        if self.dns:
            for name in _DNS.values():
                call_when_ready(self.context, "modify_vpc_attribute", VpcId=vpc["VpcId"], **{name: {"Value": True}})

    def update(self, old: Self) -> None:
        """Enable DNS again. Raises BootstrapError if the range differs."""
        if old.cidr != self.cidr:
            raise cidr_changed(old.cidr, self.cidr)
        self.create()

    def delete(self) -> None:
        for vpc in self._found():
            guardduty.leave_vpc(self.context, vpc["VpcId"])
            find = partial(blockers.find_contents, self.context, vpc["VpcId"])
            blockers.delete_unless_blocked(self.context, self.key, find, "delete_vpc", VpcId=vpc["VpcId"])

    def _found(self) -> list[dict[str, Any]]:
        return find_vpcs(self.context)


def cidr_changed(old: str, new: str) -> BootstrapError:
    """Return the error for a different range, since a VPC cannot change its range."""
    what = f"the cluster's VPC has the range {old} and cannot change it to {new}"
    fix = f"restore `cidr: {old}`; to use another range, create a new cluster or delete this one with `bootstrap down`"
    return BootstrapError(what, where="aws.network.cidr", fix=fix, code="network_moved")


def find_vpcs(context: AwsContext) -> list[dict[str, Any]]:
    """Return the cluster's VPC, if it exists. If a repeated call created two, the one with subnets comes first."""
    vpcs = find_resources(context, VPCS)
    if len(vpcs) > 1:
        used = {subnet["VpcId"] for subnet in find_resources(context, SUBNETS)}
        vpcs.sort(key=lambda vpc: (vpc["VpcId"] not in used, vpc["VpcId"]))
    return vpcs


def own_vpc_id(context: AwsContext) -> str:
    """Return the ID of the cluster's VPC. Waits until AWS lists it, else BootstrapError."""
    return str(context.wait_for(f"vpc/{context.cluster}", lambda: find_vpcs(context))[0]["VpcId"])


def existing_vpcs(context: AwsContext) -> list[Resource]:
    """Return the cluster's VPC without its duplicates, or []."""
    vpcs = find_vpcs(context)
    if not vpcs:
        return []
    vpc = vpcs[0]
    return [Vpc(context.cluster, str(vpc["CidrBlock"]), dns=_has_dns(context, vpc["VpcId"]), context=context)]


def _has_dns(context: AwsContext, vpc: str) -> bool:
    def is_on(attribute: str) -> bool:
        answer = context.aws.call("ec2", "describe_vpc_attribute", VpcId=vpc, Attribute=attribute)
        return bool(answer[_DNS[attribute]]["Value"])

    return all(read_all(is_on, _DNS))


@dataclass(frozen=True)
class Subnet(Ec2Resource):
    """A subnet of the cluster's own VPC.

    `zone` is the zone's letter. The launch template, not the subnet, decides about public addresses.
    """

    kind: ClassVar[str] = "subnet"
    ec2_type = SUBNETS

    zone: str
    cidr: str

    def create(self) -> None:
        zone = f"{self.context.aws.region}{self.zone}"
        vpc = own_vpc_id(self.context)
        self._find_or_create("create_subnet", VpcId=vpc, AvailabilityZone=zone, CidrBlock=self.cidr)

    def update(self, old: Self) -> None:
        """Do nothing: a subnet keeps its zone and its range."""

    def delete(self) -> None:
        """Delete it after its last machine is gone."""
        for subnet in self._found():
            guardduty.leave_subnet(self.context, subnet["VpcId"], subnet["SubnetId"])
            find = partial(blockers.find_users, self.context, "subnet-id", subnet["SubnetId"])
            blockers.delete_unless_blocked(self.context, self.key, find, "delete_subnet", SubnetId=subnet["SubnetId"])


def subnet_name(cluster: str, zone: str, *, public: bool) -> str:
    """Return a name such as `prod-private-a`."""
    return f"{cluster}-{'public' if public else 'private'}-{zone}"


def subnet_cidr(cidr: str, zone: str, *, public: bool) -> str:
    """Return the range of a zone's subnet: one of 16 equal parts of the VPC, chosen by the zone's letter.

    It does not depend on other subnets. A /16 has room for 4,091 machines in each subnet, a /20 for 251.
    """
    parts = list(ip_network(cidr).subnets(prefixlen_diff=4))
    index = 2 * ZONES.index(zone)
    if public:
        index += 1
    return str(parts[index])


def existing_subnets(context: AwsContext, find_all: FindAll) -> list[Resource]:
    subnets: list[Resource] = []
    for raw in find_all(SUBNETS):
        zone = str(raw["AvailabilityZone"]).removeprefix(context.aws.region)
        subnets.append(Subnet(resource_name(SUBNETS, raw), zone=zone, cidr=str(raw["CidrBlock"]), context=context))
    return subnets
