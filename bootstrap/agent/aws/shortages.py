"""The machines that an Auto Scaling group wants, and does not get. The caller translates the errors."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from bootstrap.agent.protocol.text import format_stamp

from .fetch import Aws
from .stores import query

_MAX_ACTIVITIES = "20"
_BATCH_SIZE = 50  # instances whose protection one call changes
_OUTSIDE = ("Terminat", "Detach", "EnteringStandby", "Standby", "Warmed")  # how the states begin that count for no size


class Size(NamedTuple):
    """`staying` are the instances that count for the group's size. Of those in service, `protected` says whether it spares them."""

    desired: int
    minimum: int
    staying: list[str]
    protected: dict[str, bool]


def read_size(aws: Aws, group: str) -> Size:
    """A group that does not exist wants no machines."""
    page = query(aws, "autoscaling", "DescribeAutoScalingGroups", {"AutoScalingGroupNames.member.1": group})
    found = page.find("DescribeAutoScalingGroupsResult/AutoScalingGroups/member")
    if found is None:
        return Size(0, 0, [], {})
    members = {item.findtext("InstanceId", ""): item for item in found.iterfind("Instances/member")}
    staying = [key for key, item in members.items() if not item.findtext("LifecycleState", "").startswith(_OUTSIDE)]
    serving = (key for key in staying if members[key].findtext("LifecycleState") == "InService")
    protected = {key: members[key].findtext("ProtectedFromScaleIn") == "true" for key in serving}
    return Size(int(found.findtext("DesiredCapacity", "")), int(found.findtext("MinSize", "")), staying, protected)


def set_size(aws: Aws, group: str, size: int) -> None:
    params = {"AutoScalingGroupName": group, "DesiredCapacity": str(size), "HonorCooldown": "false"}
    query(aws, "autoscaling", "SetDesiredCapacity", params)


def count_refused(aws: Aws, group: str, since: float) -> int:
    """See Metadata. The group keeps its activities for six weeks, so their time matters."""
    size = read_size(aws, group)
    if (missing := size.desired - len(size.staying)) <= 0:
        return 0
    params = {"AutoScalingGroupName": group, "MaxRecords": _MAX_ACTIVITIES}
    page = query(aws, "autoscaling", "DescribeScalingActivities", params)
    activities = page.iterfind("DescribeScalingActivitiesResult/Activities/member")
    failed = (
        item.findtext("StartTime", "") for item in activities if item.findtext("StatusCode") in ("Failed", "Cancelled")
    )
    return missing if max(failed, default="")[:19] >= format_stamp(since)[:19] else 0


def withdraw(aws: Aws, group: str, least: int) -> int | None:
    """See Metadata. AWS cannot cancel a single request, and a group with too many machines chooses which one leaves.

    That happens if a machine starts at the same moment, so the caller first protects the others.
    """
    before = read_size(aws, group)
    size = max(least, before.minimum, len(before.staying))
    if size >= before.desired or not all(map(before.protected.get, before.staying)):
        return None
    set_size(aws, group, size)
    return size


def set_protection(aws: Aws, group: str, instances: Sequence[str], *, on: bool) -> None:
    for first in range(0, len(instances), _BATCH_SIZE):
        batch = enumerate(instances[first : first + _BATCH_SIZE], 1)
        params = {f"InstanceIds.member.{number}": instance for number, instance in batch}
        params.update(AutoScalingGroupName=group, ProtectedFromScaleIn=str(on).lower())
        query(aws, "autoscaling", "SetInstanceProtection", params)


def end_protection(aws: Aws, group: str, instances: Sequence[str]) -> bool:
    """See Metadata.unshield. If all instances are protected, a smaller size is that of an operator."""
    size = read_size(aws, group)
    if len(size.staying) > size.desired and not all(map(size.protected.get, size.staying)):
        return False
    set_protection(aws, group, [key for key in instances if size.protected.get(key)], on=False)
    return True
