"""The import of the ssh libraries."""

import os
import subprocess
import sys

import pytest


@pytest.mark.process
@pytest.mark.parametrize(
    "use",
    ["from bootstrap.remote.ssh_config import _without_ssh; _without_ssh('m1')", "import bootstrap.remote.client"],
)
def test_invoke_debug_does_not_enable_the_logs_of_libraries(use, tmp_path):
    program = f"import logging, sys; {use}; print('paramiko' in sys.modules, logging.getLevelName(logging.root.level))"
    environment = {**os.environ, "INVOKE_DEBUG": "1", "HOME": str(tmp_path)}

    assert subprocess.check_output([sys.executable, "-c", program], env=environment, text=True) == "True WARNING\n"
