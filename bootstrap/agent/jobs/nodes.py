"""Choose the node of a job. A job is pinned, since swarm would run it again elsewhere if its node were removed."""

from __future__ import annotations

from collections.abc import Mapping

from bootstrap.agent.engine.api import Engine
from bootstrap.agent.errors import AgentError
from bootstrap.agent.leader.workload import facts_of
from bootstrap.agent.protocol.constraints import all_hold
from bootstrap.agent.stacks.mounts import keeps_data
from bootstrap.agent.stacks.runner import Spec, has_container, pin_to
from bootstrap.agent.stacks.tasks import list_running, list_tasks

Facts = Mapping[str, Mapping[str, str]]  # by the ID of the node


def place_job(
    engine: Engine, service: str, specs: Mapping[str, Spec], *, undeployed: bool, is_migration: bool = False
) -> list[str]:
    """The constraints for a job of this service. `specs` are all services by name, as they are going to be deployed."""
    nodes, own = engine.nodes(), specs[service]
    facts = {node["ID"]: facts_of(node) for node in nodes}
    active = {
        node["ID"] for node in nodes if (node["Status"]["State"], node["Spec"]["Availability"]) == ("ready", "active")
    }
    possible = active & _list_suited(own, facts)
    for source in _list_data(own):
        users = {name: spec for name, spec in specs.items() if source in _list_data(spec)}
        holders = _find_holders(engine, users, facts, source)
        possible &= holders or facts.keys() & set.intersection(*(_list_suited(spec, facts) for spec in users.values()))
        if not possible:
            names = ", ".join(sorted(facts[node]["node.hostname"] for node in holders))
            what = f"no active node meets its constraints and has the data of {source}" + f" ({names})" * bool(names)
            fix = "check the constraints of the services that mount it; `bootstrap status FILE` shows the nodes"
            raise AgentError(what, where=f"service {service}", fix=fix, code="no_node")
        # Swarm could start the services on another node than the one whose volume a migration has filled.
        is_unknown = (undeployed and len(users) == 1) or (is_migration and not holders)
        if is_unknown and len(possible) > 1 and not source.startswith("/"):
            what = f"it may run on {len(possible)} nodes, and no other service shows which of them has volume {source}"
            fix = "pin the services that mount it to one node with `deploy.placement.constraints`"
            raise AgentError(what, where=f"service {service}", fix=fix, code="not_pinned")
    # A node that runs the service has its image, and the files that it mounts.
    usual = possible & _find_holders(engine, {service: own}, facts)
    return pin_to(min(usual or possible)) if possible else _list_constraints(own)


def _list_constraints(spec: Spec) -> list[str]:
    return list((spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or ())


def _list_suited(spec: Spec, facts: Facts) -> set[str]:
    return {node for node, known in facts.items() if all_hold(_list_constraints(spec), known)}


def _list_data(spec: Spec) -> list[str]:
    """The volumes and folders of a service whose data is on a node."""
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or ()
    return [mount["Source"] for mount in mounts if keeps_data({"ContainerSpec": {"Mounts": [mount]}})]


def _find_holders(engine: Engine, users: Mapping[str, Spec], facts: Facts, source: str = "") -> set[str]:
    """The nodes on which these services run with this volume, or else the one on which the last of them has run."""
    tasks = [
        task
        for name, spec in users.items()
        for suited in [_list_suited(spec, facts)]
        for task in list_tasks(engine, name)
        if task.get("NodeID") in suited and has_container(task)
        if not source or source in _list_data({"TaskTemplate": task["Spec"]})
    ]
    newest = sorted(tasks, key=lambda task: str(task["CreatedAt"]))[-1:]
    return {task["NodeID"] for task in list_running(tasks) or newest}
