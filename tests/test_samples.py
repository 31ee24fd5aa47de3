"""The selection of tests for one run: samples, the time limit, and the tests that share a cluster."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests import samples

ROOT = Path(__file__).parents[1]
FILE = """\
import pytest
from tests import conftest

@pytest.mark.lab
def test_first():
    conftest._STARTED -= 120

@pytest.mark.lab
def test_second():
    conftest._STARTED -= conftest.GRACE

@pytest.mark.lab
def test_third(): ...

def test_without_a_cluster(): ...
"""


def passed(folder, *options):
    """The tests that pass in a run of `FILE` with the project's hooks, as pytest prints them."""
    (folder / "test_file.py").write_text(FILE)
    (folder / "pytest.ini").write_text("[pytest]\nmarkers =\n  lab\n")
    (folder / "conftest.py").write_text("import os\nos.geteuid = lambda: 0\n")
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "-v", *options]
    env = {**os.environ, "PYTHONPATH": str(ROOT)}
    output = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=True).stdout
    return re.findall(r"PASSED \S*::(\w+)", output)


@pytest.mark.process
@pytest.mark.sweep
def test_after_the_time_limit_only_tests_of_an_existing_cluster_start(tmp_path):
    found = passed(tmp_path, "--minutes", "1", "--numprocesses", "1", "--dist", "loadgroup", "--no-loadscope-reorder")

    assert found == ["test_first", "test_second"]


def test_each_commit_begins_with_other_files_and_keeps_the_order_within_them(monkeypatch):
    tests = [(file, number) for file in "abcdefgh" for number in range(3)]
    firsts = set()
    for commit in range(50):
        monkeypatch.setattr(samples, "SEED", str(commit))
        found = samples.shuffled(tests, lambda test: test[0])
        assert sorted(found) == tests
        assert [number for _, number in found] == [0, 1, 2] * 8
        firsts.add(found[0][0])

    assert firsts == set("abcdefgh")
