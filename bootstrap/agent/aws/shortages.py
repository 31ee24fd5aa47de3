"""The machines that an Auto Scaling group wants, and does not get. The caller translates the errors."""

from __future__ import annotations

import time
from typing import NamedTuple

from bootstrap.agent.protocol.text import format_stamp

from .fetch import Aws
from .stores import query

_MAX_ACTIVITIES = "20"
_LAUNCH_SECONDS = 4  # in which a launch that has begun appears in its group


class Size(NamedTuple):
    """`staying` are the instances that the group is not terminating."""

    desired: int
    minimum: int
    staying: list[str]


def read_size(aws: Aws, group: str) -> Size:
    """A group that does not exist wants no machines."""
    page = query(aws, "autoscaling", "DescribeAutoScalingGroups", {"AutoScalingGroupNames.member.1": group})
    found = page.find("DescribeAutoScalingGroupsResult/AutoScalingGroups/member")
    if found is None:
        return Size(0, 0, [])
    states = {
        item.findtext("InstanceId", ""): item.findtext("LifecycleState", "")
        for item in found.iterfind("Instances/member")
    }
    staying = [instance for instance, state in states.items() if state.startswith(("Pending", "InService"))]
    return Size(int(found.findtext("DesiredCapacity", "")), int(found.findtext("MinSize", "")), staying)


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

    So the size is raised again for a machine that starts at the same moment.
    """
    before = read_size(aws, group)
    size = max(least, before.minimum, len(before.staying))
    if size >= before.desired:
        return None
    set_size(aws, group, size)
    for _ in range(_LAUNCH_SECONDS):
        time.sleep(1)
        after = read_size(aws, group)
        if len(after.staying) > size and after.desired in (size, before.desired):
            size = len(after.staying)
            set_size(aws, group, size)
    return size if size < before.desired else None
