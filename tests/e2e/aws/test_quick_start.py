"""The quick start of docs/providers/aws.md, exactly as written, in a typical new account.

The user has only the permissions that `bootstrap iam` prints, the region has no zone b, and Auto Scaling's service-linked
role does not exist yet. The region has the address range that `init` writes into the file.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tests.e2e.manual import default_network, inventory, missing, quick_start, typed
from tests.simulators.aws.cloud import Fault
from tests.simulators.aws.lab import LabCloud

pytestmark = pytest.mark.lab
ZONES = {"c": "b", "d": "c"}  # of this region, and the page's names for them
POLICY = """\
.venv/bin/bootstrap init --provider aws prod.yml >/dev/null 2>&1
.venv/bin/bootstrap iam prod.yml -o json
rm prod.yml
"""


@pytest.mark.slow
def test_the_quick_start_works_as_written(tmp_path: Path) -> None:
    """All blocks in order. The output of `up` is that on the page."""
    with (
        default_network() as cidr,
        inventory("prod.yml"),
        LabCloud(tmp_path, "aws-readme", cidr=cidr, zones="acd") as cloud,
    ):
        reader = cloud.person("reader", json.loads(typed(POLICY, cloud.env))["operator"])
        cloud.break_with(Fault("late-role", seconds=15))
        printed = "".join([typed(block, reader) for block in quick_start("aws")])
        assert cloud.instances() == []
        errors = {one["error"] for one in cloud.calls() if one["principal"].endswith("user/reader")}

    assert missing("aws", printed, _renamed) == []
    assert "ServiceLinkedRoleFailure" in errors
    assert [one for one in errors if "Denied" in one or "Unauthorized" in one] == []


def _renamed(line: str) -> str:
    """A line with the page's zones, in names of groups and in the table's column."""
    return re.sub(r"(?<=managers-)[cd]$|(?<=  )[cd](?=  )", lambda zone: ZONES[zone[0]], line)


@pytest.mark.slow
def test_the_quick_start_works_with_the_production_example(tmp_path: Path) -> None:
    """It has `protect`, so `down` needs the cluster's name."""
    init, example = "bootstrap init --provider aws prod.yml", "cp inventories/aws-prod.yml prod.yml"
    blocks = [
        one.replace(init, example).replace("down prod.yml", "down prod.yml --confirm prod")
        for one in quick_start("aws")
    ]
    with (
        default_network() as cidr,
        inventory("prod.yml"),
        LabCloud(tmp_path, "aws-example", region="ap-northeast-2", cidr=cidr) as cloud,
    ):
        policy = typed(".venv/bin/bootstrap iam inventories/aws-prod.yml -o json", cloud.env)
        reader = cloud.person("reader", json.loads(policy)["operator"])
        printed = "".join([typed(block, reader) for block in blocks])
        assert cloud.instances() == []
        ended = [one for one in cloud.calls() if one["parameters"].get("LifecycleHookName") == "bootstrap-arrival"]

    assert "prod: healthy: 3 managers, can lose 1; 5 workers" in printed
    assert [("-manager/" in one["principal"]) for one in ended if not one["error"]] == [True] * 5
