"""Unit tests may not run `ssh -G`, so they get the answer for an empty configuration."""

from __future__ import annotations

import pytest

from bootstrap.remote import ssh_config
from tests.conftest import UNRESTRICTED


@pytest.fixture(autouse=True)
def _no_configuration(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if not any(map(request.node.get_closest_marker, UNRESTRICTED)):
        monkeypatch.setattr(ssh_config, "run_ssh_g", lambda _host, _options, _otherwise: "")
