"""No passing fault ends `up` or `down` of the README's example, and nothing is created twice.

The faults of all calls share one run, which proves the same as a run for each call. CHAOS_SEED selects the samples.
"""

import random
import signal
import threading
import time

import pytest

from tests.support.passing_faults import KINDS, example_on
from tests.support.samples import SEED

pytestmark = [pytest.mark.process, pytest.mark.timeout(1800)]
OUTAGE = 20.0  # seconds


@pytest.fixture(params=["aws", "gcp"])
def example(request, tmp_path):
    with example_on(request.param, tmp_path) as found:
        yield found


def create_and_delete(example, make_chooser, *, plans=True):
    """Return the output and the faults of `up` and of `down`. Each gets its faults from a new chooser."""
    empty = example.list_contents()
    results = [(example.run("up", "--yes", choose=make_chooser()), example.faults)]
    assert "prod: healthy: 3 managers, can lose 1; 2 workers" in results[0][0]
    assert example.list_duplicates() == []
    if plans:
        assert "prod: no changes" in example.run("plan")
    results.append((example.run("down", "--yes", choose=make_chooser()), example.faults))
    assert example.list_contents() == empty
    return results


def once_each(kind_of):
    """A chooser with one fault for each distinct call. Calls with other parameters are distinct."""
    seen = set()

    def choose(name, parameters):
        if name == "tunnel" or (name, parameters) in seen:
            return None
        seen.add((name, parameters))
        return kind_of(name)

    return choose


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_one_fault_at_each_distinct_call(example, kind):
    for _, faults in create_and_delete(example, lambda: once_each(lambda _: kind)):
        print(len(faults), "faults at", len(set(faults)), "operations")  # noqa: T201
        assert len(set(faults)) > 25


@pytest.mark.long
def test_one_fault_at_a_sample_of_the_calls(example):
    def kind_of(name):
        chance = random.Random(f"{SEED} {name}")
        return chance.choice(KINDS) if chance.random() < 0.2 else None

    for _, faults in create_and_delete(example, lambda: once_each(kind_of), plans=False):
        assert faults != []


class BadNetwork:
    """One call in twenty fails, and the connection drops twice, at calls that the seed selects."""

    def __init__(self):
        self._chance = random.Random(SEED)
        self._drops = {self._chance.randrange(10, 70), self._chance.randrange(70, 130)}
        self._calls = 0
        self._back_at = 0.0

    def __call__(self, name, _parameters):
        if time.monotonic() < self._back_at:
            return "down"
        self._calls += 1
        if self._calls in self._drops:
            self._drops.remove(self._calls)
            self._back_at = time.monotonic() + OUTAGE
            return "lost"
        return self._chance.choice(KINDS) if self._chance.random() < 0.05 else None

    @property
    def has_dropped_twice(self):
        return not self._drops


@pytest.mark.slow
def test_one_call_in_twenty_fails_and_the_connection_drops_twice(example):
    networks = [BadNetwork(), BadNetwork()]

    for output, _ in create_and_delete(example, iter(networks).__next__):
        assert "does not answer" in output
        assert "retrying for up to" in output

    assert all(network.has_dropped_twice for network in networks)


def lose_connection_at(*operations, seconds):
    """A chooser that has no connection from the first of these calls on, and an event that is set then."""
    has_begun = threading.Event()
    ends = []

    def choose(name, _parameters):
        if name in operations and not ends:
            ends.append(time.monotonic() + seconds)
            has_begun.set()
        return "down" if ends and time.monotonic() < ends[0] else None

    return choose, has_begun


@pytest.mark.slow
def test_an_outage_that_outlasts_the_lock(example):
    choose, _ = lose_connection_at("ec2:CreateSubnet", "compute.subnetworks.insert", seconds=75)

    assert "prod: healthy" in example.run("up", "--yes", choose=choose)
    assert example.faults != []


@pytest.mark.slow
def test_ctrl_c_ends_the_wait(example):
    example.choose, has_begun = lose_connection_at("ec2:CreateSubnet", "compute.subnetworks.insert", seconds=600)
    with example.start("up", "--yes") as process:
        try:
            assert has_begun.wait(120)
            time.sleep(6)
            process.send_signal(signal.SIGINT)
            output, _ = process.communicate(timeout=30)
        finally:
            process.kill()

    assert process.returncode == 130, output
    assert "parts of prod may exist now" in output


@pytest.mark.slow
def test_a_computer_that_is_offline_gets_an_error_soon(example):
    began = time.monotonic()

    output = example.run("up", "--yes", choose=lambda *_: "down", code=1)

    assert "check your network connection" in output
    assert time.monotonic() - began < 60
