"""Reports of the real agent, with other values for the keys that a test is about."""

from __future__ import annotations

import json
from typing import Any

from bootstrap.agent.protocol.names import recorded_versions
from bootstrap.agent.protocol.report import Report, parse_report
from tests.fakes.agent import real_stack, real_status, with_values

# In place of what only the agent's own swarm and machine have.
_NEUTRAL = {
    "instance": None, "hostname": "m1", "node_id": None, "leader": False, "control": None, "generation": 0, "now": None,
    "published_is_live": True, "disk": {"free_bytes": 50 << 30, "total_bytes": 100 << 30}, "problems": [],
}  # fmt: skip
_STACK = json.dumps(with_values(real_stack("app", {"hash": ""}), awaits_result=False))


def report(swarm: dict[str, Any] | None = None, **changed: Any) -> Report:
    """The report of a working node of this version. `swarm` also needs only the keys that matter."""
    real = real_status()
    if swarm is not None:
        nodes = [_describe_node(real["swarm"]["nodes"][0], node) for node in swarm.get("nodes", ())]
        stacks = [with_values(json.loads(_STACK), **stack) for stack in swarm.get("stacks", ())]
        networks = [{"id": f"id-{own['name']}", **own} for own in swarm.get("networks", ())]
        values = {
            "id": "s1",
            "created_at": None,
            "counts": None,
            **swarm,
            "nodes": nodes,
            "stacks": stacks,
            "networks": networks,
        }
        swarm = with_values(real["swarm"], **values)
    values = {**_NEUTRAL, "control_available": swarm is not None, **changed, "swarm": swarm}
    return parse_report(with_values(real, **values))


def without_swarm(state: str, code: str = "", what: str = "") -> Report:
    """The report of a manager that cannot read the swarm, with its problem if it has one."""
    return report(state=state, problems=[{"code": code, "what": what, "where": "", "fix": ""}] if code else [])


def _describe_node(real: dict[str, Any], node: dict[str, Any]) -> dict[str, Any]:
    derived = {"docker_hostname": node.get("hostname", ""), "agents": recorded_versions(node.get("labels", {}))}
    return with_values(real, **{"instance": None, "leader": False, "joined_at": None, "labels": {}, **derived, **node})
