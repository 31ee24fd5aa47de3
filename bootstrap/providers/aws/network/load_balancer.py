"""The Network Load Balancer for `https`. It has no security group, since the entry nodes accept all addresses.

The entry nodes are those that run the proxy of `https`. `balanced_pool` returns the name of their pool if the inventory
wants a load balancer. It has a listener and a target group for each port in PROTOCOLS. Subnets of the cluster are given
by name, and those of the user by ID.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, ClassVar

from bootstrap.clouds.aws import AwsError
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster
from bootstrap.model.resource import Resource, Stage
from bootstrap.providers.aws.context import (
    RETRY_INTERVAL,
    SLOW_TIMEOUT,
    SUBNETS,
    AwsContext,
    call_or_empty,
    find_names,
    find_tagged,
    settings_of,
)
from bootstrap.providers.aws.names import aws_balancer
from bootstrap.providers.aws.network import subnet_ids, subnet_names
from bootstrap.providers.aws.network.target_groups import (
    PROTOCOLS,
    TargetGroup,
    existing_target,
    find_named,
    name_own_targets,
    target_names,
    wait_for_arn,
    wanted_targets,
)
from bootstrap.providers.aws.network.vpc import Subnet
from bootstrap.providers.cloud import list_in_parallel
from bootstrap.providers.entry import BalancerAddress, balanced_pool

CROSS_ZONE = "load_balancing.cross_zone.enabled"  # else the address in a zone without an entry node fails
MIN_FREE_IPS = 8  # that a load balancer needs in each of its subnets
_NOT_PERMITTED = (
    "ask AWS Support to allow load balancers in this account; until then, remove `https.load_balancer` and set "
    "`public: true` in the entry pool"
)
_NOT_LISTED_YET = {"SubnetNotFound", "InvalidSubnet"}  # a new subnet or internet gateway is not known everywhere yet


@dataclass(frozen=True)
class LoadBalancer(BalancerAddress):
    """The cluster's load balancer.

    `listeners` describes each listener by its port, such as {"80": "TCP to bootstrap-prod-80"}. `failed` is true if AWS
    could not set up the load balancer, which makes a plan replace it.
    """

    kind: ClassVar[str] = "load-balancer"
    stage: ClassVar[Stage] = Stage.BILLED
    immutable: ClassVar[frozenset[str]] = frozenset({"failed"})

    subnets: tuple[str, ...]
    listeners: Mapping[str, str] = field(metadata={"by_key": True})
    cross_zone: bool = True
    failed: bool = False
    context: AwsContext = field(compare=False, repr=False, kw_only=True)

    @property
    def after(self) -> tuple[str, ...]:
        cluster = self.context.cluster
        return (
            *(f"{TargetGroup.kind}/{name}" for name in target_names(cluster).values()),
            *(f"{Subnet.kind}/{name}" for name in self.subnets),
            f"internet-gateway/{cluster}",
            f"route-table/{cluster}-public",
            f"control/{cluster}",
        )

    def create(self) -> None:
        """Create the load balancer if it is missing, set its listeners and subnets, and wait until it is active.

        Raises BootstrapError if a load balancer that is not the cluster's has its name.
        """
        subnets = subnet_ids(self.context, self.subnets)
        if not find_named(self.context, "LoadBalancer", self.name, refuse_foreign=True):
            params = {"Type": "network", "Scheme": "internet-facing", "Tags": self.context.new_tags(self.name)}
            self._call("create_load_balancer", Name=self.name, Subnets=subnets, **params)
        balancer = self.context.wait_for(self.key, lambda: find_balancer(self.context), SLOW_TIMEOUT, RETRY_INTERVAL)
        arn = balancer["LoadBalancerArn"]
        self._call(
            "modify_load_balancer_attributes", LoadBalancerArn=arn, Attributes=[{"Key": CROSS_ZONE, "Value": "true"}]
        )
        self._set_listeners(arn)
        self.context.wait_for(self.key, self._is_active, SLOW_TIMEOUT, RETRY_INTERVAL)
        if set(subnets) != set(_subnet_ids(balancer)):
            self._call("set_subnets", LoadBalancerArn=arn, Subnets=subnets)

    def delete(self) -> None:
        """Delete it with its listeners. AWS never assigns its DNS name again."""
        if balancer := find_balancer(self.context):
            call_or_empty(self.context, "elbv2", "delete_load_balancer", LoadBalancerArn=balancer["LoadBalancerArn"])

    def _set_listeners(self, arn: str) -> None:
        """Delete the listeners that differ from the wanted ones, and create the missing ones."""
        missing = dict(self.listeners)
        for listener in _find_listeners(self.context, arn):
            if missing.get(str(listener["Port"])) == _describe_listener(self.context, listener):
                del missing[str(listener["Port"])]
            else:
                call_or_empty(self.context, "elbv2", "delete_listener", ListenerArn=listener["ListenerArn"])
        for port in map(int, missing):
            target = wait_for_arn(self.context, target_names(self.context.cluster)[port])
            params = {"Port": port, "Protocol": PROTOCOLS[port], "LoadBalancerArn": arn}
            self._call("create_listener", DefaultActions=[{"Type": "forward", "TargetGroupArn": target}], **params)

    def _is_active(self) -> bool:
        """Return whether the load balancer is active. Raises BootstrapError if AWS has given up."""
        state = (find_balancer(self.context) or {}).get("State", {})
        if state.get("Code") == "failed":
            what = f"AWS could not set up the load balancer: {state.get('Reason') or 'it gives no reason'}"
            raise BootstrapError(
                what, where=self.name, fix="run `bootstrap up` again to replace it", code="aws_refused"
            )
        return state.get("Code") in {"active", "active_impaired"}

    def _call(self, operation: str, **params: Any) -> None:
        """Call Elastic Load Balancing, and retry until it knows the new resources that the call refers to."""
        call = partial(self.context.aws.call, "elbv2", operation, **params)
        try:
            self.context.retry(call, lambda error: error.gone or error.reason in _NOT_LISTED_YET)
        except AwsError as error:
            if (operation, error.reason) == ("create_load_balancer", "OperationNotPermitted"):  # many new accounts
                error.fix = _NOT_PERMITTED
            raise


def wanted_balancer(cluster: Cluster, context: AwsContext, network: Sequence[Resource]) -> list[Resource]:
    """Return the load balancer and its target groups; [] if the inventory wants none.

    The zones are those of the wanted subnets in `network`. They include a zone that was removed from the inventory but
    still has machines, because these would get no traffic otherwise.
    """
    if not balanced_pool(cluster):
        return []
    zones = sorted({subnet.zone for subnet in network if isinstance(subnet, Subnet)}) or cluster.zones
    subnets = tuple(sorted(subnet_names(cluster, zones, public=True)))
    _refuse_full_subnets(context, subnets)
    targets = wanted_targets(context, settings_of(cluster).network.vpc or "")
    listeners = {str(target.port): f"{target.protocol} to {target.name}" for target in targets}
    return [*targets, LoadBalancer(aws_balancer(cluster.name), subnets, listeners, context=context)]


def _refuse_full_subnets(context: AwsContext, subnets: Sequence[str]) -> None:
    """Raise BootstrapError if the load balancer is to be added to an existing subnet with too few free addresses."""
    ids_by_name = {name: id_ for id_, name in find_names(context, SUBNETS).items()}
    balancer = find_balancer(context)
    existing = {}  # names by ID; a subnet of the user has its ID as its name
    for name in subnets:
        if name in ids_by_name or name.startswith("subnet-"):
            existing[ids_by_name.get(name, name)] = name
    attached = _subnet_ids(balancer) if balancer else []
    added = sorted(existing.keys() - set(attached))
    if not added:
        return
    for raw in context.aws.list_all("ec2", "describe_subnets", "Subnets", SubnetIds=added):
        if (free := raw["AvailableIpAddressCount"]) < MIN_FREE_IPS:
            what = f"a load balancer needs {MIN_FREE_IPS} free addresses, but {existing[raw['SubnetId']]} has {free}"
            fix = "release addresses in this subnet, or use a larger one"
            raise BootstrapError(what, where="https.load_balancer", fix=fix, code="subnet_full")


def existing_balancer(cluster: Cluster, context: AwsContext) -> list[Resource]:
    """Return the cluster's load balancer and target groups.

    They are only listed if the inventory wants them or the cluster's tags show one, so other clusters need no
    permission for Elastic Load Balancing.
    """
    if not balanced_pool(cluster) and not any(":elasticloadbalancing:" in arn for arn in find_tagged(context)):
        return []
    targets = (partial(existing_target, context, name) for name in target_names(cluster.name).values())
    return list_in_parallel([lambda: _existing(context), *targets])


def list_balancer_alone(context: AwsContext) -> list[Resource]:
    """Return the load balancer for a `down` that cannot list its details. Its subnets are IDs, for the price."""
    if not (balancer := find_balancer(context)):
        return []
    subnets = tuple(_subnet_ids(balancer))
    return [LoadBalancer(name=balancer["LoadBalancerName"], subnets=subnets, listeners={}, context=context)]


def find_balancer(context: AwsContext) -> dict[str, Any] | None:
    """Return AWS's description of the cluster's load balancer, or None."""
    return find_named(context, "LoadBalancer", aws_balancer(context.cluster))


def _existing(context: AwsContext) -> list[LoadBalancer]:
    if not (balancer := find_balancer(context)):
        return []
    arn = balancer["LoadBalancerArn"]
    names = find_names(context, SUBNETS)
    attributes = context.aws.call("elbv2", "describe_load_balancer_attributes", LoadBalancerArn=arn)["Attributes"]
    return [
        LoadBalancer(
            name=balancer["LoadBalancerName"],
            subnets=tuple(sorted(names.get(id_, id_) for id_ in _subnet_ids(balancer))),
            listeners={str(raw["Port"]): _describe_listener(context, raw) for raw in _find_listeners(context, arn)},
            cross_zone={"Key": CROSS_ZONE, "Value": "true"} in attributes,
            failed=balancer["State"]["Code"] == "failed",
            context=context,
        )
    ]


def _subnet_ids(balancer: Mapping[str, Any]) -> list[str]:
    return [str(zone["SubnetId"]) for zone in balancer["AvailabilityZones"]]


def _find_listeners(context: AwsContext, arn: str) -> Sequence[Mapping[str, Any]]:
    return context.aws.list_all("elbv2", "describe_listeners", "Listeners", LoadBalancerArn=arn)


def _describe_listener(context: AwsContext, listener: Mapping[str, Any]) -> str:
    """Return a text such as `TCP to bootstrap-prod-80`."""
    arns = (str(action.get("TargetGroupArn", "")) for action in listener["DefaultActions"])
    return f"{listener['Protocol']} to {', '.join(name_own_targets(context, arns))}"
