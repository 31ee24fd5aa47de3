"""The IAM roles of managers and workers, each with its instance profile."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar, Self

from bootstrap.clouds.reads import call_all, read_all
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Role
from bootstrap.model.resource import FieldChange, Resource
from bootstrap.providers.aws.context import (
    RETRY_INTERVAL,
    AwsContext,
    call_or_empty,
    call_until_ready,
    is_owned,
    list_instances,
    name_taken,
    profile_of,
)
from bootstrap.providers.aws.names import aws_role
from bootstrap.providers.aws.policies import (
    Document,
    Scope,
    compare_policies,
    digest,
    manager_policy,
    trust_policy,
    worker_policy,
)

POLICY_NAME = "bootstrap"  # name of a role's inline policy; other attached policies are not changed
PROPAGATION_TIMEOUT = 120.0  # seconds until all of IAM knows a change
# IAM's errors for a repeated call. LimitExceeded means that the profile already has a role.
ALREADY_DONE = frozenset({"EntityAlreadyExists", "LimitExceeded"})


@dataclass(frozen=True)
class InstanceRole(Resource):
    """A role, and the instance profile of the same name through which machines use it.

    `profile` says whether there is such a profile that contains a role. `keeps_boundary` is true if `boundary` is not
    from the inventory, but was set outside bootstrap and is left in place.
    """

    kind: ClassVar[str] = "role"
    digests: ClassVar[frozenset[str]] = frozenset({"policy"})

    policy: str  # hash of `policy_document`
    boundary: str | None = None  # ARN of the permissions boundary
    profile: bool = True
    context: AwsContext = field(compare=False, repr=False, kw_only=True)
    path: str = field(default="/", compare=False, repr=False, kw_only=True)  # of a new role: IAM cannot change it
    keeps_boundary: bool = field(default=False, compare=False, repr=False, kw_only=True)
    policy_document: Mapping[str, Any] = field(default_factory=dict, compare=False, repr=False, kw_only=True)
    trust_document: Mapping[str, Any] = field(default_factory=dict, compare=False, repr=False, kw_only=True)

    @property
    def after(self) -> tuple[str, ...]:
        return (f"control/{self.context.cluster}", *self.depends)

    def create(self) -> None:
        """Create whichever of the role and the profile are missing, and write the policy.

        Raises BootstrapError if a role or profile of that name does not belong to the cluster.
        """
        # If an answer is lost, the call is repeated, and IAM refuses that because the first call has succeeded.
        # `patience` allows one more attempt for each of the three such calls, which finds what it has created.
        self.context.retry(self._complete, lambda error: error.reason in ALREADY_DONE, patience=3 * RETRY_INTERVAL)

    def _complete(self) -> None:
        """Create the role and the profile if they are missing, write the policy, and put the role into the profile."""
        aws = self.context.aws
        params = {"Path": self.path, "Tags": self.context.new_tags(self.name)}
        bounded = {"PermissionsBoundary": self.boundary} if self.boundary else {}
        if not find_own(self.context, "role", self.name):
            trust_document = json.dumps(self.trust_document)
            aws.call(
                "iam", "create_role", RoleName=self.name, AssumeRolePolicyDocument=trust_document, **params, **bounded
            )
        policy = {"PolicyName": POLICY_NAME, "PolicyDocument": json.dumps(self.policy_document)}
        call_until_ready(self.context, "iam", "put_role_policy", RoleName=self.name, **policy)
        if not self.profile:
            return
        profile = find_own(self.context, "instance_profile", self.name)
        if not profile:
            aws.call("iam", "create_instance_profile", InstanceProfileName=self.name, **params)
        if not profile.get("Roles"):
            names = {"InstanceProfileName": self.name, "RoleName": self.name}
            call_until_ready(self.context, "iam", "add_role_to_instance_profile", **names)

    def update(self, old: Self) -> None:
        """Update its policy and boundary, and create what is missing."""
        self.create()
        if old.boundary == self.boundary:
            return
        if self.boundary:
            params = {"RoleName": self.name, "PermissionsBoundary": self.boundary}
            self.context.aws.call("iam", "put_role_permissions_boundary", **params)
        else:
            self._drop("delete_role_permissions_boundary", RoleName=self.name)

    def details(self, old: Self) -> tuple[FieldChange, ...]:
        return compare_policies(old.policy_document, self.policy_document)

    def describe_unapplied(self, old: Self) -> Iterator[tuple[str, str]]:
        """Yield (what, advice) if the inventory names another path than the role has."""
        if old.path and old.path != self.path:
            fix = f"write `path: {old.path}` under `aws.iam`; another path needs a new cluster"
            yield f"the role keeps the path {old.path}, because IAM cannot change it", fix

    def list_additions(self) -> Collection[str]:
        """Return the role's permissions boundary, if any. It is the only setting that users or other tools may add."""
        return [self.boundary] if self.boundary else []

    def keep(self, foreign: Collection[str]) -> Self:
        """Return this wanted role with the boundary in `foreign`, which was set outside bootstrap.

        A role can have only one boundary, so a boundary from the inventory has priority.
        """
        return self if self.boundary else replace(self, boundary=min(foreign), keeps_boundary=True)

    def describe_kept(self, old: Self) -> Iterator[tuple[str, str]]:
        """Yield (what, advice) for a note in the plan if a boundary that was set outside bootstrap stays."""
        if self.keeps_boundary:
            fix = "write it as `aws.iam.permissions_boundary`; it must allow the policies that `bootstrap iam FILE` prints"
            yield f"the permissions boundary {old.boundary}", fix

    def delete(self) -> None:
        if profile := find_own(self.context, "instance_profile", self.name):
            for raw in profile["Roles"]:
                self._drop("remove_role_from_instance_profile", InstanceProfileName=self.name, RoleName=raw["RoleName"])
            self._drop("delete_instance_profile", InstanceProfileName=self.name)
        if find_own(self.context, "role", self.name):
            role = {"RoleName": self.name}
            for name in self.context.aws.list_all("iam", "list_role_policies", "PolicyNames", **role):
                self._drop("delete_role_policy", **role, PolicyName=name)
            for attached in self.context.aws.list_all("iam", "list_attached_role_policies", "AttachedPolicies", **role):
                self._drop("detach_role_policy", **role, PolicyArn=attached["PolicyArn"])
            self._drop("delete_role", **role)

    def _drop(self, operation: str, **params: Any) -> None:
        """Call IAM to remove something. Succeeds if it does not exist.

        IAM reports a conflict until it knows that what used the role or profile was removed.
        """
        self.context.retry(
            lambda: call_or_empty(self.context, "iam", operation, **params),
            lambda error: error.reason == "DeleteConflict",
            PROPAGATION_TIMEOUT,
        )


def wanted_roles(context: AwsContext, scope: Scope) -> list[InstanceRole]:
    """Return one role for managers and one for workers.

    If the user provides the instance profiles, only our roles that already exist are returned. They stay until the
    cluster is deleted, since running machines use them.
    """
    iam = scope.settings.iam
    if iam and iam.profiles:
        for role in Role:
            find_profile_roles(context, getattr(iam.profiles, role))  # raises if the profile does not exist
        return existing_roles(context)
    documents = {Role.WORKER: worker_policy(scope), Role.MANAGER: manager_policy(scope)}
    return [wanted_role(context, scope, role, policy, trust_policy(scope)) for role, policy in documents.items()]


def wanted_role(context: AwsContext, scope: Scope, role: str, policy: Document, trust: Document) -> InstanceRole:
    """Return a role with the inventory's path and permissions boundary. `role` is the end of its name."""
    iam = scope.settings.iam
    return InstanceRole(
        name=aws_role(context.cluster, scope.region, role),
        policy=digest(policy),
        boundary=iam.permissions_boundary if iam else None,
        context=context,
        path=iam.path if iam and iam.path else "/",
        policy_document=policy,
        trust_document=trust,
    )


def find_profile_roles(context: AwsContext, name: str) -> list[str]:
    """Return the ARNs of the roles in an instance profile of the user.

    Raises BootstrapError if the profile does not exist.
    """
    answer = call_or_empty(context, "iam", "get_instance_profile", InstanceProfileName=name)
    if not answer:
        fix = "create it, or correct its name in `aws.iam.profiles`"
        raise BootstrapError("there is no such instance profile", where=name, fix=fix, code="no_profile")
    return [str(role["Arn"]) for role in answer["InstanceProfile"]["Roles"]]


def find_role_arn(context: AwsContext, region: str, role: str) -> str:
    """Return the ARN of the cluster's own role; "" if it does not exist. `role` is the end of its name.

    The ARN is read from IAM, because it contains the role's path, which stays if the inventory's path changes.
    """
    return str(find_own(context, "role", aws_role(context.cluster, region, role), strict=False).get("Arn") or "")


def find_roles_in_use(context: AwsContext) -> set[str]:
    """Return the ARNs of the roles that the cluster's machines have. A machine keeps its role until it is replaced."""
    profiles = {profile_of(instance) for instance in list_instances(context)} - {""}
    answers = read_all(
        lambda name: call_or_empty(context, "iam", "get_instance_profile", InstanceProfileName=name), sorted(profiles)
    )
    arns: set[str] = set()
    for answer in answers:
        if answer:
            arns.update(str(role["Arn"]) for role in answer["InstanceProfile"]["Roles"])
    return arns


def existing_roles(context: AwsContext) -> list[InstanceRole]:
    """Return the cluster's roles, including incomplete ones."""
    names = [aws_role(context.cluster, context.aws.region, role) for role in Role]
    found = read_all(lambda name: existing_role(context, name), names)
    return [role for roles in found for role in roles]


def existing_role(context: AwsContext, name: str) -> list[InstanceRole]:
    """Return a list with the cluster's role of this name, or [] if neither the role nor its profile exists."""
    role, profile, policy = call_all(
        lambda: find_own(context, "role", name, strict=False),
        lambda: find_own(context, "instance_profile", name, strict=False),
        lambda: call_or_empty(context, "iam", "get_role_policy", RoleName=name, PolicyName=POLICY_NAME),
    )
    if not (role or profile):
        return []
    boundary = (role.get("PermissionsBoundary") or {}).get("PermissionsBoundaryArn")
    document = policy.get("PolicyDocument")
    return [
        InstanceRole(
            name=name,
            policy=digest(document),
            boundary=boundary,
            profile=bool(profile.get("Roles")),
            context=context,
            path=role.get("Path", ""),
            policy_document=document or {},
        )
    ]


def find_own(context: AwsContext, kind: str, name: str, *, strict: bool = True) -> dict[str, Any]:
    """Return IAM's description of the cluster's "role" or "instance_profile" of that name; {} if it does not exist.

    If it exists but does not belong to the cluster, BootstrapError is raised, or {} is returned without `strict`.
    """
    key = "".join(part.title() for part in kind.split("_"))  # `Role` or `InstanceProfile`
    resource: dict[str, Any] = call_or_empty(context, "iam", f"get_{kind}", **{f"{key}Name": name}).get(key) or {}
    if not resource or is_owned(context, resource):
        return resource
    if strict:
        raise name_taken(
            f"there is a {kind.replace('_', ' ')}", name, "delete it, or set your own in `aws.iam.profiles`"
        )
    return {}
