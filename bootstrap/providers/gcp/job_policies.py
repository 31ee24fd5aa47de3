"""The IAM roles that `bootstrap iam --for JOB` prints for scheduled jobs. None can change IAM, secrets, the network or
the bucket's settings.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from bootstrap.agent.store.objects import ROTATION_REQUEST
from bootstrap.model.cluster import Cluster, Role
from bootstrap.model.scheduled_job import ScheduledJob
from bootstrap.providers.gcp.context import bucket_name, settings_of
from bootstrap.providers.gcp.identity import READER, account_email, has_tag
from bootstrap.providers.gcp.policies import binding, list_pushes

MEMBER = "serviceAccount:YOUR-JOB"  # a placeholder, which the user replaces
USE_PROJECT = "roles/serviceusage.serviceUsageConsumer"  # each call counts against the project's quotas
# `deploy` and `patch` compare the cluster with the inventory, and refuse to work if they would need another change.
COMPARE = (
    "iam.serviceAccounts.get",
    "iam.serviceAccounts.getIamPolicy",
    "iam.serviceAccounts.list",
    "orgpolicy.policy.get",
    "resourcemanager.projects.getIamPolicy",
    "secretmanager.secrets.get",
    "secretmanager.secrets.getIamPolicy",
    "storage.buckets.get",
    "storage.buckets.getIamPolicy",
)
# What `plan` reads besides, also for features that a pull request may add. roles/compute.viewer would include the
# machines' consoles and screenshots.
READ_SETTINGS = (
    "artifactregistry.repositories.get",
    "compute.addresses.list",
    "compute.autoscalers.get",
    "compute.autoscalers.list",
    "compute.backendServices.get",
    "compute.backendServices.list",
    "compute.disks.get",
    "compute.disks.list",
    "compute.firewalls.list",
    "compute.forwardingRules.list",
    "compute.images.get",
    "compute.images.getFromFamily",
    "compute.instanceGroupManagers.get",
    "compute.instanceGroupManagers.list",
    "compute.instanceGroupManagers.listTagBindings",
    "compute.instanceTemplates.get",
    "compute.instanceTemplates.list",
    "compute.instances.get",
    "compute.instances.list",
    "compute.machineTypes.get",
    "compute.machineTypes.list",
    "compute.networks.get",
    "compute.networks.getEffectiveFirewalls",
    "compute.networks.getRegionEffectiveFirewalls",
    "compute.networks.list",
    "compute.projects.get",
    "compute.regionBackendServices.get",
    "compute.regionBackendServices.list",
    "compute.regionHealthChecks.list",
    "compute.regions.get",
    "compute.resourcePolicies.list",
    "compute.routers.list",
    "compute.snapshots.get",
    "compute.snapshots.list",
    "compute.subnetworks.get",
    "compute.subnetworks.list",
    "compute.zones.list",
    "resourcemanager.projects.get",
    "resourcemanager.tagKeys.list",
    "resourcemanager.tagValues.list",
    "serviceusage.services.get",
    "serviceusage.services.use",
)
LOG_IN = "compute.instances.setMetadata"  # adds the job's SSH key
REPLACE = (
    "compute.autoscalers.create",
    "compute.autoscalers.delete",
    "compute.autoscalers.update",
    "compute.instanceGroupManagers.update",
    "compute.instanceGroupManagers.use",
    "compute.instanceTemplates.create",
    "compute.instanceTemplates.delete",
    "compute.instanceTemplates.useReadOnly",
    "compute.instances.setLabels",
)
# To give a group a template, Google requires that the caller could create its machines.
LAUNCH = (
    "compute.disks.create",
    "compute.disks.setLabels",
    "compute.images.useReadOnly",
    "compute.instances.create",
    "compute.instances.setServiceAccount",
    "compute.instances.setTags",
    "compute.subnetworks.use",
    "compute.subnetworks.useExternalIp",
)


def job_policy(cluster: Cluster, job: ScheduledJob) -> dict[str, Any]:
    """Return the job's `bindings`, and the custom `role` to which they refer, if it needs one.

    A binding is `{"resource", "role", "member"}`, and can have a `condition`. Google is not contacted.

    No predefined role is small enough for `plan`, `deploy` and `patch`, so the user creates a custom one for each.
    """
    project = f"projects/{settings_of(cluster).project}"
    if job is ScheduledJob.ROTATE:  # it only writes a request into the bucket, and reads the leader's answer there
        request = _in_bucket(cluster, job, "roles/storage.objectUser", names=[ROTATION_REQUEST])
        answer = _in_bucket(cluster, job, "roles/storage.objectViewer", names=["control/cluster.json"])
        return {"bindings": [binding(project, USE_PROJECT, MEMBER), request, answer]}
    role = {
        "name": f"{project}/roles/bootstrap_{cluster.name.replace('-', '_')}_{job}",
        "title": f"bootstrap: {job} {cluster.name}",
        "stage": "GA",
        "includedPermissions": _list_permissions(cluster, job),
    }
    bindings = [binding(project, str(role["name"]), MEMBER)]
    if job is ScheduledJob.PLAN:  # the control object and the managers' health reports have no secret
        bindings.append(_in_bucket(cluster, job, "roles/storage.objectViewer", folders=["control/", "health/"]))
    else:
        bindings += _for_deploy_and_patch(cluster, job, project)
    if job is ScheduledJob.DEPLOY:
        bindings += _for_deploy(cluster, project)
    return {"role": role, "bindings": [*bindings, *_in_host_project(cluster, job)]}


def _list_permissions(cluster: Cluster, job: ScheduledJob) -> list[str]:
    if job is ScheduledJob.PLAN:
        return sorted([*COMPARE, *READ_SETTINGS])
    permissions = [*COMPARE, LOG_IN]
    if has_tag(cluster):
        permissions += ["resourcemanager.tagKeys.list", "resourcemanager.tagValues.list"]
    if cluster.logs_in_cloud:
        permissions.append("logging.logs.list")
    if job is ScheduledJob.PATCH:
        permissions += [*REPLACE, *LAUNCH]
    if job is ScheduledJob.PATCH and any(pool.data for pool in cluster.pools):
        permissions.append("compute.disks.use")
    return sorted(permissions)


def _for_deploy_and_patch(cluster: Cluster, job: ScheduledJob, project: str) -> list[dict[str, Any]]:
    """Return the bindings to list the machines, log in to them, and use the cluster's bucket without its backups.

    Adding an SSH key to a machine needs the permission to act as its service account.
    """
    roles = ["roles/compute.viewer", USE_PROJECT]
    if settings_of(cluster).access == "iap":
        roles.append("roles/iap.tunnelResourceAccessor")
    bindings = [binding(project, role, MEMBER) for role in roles]
    for role in Role:
        account = f"projects/-/serviceAccounts/{account_email(cluster, role)}"
        bindings.append(binding(account, "roles/iam.serviceAccountUser", MEMBER))
    folders = ["audit/", "control/", "lock/"]
    if job is ScheduledJob.PATCH:
        folders.append("managers/")  # for the hooks of a new template
    store = _in_bucket(cluster, job, "roles/storage.objectUser", folders=folders)
    return [*bindings, store]


def _for_deploy(cluster: Cluster, project: str) -> list[dict[str, Any]]:
    """Return the bindings to push images, read the stored logs, and read the secrets that come with a stack."""
    bindings = [binding(owner, role, MEMBER) for owner, role in list_pushes(cluster)]
    if cluster.logs_in_cloud:
        bindings.append(binding(project, "roles/logging.viewer", MEMBER))
    for name in cluster.list_references("gsm", alerts=False):
        secret = name if name.startswith("projects/") else f"{project}/secrets/{name}"
        bindings.append(binding(secret, READER, MEMBER))
    return bindings


def _in_host_project(cluster: Cluster, job: ScheduledJob) -> list[dict[str, Any]]:
    """Return the bindings that a shared VPC needs in its host project; none for another network."""
    settings = settings_of(cluster)
    host = settings.network.project
    if not host or host == settings.project:
        return []
    bindings = [binding(f"projects/{host}", "roles/compute.networkViewer", MEMBER)]
    if job is ScheduledJob.PATCH:
        subnetwork = f"projects/{host}/regions/{settings.region}/subnetworks/{settings.network.subnetwork}"
        bindings.append(binding(subnetwork, "roles/compute.networkUser", MEMBER))
    return bindings


def _in_bucket(
    cluster: Cluster, job: ScheduledJob, role: str, *, names: Sequence[str] = (), folders: Sequence[str] = ()
) -> dict[str, Any]:
    """Return a binding of `role` for these objects or folders of the cluster.

    With folders, the job may also list the bucket.
    """
    bucket = f"projects/_/buckets/{bucket_name(cluster)}"
    start = f"{bucket}/objects/{cluster.name}"
    terms = [f'resource.name == "{start}/{name}"' for name in names]
    if folders:
        terms.append(f'resource.name == "{bucket}"')
        terms += [f'resource.name.startsWith("{start}/{folder}")' for folder in folders]
    condition = {"title": str(job), "expression": " || ".join(terms)}
    return {**binding(f"buckets/{bucket_name(cluster)}", role, MEMBER), "condition": condition}
