"""Network Load Balancers with AWS's behaviour: names, the time to set one up, what it needs, and its groups' targets."""

from __future__ import annotations

from typing import Any

from moto.autoscaling.exceptions import ValidationError
from moto.autoscaling.models import AutoScalingBackend
from moto.ec2.exceptions import DependencyViolationError
from moto.ec2.models.internet_gateways import InternetGatewayBackend
from moto.ec2.models.subnets import SubnetBackend
from moto.elbv2.exceptions import ELBClientError
from moto.elbv2.models import ELBv2Backend, FakeLoadBalancer, elbv2_backends

from tests.cloud.cloud import current
from tests.cloud.patches import replaces

SERVICE = "elasticloadbalancing.amazonaws.com"
PROVISIONING = 40.0  # seconds; AWS needs minutes
NAMES = "names of load balancers and target groups are not idempotent"
NETWORK = "a load balancer is active at once, and independent of its network"
LISTENERS = "a listener accepts any port and target group"
MEMBERS = "a group does not deregister its instances before its hook"


@replaces(ELBv2Backend, "create_load_balancer", closes=NAMES)
def create_balancer(original: Any, self: Any, **given: Any) -> Any:
    """The same settings return the existing one, with its old tags."""
    for one in self.load_balancers.values():
        if one.name == given["name"]:
            if {each.id for each in one.subnets} != set(given["subnet_ids"]):
                raise ELBClientError("DuplicateLoadBalancerName", "A load balancer with this name has other settings.")
            return one
    vpc = self.ec2_backend.get_subnet(given["subnet_ids"][0]).vpc_id
    gateways = self.ec2_backend.internet_gateways.values()
    if given["scheme"] != "internal" and not any(one.vpc and one.vpc.id == vpc for one in gateways):
        raise ELBClientError("InvalidSubnet", f"VPC {vpc} has no internet gateway")
    made = original(self, **given)
    made.born = current().now()
    current().linked.setdefault(SERVICE, made.born)
    if made.type == "network":
        del self.load_balancers[made.arn]
        made.arn = made.arn.replace(":loadbalancer/app/", ":loadbalancer/net/")
        self.load_balancers[made.arn] = made
        self.tagging_service.tag_resource(made.arn, given["tags"])
    return made


@replaces(ELBv2Backend, "create_target_group", closes=NAMES)
def create_targets(original: Any, self: Any, name: str, **given: Any) -> Any:
    settings = (name, given["vpc_id"], given["protocol"], given["port"])
    same = (one for one in self.target_groups.values() if (one.name, one.vpc_id, one.protocol, one.port) == settings)
    return next(same, None) or original(self, name, **given)


@replaces(FakeLoadBalancer, "activate", closes=NETWORK)
def activate(original: Any, self: Any) -> None:
    """With a fault `unprovisioned`, it fails instead."""
    if self.state == "provisioning" and current().now() - self.born >= PROVISIONING:
        self.state = "failed" if current().faults.on("unprovisioned") else "active"


def _subnets_in_use(ec2: Any) -> list[Any]:
    balancers = elbv2_backends[ec2.account_id][ec2.region_name].load_balancers.values()
    return [subnet for one in balancers for subnet in one.subnets]


@replaces(SubnetBackend, "delete_subnet", closes=NETWORK)
def delete_subnet(original: Any, self: Any, subnet_id: str) -> Any:
    if any(one.id == subnet_id for one in _subnets_in_use(self)):
        raise DependencyViolationError(f"The subnet '{subnet_id}' has dependencies and cannot be deleted.")
    return original(self, subnet_id)


@replaces(InternetGatewayBackend, "detach_internet_gateway", closes=NETWORK)
def detach_gateway(original: Any, self: Any, internet_gateway_id: str, vpc_id: str) -> Any:
    if any(one.vpc_id == vpc_id for one in _subnets_in_use(self)):
        raise DependencyViolationError(f"Network {vpc_id} has some mapped public address(es).")
    return original(self, internet_gateway_id, vpc_id)


@replaces(ELBv2Backend, "set_subnets", closes=NETWORK)
def set_subnets(original: Any, self: Any, arn: str, subnets: list[str], mappings: list[Any]) -> Any:
    """One zone is enough."""
    if len(subnets) != 1:
        return original(self, arn, subnets, mappings)
    self.load_balancers[arn].subnets = [self.ec2_backend.get_subnet(subnets[0])]
    return self.load_balancers[arn].availability_zones


@replaces(ELBv2Backend, "create_listener", closes=LISTENERS)
def create_listener(original: Any, self: Any, **given: Any) -> Any:
    """A port has one listener, also for different protocols. The same settings return the existing one."""
    (balancer,) = self.describe_load_balancers([given["load_balancer_arn"]], None)
    (targets,) = self.describe_target_groups(None, [given["actions"][0]["TargetGroupArn"]], None)
    if targets.protocol != given["protocol"] and (given["protocol"], targets.protocol) != ("TCP", "TCP_UDP"):
        raise ELBClientError("IncompatibleProtocols", "The listener and the target group have incompatible protocols.")
    for one in balancer.listeners.values():
        if one.port == given["port"]:
            if (one.protocol, one.default_actions[0].data["TargetGroupArn"]) != (given["protocol"], targets.arn):
                raise ELBClientError("DuplicateListener", "A listener already exists on this port.")
            return one
    return original(self, **given)


def _targets_of(group: Any) -> list[Any]:
    known = group.autoscaling_backend.elbv2_backend.target_groups
    return [known[arn] for arn in group.target_group_arns or () if arn in known]


def deregister(state: Any) -> float:
    """Remove an instance from its group's target groups, and return the seconds for which its connections are drained."""
    left = [one for one in _targets_of(state.auto_scaling_group) if one.targets.pop(state.instance.id, None)]
    return max((float(one.attributes["deregistration_delay.timeout_seconds"]) for one in left), default=0.0)


@replaces(AutoScalingBackend, "update_attached_target_groups", closes=MEMBERS)
def register(original: Any, self: Any, name: str) -> None:
    """Only instances that are in service. A deleted target group stays attached."""
    group = self.autoscaling_groups[name]
    for one in _targets_of(group):
        one.register(
            [{"Id": each.instance.id} for each in group.active_instances() if each.instance.state == "running"]
        )


@replaces(AutoScalingBackend, "detach_load_balancer_target_groups", closes=MEMBERS)
def detach(original: Any, self: Any, name: str, arns: list[str]) -> None:
    group = self.autoscaling_groups[name]
    if not set(arns) <= set(group.target_group_arns):
        raise ValidationError("Trying to remove Target Groups that are not part of the group")
    for one in (one for one in _targets_of(group) if one.arn in arns):
        for state in group.instance_states:
            one.targets.pop(state.instance.id, None)
    group.target_group_arns = [arn for arn in group.target_group_arns if arn not in arns]
