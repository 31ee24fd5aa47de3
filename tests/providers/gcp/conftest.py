"""A fake Google Cloud project for the tests of a module, behind the product's own client."""

from __future__ import annotations

import os
from collections.abc import Iterator
from unittest.mock import patch

import pytest

from tests.providers.gcp.runs import Project
from tests.simulators.gcp.project import FakeGcp


@pytest.fixture(scope="module")
def project() -> Iterator[Project]:
    with FakeGcp() as gcp, patch.dict(os.environ, gcp.env):
        gcp.catalog.quotas |= {
            "CPUS": 500,
            "CPUS_ALL_REGIONS": 500,
            "SSD_TOTAL_GB": 9000,
            "INSTANCES": 500,
            "NETWORKS": 50,
            "ROUTERS": 50,
            "STATIC_ADDRESSES": 50,
            "IN_USE_ADDRESSES": 50,
        }
        yield Project(gcp)
        assert gcp.violations == []


@pytest.fixture(autouse=True)
def endpoints(project: Project, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """The project's variables, which `_isolate` removes for each test. Faults end with the test."""
    for name, value in project.gcp.env.items():
        monkeypatch.setenv(name, value)
    yield
    project.gcp.faults.clear()
