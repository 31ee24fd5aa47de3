import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
FILE = """\
import os, pytest

pytestmark = pytest.mark.lab

@pytest.fixture
def cleanup():
    yield
    assert os.environ["FAULT"] != __name__ + " teardown"

def test_first(): ...

def test_second(cleanup):
    assert os.environ["FAULT"] != __name__ + " call"
    if os.environ["FAULT"] == __name__ + " kill":
        os._exit(1)
"""


def run(folder, fault=""):
    """The tests that pass, with the project's hooks."""
    options = ["-v", "--resume=record", "--numprocesses=1", "--dist=loadgroup", "--max-worker-restart=0"]
    env = {**os.environ, "PYTHONPATH": str(ROOT), "FAULT": fault}
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", *options]
    output = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False).stdout
    return re.findall(r"PASSED test_(\w+)\.py::test_(\w+)", output)


@pytest.mark.slow
@pytest.mark.process
def test_only_the_files_that_have_not_passed_are_repeated_and_as_a_whole(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n  lab\n")
    (tmp_path / "conftest.py").write_text("import os\nos.geteuid = lambda: 0\n")
    for name in "ab":
        (tmp_path / f"test_{name}.py").write_text(FILE)

    assert run(tmp_path, "test_b kill") == [("a", "first"), ("a", "second"), ("b", "first")]
    assert run(tmp_path, "test_b call") == [("b", "first")]
    assert run(tmp_path, "test_b teardown") == run(tmp_path) == [("b", "first"), ("b", "second")]
    assert run(tmp_path) == []
