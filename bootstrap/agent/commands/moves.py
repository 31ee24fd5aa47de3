"""The commands about moves of tasks, other than `drain` and `remove`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from bootstrap.agent.context import Context
from bootstrap.agent.leader import emptying, spreading
from bootstrap.agent.leader.layout import read_layout
from bootstrap.agent.stacks import record, tasks
from bootstrap.agent.swarm import nodes

FAILING = 60.0  # seconds to wait for a service whose tasks fail: it may lack them for another reason


def list_interruptions(context: Context, steps: list[Mapping[str, Any]]) -> dict[str, Any]:
    """What each step interrupts. A step is {"nodes": IDs, "restart", "successors"}: see `Layout.find_interruptions`.

    Returns {"steps": [{"services": {name: reason}, "tasks": how many run on its nodes}]}.
    """
    layout = read_layout(context.engine)
    return {
        "steps": [
            {
                "services": layout.find_interruptions(
                    one["nodes"], restart=one["restart"], successors=one["successors"]
                ),
                "tasks": sum(counts.get(node, 0) for counts in layout.counts.values() for node in one["nodes"]),
            }
            for one in steps
        ]
    }


def vacate(context: Context, node_id: str, timeout: float) -> dict[str, Any]:
    """Move the tasks off a node whose engine will restart. The answer is that of `emptying.empty`.

    The node is not paused during the restart, so that swarm can start the tasks with data on it again.
    """
    answer = emptying.empty(context, node_id, timeout, "the node's engine restarts", restart=True)
    emptying.restore(context, node_id)
    return answer


def list_late(context: Context, patience: float) -> list[dict[str, Any]]:
    """The services whose missing tasks may yet start: see `tasks.waiting`. From `patience` on, those without errors."""
    late = [one for one in tasks.waiting(context.engine, record.read_deployed(context.engine)) if not one["ended"]]
    return [
        one for one in late if _is_coming(context, one["name"]) and (not one["error"] or context.clock.now() < patience)
    ]


def _is_coming(context: Context, service: str) -> bool:
    """Whether swarm may start a task of the service. It starts none if the restart policy is used up."""
    found = tasks.read_tasks(context.engine, service)
    return not found or any(
        one.get("DesiredState") in tasks.WANTED and tasks.state_of(one) != "running" for one in found
    )


def await_tasks(context: Context, timeout: float) -> dict[str, Any]:
    """Wait until all services run their tasks. Returns {"late": those that do not, as in `tasks.waiting`}."""
    clock = context.clock
    end, patience = clock.now() + timeout, clock.now() + FAILING
    while nodes.ask_leader(clock, lambda: list_late(context, patience)) and clock.now() < end:
        clock.sleep(1)
    return {"late": nodes.ask_leader(clock, lambda: list_late(context, float("inf")))}


def spread(context: Context, wish: Mapping[str, Any], timeout: float) -> dict[str, Any]:
    """Run `spreading.spread` for {"reason"}, and optionally "dry_run" and the fields of its Selection."""
    selection = spreading.Selection(*(wish.get(key) or () for key in spreading.Selection._fields))
    return spreading.spread(context, selection, timeout, wish["reason"], dry_run=bool(wish.get("dry_run")))
