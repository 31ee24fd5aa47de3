"""What AWS bills of a cluster besides its machines, whether or not it is used."""

from __future__ import annotations

from collections.abc import Sequence

from bootstrap.inventory.prices.aws import LIST_PRICES
from bootstrap.model.cluster import Cluster, Pool
from bootstrap.model.resource import Resource
from bootstrap.model.summary import Cost
from bootstrap.providers.aws.context import settings_of
from bootstrap.providers.aws.machines.launch_templates import DEFAULT_DISK_GIB, DEFAULT_DISK_TYPE
from bootstrap.providers.aws.machines.monitoring import needs_monitoring
from bootstrap.providers.aws.machines.scaling_groups import ScalingGroup
from bootstrap.providers.aws.network import has_public_address
from bootstrap.providers.aws.network.load_balancer import LoadBalancer
from bootstrap.providers.aws.network.routes import NatGateway, VpcEndpoint
from bootstrap.providers.aws.state.secrets import Key
from bootstrap.providers.costs import Estimate
from bootstrap.providers.disks import PurgedDisk


def estimate_cost(cluster: Cluster, wanted: Sequence[Resource], data_type: str) -> Cost:
    """Return the cost of the wanted resources. `data_type` is the default type of data disks."""
    settings = settings_of(cluster)
    estimate = Estimate(cluster, LIST_PRICES, settings.prices or {}, settings.currency)
    estimate.count_disks(_describe_boot_disk, data_type)
    for resource in wanted:
        _count_resource(estimate, resource)
    for pool in cluster.groups:
        if has_public_address(cluster, pool):
            estimate.count("public-address", pool.size.minimum, pool.size.maximum)
        if needs_monitoring(pool):
            estimate.count("monitoring", pool.size.minimum, pool.size.maximum)
    return estimate.finish()


def _describe_boot_disk(pool: Pool) -> tuple[int, str]:
    """Return the size in GiB and the type of the pool's boot disks."""
    return pool.disk.size or DEFAULT_DISK_GIB, pool.disk.type or DEFAULT_DISK_TYPE


def _count_resource(estimate: Estimate, resource: Resource) -> None:
    if isinstance(resource, NatGateway):
        estimate.count("nat-gateway", 1)
        estimate.count("public-address", 1)
    elif isinstance(resource, LoadBalancer):
        estimate.count("load-balancer", 1)
        estimate.count("public-address", len(resource.subnets))
    elif isinstance(resource, VpcEndpoint):  # the one for S3 has routes in place of subnets, and is free
        estimate.count("vpc-endpoint", len(resource.subnets))
    elif isinstance(resource, PurgedDisk) and resource.disk:
        estimate.count(resource.disk.type, resource.disk.size)
    elif isinstance(resource, Key):
        estimate.count("kms-key", 1)
    elif isinstance(resource, ScalingGroup) and resource.cpu:  # an alarm for each direction in which it scales
        estimate.count("alarm", 1 if resource.only_adds else 2)
