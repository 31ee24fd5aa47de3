"""The service accounts of managers and workers, and the functions that change any IAM policy.

Only predefined roles are used, since the name of a deleted custom role stays reserved. `Role` is a node's role; IAM's
roles are strings.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, ClassVar

from bootstrap.clouds import or_none
from bootstrap.clouds.gcp.api import Gcp
from bootstrap.clouds.gcp.errors import GcpError
from bootstrap.errors import BootstrapError
from bootstrap.model.artifact_paths import ARTIFACT_REGISTRY
from bootstrap.model.cluster import Cluster, Role
from bootstrap.model.naming import fit
from bootstrap.model.resource import Resource
from bootstrap.providers.gcp.context import GcpContext, name_taken, settings_of

MAX_ID_LENGTH = 30  # characters in the ID of a service account
LIST_MACHINES = "roles/compute.viewer"
PULL = "roles/artifactregistry.reader"
WRITE_LOGS = "roles/logging.logWriter"  # Google cannot limit it to one log
RESIZE = "roles/compute.instanceAdmin.v1"  # the smallest predefined role that may change the machines of a group
TAG = "leader"  # the value of the cluster's tag, which marks the groups that the swarm's leader may change
# Allows getting the access tokens of one account. roles/iam.serviceAccountTokenCreator would also allow signing.
GET_TOKENS = "roles/iam.workloadIdentityUser"


def pulls_with_own_login(cluster: Cluster) -> bool:
    """Return whether the inventory names a registry of Google without a password.

    The login is then an access token. Swarm passes it to all nodes that run a service, so the managers get a token of
    the workers' account for it, and do not use their own.
    """
    without_password = (registry for registry, login in cluster.registries.items() if not login.get("password"))
    return any(re.fullmatch(ARTIFACT_REGISTRY, registry) for registry in without_password)


def has_tag(cluster: Cluster) -> bool:
    """Return whether the swarm's leader changes groups, which then need the cluster's tag."""
    return cluster.resizes_pools or cluster.repairs


def held_permissions(gcp: Gcp, asked: Collection[str]) -> set[str]:
    """Return those of the permissions that the user has in the project, also through groups and inherited roles."""
    path = f"v1/projects/{gcp.project}:testIamPermissions"
    answer = gcp.rest("cloudresourcemanager", "POST", path, {"permissions": sorted(asked)}, changes=False).data
    return set(answer.get("permissions") or ())


def project_roles(cluster: Cluster, role: Role) -> tuple[str, ...]:
    """Return the roles that managers or workers have in the whole project."""
    roles = []
    if role is Role.MANAGER:
        roles.append(LIST_MACHINES)
    elif pulls_with_own_login(cluster):
        roles.append(PULL)
    if cluster.logs_in_cloud:
        roles.append(WRITE_LOGS)
    return tuple(roles)


@dataclass(frozen=True)
class ServiceAccount(Resource):
    """The service account of the managers or of the workers, as a resource of a plan. `name` is its account ID.

    `roles` are its roles in the project, and `users` the emails of the accounts that may get its access tokens. Its
    access to the bucket and the secrets is set in the policies of those resources.
    """

    kind: ClassVar[str] = "service-account"

    roles: tuple[str, ...]
    users: tuple[str, ...] = ()
    context: GcpContext = field(compare=False, repr=False, kw_only=True)

    @property
    def after(self) -> tuple[str, ...]:
        """The keys of the resources to create first: the cluster's stored state, and the accounts in `users`."""
        return (f"control/{self.context.cluster}", *(f"{self.kind}/{user.partition('@')[0]}" for user in self.users))

    @property
    def email(self) -> str:
        """Its address, which all bindings refer to."""
        return _email(self.name, self.context.gcp.project)

    @property
    def member(self) -> str:
        """Its name in policies."""
        return f"serviceAccount:{self.email}"

    def create(self) -> None:
        """Create or complete it. Google knows a new account after some seconds, so the roles are retried."""
        account = {"displayName": f"{self.name}: nodes of a Docker Swarm", "description": self.context.mark}
        gcp = self.context.gcp
        try:
            gcp.rest(
                "iam",
                "POST",
                f"v1/projects/{gcp.project}/serviceAccounts",
                {"accountId": self.name, "serviceAccount": account},
            )
        except GcpError as error:
            if not error.exists:
                raise
            path = f"v1/projects/{gcp.project}/serviceAccounts/{self.email}"
            existing = self.context.retry(lambda: or_none(lambda: gcp.rest("iam", "GET", path).data), _may_be_unknown)
            if existing is not None and not self.context.owns(existing):
                raise name_taken("service account", self.name) from error
        self.context.retry_unknown_account(lambda: add_roles(project_policy(self.context.gcp), self.member, self.roles))
        for user in self.users:
            grant = partial(
                add_roles, account_policy(self.context, self.email), f"serviceAccount:{user}", (GET_TOKENS,)
            )
            self.context.retry(grant, _may_be_unknown)

    def delete(self) -> None:
        """Remove it from the project's policy, then delete it. Each attempt first checks that it is still listed."""
        remove_member(project_policy(self.context.gcp), self.member)
        gcp = self.context.gcp
        path = f"v1/projects/{gcp.project}/serviceAccounts/{self.email}"

        def delete_if_listed() -> None:
            if self.email in _own_emails(self.context):
                or_none(lambda: gcp.rest("iam", "DELETE", path))

        self.context.retry(delete_if_listed, _may_be_unknown)


def _may_be_unknown(error: GcpError) -> bool:
    """Return whether Google may not know a service account yet, or not any more.

    For such an account, Google can answer with 403, as for a missing permission.
    """
    return error.unknown_account or error.status == 403


Binding = Mapping[str, Any]  # {"role", "members", "condition"}


@dataclass(frozen=True)
class Policy:
    """An IAM policy that can be read and replaced: of the project, a bucket or a secret."""

    read: Callable[[], dict[str, Any]]
    write: Callable[[dict[str, Any]], object]


def project_policy(gcp: Gcp) -> Policy:
    """Return the project's policy, which others change too."""
    path = f"v1/projects/{gcp.project}"
    options = {"options": {"requestedPolicyVersion": 3}}  # else conditions of others would get lost
    return Policy(
        lambda: gcp.rest("cloudresourcemanager", "POST", f"{path}:getIamPolicy", options, changes=False).data,
        lambda policy: gcp.rest("cloudresourcemanager", "POST", f"{path}:setIamPolicy", {"policy": policy}),
    )


def account_policy(context: GcpContext, email: str) -> Policy:
    """Return the policy that says who may use the service account `email`."""
    gcp = context.gcp
    path = f"v1/projects/{context.gcp.project}/serviceAccounts/{email}"
    query = {"options.requestedPolicyVersion": 3}
    return Policy(
        lambda: gcp.rest("iam", "POST", f"{path}:getIamPolicy", query=query, changes=False).data,
        lambda policy: gcp.rest("iam", "POST", f"{path}:setIamPolicy", {"policy": policy}),
    )


def add_roles(policy: Policy, member: str, roles: Sequence[str]) -> None:
    """Give a member these roles. Its other roles stay, such as a user's grant that lets our nodes pull images."""

    def with_roles(bindings: list[Binding]) -> list[Binding]:
        present = _unconditional_roles(member, bindings)
        # The bindings of a deleted account with this name are removed.
        kept = _without(bindings, lambda name: name != member and _without_deleted_mark(name) == member)
        added = [{"role": role, "members": [member]} for role in roles if role not in present]
        return [*kept, *added]

    _change(policy, with_roles)


def remove_member(policy: Policy, member: str) -> None:
    """Remove all roles of a member, and those of deleted accounts with its name."""
    _change(policy, lambda bindings: _without(bindings, lambda name: _without_deleted_mark(name) == member))


def remove_from_roles(policy: Policy, roles: Mapping[str, Sequence[str]]) -> None:
    """Remove the roles that `roles` lists for each member. Roles with a condition stay."""

    def what_stays(binding: Binding) -> list[Binding]:
        if binding.get("condition"):
            return [binding]
        return _without([binding], lambda member: binding["role"] in roles.get(member, ()))

    def without_roles(bindings: list[Binding]) -> list[Binding]:
        kept = []
        for binding in bindings:
            kept += what_stays(binding)
        return kept

    _change(policy, without_roles)


def replace_bindings(policy: Policy, ours: Callable[[Binding], bool], wanted: Sequence[Binding]) -> None:
    """Replace the bindings that are `ours` by `wanted`. Others stay."""

    def replaced(bindings: list[Binding]) -> list[Binding]:
        others = [binding for binding in bindings if not ours(binding)]
        return [*others, *wanted]

    _change(policy, replaced)


def set_conditional_role(policy: Policy, member: str, role: str, condition: Mapping[str, str] | None) -> None:
    """Give a member this role under a condition. With None, remove it. A role without a condition stays."""

    def changed(bindings: list[Binding]) -> list[Binding]:
        conditional = [binding for binding in bindings if binding["role"] == role and binding.get("condition")]
        result = [binding for binding in bindings if binding not in conditional]
        result += _without(conditional, lambda name: _without_deleted_mark(name) == member)
        if condition:
            result.append({"role": role, "members": [member], "condition": condition})
        return result

    _change(policy, changed)


def _without(bindings: Sequence[Binding], unwanted: Callable[[str], bool]) -> list[Binding]:
    """Return the bindings without the `unwanted` members. A binding that has no members left is dropped."""
    kept: list[Binding] = []
    for binding in bindings:
        members = [name for name in binding["members"] if not unwanted(name)]
        if members:
            kept.append({**binding, "members": members})
    return kept


def _without_deleted_mark(member: str) -> str:
    """Return the member's name without the mark of a deleted account.

    An account that is created again is a new one for Google, and the bindings of the old one do not apply to it.
    """
    return member.removeprefix("deleted:").partition("?uid=")[0]


def _change(policy: Policy, how: Callable[[list[Binding]], list[Binding]]) -> None:
    """Replace the bindings with `how(bindings)`. If the policy's etag shows a concurrent change, try again."""
    for _ in range(10):
        current = policy.read()
        bindings = list(current.get("bindings") or ())
        changed = how(bindings)
        if changed == bindings:
            return
        try:
            policy.write({**current, "bindings": changed, "version": 3})
        except GcpError as error:
            if error.status not in {409, 412}:
                raise
        else:
            return
    fix = "run the same command again to continue"
    raise BootstrapError("other programs keep changing this IAM policy", where="gcp", fix=fix, code="gcp_busy")


def wanted_accounts(cluster: Cluster, context: GcpContext) -> list[ServiceAccount]:
    """Return the accounts for managers and workers.

    If the inventory names the user's own accounts, returns `existing_accounts`, so that none is created or deleted.
    """
    if settings_of(cluster).service_accounts:
        return existing_accounts(cluster, context)
    accounts = []
    for role in Role:
        name = _account_id(cluster.name, role)
        accounts.append(
            ServiceAccount(name, project_roles(cluster, role), _token_users(cluster, role), context=context)
        )
    return accounts


def existing_accounts(cluster: Cluster, context: GcpContext) -> list[ServiceAccount]:
    """Return the cluster's own service accounts, with those of their roles in the project that we manage."""
    names = {role: _account_id(cluster.name, role) for role in Role}
    try:
        listed = _own_emails(context)
    except GcpError as error:
        if error.status != 403 or not settings_of(cluster).service_accounts:
            raise
        _refuse_hidden_accounts(cluster, context, error)
        return []  # a user without the permission to list accounts has not created any
    ours = {role: name for role, name in names.items() if _email(name, context.gcp.project) in listed}
    if not ours:
        return []
    bindings = project_policy(context.gcp).read().get("bindings") or ()
    accounts = []
    for role, name in ours.items():
        email = _email(name, context.gcp.project)
        granted = roles_of(email, bindings)
        roles = tuple(grant for grant in project_roles(cluster, role) if grant in granted)
        users = _token_users(cluster, role)
        if users:
            policy = or_none(account_policy(context, email).read) or {}
            users = tuple(user for user in users if GET_TOKENS in roles_of(user, policy.get("bindings") or ()))
        accounts.append(ServiceAccount(name, roles, users, context=context))
    return accounts


def roles_of(email: str, bindings: Sequence[Binding]) -> set[str]:
    """Return the roles that these bindings give to a service account without a condition."""
    return _unconditional_roles(f"serviceAccount:{email}", bindings)


def _unconditional_roles(member: str, bindings: Sequence[Binding]) -> set[str]:
    roles = set()
    for binding in bindings:
        if member in binding["members"] and not binding.get("condition"):
            roles.add(str(binding["role"]))
    return roles


def _token_users(cluster: Cluster, role: Role) -> tuple[str, ...]:
    """Return the accounts that get access tokens of the account for this role."""
    needed = role is Role.WORKER and pulls_with_own_login(cluster)
    return (account_email(cluster, Role.MANAGER),) if needed else ()


def account_email(cluster: Cluster, role: Role) -> str:
    """Return the service account of machines with that role: the user's, or the cluster's own."""
    settings = settings_of(cluster)
    accounts = settings.service_accounts
    if accounts:
        return str(getattr(accounts, str(role)))
    return _email(_account_id(cluster.name, role), settings.project)


def _own_emails(context: GcpContext) -> set[str]:
    """Return the addresses of the existing service accounts that belong to the cluster."""
    path = f"v1/projects/{context.gcp.project}/serviceAccounts"
    accounts = context.gcp.rest_list("iam", path, "accounts", pageSize=100)
    return {str(account["email"]) for account in accounts if context.owns(account)}


def _refuse_hidden_accounts(cluster: Cluster, context: GcpContext, error: GcpError) -> None:
    """Raise BootstrapError if the cluster was created with its own service accounts: `down` would leave them behind."""
    created = {_email(_account_id(cluster.name, role), context.gcp.project) for role in Role}
    templates = context.find_all("global/instanceTemplates")
    used = {email for raw in templates for email in emails_of(raw)}
    named = {account_email(cluster, role) for role in Role}
    if (created & used) - named:
        what = "the cluster has its own service accounts, which you may not list"
        fix = "remove `gcp.service_accounts`, then grant the roles that `bootstrap iam FILE` prints"
        raise BootstrapError(what, where="gcp.service_accounts", fix=fix, code="gcp_denied") from error


def emails_of(template: Mapping[str, Any]) -> list[str]:
    """Return the service accounts of machines that are created from an instance template."""
    return [str(account["email"]) for account in template["properties"].get("serviceAccounts") or ()]


def _account_id(cluster: str, role: Role) -> str:
    return fit(f"{cluster}-{role}s", MAX_ID_LENGTH)


def _email(name: str, project: str) -> str:
    """Return the address of a service account.

    Projects of organisations have IDs such as `example.com:prod`, whose order is reversed in addresses.
    """
    domain, _, plain = project.rpartition(":")
    owner = f"{plain}.{domain}" if domain else plain
    return f"{name}@{owner}.iam.gserviceaccount.com"


# What nodes may do in the cluster's bucket, and in which folder. Backups have all keys of the swarm, so workers read only
# the folder of the control object, which also has the agent.
IN_BUCKET = {Role.WORKER: ("roles/storage.objectViewer", "control/"), Role.MANAGER: ("roles/storage.objectUser", "")}
READER = "roles/secretmanager.secretAccessor"
WRITER = "roles/secretmanager.secretVersionManager"


def tag_key(cluster: str) -> str:
    """Return the short name of the key of the cluster's tag. It is unique in the project."""
    return f"bootstrap-{cluster}"


def on_tagged_groups(project: str, cluster: str) -> dict[str, str]:
    """Return the condition that limits a role to groups with the cluster's tag."""
    return {"title": "cluster", "expression": f'resource.matchTag("{project}/{tag_key(cluster)}", "{TAG}")'}


def in_folder(bucket: str, cluster: str, folder: str) -> dict[str, str]:
    """Return the condition that limits a role to a folder of the cluster in a bucket.

    It also allows listing the bucket: without that permission, a missing object is 403, not 404.
    """
    name = f"projects/_/buckets/{bucket}"
    expression = f'resource.name == "{name}" || resource.name.startsWith("{name}/objects/{cluster}/{folder}")'
    return {"title": "cluster", "expression": expression}
