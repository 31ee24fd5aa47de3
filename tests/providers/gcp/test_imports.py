"""When Google's SDK is imported, and the error if it is missing."""

from __future__ import annotations

import subprocess
import sys

import pytest

from bootstrap.clouds.gcp.api import Gcp
from bootstrap.errors import BootstrapError

SCRIPT = """
import sys
from bootstrap.clouds import or_none
from bootstrap.clouds.gcp.api import Gcp
print(or_none(lambda: Gcp("demo-project", "europe-west3").get("global/networks/missing")))
print([name for name in ("grpc", "google.cloud.compute_v1") if name in sys.modules])
"""


@pytest.mark.process
def test_reading_needs_neither_the_sdk_nor_grpc() -> None:
    done = subprocess.run([sys.executable, "-c", SCRIPT], capture_output=True, text=True, check=False)

    assert done.stdout == "None\n[]\n", done.stderr


@pytest.mark.process
def test_a_missing_sdk_is_reported_with_the_command_that_installs_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "bootstrap.clouds.gcp.compute", raising=False)
    for module in ("google.cloud.compute_v1", "google.auth.transport.requests"):
        monkeypatch.setitem(sys.modules, module, None)
    api = Gcp("demo-project", "europe-west3")

    for call in (lambda: api.get("global/networks/prod"), lambda: api.change("global/networks/prod", "delete")):
        with pytest.raises(BootstrapError, match="google-cloud-compute is not installed") as missing:
            call()
        assert "install 'google-cloud-compute>=" in missing.value.fix
