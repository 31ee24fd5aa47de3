"""Starts the simulated cloud that an inventory needs, with its existing network if it names one."""

from __future__ import annotations

import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

from bootstrap.model.cluster import Cluster

OWN_NETWORK = "100.64.0.0/16"  # the range of a network that the inventory names, unlike those that Docker uses
LARGE_QUOTA = 100_000
GCP_SERIES = ("e2", "n1", "n2", "n2d", "n4", "c2", "c2d", "c3", "c3d", "c4", "c4a", "c4d", "t2a", "t2d")
GCP_SHAPES = ("standard", "highmem", "highcpu")
GCP_SIZES = (1, 2, 4, 8, 16, 32)
BOOT_TIME = 4.0  # seconds until a machine joins, so that a person sees it happen


@contextmanager
def simulate_aws(cluster: Cluster, folder: Path) -> Iterator[dict[str, str]]:
    """Yields the variables for programs that use the cloud, as do the other functions."""
    from tests.simulators.aws.hostless import hostless

    with hostless(cluster.settings.region) as region:
        region.members.boot_time = BOOT_TIME
        if cluster.settings.network.vpc:
            _create_vpc(region.client("ec2"), cluster.settings)
        yield region.env


def _create_vpc(ec2, settings) -> None:
    network = settings.network
    with patch("moto.ec2.models.vpcs.random_vpc_id", return_value=network.vpc):
        ec2.create_vpc(CidrBlock=OWN_NETWORK)
    gateway = ec2.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
    ec2.attach_internet_gateway(InternetGatewayId=gateway, VpcId=network.vpc)
    subnets = [*network.subnets.items(), *network.public_subnets.items()]
    zones = {subnet: zone for zone, subnet in subnets}
    for number, (subnet, zone) in enumerate(zones.items()):
        cidr = f"100.64.{16 * number}.0/20"
        with patch("moto.ec2.models.subnets.random_subnet_id", return_value=subnet):
            ec2.create_subnet(VpcId=network.vpc, CidrBlock=cidr, AvailabilityZone=settings.region + zone)


@contextmanager
def simulate_gcp(cluster: Cluster, folder: Path) -> Iterator[dict[str, str]]:
    from tests.simulators.gcp import catalog
    from tests.simulators.gcp.hostless import hostless
    from tests.support.ssh_keys import write_login_key

    settings = cluster.settings
    _offer_types(catalog.TYPES, [pool.machines[0] for pool in cluster.groups])
    write_login_key(folder / "home")
    zones = "".join(sorted({*"abc", *cluster.zones}))
    with hostless(folder, settings.project, settings.region, zones) as project:
        project.members.boot_time = BOOT_TIME
        project.gcp.catalog.quotas = dict.fromkeys(project.gcp.catalog.quotas, LARGE_QUOTA)
        if settings.network.name:
            _create_network(project.gcp, settings.network)
        yield project.env


def _offer_types(types: dict[str, tuple[int, int]], named: list[str]) -> None:
    """Add the usual machine types to the few that tests use, and those of the `named` that look like one."""
    usual = [f"{series}-{shape}-{cpus}" for series in GCP_SERIES for shape in GCP_SHAPES for cpus in GCP_SIZES]
    for name in [*usual, *named]:
        if found := re.match("[a-z][0-9][a-z]*-[a-z]+-([0-9]+)", name):
            types.setdefault(name, (int(found[1]), 4096 * int(found[1])))
    for name in ("f1-micro", "g1-small"):
        types.setdefault(name, (1, 1024))


def _create_network(gcp, network) -> None:
    compute = f"/compute/v1/projects/{gcp.project}"
    body = {"name": network.name, "mtu": network.mtu, "autoCreateSubnetworks": False}
    _, operation = gcp.request("POST", f"{compute}/global/networks", body)
    gcp.request("POST", f"{compute}/global/operations/{operation['name']}/wait")
    body = {
        "name": network.subnetwork,
        "network": operation["targetLink"],
        "ipCidrRange": OWN_NETWORK,
        "privateIpGoogleAccess": True,
    }
    _, operation = gcp.request("POST", f"{compute}/regions/{gcp.region}/subnetworks", body)
    gcp.request("POST", f"{compute}/regions/{gcp.region}/operations/{operation['name']}/wait")


@contextmanager
def simulate_with_hosts(cluster: Cluster, folder: Path) -> Iterator[dict[str, str]]:
    """Each instance is a real host on this machine, which needs root."""
    from tests.e2e.manual import default_network
    from tests.simulators.aws.lab import LabCloud
    from tests.simulators.gcp.lab import LabGcp

    lab = LabCloud if cluster.provider == "aws" else LabGcp
    hosts = Path(tempfile.mkdtemp(prefix="bootstrap-demo-", dir="/var/tmp"))  # engines need a disk, which /tmp may lack
    try:
        with default_network() as cidr, lab(hosts, "lab-demo", cluster.settings.region, cidr) as cloud:
            yield cloud.env
    finally:
        shutil.rmtree(hosts)
