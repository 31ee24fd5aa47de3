"""The user's roles that containers get through `identity`. A node assumes such a role, so its trust policy must name
the node's own role.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any

from bootstrap.clouds.aws import Aws, AwsError
from bootstrap.model.cluster import Cluster, Role
from bootstrap.model.finding import Finding, Outcome, fail, ok, warn
from bootstrap.providers.aws.names import aws_role
from bootstrap.providers.aws.policies import Document, Scope, Statement, document

_PRINCIPAL = "aws:PrincipalArn"
_MATCHES = frozenset({"ArnEquals", "ArnLike", "StringEquals", "StringLike"})


def trust_policies(scope: Scope) -> dict[str, Document]:
    """Return the trust policy that each identity needs, by its ARN.

    A condition names the nodes' roles. IAM refuses a principal that does not exist yet, and forgets one that is
    deleted.
    """
    account = {"Effect": "Allow", "Principal": {"AWS": scope.arn("iam", "root")}, "Action": "sts:AssumeRole"}
    policies = {}
    for identity, roles in scope.identities.items():
        condition = {"ArnLike": {_PRINCIPAL: _list_patterns(scope, roles)}}
        policies[identity] = document({**account, "Condition": condition})
    return policies


def _list_patterns(scope: Scope, roles: tuple[Role, ...]) -> list[str]:
    """Return ARN patterns for the nodes' roles, in any path. A role's name is unique in its account."""
    patterns = []
    for role in roles:
        name = _name_role(scope, role)
        patterns += [scope.arn("iam", f"role/{name}"), scope.arn("iam", f"role/*/{name}")]
    return patterns


def _name_role(scope: Scope, role: Role) -> str:
    """Return the name of the IAM role of managers or workers. The user's profiles must have roles of the same names."""
    profiles = scope.settings.iam.profiles if scope.settings.iam else None
    return str(getattr(profiles, role)) if profiles else aws_role(scope.cluster, scope.region, role)


def check_trust(cluster: Cluster, aws: Aws) -> Iterator[Finding]:
    """Yield one finding for each identity. AWS is not contacted without one."""
    for identity, roles in cluster.identities.items():
        yield _check_role(Scope.of(cluster, aws.account), aws, identity, roles)


def find_missing_trust(cluster: Cluster, aws: Aws) -> list[Finding]:
    """Return only the failed checks. They are for plans, which do not repeat what only `doctor` can settle."""
    return [finding for finding in check_trust(cluster, aws) if finding.result is Outcome.FAIL]


def _check_role(scope: Scope, aws: Aws, identity: str, roles: tuple[Role, ...]) -> Finding:
    """Check that the role `identity` exists and trusts the nodes that have these `roles`."""
    fix = "give it the trust policy that `bootstrap iam FILE` prints"
    account = identity.split(":")[4]
    if account != scope.account:
        return warn("identity", f"cannot read the trust policy of {identity}, which is in another account", fix)
    try:
        found = _find_role(aws, identity.rpartition("/")[2])
        callers = {
            role: _find_role(aws, _name_role(scope, role)).get("Arn") or _plan_arn(scope, role) for role in roles
        }
    except AwsError as error:
        return warn("identity", f"cannot read the trust policy of {identity}: {error.what}", fix)
    if not found:
        return fail("identity", f"the role {identity} does not exist", f"create it, and {fix}")
    if found["Arn"] != identity:
        return fail("identity", f"the role {identity} has another ARN", f"write `identity: {found['Arn']}`")
    verdicts = {role: trusts(found["AssumeRolePolicyDocument"], scope, arn) for role, arn in callers.items()}
    if refused := [f"{role}s" for role, verdict in verdicts.items() if verdict is False]:
        return fail("identity", f"the role {identity} does not trust the {' and '.join(refused)}", fix)
    if None in verdicts.values():
        return warn("identity", f"the trust policy of {identity} has conditions that are not checked", fix)
    return ok("identity", f"the role {identity} trusts the nodes")


def _find_role(aws: Aws, name: str) -> Mapping[str, Any]:
    """Return the role, or {} if it does not exist."""
    try:
        return dict(aws.call("iam", "get_role", RoleName=name)["Role"])
    except AwsError as error:
        if not error.gone:
            raise
        return {}


def _plan_arn(scope: Scope, role: Role) -> str:
    """Return the ARN of a role of the nodes that does not exist yet."""
    return f"{scope.role(role).rpartition('/')[0]}/{_name_role(scope, role)}"


def trusts(policy: Document, scope: Scope, caller: str) -> bool | None:
    """Return whether a trust policy lets the role `caller` assume its role.

    None if that depends on other conditions.
    """
    statements = _as_list(policy.get("Statement"))
    allows = set()
    denials = set()
    for statement in statements:
        if statement.get("Effect") == "Allow":
            allows.add(_applies(statement, scope, caller))
        elif statement.get("Effect") == "Deny":
            denials.add(_applies(statement, scope, caller))
    may_allow = True in allows or None in allows
    if True in denials or not may_allow:
        return False
    if True in allows and None not in denials:
        return True
    return None


def _applies(statement: Statement, scope: Scope, caller: str) -> bool | None:
    """Return whether the statement applies when `caller` assumes the role. None if that cannot be determined."""
    if "NotAction" in statement or "NotPrincipal" in statement:
        return None
    principal = statement.get("Principal") or {}
    named = _as_list(principal.get("AWS") if isinstance(principal, Mapping) else principal)
    if {"*", scope.account, scope.arn("iam", "root"), caller}.isdisjoint(named):
        return False
    if not any(fnmatchcase("sts:assumerole", action.lower()) for action in _as_list(statement["Action"])):
        return False
    results = set()
    for test, keys in (statement.get("Condition") or {}).items():
        for key, values in keys.items():
            results.add(_holds(test, key, _as_list(values), caller))
    if False in results:
        return False
    if None in results:
        return None
    return True


def _holds(test: str, key: str, values: list[str], caller: str) -> bool | None:
    """Return whether one condition of a statement is true for `caller`. None for a condition that is not checked."""
    if test not in _MATCHES:
        return None
    if key.lower() == _PRINCIPAL.lower():
        if test == "StringEquals":
            return caller in values
        return any(fnmatchcase(caller, value) for value in values)
    if key.lower() == "sts:externalid":  # the nodes send none
        return False
    return None


def _as_list(value: Any) -> list[Any]:
    """Return a field of a policy as a list. IAM also allows a single value."""
    if value is None:
        return []
    return value if isinstance(value, list) else [value]
