"""`up` in a busy AWS account: throttled calls, parallel runs, and another cluster with a similar name."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.chaos.crashes_aws import aws_target
from tests.simulators.aws.cloud import Fault

pytestmark = [pytest.mark.process, pytest.mark.slow, pytest.mark.timeout(900)]
THROTTLED = {"RequestLimitExceeded", "SlowDown", "Throttling", "ThrottlingException"}


@pytest.fixture(scope="module")
def target(tmp_path_factory):
    with aws_target(tmp_path_factory.mktemp("aws"), "prod") as aws:
        yield aws


def test_throttled_calls_are_repeated(target):
    target.prepare("up")
    before = len(target.region.calls)
    target.region.cloud.faults.add(Fault("throttle", share=0.05))
    try:
        for command in ("up", "down"):
            assert target.run(command).code == 0
            assert target.differences(command) == {}
    finally:
        target.region.cloud.faults.clear()

    assert sum(call.error in THROTTLED for call in target.region.calls[before:]) > 10


def test_parallel_runs_create_one_cluster(target):
    target.prepare("up")
    target.last = "up"
    cli = target.cli["up"]
    with ThreadPoolExecutor() as pool:
        runs = [
            pool.submit(cli.run, "up", str(cli.file), "--yes", "--lock-timeout", timeout)
            for timeout in ("10m", "10m", "0s")
        ]
        codes = [run.result().code for run in runs]

    assert codes[:2] == [0, 0]
    assert codes[2] in {0, 4}  # 4: the lock is held by another run
    assert target.differences("up") == {}


def test_another_cluster_with_a_similar_name_is_unchanged(target):
    target.prepare("up")

    assert target.differences("down") == {}
    assert target.neighbour.json("plan")["changes"] == []
