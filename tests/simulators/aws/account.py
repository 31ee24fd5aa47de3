"""Everything that exists in an account, whatever cluster it belongs to, so that orphaned resources are found."""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any

Account = Counter[str]  # a line for each value: `subnets prod-public-a CidrBlock=10.20.16.0/20`
Look = Callable[[str, str, str], list[Any]]

GONE = {"deleted", "deleting", "terminated", "shutting-down"}
# Without volumes and network interfaces: AWS deletes them with their instance or gateway, moto does not.
EC2 = {
    "vpcs": "Vpcs", "subnets": "Subnets", "internet_gateways": "InternetGateways", "nat_gateways": "NatGateways",
    "addresses": "Addresses", "route_tables": "RouteTables", "vpc_endpoints": "VpcEndpoints",
    "security_groups": "SecurityGroups", "launch_templates": "LaunchTemplates",
}  # fmt: skip
# What differs between clusters of the same inventory: IDs, times, the UID, and addresses that AWS chooses.
OWN = re.compile(
    r"\b([a-z]+-[0-9a-f]{8,17}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{16,}|"
    r"\d+([.-]\d+){3}(?!/)|[0-9a-f]{2}(:[0-9a-f]{2}){5}|[A-Za-z0-9]{20,21})\b"
)
LONG = 200  # longer values are replaced by a hash
SHOWN = 20  # lines


def standing(client: Callable[[str], Any], *, alike: bool = False) -> Account:
    """All values of all resources, one line each. `client` returns boto3's client of a service.

    `alike` leaves out what differs between two clusters of the same inventory.
    """
    found: Account = Counter()
    for sort, one in _things(client):
        state = one.get("State")
        if (state.get("Name") if isinstance(state, dict) else state) not in GONE:
            found.update(f"{sort} {_name(one)} {line}" for line in _lines(one))
    return Counter(OWN.sub("#", line) for line in found.elements()) if alike else found


def differences(wanted: Account, found: Account) -> dict[str, list[str]]:
    """What is missing and what is additional, shortened for readers; {} if the accounts are equal."""
    lists = {"missing": sorted((wanted - found).elements()), "too much": sorted((found - wanted).elements())}
    return {key: lines[:SHOWN] for key, lines in lists.items() if lines}


def _things(client: Callable[[str], Any]) -> Iterator[tuple[str, Any]]:
    """AWS's descriptions, each with its resource type."""

    def look(service: str, operation: str, key: str) -> list[Any]:
        door = client(service)
        if not door.can_paginate(operation):
            return list(getattr(door, operation)()[key])
        return [one for page in door.get_paginator(operation).paginate() for one in page[key]]

    found = {sort: look("ec2", f"describe_{sort}", key) for sort, key in EC2.items()}
    found["versions"] = [one for each in found["launch_templates"] for one in _versions(client("ec2"), each)]
    found["instances"] = [
        one for some in look("ec2", "describe_instances", "Reservations") for one in some["Instances"]
    ]
    found["groups"] = look("autoscaling", "describe_auto_scaling_groups", "AutoScalingGroups")
    found["policies"] = look("autoscaling", "describe_policies", "ScalingPolicies")
    found["balancers"] = look("elbv2", "describe_load_balancers", "LoadBalancers")
    found["targets"] = look("elbv2", "describe_target_groups", "TargetGroups")
    found["parameters"] = look("ssm", "describe_parameters", "Parameters")
    found["roles"] = look("iam", "list_roles", "Roles")
    found["profiles"] = look("iam", "list_instance_profiles", "InstanceProfiles")
    found |= {"keys": list(_keys(client("kms"), look)), "buckets": list(_buckets(client("s3"), look))}
    yield from ((sort, one) for sort, every in found.items() for one in every)


def _versions(ec2: Any, template: Any) -> list[Any]:
    """The versions of launch templates."""
    template_id = {"LaunchTemplateId": template["LaunchTemplateId"]}
    return list(ec2.describe_launch_template_versions(**template_id)["LaunchTemplateVersions"])


def _keys(kms: Any, look: Look) -> Iterator[Any]:
    """The KMS keys that are not being deleted, by name."""
    names = look("kms", "list_aliases", "Aliases")
    for one in look("kms", "list_keys", "Keys"):
        about = kms.describe_key(KeyId=one["KeyId"])["KeyMetadata"]
        if about["KeyState"] == "Enabled":
            yield {**about, "names": [each["AliasName"] for each in names if each.get("TargetKeyId") == one["KeyId"]]}


def _buckets(s3: Any, look: Look) -> Iterator[Any]:
    """Each bucket with its object keys.

    The number of events in the audit trail does not count, nor does the input of commands of a killed run, which a
    lifecycle rule deletes within a day.
    """
    for one in look("s3", "list_buckets", "Buckets"):
        keys = [each["Key"] for each in s3.list_objects_v2(Bucket=one["Name"]).get("Contents", [])]
        yield {"Name": one["Name"], "keys": [key for key in keys if "/audit/" not in key and "/handed/" not in key]}


def _name(one: Any) -> str:
    tags = {tag.get("Key"): tag.get("Value") for tag in one.get("Tags") or ()}
    named = (str(value) for key, value in one.items() if key.endswith("Name") and isinstance(value, str))
    return str(tags.get("Name") or next(named, "?"))


def _lines(one: Any, path: str = "") -> Iterator[str]:
    """Every value with its path. The order of lists does not count."""
    if isinstance(one, dict):
        for key, value in one.items():
            yield from _lines(value, f"{path}.{key}" if path else key)
    elif isinstance(one, list):
        for value in one:
            yield from _lines(value, path)
    elif not isinstance(one, datetime):
        text = str(one)
        yield f"{path}={text if len(text) <= LONG else hashlib.sha256(text.encode()).hexdigest()[:12]}"
