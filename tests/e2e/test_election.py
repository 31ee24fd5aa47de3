"""Five managers boot at the same time and decide which one creates the swarm. The order of the tests matters."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from bootstrap.lab import state
from bootstrap.lab.records import HostRecord
from tests.chaos.election import CLAIM, COUNT, INIT, PUBLISH, Candidates, candidates, election
from tests.chaos.history import root_of

pytestmark = [pytest.mark.lab, pytest.mark.slow]

ROUNDS = 2
TAKEOVER = 30  # seconds, as on `local`; creating a swarm takes less even on a busy machine
PATIENCE = 300  # long, because the hosts share this machine's processors


@pytest.fixture(scope="module")
def five(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Candidates]:
    """Five hosts in their first boot, stopped before they claim the cluster."""
    with candidates(tmp_path_factory.mktemp("election"), "founders", COUNT) as created:
        yield created


def test_five_managers_create_one_swarm(five: Candidates) -> None:
    rounds = [election(five, 1)]
    for number in range(2, ROUNDS + 1):
        five.restart(CLAIM, takeover=PATIENCE)  # long enough for a slow host to keep its claim
        rounds.append(election(five, number))

    assert [one["failures"] for one in rounds] == [[]] * ROUNDS
    print("seconds from the release to one swarm of five:", [one["seconds"] for one in rounds])  # noqa: T201


def holder_at(five: Candidates, step: str) -> HostRecord:
    """Return the host that holds the claim and is stopped at this step."""
    five.wait_at(step, 1)
    claim = five.control["holder"]["instance"]  # on a slow machine, another host may have taken over the claim
    holder = next(one for one in five.hosts if one.instance == claim)
    five.chaos.until(
        "the holder is there", lambda: holder.hostname in {one.hostname for one in five.at(step)}, PATIENCE
    )
    five.release_others(holder)
    return holder


def lose(five: Candidates, holder: HostRecord) -> None:
    """Kill a host, wait until the others have a swarm, and start it again."""
    five.chaos.kill(holder.hostname)
    five.chaos.until("the others have a swarm", lambda: five.control["phase"] == "FORMED", PATIENCE)
    assert five.control["holder"]["instance"] != holder.instance
    five.chaos.start(holder.hostname)
    five.settle()


@pytest.mark.parametrize("step", [INIT, PUBLISH], ids=["before init", "after init"])
def test_a_killed_holder_is_replaced(five: Candidates, step: str) -> None:
    """Later it deletes its own swarm and joins."""
    five.restart(step, takeover=TAKEOVER)
    holder = holder_at(five, step)

    lose(five, holder)

    assert five.problems(lost=(holder.hostname,)) == []
    assert five.control["epoch"] >= 2  # a slow host may lose its claim too


def test_a_holder_that_is_killed_during_init_continues(five: Candidates) -> None:
    five.restart(INIT, takeover=2 * PATIENCE)  # longer than the host needs to return
    holder = holder_at(five, INIT)
    five.release()
    end = time.monotonic() + PATIENCE
    while not root_of(holder):  # init writes the CA first
        assert time.monotonic() < end, "it has not begun to make a swarm"
        time.sleep(0.002)

    five.chaos.pause(holder.hostname)
    five.chaos.kill(holder.hostname)
    assert not state.running(holder)
    five.chaos.start(holder.hostname)
    five.settle()

    assert five.problems(lost=(holder.hostname,)) == []
    assert (five.control["epoch"], five.control["holder"]["instance"]) == (1, holder.instance)
