import sys

import pytest

from tests.agent.backups.homes import (
    resident,  # noqa: F401 - a fixture
)
from tests.core.homes.shop import Shop


@pytest.fixture
def shop(tmp_path, monkeypatch):
    if sys.platform != "linux":
        pytest.skip("it runs the agent's code")
    return Shop(tmp_path, monkeypatch)
