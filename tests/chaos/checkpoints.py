"""The names of all checkpoints, read from the source."""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any

import bootstrap
from bootstrap.model.resource import Resource
from bootstrap.providers import PROVIDERS

SOURCE = Path(bootstrap.__file__).parent
AWS = (
    "auto-scaling-group", "bucket", "internet-gateway", "kms-key", "launch-template", "nat-gateway", "parameter", "role",
    "route-table", "security-group", "subnet", "vpc", "vpc-endpoint",
)  # fmt: skip
GCP = (
    "bucket-access", "firewall-rule", "instance-group", "instance-template", "router", "secret", "service-account",
    "subnetwork", "tag", "vpc-network",
)  # fmt: skip
AWS_BALANCER = ("load-balancer", "target-group")
GCP_BALANCER = ("address", "backend-service", "forwarding-rule", "health-check")
VERBS = {  # the changes of each kind of resource
    "node": ("update", "delete"),  # a node is created when it joins
    "agent": ("update",),  # a machine installs its first agent when it boots
    "swarm": ("update",),
    "agent-file": ("create",),
    "homes": ("update",),
    "tags": ("update",),
    "unlisted": (),  # its deletion only fails
    "fabric": ("create", "update", "delete"),
    "control": ("create", "update", "delete"),
    "group": ("create", "update", "delete"),
    "host": ("create", "update", "delete"),
    "disk": ("create", "update", "delete"),
    "snapshot": ("delete",),
    "snapshot-schedule": ("create", "update", "delete"),
    "logs": ("create", "update", "delete"),
    "network": ("create", "delete"),  # it has only immutable fields
    "stack": ("create", "update", "delete"),
    "alerts": ("create", "update", "delete"),
    "backups": ("create", "update", "delete"),
    **dict.fromkeys((*AWS, *GCP), ("create", "update", "delete")),  # an update completes an incomplete resource
    **dict.fromkeys((*AWS_BALANCER, *GCP_BALANCER), ("create", "update", "delete")),
}


@cache
def literals(part: str = "") -> list[tuple[str, str]]:
    """Return the name and file of each `reach("…")` in a part of the source. Other arguments are an error."""
    found = []
    for path in sorted((SOURCE / part).rglob("*.py")):
        for call in _calls(path):
            (name,) = call.args
            if isinstance(name, ast.Constant) and isinstance(name.value, str):
                found.append((name.value, str(path.relative_to(SOURCE))))
            elif path != SOURCE / "core" / "plan" / "apply.py":  # creates names
                raise AssertionError(f"{path}:{call.lineno}: the name of a checkpoint must be a literal")
    return found


def on_the_machine() -> list[str]:
    """Return the checkpoints of the command line."""
    return sorted({name for name, file in literals() if not file.startswith("agent/")} | set(applied()))


def on_a_node() -> list[str]:
    """Return the checkpoints of the agent."""
    return sorted({name for name, _ in literals("agent")})


def applied(kinds: Iterable[str] = tuple(VERBS)) -> list[str]:
    """Return the checkpoints around each change of a resource."""
    return [f"apply.{kind}.{verb}.{end}" for kind in kinds for verb in VERBS[kind] for end in ("begin", "end")]


def kinds() -> set[str]:
    """Return all kinds of resources."""
    for module in PROVIDERS.values():
        import_module(module)
    return {one.kind for one in _below(Resource) if "kind" in vars(one) and one.__module__.startswith("bootstrap.")}


def _below(parent: Any) -> Iterator[Any]:
    for child in parent.__subclasses__():
        yield child
        yield from _below(child)


def _calls(path: Path) -> Iterator[ast.Call]:
    source = path.read_text(encoding="utf-8")
    for node in ast.walk(ast.parse(source)) if "reach(" in source else ():
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "reach":
            yield node
