"""Find out why the tasks of a service fail or do not start, where the error of the task does not say it."""

from __future__ import annotations

import ipaddress
from typing import Any

from bootstrap.agent.engine.api import Engine, EngineError
from bootstrap.agent.protocol.names import is_copied
from bootstrap.agent.protocol.report import Cause
from bootstrap.agent.reports.inbox import INBOX
from bootstrap.agent.swarm.networks import list_targets

from .record import Service, read_deployed

_KILLED = 137  # the exit code after SIGKILL
_RESERVED_ADDRESSES = 3  # of a subnet: its own, its gateway and its broadcast address


def explain_failure(task: dict[str, Any]) -> Cause | None:
    """What the node of a failed task has reported about it."""
    report, status, spec = INBOX.get(task.get("NodeID")), task.get("Status") or {}, task.get("Spec") or {}
    if report is None:
        return None
    if status.get("State") == "rejected":
        if blames_image(task) and is_copied(spec["ContainerSpec"]["Image"]):
            return {"code": "not_copied", "what": "its node has no copy of this image"}
        # The engine also fails to pull an image that only this node has. The task then has another error.
        reason = report["pulls"].get(task["ServiceID"]) if blames_image(task) else None
        return {"code": "image", "what": f"cannot pull it: {reason}"} if reason else None
    ending = report["endings"].get(task["ID"])
    if ending and ending["code"] == "unhealthy":
        return {"code": "unhealthy", "what": f"its health check fails: {ending['detail']}"}
    if not ending or ending["code"] != "memory":
        return None
    # The engine also sets its mark if only a child process was killed, and if the node's memory ran out below the limit.
    killed = "it" if (status.get("ContainerStatus") or {}).get("ExitCode") == _KILLED else "one of its processes"
    if limit := ((spec.get("Resources") or {}).get("Limits") or {}).get("MemoryBytes"):
        what = f"{killed} was killed for lack of memory, with a limit of {limit / 2**20:.0f} MiB"
        return {"code": "memory_limit", "what": what}
    return {"code": "node_memory", "what": f"{killed} was killed because its node ran out of memory"}


def blames_image(task: dict[str, Any]) -> bool:
    """Whether the error of the task names its image."""
    image = str(((task.get("Spec") or {}).get("ContainerSpec") or {}).get("Image") or "")
    return image.partition("@")[0] in str((task.get("Status") or {}).get("Err"))


def failed_by_itself(task: dict[str, Any]) -> bool:
    """Whether a task is known to have failed while its engine kept running. Each restart of an engine fails its tasks."""
    report, state = INBOX.get(task.get("NodeID")), (task.get("Status") or {}).get("State")
    if report is None or str(task.get("CreatedAt"))[:19] < report["engine_started"][:19]:
        return False
    return state == "failed"


def was_unhealthy(task: dict[str, Any]) -> bool | None:
    """Whether the engine has stopped a task for its health check. None if its node sends no report."""
    report = INBOX.get(task.get("NodeID"))
    if report is None:
        return None
    ending = report["endings"].get(task["ID"])
    return ending is not None and ending["code"] == "unhealthy"


def find_full_network(engine: Engine, service: Service) -> Cause | None:
    """The network of the service that has no address for its tasks. Only the log of the leader's engine names it."""
    try:
        networks = {raw["Id"]: raw for raw in engine.request("GET", "/networks") or () if raw.get("Scope") == "swarm"}
        services, nodes = read_deployed(engine), len(engine.nodes())
    except EngineError:
        return None
    for network in (networks[key] for key in sorted(_list_networks(service, networks))):
        pools = [pool.get("IPRange") or pool.get("Subnet") for pool in (network.get("IPAM") or {}).get("Config") or ()]
        if not network.get("Driver") or (network["Driver"] == "overlay" and not pools):  # swarm could not create it
            return {"code": "no_subnet", "what": f"network {network['Name']} has no subnet"}
        subnets = [ipaddress.ip_network(pool, strict=False) for pool in pools if pool and ":" not in pool]
        room = sum(subnet.num_addresses - _RESERVED_ADDRESSES for subnet in subnets)
        users = [other for other in services if network["Id"] in _list_networks(other, networks)]
        needed = _count_addresses(network, users, nodes)
        if subnets and needed > room:
            size = (
                f"{', '.join(map(str, subnets))} has {room} addresses, and its tasks, services and nodes need {needed}"
            )
            return {"code": "network_full", "what": f"network {network['Name']} is full: {size}"}
    return None


def _list_networks(service: Service, networks: dict[str, Any]) -> set[str]:
    """The IDs of the service's networks. Ports of the routing mesh connect it to the ingress network."""
    spec, targets = service["Spec"], list_targets(service)
    meshed = any(port.get("PublishMode") != "host" for port in (spec.get("EndpointSpec") or {}).get("Ports") or ())
    return {key for key, raw in networks.items() if {key, raw["Name"]} & targets or (meshed and raw.get("Ingress"))}


def _count_addresses(network: dict[str, Any], users: list[Service], nodes: int) -> int:
    """Each task has one, each service with a virtual IP, and each node with tasks. All nodes are in the ingress network."""
    tasks = sum(int((user.get("ServiceStatus") or {}).get("DesiredTasks") or 0) for user in users)
    # During an update, a new task runs beside the old one.
    tasks += sum((user.get("UpdateStatus") or {}).get("State") == "updating" for user in users)
    virtual = sum((user["Spec"].get("EndpointSpec") or {}).get("Mode") != "dnsrr" for user in users)
    return tasks + virtual + (nodes if network.get("Ingress") else min(nodes, tasks))
