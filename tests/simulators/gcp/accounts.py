"""The small APIs of a project: service accounts, the project's own policy and its enabled services."""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

from tests.simulators.gcp.calls import Call
from tests.simulators.gcp.faults import Faults
from tests.simulators.gcp.listing import chosen, page
from tests.simulators.gcp.policies import Policies
from tests.simulators.gcp.refusals import Refused
from tests.simulators.gcp.timeline import Timeline

APIS = (
    "compute",
    "secretmanager",
    "storage",
    "iam",
    "iamcredentials",
    "cloudresourcemanager",
    "iap",
    "serviceusage",
    "logging",
    "monitoring",
    "artifactregistry",
    "orgpolicy",
)
Item = dict[str, Any]


class Accounts:
    """`accounts` has the service accounts by email address, `services` whether an API is enabled."""

    def __init__(self, project: str, number: str, policies: Policies, timeline: Timeline, faults: Faults) -> None:
        self._project = project
        self._number = number
        self._policies = policies
        self._timeline = timeline
        self._faults = faults
        self.accounts: dict[str, Item] = {}
        self.services = {f"{api}.googleapis.com": True for api in APIS}
        self.locations: Item = {"allValues": "ALLOW"}  # the effective list of the policy gcp.resourceLocations
        self.enforced: set[str] = set()  # boolean constraints, such as compute.requireOsLogin
        self.trusted_images: Item = {"allValues": "ALLOW"}  # the effective list of compute.trustedImageProjects
        self.public_machines: Item = {"allValues": "ALLOW"}  # the effective list of compute.vmExternalIpAccess
        self.parameters: dict[str, Item] = {}  # of managed constraints
        self.page_size = 100
        self.lifetimes: dict[str, int] = {}  # seconds of the tokens of accounts, if not an hour
        self.issue: Callable[[str, list[str]], str] = lambda _email, _scopes: ""  # returns a new access token
        self._ids = itertools.count(100_000_000_000_000_000_001)
        self.methods = {
            "serviceAccounts.create": self._create,
            "serviceAccounts.get": self._account,
            "serviceAccounts.list": self._list,
            "serviceAccounts.delete": self._delete,
            "serviceAccounts.getIamPolicy": lambda call: policies.show(self._account(call)["name"], call),
            "serviceAccounts.setIamPolicy": lambda call: policies.set(self._account(call)["name"], call.body["policy"]),
            "serviceAccounts.generateAccessToken": self._generate_token,
            "projects.get": self._get_project,
            "projects.getIamPolicy": lambda call: policies.show(f"projects/{project}", call),
            "projects.setIamPolicy": lambda call: policies.set(f"projects/{project}", call.body["policy"]),
            "projects.getEffectiveOrgPolicy": self._get_org_policy,
            "policies.getEffectivePolicy": self._get_effective_policy,
            "projects.testIamPermissions": self._test,
            "services.get": lambda call: self._service(call.get("servicesId")),
            "services.batchGet": lambda call: {
                "services": [self._service(name.rsplit("/", 1)[1]) for name in call.lists["names"]]
            },
            "services.list": self._list_services,
            "services.enable": lambda call: self._enable([call.get("servicesId")]),
            "services.batchEnable": lambda call: self._enable(call.body["serviceIds"]),
            "operations.get": lambda call: {
                "name": f"operations/{call.get('operationsId')}",
                "done": True,
                "response": {},
            },
        }

    def _get_org_policy(self, call: Call) -> Item:
        """A boolean policy that is not enforced is an empty object."""
        constraint = call.body["constraint"].removeprefix("constraints/")
        if ".managed." in constraint:  # terraform-google-modules/terraform-google-org-policy#183
            said = "Managed constraints are only supported with Org Policy V2 API."
            raise Refused(400, "badRequest", f"constraints/{constraint} is in a Managed constraint format. {said}")
        if constraint == "compute.trustedImageProjects":
            return {**call.body, "listPolicy": self.trusted_images}
        if constraint == "compute.vmExternalIpAccess":
            return {**call.body, "listPolicy": self.public_machines}
        if constraint == "gcp.resourceLocations":
            return {**call.body, "listPolicy": self.locations}
        return {**call.body, "booleanPolicy": {"enforced": True} if constraint in self.enforced else {}}

    def _get_effective_policy(self, call: Call) -> Item:
        constraint = call.get("policiesId")
        rule = {"enforce": constraint in self.enforced, "parameters": self.parameters.get(constraint, {})}
        return {"name": f"projects/{self._number}/policies/{constraint}", "spec": {"rules": [rule]}}

    def email(self, name: str) -> str:
        return f"{name}@{self._project}.iam.gserviceaccount.com"

    def has(self, email: str) -> bool:
        """Whether machines can use the account: one of this project's that is known everywhere, or the default one."""
        known = [one for one in self.accounts if self._policies.accounts[one] <= self._timeline.now()]
        return email in {*known, "default", f"{self._number}-compute@developer.gserviceaccount.com"}

    def _create(self, call: Call) -> Item:
        name = call.body.get("accountId", "")
        if not re.fullmatch(r"[a-z](?:[-a-z0-9]{4,28}[a-z0-9])", name):
            raise Refused(
                400, "invalid", f'The account ID "{name}" must be 6 to 30 lowercase letters, digits and hyphens.'
            )
        if (email := self.email(name)) in self.accounts:
            where = f"projects/{self._project}"
            raise Refused(409, "alreadyExists", f"Service account {name} already exists within project {where}.")
        late = self._faults.take("late-iam")
        self._policies.accounts[email] = self._timeline.now() + (late.seconds if late else 0.0)
        number = str(next(self._ids))
        self.accounts[email] = {
            **call.body.get("serviceAccount", {}),
            "name": f"projects/{self._project}/serviceAccounts/{email}",
            "projectId": self._project,
            "uniqueId": number,
            "email": email,
            "oauth2ClientId": number,
            "etag": "MDEwMjE5MjA=",
        }
        return self.accounts[email]

    def _account(self, call: Call) -> Item:
        """By email address or unique id."""
        wanted = call.get("serviceAccountsId")
        found = next((one for one in self.accounts.values() if wanted in {one["email"], one["uniqueId"]}), None)
        late = (
            found
            and call.verb == "serviceAccounts.get"
            and self._policies.accounts[found["email"]] > self._timeline.now()
        )
        if found is None and call.verb == "serviceAccounts.delete":
            said = "Permission 'iam.serviceAccounts.delete' denied on resource (or it may not exist)."
            raise Refused(403, "forbidden", said)
        if found is None or late:
            raise Refused(404, "notFound", f"Unknown service account: {wanted}")
        return found

    def _generate_token(self, call: Call) -> Item:
        lifetime = self.lifetimes.get(self._account(call)["email"], 3600)
        expires = datetime.fromtimestamp(self._timeline.now() + lifetime, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        return {"accessToken": self.issue(self._account(call)["email"], call.body["scope"]), "expireTime": expires}

    def _list(self, call: Call) -> Item:
        items, token = page(call, list(self.accounts.values()), self.page_size, "pageSize")
        return ({"accounts": items} if items else {}) | ({"nextPageToken": token} if token else {})

    def _delete(self, call: Call) -> Item:
        account = self._account(call)
        del self.accounts[account["email"]]
        self._policies.forget(account["email"], account["uniqueId"])
        self._policies.drop(account["name"])
        return {}

    def _get_project(self, call: Call) -> Item:
        if call.get("projectId") not in {self._project, self._number}:
            raise Refused(403, "forbidden", "The caller does not have permission")
        # Only a project in an organisation can have policies.
        parent = {"parent": {"type": "organization", "id": "314159265358"}} if self.enforced else {}
        return {
            **parent,
            "projectId": self._project,
            "projectNumber": self._number,
            "name": self._project,
            "lifecycleState": "ACTIVE",
            "createTime": "2025-01-01T00:00:00.000Z",
        }

    def _test(self, call: Call) -> Item:
        """The given permissions that the caller has and that no fault takes."""
        have = [
            one
            for one in call.body.get("permissions", [])
            if not self._faults.take("forbidden", one) and self._policies.allow(call.principal, one)
        ]
        return {"permissions": have} if have else {}

    def _service(self, name: str) -> Item:
        parent = f"projects/{self._number}"
        state = "ENABLED" if self.services.get(name) else "DISABLED"
        return {"name": f"{parent}/services/{name}", "parent": parent, "state": state, "config": {"name": name}}

    def _list_services(self, call: Call) -> Item:
        return {"services": chosen(call, [self._service(name) for name in self.services])}

    def _enable(self, names: list[str]) -> Item:
        self.services |= dict.fromkeys(names, True)
        return {"name": f"operations/acat.p2-{self._number}-{len(names)}", "done": False}
