"""The IAM policy that operators need in addition for `https.load_balancer`."""

from __future__ import annotations

from bootstrap.providers.aws.names import aws_balancer
from bootstrap.providers.aws.network.target_groups import target_names
from bootstrap.providers.aws.policies import Document, Scope, allow, document, has_tag

SERVICE = "elasticloadbalancing"


def balancer_policy(scope: Scope) -> Document:
    """May create and change only the load balancer and the target groups with the cluster's names and tag."""
    name = aws_balancer(scope.cluster)
    paths = (f"loadbalancer/net/{name}/*", *(f"targetgroup/{one}/*" for one in target_names(scope.cluster).values()))
    own = [scope.arn(SERVICE, one) for one in paths]
    create = ["CreateLoadBalancer", "CreateTargetGroup"]
    change = ["CreateListener", "DeleteLoadBalancer", "DeleteTargetGroup", "ModifyLoadBalancerAttributes",
              "ModifyTargetGroup", "ModifyTargetGroupAttributes", "SetSubnets"]  # fmt: skip
    its_role = {"StringEquals": {"iam:AWSServiceName": f"{SERVICE}.amazonaws.com"}}
    return document(
        allow("LookAtBalancers", f"{SERVICE}:Describe*", "*"),
        allow("NewBalancer", [f"{SERVICE}:{one}" for one in create], own, has_tag(scope, "Request")),
        allow("MarkBalancer", f"{SERVICE}:AddTags", own, {"StringEquals": {f"{SERVICE}:CreateAction": create}}),
        allow("ChangeBalancer", [f"{SERVICE}:{one}" for one in change], own, has_tag(scope)),
        allow("Listeners", f"{SERVICE}:DeleteListener", scope.arn(SERVICE, f"listener/net/{name}/*")),
        allow("BalancerRole", "iam:CreateServiceLinkedRole", "*", its_role),
    )
