from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from bootstrap.clouds.aws import Aws
from bootstrap.inventory.compose.reading import read_stack
from bootstrap.model.cluster import Network, Stack, SwarmSettings
from bootstrap.providers.aws.context import AwsContext, tags_of
from bootstrap.providers.aws.network.security_groups import group_ids, group_names, security_groups_of, wanted_groups
from bootstrap.providers.aws.network.vpc import own_vpc_id
from tests.providers.aws.network_runs import HTTPS, cluster, down, plan, pool, resource_ids, shown, up
from tests.simulators.aws.saved import once

DMZ = pool("dmz", public=True, open=(HTTPS, {"port": 53, "protocol": "udp", "from": ["2001:DB8::/32"]}))
WANTED = cluster(pool(), DMZ, zones=("a",), egress="public")
ENCRYPTED = "networks: {a: {driver_opts: {encrypted: ''}}}"
GOSSIP = {("tcp", 7946, "prod-nodes"), ("udp", 7946, "prod-nodes"), ("udp", 4789, "prod-nodes")}


def inbound(aws: Aws, context: AwsContext, name: str) -> set[tuple[Any, ...]]:
    """The inbound rules of a group in EC2: (protocol, port, source)."""
    every = {one["GroupId"]: one for one in aws.list_all("ec2", "describe_security_groups", "SecurityGroups")}
    (group,) = group_ids(context, [name])
    return {
        (one["IpProtocol"], one.get("FromPort"), who)
        for one in every[group]["IpPermissions"]
        for who in (
            *(every[pair["GroupId"]]["GroupName"] for pair in one["UserIdGroupPairs"]),
            *(each["CidrIp"] for each in one["IpRanges"]),
            *(each["CidrIpv6"] for each in one["Ipv6Ranges"]),
        )
    }


def allow(aws: Aws, group: str, direction: str = "ingress", **rule: Any) -> None:
    """Add a rule manually."""
    given = {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, **rule}
    aws.call("ec2", f"authorize_security_group_{direction}", GroupId=group, IpPermissions=[given])


def test_new_groups_have_the_tags_of_the_cluster(aws: Aws, paced: AwsContext) -> None:
    once("security groups", lambda: up(WANTED, paced))

    groups = aws.list_all("ec2", "describe_security_groups", "SecurityGroups", Filters=paced.tag_filters())
    assert {one["GroupName"] for one in groups} >= {"prod-nodes", "prod-managers", "prod-pool-web"}
    assert all(tags_of(one)["Name"] == one["GroupName"] for one in groups)


def test_open_ports(aws: Aws, paced: AwsContext) -> None:
    """Swarm's ports are open for members of the groups, not for addresses."""
    once("security groups", lambda: up(WANTED, paced))

    assert inbound(aws, paced, "prod-nodes") == GOSSIP
    assert inbound(aws, paced, "prod-managers") == {("tcp", 2377, "prod-nodes"), ("tcp", 2378, "prod-nodes")}
    assert inbound(aws, paced, "prod-pool-web") == set()
    assert inbound(aws, paced, "prod-pool-dmz") == {("tcp", 443, "0.0.0.0/0"), ("udp", 53, "2001:db8::/32")}


def test_nodes_can_read_the_metrics_of_engines(aws: Aws, paced: AwsContext) -> None:
    once("security groups", lambda: up(WANTED, paced))

    up(replace(WANTED, metrics=True), paced)
    assert inbound(aws, paced, "prod-nodes") == {*GOSSIP, ("tcp", 9323, "prod-nodes")}


def stack(*texts: str, **env: str) -> Stack:
    """A stack of these files, with a service on the network `a`."""
    files = ["services: {web: {image: x, networks: [a]}}\nnetworks: {a: {}}", *texts]
    return read_stack("app", [(f"{number}.yml", text) for number, text in enumerate(files)], env, {}, Path()).stack


@pytest.mark.parametrize(
    ("texts", "env", "allowed"),
    [
        (["# not encrypted\nservices: {web: {environment: {MODE: encrypted}}}"], {}, False),
        (["volumes: {data: {driver_opts: {encrypted: 'true'}}}\nnetworks: {a: {labels: [encrypted]}}"], {}, False),
        (["networks: {unused: {driver_opts: {encrypted: ''}}}"], {}, False),
        ([ENCRYPTED, "networks: {a: {attachable: true}}"], {}, False),
        (["networks: {a: {driver: $DRIVER, driver_opts: {encrypted: ''}}}"], {"DRIVER": "weave"}, False),
        (["networks: {a: {driver: $DRIVER, driver_opts: {encrypted: ''}}}"], {"DRIVER": "overlay"}, True),
        (["networks: {a: {driver_opts: {encrypted: 'false'}}}"], {}, True),  # Docker ignores the value
        (["networks: {a: {driver_opts: {encrypted: $UNSET}}}"], {}, True),
        (["x-options: &options {encrypted: ''}\nnetworks: {a: {driver_opts: {<<: *options}}}"], {}, True),
        (["services: {job: {image: x}}\nnetworks: {default: {driver_opts: {encrypted: ''}}}"], {}, True),
    ],
)
def test_only_a_network_that_docker_encrypts_needs_esp(texts, env, allowed, paced: AwsContext) -> None:
    nodes, *_ = wanted_groups(cluster(stacks=[stack(*texts, **env)]), paced)
    assert (f"esp from {nodes.name}" in nodes.rules) == allowed


def test_esp_stays_allowed_since_an_existing_network_may_need_it(paced: AwsContext) -> None:
    """Docker never changes a network, and removes none that a file no longer has."""
    once("security groups", lambda: up(WANTED, paced))
    up(replace(WANTED, stacks=(stack(ENCRYPTED),)), paced)

    assert plan(replace(WANTED, stacks=(stack(),)), paced).changes == ()


@pytest.mark.parametrize("more", [{"networks": [Network("app", encrypted=True)]}, {"stacks": [stack(ENCRYPTED)]}])
def test_encrypted_networks_allow_esp(more: dict[str, Any], aws: Aws, paced: AwsContext) -> None:
    """Such a network may be in the inventory or in a stack. ESP has no port."""
    wanted = cluster(zones=("a",), egress="public", **more)

    up(replace(wanted, swarm=SwarmSettings(data_path_port=5789)), paced)

    gossip = {one for one in GOSSIP if one[1] != 4789} | {("udp", 5789, "prod-nodes")}
    assert inbound(aws, paced, "prod-nodes") == gossip | {("50", None, "prod-nodes")}


def test_a_manually_added_rule_is_removed(aws: Aws, paced: AwsContext) -> None:
    once("security groups", lambda: up(WANTED, paced))
    nodes, managers = group_ids(paced, ["prod-nodes", "prod-managers"])
    stranger = aws.call("ec2", "create_security_group", GroupName="x", Description="x", VpcId=own_vpc_id(paced))[
        "GroupId"
    ]
    allow(aws, nodes, IpRanges=[{"CidrIp": "0.0.0.0/0"}])
    allow(aws, nodes, UserIdGroupPairs=[{"GroupId": managers}])
    allow(aws, managers, FromPort=8000, ToPort=8100, UserIdGroupPairs=[{"GroupId": stranger}])
    allow(aws, managers, IpProtocol="-1", FromPort=-1, ToPort=-1, IpRanges=[{"CidrIp": "10.0.0.0/8"}])

    changes = {
        f"{change.resource.name} {one.name}: {one.old} -> {one.new}"
        for change in plan(WANTED, paced).changes
        for one in change.fields
    }
    up(WANTED, paced)

    assert changes == {
        "prod-nodes rules.22/tcp from 0.0.0.0/0: allowed -> None",
        "prod-nodes rules.22/tcp from prod-managers: allowed -> None",
        f"prod-managers rules.8000-8100/tcp from {stranger}: allowed -> None",
        "prod-managers rules.all from 10.0.0.0/8: allowed -> None",
    }
    assert not shown(plan(WANTED, paced))


def test_a_manually_removed_rule_is_added_again(aws: Aws, paced: AwsContext) -> None:
    once("security groups", lambda: up(WANTED, paced))
    (nodes,) = group_ids(paced, ["prod-nodes"])
    for direction in ("ingress", "egress"):
        which = [{"Name": "group-id", "Values": [nodes]}]
        rules = aws.list_all("ec2", "describe_security_group_rules", "SecurityGroupRules", Filters=which)
        one = next(rule for rule in rules if rule["IsEgress"] is (direction == "egress"))["SecurityGroupRuleId"]
        aws.call("ec2", f"revoke_security_group_{direction}", GroupId=nodes, SecurityGroupRuleIds=[one])

    assert len(up(WANTED, paced).changes[0].fields) == 2
    assert inbound(aws, paced, "prod-nodes") == GOSSIP
    assert not shown(plan(WANTED, paced))


def test_the_ipv6_rule_for_outbound_traffic_is_no_change(aws: Aws, paced: AwsContext) -> None:
    """AWS then adds one more rule to each new group."""
    response = aws.call("ec2", "create_vpc", CidrBlock="172.31.0.0/16", AmazonProvidedIpv6CidrBlock=True)
    wanted = cluster(pool(), vpc=response["Vpc"]["VpcId"], subnets={"a": "subnet-1"})

    up(wanted, paced)

    assert not shown(plan(wanted, paced))


def test_groups_that_refer_to_each_other_can_be_deleted(aws: Aws, paced: AwsContext) -> None:
    """Even with a manually added rule."""
    before = resource_ids(aws)
    up(WANTED, paced)
    nodes, managers = group_ids(paced, ["prod-nodes", "prod-managers"])
    allow(aws, nodes, UserIdGroupPairs=[{"GroupId": managers}])
    allow(aws, nodes, "egress", UserIdGroupPairs=[{"GroupId": managers}])

    down(paced)

    assert resource_ids(aws) == before


def test_ports_of_running_machines_can_change() -> None:
    """A pool's machines are in the same groups, whether or not the pool opens a port."""
    assert (
        security_groups_of(WANTED, DMZ)
        == security_groups_of(WANTED, replace(DMZ, open=()))
        == ("prod-nodes", "prod-pool-dmz")
    )
    assert security_groups_of(WANTED, WANTED.managers) == ("prod-nodes", "prod-managers")


def test_a_cluster_name_may_begin_with_sg(aws: Aws, paced: AwsContext) -> None:
    """AWS refuses names of groups that begin with `sg-`."""
    context = replace(paced, cluster="sg-prod")
    wanted = cluster(pool(), name="sg-prod", zones=("a",), egress="public")

    up(wanted, context)

    assert not shown(plan(wanted, context))
    assert group_names(context, [*group_ids(context, ["sg-prod-nodes"]), "sg-1"]) == ["sg-prod-nodes", "sg-1"]
