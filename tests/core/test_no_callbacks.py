"""A reader follows `up` from its phases through the session into a wait, and never has to turn back."""

from __future__ import annotations

import sys
from dataclasses import replace
from traceback import walk_stack

import pytest

from tests.core.test_session import FULL, session, up
from tests.fakes.provider import World

WAITS = {
    "formed": lambda opened: opened.wait_formed(60),
    "healthy": lambda opened: opened.wait_healthy(60),
    "released": lambda opened: opened.wait_healthy(60, release=opened.follow_release(["site"])),
    "in service": lambda opened: opened.wait_in_service(lambda machines: [own.hostname for own in machines], 60),
}


def find_callbacks(events):
    """Run a wait, and return the methods of `Session` that were called from within core/wait."""
    found = set()

    def on_call(frame, event, _):
        if frame.f_code.co_qualname.startswith("Session.") and "<" not in frame.f_code.co_qualname:
            callers = (caller.f_globals["__name__"] for caller, _ in walk_stack(frame))
            if any(name.startswith("bootstrap.core.wait.") for name in callers):
                found.add(frame.f_code.co_qualname)

    before = sys.getprofile()
    sys.setprofile(on_call)
    try:
        list(events)
    finally:
        sys.setprofile(before)
    return found


@pytest.mark.parametrize("wait", WAITS)
def test_a_wait_reads_the_status_and_starts_machines_without_the_session(wait):
    world = World()
    opened = session(FULL, world)
    up(opened)
    for name in ("prod-managers-a-1", "prod-managers-b-1"):
        world.machines[name] = replace(world.machines[name], state="stopped")

    def sleep(seconds):
        opened.clock.time += seconds
        world.quorum = True

    opened.clock.sleep = sleep

    assert find_callbacks(WAITS[wait](opened)) == set()
    assert {machine.state for machine in world.machines.values()} == {"running"}


def test_a_callback_is_found():
    opened = session(FULL)
    up(opened)

    assert "Session.status" in find_callbacks(opened.wait_healthy(60, lambda _: opened.status()))
