"""How subnets reach the internet and AWS's services: internet gateway, NAT gateways, route tables and VPC endpoints.

There is a NAT gateway in each zone. Connections through VPC endpoints do not use the internet.

Each class is a resource of a plan, whose `create` also completes or corrects an existing one. A resource's key is
`KIND/NAME`, and `after` has the keys of what must exist first. The base class `Ec2Resource` finds it by its tags:

- `_found()` returns EC2's descriptions of it, and `_states()` their states, including those of deleted ones.
- `_find_or_create` and `_ensure` return such descriptions, and first call the operation if there are none.

`find_ids` returns the IDs for names of the cluster's resources, and `find_names` their names by ID. `find_all` lists
the cluster's resources of one type. `call_when_ready` and `delete_when_unused` call EC2, and retry while it lags.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, ClassVar

from bootstrap.clouds.aws import AwsError
from bootstrap.errors import BootstrapError
from bootstrap.model.resource import Resource, Stage
from bootstrap.providers.aws.context import (
    ADDRESSES,
    DEAD_STATES,
    ENDPOINTS,
    GROUPS,
    INTERNET_GATEWAYS,
    NAT_GATEWAYS,
    ROUTE_TABLES,
    SUBNETS,
    AwsContext,
    FindAll,
    call_when_ready,
    delete_endpoint,
    delete_when_unused,
    find_ids,
    find_names,
    find_resources,
    names_by_id,
    resource_name,
)
from bootstrap.providers.aws.network.blockers import delete_unless_blocked, find_users
from bootstrap.providers.aws.network.resource import Ec2Resource
from bootstrap.providers.aws.network.vpc import own_vpc_id, subnet_name

ANYWHERE = "0.0.0.0/0"
# By the kind of a gateway: its type in EC2, and the key of its ID in a route.
_TARGETS = {"nat-gateway": (NAT_GATEWAYS, "NatGatewayId"), "internet-gateway": (INTERNET_GATEWAYS, "GatewayId")}
STORE = "s3"  # its endpoint works by routes and is free
# Services that a node uses. Regions opened since 2024 have no ec2messages and use ssmmessages instead.
SERVICES = ("autoscaling", "ec2", "ec2messages", "kms", "ssm", "ssmmessages")
REGISTRY = ("ecr.api", "ecr.dkr")  # if nodes pull images from ECR; the images themselves are in S3
_ATTACHMENTS = {  # by field of VpcEndpoint: the type in EC2, and the key in EC2's description of an endpoint
    "tables": (ROUTE_TABLES, "RouteTableIds"),
    "subnets": (SUBNETS, "SubnetIds"),
    "groups": (GROUPS, "Groups"),
}


@dataclass(frozen=True)
class InternetGateway(Ec2Resource):
    """The cluster's only internet gateway. `attached` says whether it is attached to the VPC."""

    kind: ClassVar[str] = "internet-gateway"
    ec2_type = INTERNET_GATEWAYS

    attached: bool = True

    def create(self) -> None:
        """Create and attach it. Delete duplicates, which a repeated call can create."""
        gateway, *copies = self._find_or_create("create_internet_gateway")
        for copy in copies:
            delete_when_unused(self.context, "delete_internet_gateway", InternetGatewayId=copy["InternetGatewayId"])
        if not gateway["Attachments"]:
            vpc = own_vpc_id(self.context)
            call_when_ready(
                self.context, "attach_internet_gateway", InternetGatewayId=gateway["InternetGatewayId"], VpcId=vpc
            )
            self.context.wait_for(self.key, lambda: self._found()[0]["Attachments"])

    def delete(self) -> None:
        """Detach and delete it as soon as the last public address is gone."""
        for raw in self._found():
            gateway = raw["InternetGatewayId"]
            for vpc in raw["Attachments"]:
                find = partial(find_users, self.context, "vpc-id", vpc["VpcId"], only_public=True)
                params = {"InternetGatewayId": gateway, "VpcId": vpc["VpcId"]}
                delete_unless_blocked(self.context, self.key, find, "detach_internet_gateway", **params)
            delete_when_unused(self.context, "delete_internet_gateway", InternetGatewayId=gateway)

    def _found(self) -> list[dict[str, Any]]:
        """Return EC2's descriptions of it, the attached one first."""
        return sorted(super()._found(), key=lambda gateway: not gateway["Attachments"])


@dataclass(frozen=True)
class NatGateway(Ec2Resource):
    """The internet access of one zone's private machines, with its elastic IP. `ready`: both exist and work."""

    kind: ClassVar[str] = "nat-gateway"
    stage: ClassVar[Stage] = Stage.BILLED
    affects_cost: ClassVar[bool] = True
    ec2_type = NAT_GATEWAYS

    zone: str
    ready: bool = True
    keeps_address: bool = field(default=False, compare=False, repr=False)  # addresses cannot be listed at the moment

    @property
    def after(self) -> tuple[str, ...]:
        """Its subnet, and the internet gateway, which it needs when it is created."""
        subnet = subnet_name(self.context.cluster, self.zone, public=True)
        return (f"subnet/{subnet}", f"internet-gateway/{self.context.cluster}")

    def describe_new_address(self, old: NatGateway | None) -> str | None:
        return None if old else f"the machines of zone {self.zone} get a new outgoing address, from a new NAT gateway"

    def create(self) -> None:
        """Create address and gateway and wait one or two minutes until they work.

        Raises BootstrapError if AWS fails.
        """
        tags = self._tags(ADDRESSES)
        address, *copies = self._ensure(self._addresses, "allocate_address", Domain="vpc", TagSpecifications=tags)
        self._wait_until(lambda: "deleting" not in self._states())  # it uses the address until it is deleted
        live = self._found()
        gateway = str(live[0]["NatGatewayId"]) if live else self._create_gateway(address["AllocationId"])
        self._wait_until(lambda: self._works(gateway))
        for copy in copies:
            delete_when_unused(self.context, "release_address", AllocationId=copy["AllocationId"])

    def delete(self) -> None:
        """Delete the gateway, wait about a minute until it is gone, and release its address."""
        for gateway in self._found():
            delete_when_unused(self.context, "delete_nat_gateway", NatGatewayId=gateway["NatGatewayId"])
        self._wait_until(lambda: self._states() <= {"deleted", "failed"})
        for address in () if self.keeps_address else self._addresses():
            delete_when_unused(self.context, "release_address", AllocationId=address["AllocationId"])

    def _create_gateway(self, address: str) -> str:
        (subnet,) = find_ids(self.context, SUBNETS, [subnet_name(self.context.cluster, self.zone, public=True)])
        tags = self._tags(NAT_GATEWAYS)
        answer = call_when_ready(
            self.context, "create_nat_gateway", SubnetId=subnet, AllocationId=address, TagSpecifications=tags
        )
        return str(answer["NatGateway"]["NatGatewayId"])

    def _works(self, gateway: str) -> bool:
        """Return whether the gateway with this ID is available. Raises BootstrapError if AWS has given up."""
        gateways = find_resources(self.context, NAT_GATEWAYS, self.name, include_deleted=True)
        raw = next((other for other in gateways if other["NatGatewayId"] == gateway), {})
        if raw.get("State") in DEAD_STATES:
            fix = "solve this, then run the same command again to continue"
            what = f"AWS could not create it: {raw.get('FailureMessage') or 'it was deleted'}"
            raise BootstrapError(what, where=self.key, fix=fix, code="aws_refused")
        return raw.get("State") == "available"

    def _addresses(self) -> list[dict[str, Any]]:
        """Return EC2's descriptions of its elastic IPs, the one in use first."""
        return sorted(find_resources(self.context, ADDRESSES, self.name), key=lambda raw: not raw.get("AssociationId"))


def existing_gateways(context: AwsContext, find_all: FindAll) -> list[Resource]:
    """Return the cluster's gateways. An address without its gateway is listed as a gateway that is not ready."""
    attached = [bool(gateway["Attachments"]) for gateway in find_all(INTERNET_GATEWAYS)]
    addresses = [resource_name(ADDRESSES, address) for address in find_all(ADDRESSES)]
    ready = {resource_name(NAT_GATEWAYS, nat): nat["State"] == "available" for nat in find_all(NAT_GATEWAYS)}
    gateways: list[Resource] = []
    if attached:
        gateways.append(InternetGateway(context.cluster, attached=any(attached), context=context))
    for name in sorted({*addresses, *ready}):
        zone = name.removeprefix(f"{context.cluster}-")
        is_ready = ready.get(name, False) and addresses.count(name) == 1
        gateways.append(NatGateway(name, zone, ready=is_ready, context=context))
    return gateways


def list_nat_alone(context: AwsContext) -> list[Resource]:
    """Return the NAT gateways for a `down` that cannot list the whole network, perhaps not even their addresses."""
    names = set(find_names(context, NAT_GATEWAYS).values())
    keeps_address = False
    try:
        names.update(find_names(context, ADDRESSES).values())
    except AwsError:
        keeps_address = True
    prefix = f"{context.cluster}-"
    return [
        NatGateway(name, name.removeprefix(prefix), keeps_address=keeps_address, context=context)
        for name in sorted(names)
    ]


@dataclass(frozen=True)
class RouteTable(Ec2Resource):
    """The routes of some subnets.

    `internet` is the key of the gateway for the default route, or "". Other routes are the user's and stay.
    """

    kind: ClassVar[str] = "route-table"
    ec2_type = ROUTE_TABLES

    internet: str
    subnets: tuple[str, ...]

    @property
    def after(self) -> tuple[str, ...]:
        gateway = (self.internet,) if self.internet else ()
        return (f"vpc/{self.context.cluster}", *(f"subnet/{name}" for name in self.subnets), *gateway)

    def create(self) -> None:
        table, *_ = self._find_or_create("create_route_table", VpcId=own_vpc_id(self.context))
        self._set_default_route(table)
        self._associate_subnets(table)

    def delete(self) -> None:
        """Detach the cluster's subnets and delete the table."""
        cluster_subnets = find_names(self.context, SUBNETS)
        for table in self._found():
            for link in table["Associations"]:
                if link.get("SubnetId") in cluster_subnets:
                    delete_when_unused(
                        self.context, "disassociate_route_table", AssociationId=link["RouteTableAssociationId"]
                    )
            foreign = [f"subnet {subnet}" for subnet in _subnets(table) if subnet not in cluster_subnets]
            table_id = table["RouteTableId"]
            delete_unless_blocked(self.context, self.key, foreign.copy, "delete_route_table", RouteTableId=table_id)

    def _set_default_route(self, table: Mapping[str, Any]) -> None:
        route = {"RouteTableId": table["RouteTableId"], "DestinationCidrBlock": ANYWHERE}
        current = _default_route(table)
        if not self.internet:
            if current:
                delete_when_unused(self.context, "delete_route", **route)
            return
        kind, _, name = self.internet.partition("/")
        ec2_type, key = _TARGETS[kind]
        (target,) = find_ids(self.context, ec2_type, [name])
        if current.get(key) != target:
            call_when_ready(self.context, "replace_route" if current else "create_route", **route, **{key: target})

    def _associate_subnets(self, table: Mapping[str, Any]) -> None:
        """Associate its subnets, which may be associated with another table."""
        in_vpc = [{"Name": "vpc-id", "Values": [table["VpcId"]]}]
        links = {}  # by subnet ID
        for other in self.context.aws.list_all("ec2", ROUTE_TABLES.operation, ROUTE_TABLES.answer, Filters=in_vpc):
            for association in other["Associations"]:
                links[association.get("SubnetId")] = association
        for subnet in find_ids(self.context, SUBNETS, self.subnets):
            link = links.get(subnet)
            if link is None:
                call_when_ready(
                    self.context, "associate_route_table", RouteTableId=table["RouteTableId"], SubnetId=subnet
                )
            elif link["RouteTableId"] != table["RouteTableId"]:
                params = {"AssociationId": link["RouteTableAssociationId"], "RouteTableId": table["RouteTableId"]}
                call_when_ready(self.context, "replace_route_table_association", **params)


def existing_tables(context: AwsContext, find_all: FindAll) -> list[Resource]:
    subnets = names_by_id(SUBNETS, find_all(SUBNETS))
    gateway_keys = {}  # by ID
    for kind, (ec2_type, _) in _TARGETS.items():
        for id_, name in names_by_id(ec2_type, find_all(ec2_type)).items():
            gateway_keys[id_] = f"{kind}/{name}"
    tables: list[Resource] = []
    for table in find_all(ROUTE_TABLES):
        name = resource_name(ROUTE_TABLES, table)
        associated = tuple(sorted(subnets[id_] for id_ in _subnets(table) if id_ in subnets))
        tables.append(RouteTable(name, internet=_internet(table, gateway_keys), subnets=associated, context=context))
    return tables


def _default_route(table: Mapping[str, Any]) -> dict[str, Any]:
    """Return the table's route for 0.0.0.0/0, or {}."""
    return next((dict(route) for route in table["Routes"] if route.get("DestinationCidrBlock") == ANYWHERE), {})


def _internet(table: Mapping[str, Any], keys: Mapping[str, str]) -> str:
    """Return the key of the gateway in the default route, the target's ID if it is not ours, or "" without such a route."""
    ids = (value for name, value in sorted(_default_route(table).items()) if name.endswith("Id"))
    target = str(next(ids, ""))
    return keys.get(target, target)


def _subnets(table: Mapping[str, Any]) -> list[str]:
    return [str(link["SubnetId"]) for link in table["Associations"] if link.get("SubnetId")]


@dataclass(frozen=True)
class VpcEndpoint(Ec2Resource):
    """The endpoint of one service: routes in `tables`, or an address in each of `subnets`, protected by `groups`."""

    kind: ClassVar[str] = "vpc-endpoint"
    stage: ClassVar[Stage] = Stage.BILLED
    affects_cost: ClassVar[bool] = True
    ec2_type = ENDPOINTS

    service: str  # full name, such as com.amazonaws.eu-central-1.ssm
    tables: tuple[str, ...] = ()
    subnets: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()

    @property
    def after(self) -> tuple[str, ...]:
        """What it is attached to, and its subnets' route tables: it is deleted only after they have another route."""
        return (
            f"vpc/{self.context.cluster}",
            *(f"route-table/{name}" for name in (*self.tables, *self.subnets)),
            *(f"subnet/{name}" for name in self.subnets),
            *(f"security-group/{name}" for name in self.groups),
        )

    def create(self) -> None:
        """Create it, wait until it is available, and correct what it is attached to."""
        # Only one endpoint can have the service's DNS name.
        self._wait_until(lambda: "deleting" not in self._states())
        self._find_or_create("create_vpc_endpoint", **self._arguments())
        self._wait_until(lambda: "pending" not in self._states())
        self._attach()

    def delete(self) -> None:
        """Delete it and wait until its addresses are gone, since they block the deletion of subnets and groups."""
        fix = "solve this, then run the same command again to continue"
        for endpoint in self._found():
            delete_endpoint(self.context, endpoint["VpcEndpointId"], where=self.key, fix=fix)
        self._wait_until(lambda: self._states() <= {"deleted", "failed"})

    def _arguments(self) -> dict[str, Any]:
        params = {
            "VpcId": own_vpc_id(self.context),
            "ServiceName": self.service,
        }
        if self.tables:
            return {
                **params,
                "VpcEndpointType": "Gateway",
                "RouteTableIds": find_ids(self.context, ROUTE_TABLES, self.tables),
            }
        return {
            **params,
            "VpcEndpointType": "Interface",
            "SubnetIds": find_ids(self.context, SUBNETS, self.subnets),
            "SecurityGroupIds": find_ids(self.context, GROUPS, self.groups),
            "PrivateDnsEnabled": True,
        }

    def _attach(self) -> None:
        """Attach what is missing, and detach resources of ours that should not be attached. Others' stay attached."""
        endpoint = self.context.wait_for(self.key, self._found)[0]
        changes: dict[str, list[str]] = {}
        for name, (ec2_type, key) in _ATTACHMENTS.items():
            attached = _ids(endpoint, key)
            argument = "SecurityGroupIds" if ec2_type is GROUPS else key
            wanted = find_ids(self.context, ec2_type, getattr(self, name))
            cluster_ids = find_names(self.context, ec2_type)
            changes[f"Add{argument}"] = [id_ for id_ in wanted if id_ not in attached]
            changes[f"Remove{argument}"] = [id_ for id_ in attached if id_ in cluster_ids and id_ not in wanted]
        if params := {key: ids for key, ids in changes.items() if ids}:
            call_when_ready(self.context, "modify_vpc_endpoint", VpcEndpointId=endpoint["VpcEndpointId"], **params)


def offered_services(context: AwsContext, services: Sequence[str]) -> dict[str, tuple[str, list[str]]]:
    """Return the full name and the zones (as letters) of those services that have an endpoint in the region."""
    offers = context.aws.list_all("ec2", "describe_vpc_endpoint_services", "ServiceDetails")
    region = context.aws.region
    offered = {}
    for service in services:
        for offer in offers:
            # China's names begin with `cn.`
            if str(offer["ServiceName"]).endswith(f"com.amazonaws.{region}.{service}"):
                zones = [zone.removeprefix(region) for zone in offer["AvailabilityZones"]]
                offered[service] = (offer["ServiceName"], zones)
    return offered


def existing_endpoints(context: AwsContext, find_all: FindAll) -> list[Resource]:
    """Return the cluster's endpoints. Of what they are attached to, only the cluster's resources are listed."""
    names: dict[str, str] = {}  # by ID
    for ec2_type, _ in _ATTACHMENTS.values():
        names.update(names_by_id(ec2_type, find_all(ec2_type)))
    endpoints: list[Resource] = []
    for raw in find_all(ENDPOINTS):
        attached = {}
        for attachment, (_, key) in _ATTACHMENTS.items():
            attached[attachment] = tuple(sorted(names[id_] for id_ in _ids(raw, key) if id_ in names))
        name = resource_name(ENDPOINTS, raw)
        endpoints.append(VpcEndpoint(name, str(raw["ServiceName"]), **attached, context=context))
    return endpoints


def list_endpoints_alone(context: AwsContext) -> list[Resource]:
    """Return the endpoints for a `down` that cannot list the whole network. Their subnets are IDs, for the price."""
    endpoints: list[Resource] = []
    for raw in find_resources(context, ENDPOINTS):
        name = resource_name(ENDPOINTS, raw)
        subnets = tuple(_ids(raw, "SubnetIds"))
        endpoints.append(VpcEndpoint(name, str(raw["ServiceName"]), subnets=subnets, context=context))
    return endpoints


def _ids(endpoint: Mapping[str, Any], key: str) -> list[str]:
    """Return the IDs of what it is attached to. Security groups are listed as `{"GroupId": …}`."""
    return [str(item["GroupId"] if isinstance(item, dict) else item) for item in endpoint.get(key) or ()]
