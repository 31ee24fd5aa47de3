"""Check what a GCP project must allow before a new cluster is created: APIs, policies, network, zones, quotas and
access.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from difflib import SequenceMatcher
from functools import partial
from typing import Any

from bootstrap.clouds import ONLY_IF_NEW, or_none
from bootstrap.clouds.gcp.api import Gcp
from bootstrap.clouds.gcp.errors import APIS, GcpError
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster
from bootstrap.model.finding import Finding, attempt, fail, ok, warn
from bootstrap.providers.base import ACCESS_CHECK
from bootstrap.providers.fleet import check_zones
from bootstrap.providers.gcp.context import last_part, settings_of
from bootstrap.providers.gcp.identity import held_permissions, pulls_with_own_login
from bootstrap.providers.gcp.logins import TUNNEL_HINT, require_gcloud_login, require_usable_key
from bootstrap.providers.gcp.machines import offers
from bootstrap.providers.gcp.network.vpc import network_of, subnetwork_of
from bootstrap.providers.gcp.registry import REGISTRY_API, list_registries
from bootstrap.providers.quotas import list_failed
from bootstrap.providers.ranges import NETWORK_CHECK, check_ranges

LOCATIONS = "constraints/gcp.resourceLocations"
FATAL_POLICIES = {  # boolean constraints, each with what it prevents
    "compute.requireOsLogin": "forbids the SSH keys in a machine's metadata, with which `bootstrap` logs in",
    "compute.requireShieldedVm": "forbids machines without Secure Boot, which the cluster's machines lack",
    "compute.disableGuestAttributesAccess": "disables the guest attributes, from which `bootstrap` reads host keys",
}
MANAGED_POLICIES = {  # their successors, which only the Organization Policy API knows
    "compute.managed.requireOsLogin": FATAL_POLICIES["compute.requireOsLogin"],
    "compute.managed.disableGuestAttributesAccess": FATAL_POLICIES["compute.disableGuestAttributesAccess"],
}
TRUSTED_IMAGES = "constraints/compute.trustedImageProjects"
MANAGED_TRUSTED_IMAGES = "compute.managed.trustedImageProjects"
PUBLIC_ADDRESSES = "compute.vmExternalIpAccess"  # a list of the machines that may have one
MANAGED_PUBLIC_ADDRESSES = "compute.managed.vmExternalIpAccess"
TUNNEL_PERMISSION = "iap.tunnelInstances.accessViaIAP"
_PROJECT_ID = re.compile(r"projects/[a-z][^:]*")
_REGION = re.compile(r"[a-z]+-[a-z]+\d+")
Check = Callable[[], Iterable[Finding]]


def check_account(cluster: Cluster, gcp: Gcp, check_quota: Check, check_network_quotas: Check) -> Iterator[Finding]:
    """Yield the findings about the project for a new cluster. A check that Google refuses has none."""
    yield from _if_answered(partial(check_apis, cluster, gcp))
    yield from _if_answered(partial(_check_locations, cluster, gcp))
    for constraint in FATAL_POLICIES:
        yield from _if_answered(partial(_check_policy, gcp, constraint))
    yield from _if_answered(partial(_check_managed_policies, cluster, gcp))
    yield from _if_answered(partial(_check_public_addresses, cluster, gcp))
    yield from _if_answered(partial(_check_trusted_images, cluster, gcp))
    yield from _if_answered(partial(_check_subnetwork, cluster, gcp))
    zones = _if_answered(partial(check_offers, cluster, gcp))
    yield from zones
    if all(finding.result == "ok" for finding in zones):  # else the sizes of the machine types are unknown
        yield from _if_answered(check_quota)
    # Only the failures are kept: the plan prints the warnings of this check, also for a cluster that exists.
    yield from list_failed(_if_answered(check_network_quotas))


def check_access(cluster: Cluster, gcp: Gcp) -> Iterator[Finding]:
    """Yield the findings about the user's SSH key, and with Identity-Aware Proxy about `gcloud` and the tunnel."""
    yield from attempt(ACCESS_CHECK, require_usable_key)
    if settings_of(cluster).access == "iap":
        yield from attempt(ACCESS_CHECK, require_gcloud_login)
        yield from _if_answered(partial(_check_tunnel_permission, gcp))


def _if_answered(check: Check) -> list[Finding]:
    """Return the findings of a check; none if Google refuses one of its calls."""
    try:
        return list(check())
    except GcpError:
        return []


def check_apis(cluster: Cluster, gcp: Gcp) -> Iterator[Finding]:
    """Yield whether the APIs are enabled: only a warning if `up` may succeed without the disabled ones.

    Raises GcpError.
    """
    needed = list(APIS)
    if pulls_with_own_login(cluster) or cluster.identities:
        needed.append("iamcredentials.googleapis.com")
    if cluster.logs_in_cloud:
        needed.append("logging.googleapis.com")
    if any(path.project == gcp.project for path in list_registries(cluster)):
        needed.append(REGISTRY_API)
    names = [f"projects/{gcp.project}/services/{api}" for api in needed]
    batch = gcp.rest("serviceusage", "GET", f"v1/projects/{gcp.project}/services:batchGet", query={"names": names}).data
    missing = [last_part(api["name"]) for api in batch.get("services") or () if api.get("state") != "ENABLED"]
    if not missing:
        yield ok("apis", f"enabled: {', '.join(api.partition('.')[0] for api in needed)}")
        return
    # Google documents that IAP keeps working if its API is disabled, and users report the same for buckets.
    optional = {"iap", "storage"}
    if settings_of(cluster).service_accounts:
        optional.add("iam")
    if not cluster.has_builds:
        optional.add("artifactregistry")
    what = f"disabled: {', '.join(missing)}"
    fix = f"run `gcloud services enable {' '.join(missing)} --project {gcp.project}`"
    if all(api.partition(".")[0] in optional for api in missing):
        yield warn("apis", what, fix)
    else:
        yield fail("apis", what, fix, code="gcp_disabled")


def check_offers(cluster: Cluster, gcp: Gcp) -> Iterator[Finding]:
    """Yield whether the region has the cluster's zones, and these offer its machine types. Raises GcpError."""
    offered = offers.find_offers(gcp, cluster)
    advice = partial(offers.zone_advice, cluster, offered)
    try:
        yield ok("zones", check_zones(cluster, cluster.groups, offered, gcp.region, fix=advice))
    except BootstrapError as error:
        yield fail("zones", error.what, error.fix, code=error.code)


def _check_locations(cluster: Cluster, gcp: Gcp) -> Iterator[Finding]:
    """Yield a failure if the organisation's policy forbids the region or one of the zones.

    The effective policy expands location groups into regions and zones. A group that it leaves unexpanded, as `in:…`,
    may contain the region, so an allow list with such a value causes no failure.
    """
    policy = _read_policy(gcp, LOCATIONS).get("listPolicy") or {}
    allowed = _list_values(policy, "allowedValues")
    denied = _list_values(policy, "deniedValues")
    is_unlisted = allowed and gcp.region not in allowed and not any(":" in value for value in allowed)
    what = f"the organisation policy {LOCATIONS} does not allow"
    ask = "ask your organisation's administrators to allow it"
    if is_unlisted or gcp.region in denied or policy.get("allValues") == "DENY":
        regions = sorted(filter(_REGION.fullmatch, allowed - denied))
        nearest = max(regions, key=lambda name: SequenceMatcher(None, name, gcp.region).ratio(), default="")
        change = f"write `region: {nearest}`" if nearest else "choose another region"
        yield fail("region", f"{what} {gcp.region}", f"{ask}, or, {ONLY_IF_NEW}, {change}", code="gcp_policy")
    elif zones := [zone for zone in cluster.zones if f"{gcp.region}-{zone}" in denied]:
        fix = f"remove it from gcp.network.zones, or {ask}"
        yield fail("region", f"{what} zone {', '.join(zones)}", fix, code="gcp_policy")


def _check_policy(gcp: Gcp, constraint: str) -> Iterator[Finding]:
    """Yield a failure if the organisation enforces this one of the FATAL_POLICIES.

    Google leaves out `enforced` if it is false.
    """
    if (_read_policy(gcp, f"constraints/{constraint}").get("booleanPolicy") or {}).get("enforced"):
        what = f"the organisation policy constraints/{constraint} {FATAL_POLICIES[constraint]}"
        command = f"gcloud resource-manager org-policies disable-enforce {constraint} --project {gcp.project}"
        fix = f"ask your organisation's administrators to run `{command}`, or use another project"
        yield fail("policy", what, fix, code="gcp_policy")


def _check_managed_policies(cluster: Cluster, gcp: Gcp) -> Iterator[Finding]:
    """Yield a failure for each enforced managed policy that the cluster would violate.

    A project outside an organisation has no policies. Inside one, the policy API is disabled until a person enables it,
    which causes a warning.
    """
    if not gcp.rest("cloudresourcemanager", "GET", f"v1/projects/{gcp.project}").data.get("parent"):
        return
    try:
        enforced = [constraint for constraint in MANAGED_POLICIES if _find_enforced_rule(gcp, constraint)]
    except GcpError as error:
        if error.code != "gcp_disabled":
            raise
        what = "cannot check the organisation policies compute.managed.*, since their API is disabled"
        yield warn("policy", what, f"run `gcloud services enable orgpolicy.googleapis.com --project {gcp.project}`")
        return
    for constraint in enforced:
        what = f"the organisation policy constraints/{constraint} {MANAGED_POLICIES[constraint]}"
        command = f"gcloud org-policies reset {constraint} --project {gcp.project}"
        fix = f"ask your organisation's administrators to run `{command}`, or use another project"
        yield fail("policy", what, fix, code="gcp_policy")
    yield from _if_answered(partial(_check_managed_addresses, cluster, gcp))
    yield from _if_answered(partial(_check_managed_images, cluster, gcp))


def _check_managed_addresses(cluster: Cluster, gcp: Gcp) -> Iterator[Finding]:
    if any(pool.public for pool in cluster.groups) and _find_enforced_rule(gcp, MANAGED_PUBLIC_ADDRESSES):
        yield _refuse_public_pools(cluster, MANAGED_PUBLIC_ADDRESSES)


def _check_managed_images(cluster: Cluster, gcp: Gcp) -> Iterator[Finding]:
    lists = _find_enforced_rule(gcp, MANAGED_TRUSTED_IMAGES).get("parameters") or {}
    return _refuse_untrusted(cluster, gcp, f"constraints/{MANAGED_TRUSTED_IMAGES}", lists)


def _check_public_addresses(cluster: Cluster, gcp: Gcp) -> Iterator[Finding]:
    """Yield a failure if a pool is public, and only listed machines may be. A group's machines have random names."""
    if not any(pool.public for pool in cluster.groups):
        return
    policy = _read_policy(gcp, f"constraints/{PUBLIC_ADDRESSES}").get("listPolicy") or {}
    allowed = _list_values(policy, "allowedValues")
    is_limited = bool(allowed) and all("/instances/" in value for value in allowed)
    if is_limited or policy.get("allValues") == "DENY":
        yield _refuse_public_pools(cluster, PUBLIC_ADDRESSES)


def _refuse_public_pools(cluster: Cluster, constraint: str) -> Finding:
    pools = ", ".join(f"'{pool.name}'" for pool in cluster.groups if pool.public)
    what = f"the organisation policy constraints/{constraint} forbids public addresses on machines"
    fix = f"remove `public: true` for {pools}, or ask your organisation's administrators to exempt the project"
    return fail("policy", what, fix, code="gcp_policy")


def _find_enforced_rule(gcp: Gcp, constraint: str) -> dict[str, Any]:
    """Return the rule with which the project enforces a managed constraint, or {}.

    Google has evaluated the conditions of an effective policy.
    """
    policy = gcp.rest("orgpolicy", "GET", f"v2/projects/{gcp.project}/policies/{constraint}:getEffectivePolicy").data
    return next((rule for rule in (policy.get("spec") or {}).get("rules") or () if rule.get("enforce")), {})


def _check_trusted_images(cluster: Cluster, gcp: Gcp) -> Iterator[Finding]:
    return _refuse_untrusted(cluster, gcp, TRUSTED_IMAGES, _read_policy(gcp, TRUSTED_IMAGES).get("listPolicy") or {})


def _refuse_untrusted(cluster: Cluster, gcp: Gcp, constraint: str, policy: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield a failure for each project of an image that the organisation does not trust.

    The project's own images are always trusted. An allowed value that is no project ID, such as `under:…`, may cover
    any project, so such a list causes no failure.
    """
    allowed = _list_values(policy, "allowedValues")
    denied = _list_values(policy, "deniedValues")
    is_complete = bool(allowed) and all(_PROJECT_ID.fullmatch(value) for value in allowed)
    owners = {f"projects/{offers.image_project(pool)}" for pool in cluster.groups} - {f"projects/{gcp.project}"}
    for owner in sorted(owners):
        if (is_complete and owner not in allowed) or owner in denied or policy.get("allValues") == "DENY":
            pools = ", ".join(pool.name for pool in cluster.groups if f"projects/{offers.image_project(pool)}" == owner)
            what = f"{pools}: the organisation policy {constraint} does not allow the images of {owner}"
            trusted = ", ".join(sorted(allowed - denied)) or "your own project"
            fix = f"set `image` to one of {trusted}, or ask your organisation's administrators to allow {owner}"
            yield fail("policy", what, fix, code="gcp_policy")


def _list_values(policy: Mapping[str, Any], key: str) -> set[str]:
    return {value.removeprefix("is:") for value in policy.get(key) or ()}


def _read_policy(gcp: Gcp, constraint: str) -> dict[str, Any]:
    """Return the project's policy, with what it inherits."""
    path = f"v1/projects/{gcp.project}:getEffectiveOrgPolicy"
    return gcp.rest("cloudresourcemanager", "POST", path, {"constraint": constraint}, changes=False).data


def _check_subnetwork(cluster: Cluster, gcp: Gcp) -> Iterator[Finding]:
    """Yield a finding if the user's network lacks the subnetwork, or if its ranges overlap with the swarm's.

    A subnetwork covers all zones of its region.
    """
    if not settings_of(cluster).network.name:
        return
    project, network = network_of(cluster)
    path = subnetwork_of(cluster)
    raw = or_none(lambda: gcp.get(path))
    if raw is None or last_part(raw["network"]) != network:
        what = f"the network {network} of {project} has no subnetwork {last_part(path)} in {gcp.region}"
        command = f"gcloud compute networks subnets list --network {network} --project {project}"
        yield fail(NETWORK_CHECK, what, f"correct `gcp.network` or `gcp.region`; `{command}` lists the subnetworks")
        return
    subnetworks = {raw["name"]: raw}
    for other in _list_subnetworks(gcp, path):
        if other["network"] == raw["network"]:
            subnetworks[other["name"]] = other
    for name, subnetwork in subnetworks.items():
        ranges = (subnetwork, *(subnetwork.get("secondaryIpRanges") or ()))
        cidrs = [entry["ipCidrRange"] for entry in ranges if "ipCidrRange" in entry]
        yield from check_ranges(cluster, f"the subnetwork {name}", cidrs)


def _list_subnetworks(gcp: Gcp, path: str) -> list[dict[str, Any]]:
    """Return the subnetworks in the project and region of this one; none if Google refuses.

    A user of a shared VPC may be allowed to see only their own.
    """
    try:
        return gcp.list_all(path.rpartition("/")[0])
    except GcpError:
        return []


def _check_tunnel_permission(gcp: Gcp) -> Iterator[Finding]:
    """Yield a warning if the user may not open tunnels.

    It is no failure: the role can be bound to tunnels or with a condition, and `gcloud` can use another account.
    """
    if not held_permissions(gcp, [TUNNEL_PERMISSION]):
        what = f"you lack the permission {TUNNEL_PERMISSION} in the project, so `up` may not reach the nodes"
        yield warn(ACCESS_CHECK, what, TUNNEL_HINT)
