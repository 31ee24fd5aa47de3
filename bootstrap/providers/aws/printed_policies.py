"""The policies that `bootstrap iam` prints, each short enough for IAM, and what IAM cannot limit in them."""

from __future__ import annotations

import json
from collections.abc import Callable

from bootstrap.clouds.aws import Aws
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster
from bootstrap.model.scheduled_job import ScheduledJob
from bootstrap.providers.aws import identities, logs
from bootstrap.providers.aws.balancer_policy import balancer_policy
from bootstrap.providers.aws.context import settings_of
from bootstrap.providers.aws.disk_policies import disks_policy, snapshot_policy
from bootstrap.providers.aws.job_policies import job_policy, push_images
from bootstrap.providers.aws.operator_policy import operator_policy
from bootstrap.providers.aws.policies import Document, Scope, Statement, document, manager_policy, worker_policy
from bootstrap.providers.aws.registry import list_patterns

UNKNOWN_ACCOUNT = "YOUR-ACCOUNT"  # as long as an ID, because the length of a policy is limited
MAX_POLICY_LENGTH = 6144  # characters of a managed policy, without white space

_LISTS = (
    "IAM cannot limit lists or Run Command's history, so this policy sees the settings of other clusters, "
    "and can cancel their running commands"
)
_TEMPLATE_LISTS = (
    "IAM cannot limit lists, so this policy sees the settings of other clusters, "
    "and the user-data of all launch templates in the account"
)
_TEMPLATES = (
    "while a group uses its launch template's version `$Latest` instead of a number, "
    "this policy can give new machines any instance profile of the account: Auto Scaling does not check new versions"
)
_UNTAGGED = (
    "IAM cannot tell a new resource from one without our tag, so this policy can use networks and snapshots "
    "that belong to no cluster"
)
_UNTAGGED_KEYS = "for the same reason, it can take over KMS keys that belong to no cluster; `aws.kms_key` prevents that"
_NO_BOUNDARY = (
    "an operator can write any policy for the nodes' roles, and runs commands as these roles; "
    "set a permissions boundary in `aws.iam.permissions_boundary` to keep operators from gaining more rights"
)
_REPOSITORIES = "this policy can push to each repository whose name begins like those of a stack; give each cluster its own `registry`"


def policies(
    cluster: Cluster, warn: Callable[[str], None] = lambda _: None, job: ScheduledJob | None = None
) -> tuple[str, dict[str, Document]]:
    """Return the account ID, and the policies by name: those of `job`, or without one, those of people and nodes.

    A job is a scheduled command, such as a rotation, with its own policy. If the inventory does not name the account,
    this asks AWS.
    """
    account = _find_account(cluster, warn)
    scope = Scope.of(cluster, account)
    if job:
        documents = _in_parts(str(job), job_policy(cluster, scope, job))
    else:
        documents = _for_people_and_nodes(cluster, scope)
    second = f"{job or 'operator'}_part_2"
    if second in documents:
        warn(f"one policy would be too long for IAM, so you also need `{second}`")
    return account, documents


def _for_people_and_nodes(cluster: Cluster, scope: Scope) -> dict[str, Document]:
    """Return the policies of operators, managers and workers, and those that the inventory's features need, by name.

    The entry `trust` is no policy itself: it has the trust policy of each `identity`, by its ARN.
    """
    manager = manager_policy(scope)
    if not _fits(manager["Statement"]):
        manager = document(*_without_names(manager["Statement"]))
    documents = {**_for_operators(cluster, scope), "manager": manager, "worker": worker_policy(scope)}
    if not _fits(manager["Statement"]):  # a role's inline policy can be longer
        # Each part gets every second statement.
        documents["manager_part_1"] = document(*manager["Statement"][::2])
        documents["manager_part_2"] = document(*manager["Statement"][1::2])
    if scope.identities:
        documents["trust"] = identities.trust_policies(scope)
    if any(pool.data and pool.data.snapshots for pool in cluster.pools):
        documents["snapshots"] = snapshot_policy(scope)
    return documents


def list_limits(cluster: Cluster, job: ScheduledJob | None) -> list[str]:
    """Return a sentence for each way in which the policy of this job, or else of an operator, reaches beyond the cluster."""
    if job is ScheduledJob.ROTATE:
        return []
    if job is ScheduledJob.PLAN:
        return [_TEMPLATE_LISTS]
    limits = [_LISTS]
    if job is not ScheduledJob.PATCH and list_patterns(cluster):
        limits.append(_REPOSITORIES)
    if job is not ScheduledJob.DEPLOY:
        limits += [_TEMPLATES, _UNTAGGED]
    settings = settings_of(cluster)
    if job is None and not settings.kms_key:
        limits.append(_UNTAGGED_KEYS)
    iam = settings.iam
    writes_roles = not (iam and iam.profiles) or any(pool.data for pool in cluster.pools)
    if job is None and writes_roles and not (iam and iam.permissions_boundary):
        limits.append(_NO_BOUNDARY)
    return limits


def _find_account(cluster: Cluster, warn: Callable[[str], None]) -> str:
    """Return the account ID.

    It is UNKNOWN_ACCOUNT without credentials, because a person needs the policies to ask for some.
    """
    settings = settings_of(cluster)
    try:
        return settings.account or Aws(settings.region, settings.profile).account
    except BootstrapError as error:
        # Replacing the placeholder is not enough: long names end with a hash of the account.
        fix = "before you use them, set `aws.account` in the inventory and print them again"
        warn(f"the account is unknown ({error.what}), so the policies have the placeholder {UNKNOWN_ACCOUNT}; {fix}")
        return UNKNOWN_ACCOUNT


def _for_operators(cluster: Cluster, scope: Scope) -> dict[str, Document]:
    """Return `operator`, and a policy for each further feature.

    The rights to push to ECR are in `operator` if they fit.
    """
    statements = operator_policy(scope)["Statement"]
    push = push_images(cluster, scope)
    if push and not _fits(_without_names([*statements, *push])):
        documents = {**_in_parts("operator", document(*statements)), "push": document(*push)}
    else:
        documents = _in_parts("operator", document(*statements, *push))
    if scope.disks:
        documents["disks"] = disks_policy(scope)
    if scope.balanced or scope.target_groups:
        documents["load_balancer"] = balancer_policy(scope)
    if scope.logs:
        documents["logs"] = logs.logs_policy(scope)
    return documents


def _in_parts(name: str, policy: Document) -> dict[str, Document]:
    """Return {name: policy}, shortened or split if the policy is too long for IAM.

    First its statements lose their `Sid`. If that is not enough, the last statements move to `NAME_part_2`.
    """
    if _fits(policy["Statement"]):
        return {name: policy}
    first = _without_names(policy["Statement"])
    second: list[Statement] = []
    while not _fits(first):
        second.insert(0, first.pop())
    if not second:
        return {name: document(*first)}
    return {name: document(*first), f"{name}_part_2": document(*second)}


def _without_names(statements: list[Statement]) -> list[Statement]:
    unnamed = []
    for statement in statements:
        unnamed.append({key: value for key, value in statement.items() if key != "Sid"})
    return unnamed


def _fits(statements: list[Statement]) -> bool:
    return len(json.dumps(document(*statements), separators=(",", ":"))) <= MAX_POLICY_LENGTH
