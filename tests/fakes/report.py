"""Reports of the real agent, with other values for the keys that a test is about."""

from __future__ import annotations

from typing import Any

from bootstrap.agent.protocol.names import recorded_versions
from bootstrap.agent.protocol.report import Report, parse_report
from tests.fakes.agent import real_status, with_values

# In place of what only the agent's own swarm and machine have.
_NEUTRAL = {
    "instance": None, "hostname": "m1", "node_id": None, "leader": False, "control": None, "generation": 0, "now": None,
    "published_is_live": True, "disk": {"free_bytes": 50 << 30, "total_bytes": 100 << 30}, "problems": [],
}  # fmt: skip


def report(swarm: dict[str, Any] | None = None, **changed: Any) -> Report:
    """The report of a working node of this version. `swarm` also needs only the keys that matter."""
    real = real_status()
    if swarm is not None:
        nodes = [_describe_node(real["swarm"]["nodes"][0], node) for node in swarm.get("nodes", ())]
        stacks = [{"waiting": [], **stack} for stack in swarm.get("stacks", ())]
        values = {"id": "s1", "created_at": None, "counts": None, **swarm, "nodes": nodes, "stacks": stacks}
        swarm = with_values(real["swarm"], **values)
    values = {**_NEUTRAL, "control_available": swarm is not None, **changed, "swarm": swarm}
    return parse_report(with_values(real, **values))


def _describe_node(real: dict[str, Any], node: dict[str, Any]) -> dict[str, Any]:
    derived = {"docker_hostname": node.get("hostname", ""), "agents": recorded_versions(node.get("labels", {}))}
    return with_values(real, **{"instance": None, "leader": False, "joined_at": None, "labels": {}, **derived, **node})
