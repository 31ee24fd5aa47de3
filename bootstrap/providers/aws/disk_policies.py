"""The IAM policies for data disks: that of operators, and that of the role with which Data Lifecycle Manager (`dlm`)
makes snapshots. Its lifecycle policies are called schedules here.
"""

from __future__ import annotations

from bootstrap.model.naming import disk_group
from bootstrap.providers.aws.operator_policy import change_roles, create_groups, gets_tag, name_own_role
from bootstrap.providers.aws.policies import (
    Document,
    Scope,
    Statement,
    allow,
    document,
    has_no_other_tag,
    has_tag,
    use_disk_key,
)

SNAPSHOTS = "snapshots"  # the end of the role's name
LIFECYCLE_MANAGER = "dlm.amazonaws.com"


def disks_policy(scope: Scope) -> Document:
    """Return the operators' policy for creating data disks and their groups, and for managing schedules of snapshots.

    Their main policy already lets them list, change and delete volumes and snapshots.
    """
    schedules = scope.arn("dlm", "policy/*")
    request_has_tag = has_tag(scope, "Request")
    change = ["dlm:DeleteLifecyclePolicy", "dlm:GetLifecyclePolicy", "dlm:UntagResource", "dlm:UpdateLifecyclePolicy"]
    # The statement that lets EC2 use the key for EBS, limited to keys that belong to no other cluster.
    disk_key = use_disk_key(scope, "kms:ReEncrypt*")  # for a snapshot with another key
    disk_key["Condition"].update(has_no_other_tag(scope))
    return document(
        allow("NewDisk", "ec2:CreateVolume", scope.arn("ec2", "volume/*"), request_has_tag),
        *_restore(scope),
        create_groups("NewDiskGroup", scope, disk_group),
        disk_key,
        allow("ListSchedules", "dlm:GetLifecyclePolicies", "*"),
        allow("NewSchedule", "dlm:CreateLifecyclePolicy", "*", request_has_tag),
        allow("MarkSchedule", "dlm:TagResource", schedules, gets_tag(scope)),
        allow("ChangeSchedule", change, schedules, has_tag(scope)),
        *_role(scope),
    )


def _restore(scope: Scope) -> list[Statement]:
    """Allow creating disks from the snapshots in `data.from`. The main policy covers the cluster's snapshots."""
    snapshots = [_snapshots(scope, name) for name in scope.snapshots]
    return [allow("Restore", "ec2:CreateVolume", snapshots)] if snapshots else []


def _role(scope: Scope) -> list[Statement]:
    """Allow managing the role for snapshots, within the inventory's permissions boundary."""
    role = name_own_role(scope, SNAPSHOTS)
    # `harmless_actions` add no rights to a role. Actions that can add some need the condition `within_boundary`, which
    # is None if the inventory sets no boundary.
    harmless_actions, within_boundary = change_roles(scope)
    return [
        allow("PassSnapshotRole", "iam:PassRole", role),  # as in AWS's own policy, without `iam:PassedToService`
        allow("SnapshotRole", harmless_actions, role),
        allow("BoundedSnapshotRole", ["iam:CreateRole", "iam:PutRole*"], role, within_boundary),
    ]


def snapshot_policy(scope: Scope) -> Document:
    """Return the policy that lets Lifecycle Manager make snapshots of the cluster's volumes, and delete those with its tag."""
    return document(
        allow("Look", ["ec2:DescribeInstances", "ec2:DescribeSnapshot*", "ec2:DescribeVolumes"], "*"),
        allow("Copy", "ec2:CreateSnapshot", scope.arn("ec2", "volume/*"), has_tag(scope)),
        allow("Make", ["ec2:CreateSnapshot", "ec2:CreateTags"], _snapshots(scope)),
        allow("Expire", "ec2:DeleteSnapshot", _snapshots(scope), has_tag(scope)),
    )


def snapshot_trust_policy(scope: Scope) -> Document:
    """Return the trust policy: only Lifecycle Manager may assume the role, and only for policies of this account."""
    trust = {"Effect": "Allow", "Principal": {"Service": LIFECYCLE_MANAGER}, "Action": "sts:AssumeRole"}
    return document({**trust, "Condition": {"StringEquals": {"aws:SourceAccount": scope.account}}})


def _snapshots(scope: Scope, name: str = "*") -> str:
    """Return the ARN of a snapshot, or by default of all. It has no account."""
    return f"arn:{scope.partition}:ec2:{scope.region}::snapshot/{name}"
