"""A small cluster as the inventory would describe it."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from bootstrap.inventory.providers.aws import AwsNetwork, AwsSettings
from bootstrap.inventory.providers.gcp import GcpNetwork, GcpSettings
from bootstrap.model.cluster import Cluster, Docker, Packages, Pool, Role, Size

IMAGE = Docker(Packages.IMAGE)
REGION = "eu-central-1"


def pool(name: str, size: Size | int, **settings: Any) -> Pool:
    """A worker pool, or the managers if it has their name."""
    role = Role.MANAGER if name == "managers" else Role.WORKER
    size = Size.of(size) if isinstance(size, int) else size
    return Pool(name, role, size, IMAGE, image="debian-13", **settings)


def cluster(*pools: Pool, managers: int = 3, name: str = "prod", **settings: Any) -> Cluster:
    """Three managers in three zones, and the given pools."""
    settings = {"zones": ("a", "b", "c"), **settings}
    return Cluster(name, "local", pool("managers", managers), pools, **settings)


def on_aws(spec: Cluster, **network: Any) -> Cluster:
    """The same cluster on AWS, in a new VPC."""
    block = AwsNetwork(**{"cidr": "10.20.0.0/16", "zones": spec.zones, "egress": "public", **network})
    managers, *pools = (
        replace(one, machines=("t3.small",), image=one.image if str(one.image).startswith("ami-") else "ubuntu-24.04")
        for one in spec.groups
    )
    settings = AwsSettings(region=REGION, network=block)
    return replace(spec, provider="aws", managers=managers, pools=tuple(pools), settings=settings)


def on_gcp(spec: Cluster) -> Cluster:
    """The same cluster on GCP, in a new network of the fake project."""
    block = GcpNetwork(cidr="10.20.0.0/16", zones=spec.zones, mtu=1500)
    managers, *pools = (replace(one, machines=("e2-small",)) for one in spec.groups)
    settings = GcpSettings(project="demo-project", region="europe-west3", network=block)
    return replace(spec, provider="gcp", managers=managers, pools=tuple(pools), settings=settings)
