"""Instances of the fake project as real hosts with Google's guest agent."""

from __future__ import annotations

import subprocess
import time

import pytest

from tests.simulators.gcp.lab import COMPUTE, PROJECT, LabGcp

pytestmark = [pytest.mark.lab, pytest.mark.prerelease]  # the swarm tests use the same region

SCOPE = "https://www.googleapis.com/auth/cloud-platform"
SCRIPT = """\
#!/bin/sh
set -eu
account=http://metadata.google.internal/computeMetadata/v1/instance/service-accounts/default/token
token=$(curl -sf -H 'Metadata-Flavor: Google' "$account" | sed 's/.*access_token": "\\([^"]*\\).*/\\1/')
curl -sf --data-binary @/etc/hostname -H "Authorization: Bearer $token" \\
  "https://storage.googleapis.com/upload/storage/v1/b/state/o?uploadType=media&name=$(hostname)"
"""


def create(gcp, path, **body):
    """Create a resource of Compute and wait for it."""
    operation = gcp.ask("POST", f"{COMPUTE}/{path}", body)
    gcp.ask("POST", operation["selfLink"].removeprefix("https://www.googleapis.com/") + "/wait")


def until(ready, seconds=90):
    """The first true value, or a failure."""
    end = time.monotonic() + seconds
    while not (found := ready()):
        assert time.monotonic() < end, "it takes too long"
        time.sleep(0.3)
    return found


def create_network(gcp):
    """A network that accepts tunnels. Returns its subnetwork."""
    subnetworks = f"regions/{gcp.region}/subnetworks"
    create(gcp, "global/networks", name="prod", autoCreateSubnetworks=False, mtu=1500)
    create(gcp, subnetworks, name="prod", network="global/networks/prod", ipCidrRange=gcp.cidr)
    tunnels = {"allowed": [{"IPProtocol": "tcp", "ports": ["22"]}], "sourceRanges": ["35.235.240.0/20"]}
    create(gcp, "global/firewalls", name="tunnels", network="global/networks/prod", **tunnels)
    return f"{subnetworks}/prod"


def create_writer(gcp):
    """An account that may write to the bucket `state`. Returns its address."""
    account = gcp.ask("POST", f"v1/projects/{PROJECT}/serviceAccounts", {"accountId": "workers"})["email"]
    gcp.ask("POST", f"storage/v1/b?project={PROJECT}", {"name": "state"})
    writer = {"role": "roles/storage.objectCreator", "members": [f"serviceAccount:{account}"]}
    gcp.ask("PUT", "storage/v1/b/state/iam", {"bindings": [writer]})
    return account


def create_group(gcp, subnetwork, account):
    """A group of two instances that run SCRIPT."""
    metadata = {"startup-script": SCRIPT, "enable-guest-attributes": "TRUE"}
    properties = {
        "machineType": "e2-medium",
        "disks": [
            {"boot": True, "initializeParams": {"sourceImage": "projects/debian-cloud/global/images/family/debian-13"}}
        ],
        "networkInterfaces": [{"subnetwork": subnetwork}],
        "serviceAccounts": [{"email": account, "scopes": [SCOPE]}],
        "metadata": {"items": [{"key": key, "value": value} for key, value in metadata.items()]},
    }
    create(gcp, "global/instanceTemplates", name="web", properties=properties)
    create(
        gcp,
        f"regions/{gcp.region}/instanceGroupManagers",
        name="web",
        instanceTemplate="global/instanceTemplates/web",
        targetSize=2,
    )


@pytest.fixture(scope="module")
def gcp(tmp_path_factory):
    with LabGcp(tmp_path_factory.mktemp("gcp")) as gcp:
        create_group(gcp, create_network(gcp), create_writer(gcp))
        until(lambda: len(written(gcp)) == 2)
        yield gcp
        assert gcp.violations() == []


def written(gcp):
    return sorted(one["name"] for one in gcp.get("storage/v1/b/state/o").get("items", []))


@pytest.fixture
def first(gcp):
    return min(gcp.instances(), key=lambda one: one["name"])


def test_instances_run_their_startup_script(gcp):
    assert written(gcp) == sorted(one["name"] for one in gcp.instances())


def test_an_instance_publishes_its_host_key_and_accepts_tunnels(gcp, first):
    path = first["selfLink"].removeprefix("https://www.googleapis.com/")
    keys = until(lambda: gcp.find(f"{path}/getGuestAttributes?queryPath=hostkeys/"))["queryValue"]["items"]
    zone = first["zone"].rsplit("/", 1)[1]
    options = ["--listen-on-stdin", "--project", PROJECT, "--zone", zone, "--verbosity=warning"]
    tunnel = ["gcloud", "compute", "start-iap-tunnel", first["name"], "22", *options]
    said = subprocess.run(tunnel, env=gcp.env, input=b"SSH-2.0-test\r\n", capture_output=True, timeout=30, check=False)
    assert said.stdout.startswith(b"SSH-2.0-OpenSSH"), said.stderr
    assert [one["key"] for one in keys] == ["ssh-ed25519"]


def test_the_group_replaces_a_deleted_instance(gcp, first):
    gcp.delete(first)
    again = until(lambda: [one for one in gcp.instances() if one["name"] == first["name"] and one["id"] != first["id"]])
    until(lambda: (host := gcp.host(first["name"])) and host.instance == again[0]["id"])
