from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from tests.agent.aws.wire import Premises
from tests.fakes.clock import FakeClock
from tests.simulators.aws.cloud import Cloud
from tests.simulators.aws.overlay import install


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> FakeClock:
    clock = FakeClock()
    monkeypatch.setattr(time, "sleep", clock.sleep)
    return clock


@pytest.fixture
def cloud(clock: FakeClock) -> Iterator[Cloud]:
    with install(Cloud(now=clock.now, sleep=clock.sleep)) as cloud:
        yield cloud


@pytest.fixture
def premises(cloud: Cloud) -> Premises:
    return Premises()
