"""The first `up` while a zone has no machines, on both simulated clouds without hosts."""

import re
import time

import pytest

from tests.providers.test_first_contact import User
from tests.simulators.aws.account import standing
from tests.simulators.aws.cloud import Fault
from tests.simulators.aws.hostless import hostless as hostless_aws
from tests.simulators.gcp.hostless import hostless as hostless_gcp
from tests.support.ssh_keys import write_login_key

pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.timeout(600)]
BOOT_TIMEOUT = 300


class Aws:
    def __init__(self, region):
        self.region = region

    def exhaust(self, zone):
        self.region.cloud.faults.add(Fault("exhausted", zone=f"eu-central-1{zone}"))

    def content(self):
        """Without what AWS adds on first use: its key for disks, and the public parameters of images."""
        lines = sorted(standing(self.region.client))
        return [line for line in lines if not line.startswith(("keys ", "parameters /aws/")) or "prod" in line]


class Gcp:
    def __init__(self, project):
        self.gcp = project.gcp

    def exhaust(self, zone):
        self.gcp.fault("exhausted", zone=f"europe-west3-{zone}")

    def content(self):
        gcp = self.gcp
        with gcp.lock:
            resources = [key for key in gcp.resources if "/operations/" not in key]
            return [*resources, *gcp.storage.buckets, *gcp.secrets.secrets, *gcp.accounts.accounts]


@pytest.fixture(params=["aws", "gcp"])
def world(request, tmp_path):
    write_login_key(tmp_path)
    with hostless_aws() if request.param == "aws" else hostless_gcp(tmp_path) as simulated:
        user = User(tmp_path, request.param, simulated.env)
        user.inventory["managers"] = {"count": 1}
        user.inventory["timeouts"] = {"boot": f"{BOOT_TIMEOUT}s", "healthy": "60s"}
        yield user, Aws(simulated) if request.param == "aws" else Gcp(simulated)


def test_the_advice_comes_early_and_leads_to_a_healthy_cluster(world):
    user, cloud = world
    before = cloud.content()
    cloud.exhaust("a")
    began = time.monotonic()

    said = " ".join(user.run("up", "--yes", code=1).split())

    assert time.monotonic() - began < BOOT_TIMEOUT / 2
    assert re.search(r"zone a has no \S+ at the moment", said)
    zones, provider = re.findall(r"write `zones: \[(.+?)\]` under `(\w+)\.network`", said)[-1]
    assert zones == "b, c"
    assert f"`zones: [{zones}]`" in " ".join(user.run("status").split())

    user.inventory[provider]["network"] = {"zones": zones.split(", ")}
    user.run("up", "--yes")
    user.run("status", "--check")
    assert "no changes" in user.run("plan")

    user.inventory[provider]["network"] = {"zones": ["c", "b"]}
    assert "managers would move" in user.run("plan", code=1)
    user.run("down", "--yes")
    assert cloud.content() == before
