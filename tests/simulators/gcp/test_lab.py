"""Instances of the fake project as real hosts with Google's guest agent."""

from __future__ import annotations

import subprocess
import time

import pytest

from tests.simulators.gcp.lab import COMPUTE, PROJECT, LabGcp

pytestmark = [pytest.mark.lab, pytest.mark.sweep]  # the swarm tests use the same region

SCOPE = "https://www.googleapis.com/auth/cloud-platform"
SCRIPT = """\
#!/bin/sh
set -eu
account=http://metadata.google.internal/computeMetadata/v1/instance/service-accounts/default/token
token=$(curl -sf -H 'Metadata-Flavor: Google' "$account" | sed 's/.*access_token": "\\([^"]*\\).*/\\1/')
curl -sf --data-binary @/etc/hostname -H "Authorization: Bearer $token" \\
  "https://storage.googleapis.com/upload/storage/v1/b/state/o?uploadType=media&name=$(hostname)"
"""


@pytest.fixture
def gcp(tmp_path):
    with LabGcp(tmp_path) as gcp:
        yield gcp
        assert gcp.violations() == []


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


def test_instances_run_their_startup_script_and_accept_tunnels(gcp):
    region = f"regions/{gcp.region}"
    create(gcp, "global/networks", name="prod", autoCreateSubnetworks=False, mtu=1500)
    create(gcp, f"{region}/subnetworks", name="prod", network="global/networks/prod", ipCidrRange=gcp.cidr)
    tunnels = {"allowed": [{"IPProtocol": "tcp", "ports": ["22"]}], "sourceRanges": ["35.235.240.0/20"]}
    create(gcp, "global/firewalls", name="tunnels", network="global/networks/prod", **tunnels)
    account = gcp.ask("POST", f"v1/projects/{PROJECT}/serviceAccounts", {"accountId": "workers"})["email"]
    gcp.ask("POST", f"storage/v1/b?project={PROJECT}", {"name": "state"})
    writer = {"role": "roles/storage.objectCreator", "members": [f"serviceAccount:{account}"]}
    gcp.ask("PUT", "storage/v1/b/state/iam", {"bindings": [writer]})
    metadata = {"startup-script": SCRIPT, "enable-guest-attributes": "TRUE"}
    properties = {
        "machineType": "e2-medium",
        "disks": [
            {"boot": True, "initializeParams": {"sourceImage": "projects/debian-cloud/global/images/family/debian-13"}}
        ],
        "networkInterfaces": [{"subnetwork": f"{region}/subnetworks/prod"}],
        "serviceAccounts": [{"email": account, "scopes": [SCOPE]}],
        "metadata": {"items": [{"key": key, "value": value} for key, value in metadata.items()]},
    }
    create(gcp, "global/instanceTemplates", name="web", properties=properties)
    create(
        gcp,
        f"{region}/instanceGroupManagers",
        name="web",
        instanceTemplate="global/instanceTemplates/web",
        targetSize=2,
    )

    written = until(lambda: len(found := gcp.get("storage/v1/b/state/o").get("items", [])) == 2 and found)
    names = sorted(one["name"] for one in gcp.instances())
    assert sorted(one["name"] for one in written) == names

    first = next(one for one in gcp.instances() if one["name"] == names[0])
    path = first["selfLink"].removeprefix("https://www.googleapis.com/")
    keys = until(lambda: gcp.find(f"{path}/getGuestAttributes?queryPath=hostkeys/"))["queryValue"]["items"]
    zone = first["zone"].rsplit("/", 1)[1]
    options = ["--listen-on-stdin", "--project", PROJECT, "--zone", zone, "--verbosity=warning"]
    tunnel = ["gcloud", "compute", "start-iap-tunnel", names[0], "22", *options]
    said = subprocess.run(tunnel, env=gcp.env, input=b"SSH-2.0-test\r\n", capture_output=True, timeout=30, check=False)
    assert said.stdout.startswith(b"SSH-2.0-OpenSSH"), said.stderr
    assert [one["key"] for one in keys] == ["ssh-ed25519"]

    gcp.delete(first)
    again = until(lambda: [one for one in gcp.instances() if one["name"] == names[0] and one["id"] != first["id"]])
    until(lambda: (host := gcp.host(names[0])) and host.instance == again[0]["id"])
