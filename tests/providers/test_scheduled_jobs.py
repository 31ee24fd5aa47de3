"""Scheduled jobs with only the roles of `iam --for`, on both simulated clouds without hosts."""

import json

import pytest

from tests.providers.test_first_contact import PLACES, User
from tests.simulators.aws.ec2 import publish_images
from tests.simulators.aws.hostless import hostless as hostless_aws
from tests.simulators.aws.overlay import ONE_AT_A_TIME
from tests.simulators.gcp.hostless import hostless as hostless_gcp
from tests.support.ssh_keys import write_login_key

pytestmark = pytest.mark.process


def log_in(operator, cloud, job):
    operator.run("iam", "--for", job, "-o", "json")
    user = User(operator.folder, operator.provider, cloud.person(job, json.loads(operator.stdout)[job]))
    user.inventory = operator.inventory
    return user


@pytest.mark.slow
@pytest.mark.parametrize("provider", PLACES)
def test_rotating_and_patching(provider, tmp_path):
    write_login_key(tmp_path)
    with hostless_aws() if provider == "aws" else hostless_gcp(tmp_path) as cloud:
        operator = User(tmp_path, provider, cloud.env)
        operator.inventory["managers"] = {"count": 1}
        operator.inventory["pools"] = {
            "web": {"min": 1, "max": 3, "autoscale": {"tasks": True, "cpu": 60}, "warm": 1},
            "db": {"count": 1, "data": {"size": "10GiB", "snapshots": {"every": "24h"}}},
        }
        operator.run("up", "--yes")

        rotate = log_in(operator, cloud, "rotate")
        assert rotate.run("rotate-tokens") == "rotated the join tokens of worker and manager: version 2\n"
        assert "no token is old enough" in rotate.run("rotate-tokens", "--if-older-than", "1h")
        assert "_denied" in rotate.run("status", "-o", "json", code=1)

        with ONE_AT_A_TIME:
            publish_images() if provider == "aws" else cloud.gcp.catalog.publish()
        patch = log_in(operator, cloud, "patch")
        printed = patch.run("roll", "--new-image", "--yes") + patch.run("status", "--check")
        assert printed.count(" was replaced by ") == 3
        assert "warning" not in printed
        assert "prod: no changes\n" in operator.run("plan")
