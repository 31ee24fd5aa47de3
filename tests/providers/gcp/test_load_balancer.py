"""The entry pool's ports and its load balancer."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from bootstrap.apps.https.exposure import exposure_notes
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster
from bootstrap.model.https import Https
from bootstrap.providers.gcp.policies import policies
from tests.providers.gcp.runs import Project, gcp_cluster
from tests.simulators.gcp import gcloud
from tests.simulators.gcp.roles import grants, permission
from tests.support import witnesses

pytestmark = pytest.mark.process
rarely = pytest.mark.slow
REGION = "projects/demo-project/regions/europe-west3"
BALANCED = Https("edge", load_balancer=True)
PARTS = ("address/{}-https", "health-check/{}-https", "backend-service/{}-https", "forwarding-rule/{}-https-tcp",
         "forwarding-rule/{}-https-udp")  # fmt: skip


def site(name: str, https: Https | None = BALANCED, **edge: Any) -> Cluster:
    return replace(gcp_cluster(name, {"edge": {"count": 2, **edge}, "next": {"count": 1}}), https=https)


def changes(verb: str, name: str) -> set[str]:
    return {f"{verb} {one.format(name)}" for one in PARTS}


def notes(project: Project, cluster: Cluster) -> dict[str, str]:
    return {one.code: one.message for one in exposure_notes(cluster, project.plan(cluster))}


def read(project: Project, path: str) -> Any:
    return project.gcp.resources.read(f"{REGION}/{path}")


def backends(project: Project, name: str) -> list[tuple[str, str]]:
    found = read(project, f"backendServices/{name}-https")["backends"]
    return sorted((one["group"].rpartition("/")[2], one["balancingMode"]) for one in found)


def test_a_load_balancer_serves_the_entry_pool_until_down(project: Project) -> None:
    before = project.content()
    cluster = site("shop")
    first = len(project.gcp.calls)
    assert notes(project, cluster) == {
        "ports_opened": "pool edge is opened to the internet on 80/tcp, 443/tcp, 443/udp",
        "cost": "the load balancer is billed by the hour, and also for its traffic",
    }
    assert changes("create", "shop") <= set(project.up(cluster))
    assert not project.plan(cluster)

    (address,) = project.open(cluster).dns_targets()
    rules = [read(project, f"forwardingRules/shop-https-{one}") for one in ("tcp", "udp")]
    assert [(one["IPAddress"], one["ports"]) for one in rules] == [(address, ["80", "443"]), (address, ["443"])]
    assert backends(project, "shop") == [("shop-pool-edge", "CONNECTION")]
    project.down(site("shop", None))
    assert project.content().keys() == before.keys()
    roles = [one["role"] for one in policies(cluster)[1]["operator"]["bindings"]]
    needed = {permission(one.id) for one in project.gcp.calls[first:] if one.api == "compute"}
    assert {one for one in needed if not any(grants(role, one) for role in roles)} == set()


def test_the_managers_of_each_zone_are_backends(project: Project) -> None:
    cluster = replace(gcp_cluster("few", {}), https=Https("managers", load_balancer=True))
    cluster = replace(cluster, managers=replace(cluster.managers, public=True))

    assert "managers is opened to the internet on 80/tcp" in notes(project, cluster)["ports_opened"]
    assert "create router/few" not in project.up(cluster)
    assert not project.plan(cluster)
    assert backends(project, "few") == [(f"few-managers-{zone}", "CONNECTION") for zone in cluster.zones]

    assert "create router/few" in project.up(replace(cluster, managers=replace(cluster.managers, public=False)))
    assert "delete router/few" not in project.up(cluster), "running machines may have no public address"
    project.down(cluster)


@rarely
def test_it_is_switched_on_moved_and_switched_off_without_changing_a_machine(project: Project) -> None:
    direct = site("on", Https("edge"), public=True)
    balanced = site("on", public=True)
    project.up(site("on", None, public=True))
    opened = {f"create firewall-rule/on-pool-edge-{one}" for one in ("80-tcp", "443-tcp", "443-udp")}
    marked = "update control/on"  # the leader does not repair an entry pool without a load balancer

    def apply(cluster: Cluster) -> set[str]:
        return {line.partition(" pools: ")[0] for line in project.up(cluster)}

    assert apply(direct) == {*opened, marked}
    assert len(set(project.open(direct).dns_targets())) == 2

    added = "update instance-group/on-pool-edge backends: () -> ('on-https',)"
    assert apply(balanced) == {marked, added, *changes("create", "on")}
    assert not list(project.open(balanced).outdated())
    address = project.open(balanced).dns_targets()
    project.up(moved := site("on", Https("next", load_balancer=True), public=True))
    assert (backends(project, "on"), project.open(moved).dns_targets()) == ([("on-pool-next", "CONNECTION")], address)

    assert set(notes(project, direct)) == {"ports_opened", "address_released"}
    assert changes("delete", "on") <= set(project.up(direct))
    assert not project.plan(direct)


@rarely
def test_the_machines_of_data_disks_are_backends_too(project: Project) -> None:
    project.up(cluster := site("data", data={"size": "10GiB"}))

    assert [name for name, _ in backends(project, "data")] == ["data-disk-edge-1", "data-disk-edge-2"]
    assert not project.plan(cluster)


@rarely
def test_up_reverts_manual_changes_and_keeps_the_address(project: Project) -> None:
    project.up(cluster := site("hand"))
    address = project.open(cluster).dns_targets()
    root = f"/compute/v1/{REGION}"
    project.gcp.request("DELETE", f"{root}/forwardingRules/hand-https-udp")
    project.gcp.request("PATCH", f"{root}/healthChecks/hand-https", {"checkIntervalSec": 60})
    project.gcp.request("PATCH", f"{root}/backendServices/hand-https", {"connectionDraining": None})
    project.gcp.settle(30)

    assert [" ".join(one.split()[:2]) for one in project.up(cluster)] == [
        "update health-check/hand-https",
        "update backend-service/hand-https",
        "create forwarding-rule/hand-https-udp",
    ]
    assert (project.open(cluster).dns_targets(), len(backends(project, "hand"))) == (address, 1)
    assert not project.plan(cluster)


@rarely
def test_an_address_of_others_with_the_same_name_is_not_used(project: Project) -> None:
    project.gcp.request("POST", f"/compute/v1/{REGION}/addresses", {"name": "taken-https"})
    project.gcp.settle(30)

    with pytest.raises(BootstrapError, match="address of this name that does not belong to the cluster"):
        project.up(site("taken"))
    project.down(site("taken"))
    assert read(project, "addresses/taken-https")["status"] == "RESERVED"


@rarely
@pytest.mark.skipif(not witnesses.is_there("gcloud"), reason="the header of the test run says that gcloud is absent")
def test_gcloud_finds_the_load_balancer(project: Project, tmp_path: Path) -> None:
    project.up(cluster := site("seen"))

    def describe(kind: str, name: str) -> Any:
        return gcloud.run(project.gcp, tmp_path, "compute", kind, "describe", name, "--region=europe-west3")

    rule = describe("forwarding-rules", "seen-https-tcp")
    service = describe("backend-services", "seen-https")
    assert (
        [rule["IPAddress"]] == project.open(cluster).dns_targets() == [describe("addresses", "seen-https")["address"]]
    )
    assert rule["backendService"] == service["selfLink"]
    assert service["healthChecks"] == [describe("health-checks", "seen-https")["selfLink"]]
    assert (service["loadBalancingScheme"], service["connectionDraining"]) == ("EXTERNAL", {"drainingTimeoutSec": 30})
