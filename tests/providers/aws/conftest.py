"""A fake AWS in this process, behind the product's own client."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from bootstrap.clouds.aws import Aws
from bootstrap.providers.aws.context import AwsContext
from tests.fakes.clock import FakeClock
from tests.providers.aws.delayed_ec2 import Paced
from tests.simulators.aws.overlay import Cloud, install

REGION = "eu-central-1"


def no_sleep(seconds: float) -> None:
    pass


@contextmanager
def empty_account() -> Iterator[Aws]:
    clock = FakeClock()
    with install(Cloud(now=clock.now, sleep=clock.sleep)):
        yield Aws(REGION)


@pytest.fixture(autouse=True)
def credentials(monkeypatch: pytest.MonkeyPatch) -> None:
    """For new clients in an account that the tests of a module share: see `_isolate`, which removes them for each test."""
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "testing")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "testing")


@pytest.fixture
def aws() -> Iterator[Aws]:
    """An empty account for each test."""
    with empty_account() as aws:
        yield aws


@pytest.fixture
def context(aws: Aws) -> AwsContext:
    """The cluster `prod` in that account."""
    return AwsContext(aws, "prod", "0123456789abcdef", sleep=no_sleep)


@pytest.fixture
def paced(aws: Aws) -> AwsContext:
    """The same cluster, with the delays and refusals of the real EC2."""
    return AwsContext(Paced(REGION), "prod", "0123456789abcdef", sleep=no_sleep)


@pytest.fixture
def other(aws: Aws) -> AwsContext:
    """Another cluster, `prod-eu`, which operations on `prod` must not change."""
    return AwsContext(aws, "prod-eu", "fedcba9876543210", sleep=no_sleep)
