"""The largest sizes of pools and services have to fit into the networks."""

import json

import pytest

from bootstrap import inventory

CLOUD = "version: 2\ncluster: c\nprovider: aws\naws: {region: eu-central-1}\nmanagers: {count: 3}\nstacks: {shop: shop.yml}\n"
LARGE = {"default": {"ipam": {"config": [{"subnet": "10.77.0.0/22"}]}}}
SCALED = {"labels": {"bootstrap.autoscale.max": "300"}, "resources": {"reservations": {"cpus": "0.01"}}}


def read(folder, most, deploy, more="", networks=None, **service):
    stack = {"services": {"web": {"image": "x", "deploy": deploy, **service}}, "networks": networks or {}}
    (folder / "shop.yml").write_text(json.dumps(stack, indent=1))
    (folder / "c.yml").write_text(f"{CLOUD}pools: {{web: {{min: 1, max: {most}}}}}\n{more}")
    return inventory.read(folder / "c.yml", environ={})


def list_warnings(reading, code="W186"):
    return [problem.what for problem in reading.diagnostics if problem.code == code]


@pytest.mark.parametrize(
    ("most", "deploy", "needed"),
    [
        (47, {"replicas": 202}, None),
        (47, {"replicas": 203}, 254),
        (47, {"replicas": 203, "endpoint_mode": "dnsrr"}, None),
        (20, SCALED, 324),
        (130, {"mode": "global"}, 261),
        (130, {"mode": "global", "placement": {"constraints": ["node.role == manager"]}}, None),
    ],
)
def test_tasks_their_nodes_and_the_virtual_ip_count(tmp_path, most, deploy, needed):
    expected = f"network 'shop_default' has 253 addresses, but its tasks, services and nodes need up to {needed}"

    assert list_warnings(read(tmp_path, most, deploy)) == ([expected] if needed else [])


def test_the_proxies_of_https_count(tmp_path):
    https = 'https: {pool: web, load_balancer: true, sites: {shop.example.com: "shop_web:80"}}'

    assert list_warnings(read(tmp_path, 60, {"replicas": 150})) == []
    assert list_warnings(read(tmp_path, 60, {"replicas": 150}, https))[0].endswith("up to 274")


def test_a_larger_subnet_ends_the_warning(tmp_path):
    shared = {"default": {"external": True, "name": "edge"}}

    assert list_warnings(read(tmp_path, 20, SCALED, networks=LARGE)) == []
    assert list_warnings(read(tmp_path, 20, SCALED, "swarm: {subnet_size: 22}")) == []
    assert list_warnings(read(tmp_path, 20, SCALED, "networks: {edge: {subnet: 10.77.0.0/22}}", shared)) == []
    assert "'edge' has 253" in list_warnings(read(tmp_path, 20, SCALED, "networks: {edge: {}}", shared))[0]


@pytest.mark.parametrize(
    ("most", "ports", "subnet", "warns"),
    [
        (20, [], "", False),
        (20, [{"target": 80, "published": 80, "mode": "host"}], "", False),
        (20, ["80:80"], "10.200.254.0/23", True),
        (200, [], "10.200.254.0/23", False),
        (1000, [], "10.200.248.0/21", True),
    ],
)
def test_a_new_cluster_gets_an_ingress_for_its_largest_size(tmp_path, most, ports, subnet, warns):
    reading = read(tmp_path, most, {"replicas": 300}, networks=LARGE, ports=ports)

    assert (reading.cluster.ingress, bool(list_warnings(reading))) == (subnet, warns)


def test_an_address_pool_without_room_for_ingress_is_named(tmp_path):
    reading = read(tmp_path, 300, {}, "swarm: {address_pool: 10.200.0.0/23}")

    assert reading.cluster.ingress == ""
    assert ["with room for a /23" in problem.hint for problem in reading.diagnostics if problem.code == "W186"] == [
        True
    ]


@pytest.mark.parametrize(("most", "warnings"), [(1000, 0), (1001, 1)])
def test_more_than_a_thousand_workers_are_a_warning_that_strict_ignores(tmp_path, most, warnings):
    reading = read(tmp_path, most, {})

    assert len(list_warnings(reading, "W187")) == warnings
    assert {problem.as_error().severity for problem in reading.diagnostics if problem.code[:3] == "W18"} == {"remark"}


@pytest.mark.parametrize(
    ("more", "is_refused"),
    [
        ("networks: {a: {}, b: {}}", False),  # with `ingress` and the stack's network
        ("networks: {a: {}, b: {}, c: {}}", True),
        ("networks: {a: {}, b: {}, c: {subnet: 10.77.0.0/24}}", False),
    ],
)
def test_the_address_pool_needs_a_subnet_for_each_network(tmp_path, more, is_refused):
    reading = read(tmp_path, 2, {}, f"swarm: {{address_pool: 10.200.0.0/22}}\n{more}")

    expected = ["address_pool 10.200.0.0/22 has 4 subnets of /24, but the networks need 5 with `ingress`"]
    assert list_warnings(reading, "W188") == (expected if is_refused else [])
    assert bool(reading.for_deployment().errors) == is_refused


def test_the_default_address_pool_is_counted_too(tmp_path):
    networks = json.dumps({f"n{number}": {} for number in range(255)})

    assert list_warnings(read(tmp_path, 2, {}, f"networks: {networks}"), "W188")
