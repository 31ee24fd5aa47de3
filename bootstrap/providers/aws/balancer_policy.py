"""The IAM policy that operators need in addition for `https.load_balancer` and `target_groups`."""

from __future__ import annotations

from bootstrap.model.naming import disk_group, manager_group, pool_group
from bootstrap.providers.aws.names import aws_balancer
from bootstrap.providers.aws.network.target_groups import target_names
from bootstrap.providers.aws.operator_policy import FIXED_VERSION, gets_tag, name_groups
from bootstrap.providers.aws.policies import Document, Scope, Statement, allow, document, has_tag

SERVICE = "elasticloadbalancing"


def balancer_policy(scope: Scope) -> Document:
    """Return a policy to read the health of targets, attach the inventory's target groups, and change the load balancer."""
    statements = [allow("LookAtBalancers", f"{SERVICE}:Describe*", "*"), *_attach(scope)]
    if scope.balanced:
        statements += _changes(scope)
    return document(*statements)


def _attach(scope: Scope) -> list[Statement]:
    """Allow attaching only this inventory's target groups.

    With another cluster's target group, the machines would get its requests.
    """
    arns = [*scope.target_groups]
    if scope.balanced:
        arns += [scope.arn(SERVICE, f"targetgroup/{name}/*") for name in target_names(scope.cluster).values()]
    keys = ("autoscaling:TargetGroupARNs", "autoscaling:TrafficSourceIdentifiers")
    only_these = {"ForAllValues:StringLike": dict.fromkeys(keys, arns)}
    groups = name_groups(scope, manager_group, pool_group, disk_group)
    return [
        allow(
            "NewWithTargets",
            "autoscaling:CreateAutoScalingGroup",
            groups,
            {**gets_tag(scope), **only_these, **FIXED_VERSION},
        ),
        allow("AttachTargets", "autoscaling:AttachLoadBalancerTargetGroups", groups, {**has_tag(scope), **only_these}),
    ]


def _changes(scope: Scope) -> list[Statement]:
    """Allow creating and changing only the load balancer and the target groups with the cluster's names and tag."""
    name = aws_balancer(scope.cluster)
    groups = target_names(scope.cluster).values()
    paths = (f"loadbalancer/net/{name}/*", *(f"targetgroup/{group}/*" for group in groups))
    arns = [scope.arn(SERVICE, path) for path in paths]
    create = ["CreateLoadBalancer", "CreateTargetGroup"]
    change = [
        "AddTags",
        "CreateListener",
        "DeleteLoadBalancer",
        "DeleteTargetGroup",
        "ModifyLoadBalancerAttributes",
        "ModifyTargetGroup",
        "ModifyTargetGroupAttributes",
        "RemoveTags",
        "SetSubnets",
    ]
    its_role = {"StringEquals": {"iam:AWSServiceName": f"{SERVICE}.amazonaws.com"}}
    return [
        allow("LookAtVpc", "ec2:GetSecurityGroupsForVpc", "*"),  # CreateLoadBalancer calls it on the caller's behalf
        allow("NewBalancer", [f"{SERVICE}:{verb}" for verb in create], arns, has_tag(scope, "Request")),
        allow("MarkBalancer", f"{SERVICE}:AddTags", arns, {"StringEquals": {f"{SERVICE}:CreateAction": create}}),
        allow("ChangeBalancer", [f"{SERVICE}:{verb}" for verb in change], arns, has_tag(scope)),
        allow("Listeners", f"{SERVICE}:DeleteListener", scope.arn(SERVICE, f"listener/net/{name}/*")),
        allow("BalancerRole", "iam:CreateServiceLinkedRole", "*", its_role),
    ]
