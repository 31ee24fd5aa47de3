"""What Google's refusals mean, and what the user can do about them."""

from __future__ import annotations

import re

from bootstrap.clouds import USE_OPERATOR, CloudError, Fault

RERUN_HINT = "run the same command again to continue"
LOGIN_COMMAND = "gcloud auth login --update-adc"  # logs in both `gcloud`, for its tunnels, and Google's libraries
LOGIN_HINT = f"run `{LOGIN_COMMAND}`, then run the same command again"
# The APIs that bootstrap needs. Each of them is disabled in a new project.
APIS = (
    "compute.googleapis.com",
    "secretmanager.googleapis.com",
    "storage.googleapis.com",
    "iam.googleapis.com",
    "cloudresourcemanager.googleapis.com",
    "iap.googleapis.com",
)
_BUSY = re.compile(r"ateLimitExceeded|RATE_LIMIT_EXCEEDED|resourceNotReady|operationInProgress|backendError")
_THROTTLED = re.compile(r"ateLimitExceeded|RATE_LIMIT_EXCEEDED")
_BUSY_OPERATION = re.compile(r"RESOURCE_NOT_READY|OPERATION_RATE_EXCEEDED|CONCURRENT_OPERATIONS_QUOTA_EXCEEDED")
_EXISTS = {"alreadyExists", "ALREADY_EXISTS", "RESOURCE_ALREADY_EXISTS", "conflict"}
_NEW_ACCOUNT = re.compile(r"unknown service account|service ?account\b.*(does not exist|not found)", re.IGNORECASE)
_QUOTA = re.compile(r"quota", re.IGNORECASE)
_DISABLED = re.compile(r"accessNotConfigured|SERVICE_DISABLED")
_BILLING = re.compile(r"BILLING|accountDisabled")
_NO_BILLING = re.compile(r"\bbilling (account|must|to be)", re.IGNORECASE)  # some services have no code for this
_POLICY = re.compile(r"POLICY_VIOLATED|ORG_POLICY|orgPolicy|vpcServiceControls")
_SCOPES = {"ACCESS_TOKEN_SCOPE_INSUFFICIENT", "insufficientPermissions"}
NO_NETWORK_HINT = "use an existing network with `gcp.network.name` and `gcp.network.subnetwork`"
NO_ADDRESS_HINT = "remove `https.load_balancer` and write `public: true` for the machines of `https.pool`"
_QUOTA_ALTERNATIVES = {  # by the collection of the resource that exceeds a quota
    "networks": NO_NETWORK_HINT,
    "addresses": NO_ADDRESS_HINT,
}
PERMANENT_HINT = (
    "Google refuses this each time: change the inventory's setting that its message names; "
    "if there is none, report the message as a bug of bootstrap"
)


class GcpError(CloudError):
    """Google refused the call or did not answer.

    `status` is the HTTP status, 0 without an answer. `reason` is Google's code, such as `notFound` or
    `ZONE_RESOURCE_POOL_EXHAUSTED`.
    """

    def __init__(self, what: str, *, where: str, fix: str, code: str, status: int = 0, reason: str = "") -> None:
        super().__init__(what, where=where, fix=fix, code=code)
        self.status = status
        self.reason = reason

    @property
    def gone(self) -> bool:
        return self.status == 404

    @property
    def unknown_account(self) -> bool:
        """Whether the call names a service account that Google does not know yet, which takes a minute or more."""
        return self.status in {400, 404} and bool(_NEW_ACCOUNT.search(self.what))

    @property
    def in_use(self) -> bool:
        """Whether the resource cannot be deleted because another one uses it."""
        return "resourceInUse" in self.reason or "RESOURCE_IN_USE" in self.reason

    @property
    def fault(self) -> Fault | None:
        if self.status == 0:
            return Fault.NO_ANSWER if self.code == "gcp_unreachable" else None
        if self.status == 429 or _THROTTLED.search(self.reason):
            return Fault.THROTTLED
        if self.status in {408, 500, 502, 503, 504} or self.reason == "backendError":
            return Fault.SERVER_ERROR
        return Fault.NOT_READY if _BUSY.search(self.reason) else None

    @property
    def failed_busy(self) -> bool:
        """Whether Google accepted a change, but was too busy for it."""
        return bool(_BUSY_OPERATION.search(self.reason))

    @property
    def stale(self) -> bool:
        """Whether the resource has changed since it was read."""
        return self.status == 412 and "fingerprint" in self.what.lower()

    @property
    def invalid(self) -> bool:
        """Whether Google refuses a value in the request, and would do so again."""
        return self.status in {400, 412} and self.fix == PERMANENT_HINT

    @property
    def exists(self) -> bool:
        return self.status == 409 and self.reason in _EXISTS


def explain_error(what: str, where: str, status: int, reason: str, project: str) -> GcpError:
    """Return an error with a fix for the user, from Google's message (`what`), HTTP status and code (`reason`).

    `where` names the call that has failed. Only for a temporary error is the fix just to run the command again.
    """
    text = what.strip().rstrip(".") or "the call failed"
    label = reason or f"HTTP {status}"
    error = GcpError(f"{text} ({label})", where=where, fix="", code="gcp_refused", status=status, reason=reason)
    advice = _advise_on_project(error, project) or _advise_on_limit(error) or _advise_on_call(error)
    error.fix, error.code = advice
    return error


def _advise_on_project(error: GcpError, project: str) -> tuple[str, str] | None:
    """Return the fix and our error code if the project's settings forbid the call, else None."""
    what = error.what
    reason = error.reason
    where = error.where
    if _DISABLED.search(reason) or "has not been used in project" in what:
        named = re.search(r"[a-z]+\.googleapis\.com", what)
        if named:
            service = named[0]
        elif ":" in where:
            service = f"{where.partition(':')[0]}.googleapis.com"
        else:
            service = "compute.googleapis.com"
        needed = " ".join(dict.fromkeys([service, *APIS]))  # all at once, since each takes a minute
        return (
            f"run `gcloud services enable {needed} --project {project}`, wait a minute, then {RERUN_HINT}",
            "gcp_disabled",
        )
    if _BILLING.search(reason) or _NO_BILLING.search(what):
        return f"enable billing for project {project} in the Google Cloud console, then {RERUN_HINT}", "gcp_billing"
    if _POLICY.search(reason) or "constraints/" in what:  # for the latter, the code is only `conditionNotMet`
        fix = "ask the administrators of your organisation to allow it, or name existing resources in the inventory"
        return f"{fix}, then {RERUN_HINT}", "gcp_policy"
    return None


def _advise_on_limit(error: GcpError) -> tuple[str, str] | None:
    """Return the fix and our error code if a capacity, a rate or a quota is exhausted, else None."""
    if "RESOURCE_POOL_EXHAUSTED" in error.reason or "stockout" in error.reason.lower():
        return f"choose another machine type or zone, or try later; {RERUN_HINT}", "gcp_stockout"
    if error.status == 429 or _BUSY.search(error.reason) or error.failed_busy:
        return f"Google limits the rate of calls; wait a minute, then {RERUN_HINT}", "gcp_throttled"
    if _QUOTA.search(error.reason):
        fixes = [fix for name, fix in _QUOTA_ALTERNATIVES.items() if name in re.split(r"\W", error.where)]
        fixes.append("request a higher quota in the Google Cloud console (IAM & Admin, Quotas)")
        return f"{', or '.join(fixes)}, then {RERUN_HINT}", "gcp_quota"
    return None


def _advise_on_call(error: GcpError) -> tuple[str, str]:
    """Return the fix and our error code for all other errors."""
    if error.status == 401:
        return LOGIN_HINT, "E120"
    if error.status == 403:
        if error.reason in _SCOPES:
            return LOGIN_HINT, "gcp_denied"
        fix = f"{USE_OPERATOR}; only to the operator, grant the roles that `bootstrap iam FILE` prints"
        return f"{fix}, then {RERUN_HINT}", "gcp_denied"
    if error.in_use:
        fix = f"delete or detach the resource that uses it, then {RERUN_HINT}"
    elif error.exists:
        fix = f"delete or rename the existing resource, then {RERUN_HINT}"
    elif error.unknown_account:
        fix = f"check that the service account exists; a new one needs some minutes, then {RERUN_HINT}"
    elif error.gone:
        fix = f"check that the resources which the inventory names exist, then {RERUN_HINT}"
    elif error.fault or error.stale or error.status == 499 or error.reason in {"ABORTED", "aborted"}:
        fix = RERUN_HINT
    else:
        fix = PERMANENT_HINT
    return fix, "gcp_refused"
