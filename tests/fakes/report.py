"""Reports of an agent, for tests that are only about some of their keys."""

from __future__ import annotations

from typing import Any

from bootstrap.agent.protocol.report import Report, parse_report
from bootstrap.userdata.agent_zip import agent_version


def report(swarm: dict[str, Any] | None = None, **changed: Any) -> Report:
    """The report of a working node of this version. `swarm` also needs only the keys that matter."""
    usual = {
        "agent": agent_version(),
        "instance": None,
        "hostname": "m1",
        "role": "manager",
        "state": "active",
        "node_id": None,
        "leader": False,
        "control_available": swarm is not None,
        "generation": 0,
        "published_is_live": True,
        "disk": {"free_bytes": 50 << 30, "total_bytes": 100 << 30},
        "health": {},
        "problems": [],
    }
    if swarm is not None:
        swarm = {"id": "s1", "created_at": None, "networks": [], **swarm}
        swarm["nodes"] = [{"described_as": None, "labels": {}, **node} for node in swarm.get("nodes", ())]
        swarm["stacks"] = [{"waiting": [], **stack} for stack in swarm.get("stacks", ())]
    return parse_report({**usual, **changed, "swarm": swarm})
