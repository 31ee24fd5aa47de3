"""Google's command line as an independent reader and writer of the fake project."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import Any

from tests.simulators.gcp.project import FakeGcp


def run(gcp: FakeGcp, folder: Path, *arguments: str) -> Any:
    """The JSON that a command prints. `folder` has the settings of gcloud."""
    own = {
        "CLOUDSDK_CONFIG": str(folder),
        "CLOUDSDK_CORE_DISABLE_PROMPTS": "1",
        "CLOUDSDK_CORE_DISABLE_USAGE_REPORTING": "1",
    }
    command = ["gcloud", *arguments, "--format=json"]
    done = subprocess.run(
        command, env={**os.environ, **gcp.env, **own}, capture_output=True, text=True, timeout=200, check=False
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout or "null")
