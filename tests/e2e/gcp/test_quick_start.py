"""The quick start of docs/providers/gcp.md, exactly as written, in a new project with the address range that `init` writes."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.e2e.cloud_site import open_site
from tests.e2e.manual import check_trial, default_network, grow_to_production, inventory, missing, quick_start, typed
from tests.simulators.gcp.lab import PROJECT, LabGcp

pytestmark = pytest.mark.lab


@pytest.mark.slow
def test_the_quick_start_works_as_written(tmp_path: Path) -> None:
    """All blocks in order. The output of `up` is that on the page."""
    with default_network() as cidr, inventory("prod.yml"), LabGcp(tmp_path, "gcp-readme", cidr=cidr) as gcp:
        user = {**gcp.env, "HOME": str(tmp_path)}  # `gcloud` creates an ssh key there
        gcp.limit_to_new_account()
        *create, delete = quick_start("gcp")
        printed = typed("".join(create), user)
        check_trial(user)
        typed(delete, user)
        assert gcp.instances() == []
        assert gcp.violations() == []

    assert missing("gcp", printed, lambda line: line.replace(PROJECT, "my-project")) == []


@pytest.mark.prerelease
def test_the_running_trial_becomes_a_production_cluster(tmp_path: Path) -> None:
    with default_network() as cidr, inventory("prod.yml"), LabGcp(tmp_path, "gcp-grown", cidr=cidr) as gcp:
        user = {**gcp.env, "HOME": str(tmp_path)}
        grow_to_production("gcp", user)
        typed("bootstrap down prod.yml --yes", user)
        assert (gcp.instances(), gcp.violations()) == ([], [])


@pytest.mark.prerelease
@pytest.mark.timeout(3600)
def test_a_site_with_a_database_goes_from_the_trial_to_production_with_its_rows(tmp_path: Path) -> None:
    with (
        default_network() as cidr,
        LabGcp(tmp_path, "gcp-site", cidr=cidr) as gcp,
        open_site("gcp", tmp_path, {**gcp.env, "HOME": str(tmp_path)}) as site,
    ):
        gcp.limit_to_new_account()
        site.create_trial()
        site.grow_to_production()
        site.type("bootstrap down prod.yml --purge --yes")
        assert (gcp.instances(), gcp.violations()) == ([], [])


@pytest.mark.prerelease
def test_the_quick_start_works_with_the_production_example(tmp_path: Path) -> None:
    """It has `protect`, so `down` needs the cluster's name."""
    commands = "\n".join(quick_start("gcp")).replace("web=1", "web=3")
    commands, found = re.subn("bootstrap init .*", "cp inventories/gcp-prod.yml prod.yml", commands)
    commands = commands.replace("bootstrap down prod.yml", "bootstrap down prod.yml --confirm prod")

    with default_network() as cidr, inventory("prod.yml"), LabGcp(tmp_path, "gcp-example", cidr=cidr) as gcp:
        printed = typed(commands, {**gcp.env, "HOME": str(tmp_path), "GCP_PROJECT": PROJECT})
        assert (gcp.instances(), gcp.violations()) == ([], [])

    assert (found, "prod-pool-batch" in printed) == (1, True)
    assert "prod: healthy: 3 managers, can lose 1; 3 workers" in printed
