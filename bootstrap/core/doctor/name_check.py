"""The check of `doctor` that containers find the services on other nodes by name.

Engines pass these names to each other. After a disconnect, an engine can lack some of them for good.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from bootstrap.core.health import shorten_list
from bootstrap.model.finding import Finding, fail, ok

MOST = 40  # tasks that one node looks up
Task = Mapping[str, str]  # see `tasks` in probe.py
Ask = Callable[[Mapping[str, Mapping[str, Any]]], Mapping[str, Mapping[str, Any]]]  # by hostname: inputs to answers


def check_names(tasks: Mapping[str, Sequence[Task]], ask: Ask, restart: Callable[[str], str]) -> Iterator[Finding]:
    """One finding for each node that shares a network with others. `tasks` are those of each node, by hostname."""
    inputs = {name: {"look_up": found} for name in tasks if (found := _choose(name, tasks))}
    answers = {name: one["missing"] for name, one in ask(inputs).items() if one.get("missing") is not None}
    owners = {one["node"] for missing in answers.values() for one in missing}
    running = {
        one["name"] for answer in ask({name: {"tasks": True} for name in owners}).values() for one in answer["tasks"]
    }
    for name, missing in answers.items():
        lost = [one for one in missing if one["name"] in running]  # the others have ended meanwhile
        if lost:
            services = shorten_list(dict.fromkeys(f"{one['service']} on {one['node']}" for one in lost))
            fix = f"check that 7946/tcp+udp is open between the nodes; if it is, {restart(name)}"
            yield fail("names", f"its containers cannot resolve the names of these services: {services}", fix, name)
        else:
            yield ok("names", "its containers resolve the names of services on other nodes", name)


def _choose(name: str, tasks: Mapping[str, Sequence[Task]]) -> list[dict[str, str]]:
    """The tasks of other nodes that this one looks up, each `inside` a container of the same network.

    The nodes take turns, so that the limit leaves out none of them needlessly.
    """
    inside = {one["network"]: one["id"] for one in tasks[name]}
    shared = [
        (turn, {**one, "node": other, "inside": inside[one["network"]]})
        for other, theirs in tasks.items()
        if other != name
        for turn, one in enumerate(one for one in theirs if one["network"] in inside)
    ]
    return [one for _, one in sorted(shared, key=lambda pair: pair[0])][:MOST]
