"""The cluster's own VPC network: one subnetwork, and Cloud NAT for machines without public addresses.

A plan compares `wanted_network` with `existing_network`, and calls `create`, `update` or `delete` for the differences.
A resource's `after` lists the resources that must be created before it, as KIND/NAME.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Self

from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster
from bootstrap.model.resource import Resource, Stage
from bootstrap.providers.gcp.context import GcpContext, settings_of

NAT = {
    "name": "nat",
    "natIpAllocateOption": "AUTO_ONLY",
    "sourceSubnetworkIpRangesToNat": "ALL_SUBNETWORKS_ALL_IP_RANGES",
    "enableDynamicPortAllocation": True,  # else all containers of a machine share 64 connections to one address
    "minPortsPerVm": 64,
}
RESTORE_HINT = "restore gcp.network; for another network, create a new cluster or delete this one with `bootstrap down`"


@dataclass(frozen=True)
class Network(Resource):
    """The VPC network. It is global, and has no subnetworks of Google's choice."""

    kind: ClassVar[str] = "vpc-network"

    mtu: int
    context: GcpContext = field(compare=False, repr=False, kw_only=True)

    @property
    def after(self) -> tuple[str, ...]:
        return (f"control/{self.context.cluster}",)

    def create(self) -> None:
        """Create it. Raises BootstrapError if the name belongs to another network."""
        resource = {
            "name": self.name,
            "mtu": self.mtu,
            "autoCreateSubnetworks": False,
            "routingConfig": {"routingMode": "REGIONAL"},
        }
        self.context.insert("global/networks", resource)

    def delete(self) -> None:
        """Delete it after everything in it."""
        self.context.delete(f"global/networks/{self.name}")


@dataclass(frozen=True)
class Subnetwork(Resource):
    """The address range of all machines in the region. Machines without public addresses reach Google's services."""

    kind: ClassVar[str] = "subnetwork"

    cidr: str
    context: GcpContext = field(compare=False, repr=False, kw_only=True)

    @property
    def after(self) -> tuple[str, ...]:
        return (f"vpc-network/{self.context.cluster}",)

    def create(self) -> None:
        resource = {
            "name": self.name,
            "ipCidrRange": self.cidr,
            "network": network_url(self.context.gcp.project, self.context.cluster),
            "privateIpGoogleAccess": True,
        }
        self.context.insert(f"{self.context.region}/subnetworks", resource)

    def delete(self) -> None:
        """Delete it after its last machine."""
        self.context.delete(f"{self.context.region}/subnetworks/{self.name}")


@dataclass(frozen=True)
class Router(Resource):
    """A Cloud Router, which exists only for Cloud NAT. It carries no traffic itself."""

    kind: ClassVar[str] = "router"
    stage: ClassVar[Stage] = Stage.BILLED

    nat: bool = True
    context: GcpContext = field(compare=False, repr=False, kw_only=True)

    @property
    def after(self) -> tuple[str, ...]:
        return (f"subnetwork/{self.context.cluster}",)

    def describe_new_address(self, old: Self | None) -> str | None:
        return None if old and old.nat else "the private machines get a new outgoing address, from Cloud NAT"

    def create(self) -> None:
        network = network_url(self.context.gcp.project, self.context.cluster)
        resource: dict[str, Any] = {"name": self.name, "network": network, "nats": [NAT]}
        self.context.insert(f"{self.context.region}/routers", resource)

    def update(self, old: Self) -> None:
        """Add Cloud NAT again after it was removed by hand."""
        del old
        self.context.gcp.change(f"{self.context.region}/routers/{self.name}", "patch", {"nats": [NAT]})

    def delete(self) -> None:
        self.context.delete(f"{self.context.region}/routers/{self.name}")


def wanted_network(cluster: Cluster, context: GcpContext) -> Sequence[Resource]:
    """Return the cluster's own network; nothing if the inventory names an existing one.

    Raises BootstrapError if running machines would have to move.
    """
    network = settings_of(cluster).network
    existing = existing_network(context)
    if network.name:
        if existing:
            what = "this cluster has its own network, and running machines cannot move to another one"
            raise BootstrapError(what, where="gcp.network.name", fix=RESTORE_HINT, code="network_moved")
        return ()
    vpc = Network(cluster.name, int(network.mtu or 1500), context=context)
    subnetwork = Subnetwork(cluster.name, str(network.cidr), context=context)
    _refuse_changes(vpc, subnetwork, existing)
    # An existing router stays: running machines keep their private addresses, and it costs nothing without any.
    has_router = any(isinstance(resource, Router) for resource in existing)
    if has_router or not all(pool.public for pool in cluster.groups):
        return (vpc, subnetwork, Router(cluster.name, context=context))
    return (vpc, subnetwork)


def _refuse_changes(network: Network, subnetwork: Subnetwork, existing: Sequence[Resource]) -> None:
    """Raise BootstrapError if the MTU or the range of an existing network would change, which needs all machines stopped."""
    for old in existing:
        if isinstance(old, Network) and old.mtu != network.mtu:
            what = f"the network has the MTU {old.mtu}, which cannot change to {network.mtu}"
            where = "gcp.network.mtu"
        elif isinstance(old, Subnetwork) and old.cidr != subnetwork.cidr:
            what = f"the subnetwork has the range {old.cidr}, which cannot change to {subnetwork.cidr}"
            where = "gcp.network.cidr"
        else:
            continue
        raise BootstrapError(what, where=where, fix=RESTORE_HINT, code="network_moved")


def existing_network(context: GcpContext) -> list[Resource]:
    """Return the cluster's own network, subnetwork and router, as far as they exist in the project."""
    resources: list[Resource] = []
    for raw in context.find_all("global/networks"):
        resources.append(Network(raw["name"], mtu=int(raw.get("mtu") or 1460), context=context))
    for raw in context.find_all(f"{context.region}/subnetworks"):
        resources.append(Subnetwork(raw["name"], cidr=raw["ipCidrRange"], context=context))
    return [*resources, *existing_routers(context)]


def existing_routers(context: GcpContext) -> list[Resource]:
    routers = context.find_all(f"{context.region}/routers")
    return [Router(raw["name"], nat=bool(raw.get("nats")), context=context) for raw in routers]


def network_url(project: str, name: str) -> str:
    """Return the name of a network as other resources refer to it."""
    return f"projects/{project}/global/networks/{name}"


def network_of(cluster: Cluster) -> tuple[str, str]:
    """Return (project, name) of the network of the cluster's machines. A shared VPC is in another project."""
    settings = settings_of(cluster)
    return settings.network.project or settings.project, settings.network.name or cluster.name


def subnetwork_of(cluster: Cluster) -> str:
    """Return the subnetwork of the cluster's machines, as instance templates refer to it."""
    project, _ = network_of(cluster)
    settings = settings_of(cluster)
    return f"projects/{project}/regions/{settings.region}/subnetworks/{settings.network.subnetwork or cluster.name}"
