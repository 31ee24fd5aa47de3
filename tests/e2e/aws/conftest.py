from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.e2e.clouds.simulated import remains
from tests.lab.live import name_region
from tests.simulators.aws.lab import LabCloud


@pytest.fixture(scope="module")
def cloud(tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest) -> Iterator[LabCloud]:
    """A region for this module, whose instances are hosts on this machine. Everything is deleted at the end."""
    name = name_region("aws", request.path)
    with LabCloud(tmp_path_factory.mktemp("cloud"), name) as cloud:
        yield cloud
    assert remains(cloud) == set()
