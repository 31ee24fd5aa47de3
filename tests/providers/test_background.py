"""For which targets planned work waits."""

from __future__ import annotations

import pytest

from bootstrap.core.operations.targets import find_late
from bootstrap.providers.background import Target


@pytest.mark.parametrize(
    ("states", "entry", "late"),
    [
        (["healthy", "initial"], False, ["initial"]),
        (["healthy", "unhealthy"], False, []),  # the user's service does not run there
        (["healthy", "unhealthy", "unused"], True, ["unhealthy"]),
        (["unhealthy"], False, ["unhealthy"]),
        (["unused", "draining"], True, ["unused", "draining"]),
    ],
)
def test_the_targets_to_wait_for_before_another_one_leaves(states, entry, late):
    others = [Target(f"i-{number}", "web", state) for number, state in enumerate(states)]
    assert [one.state for one in find_late(others, entry=entry)] == late
