"""The previous version of a service that we have written, which swarm forgets with each write.

It has the service's variables, so a swarm config keeps it: labels are copied to each task, and read by monitoring. The
config also has the number of our last write to the service, which shows a rollback: see leader/rollbacks.py.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from typing import Any, TypedDict

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import Engine, EngineError, encode
from bootstrap.agent.health import parse_time
from bootstrap.agent.this_node import digest

from .moved import PREVIOUS, Spec, read_move
from .registries import registry_of

_LABEL = "bootstrap.previous"  # of the config, with its key
_STEP = "bootstrap.step"
_GRACE = 60.0  # seconds in which a new config needs no service that refers to it


class Reference(TypedDict):
    """What a service's label has of its previous version."""

    key: str
    registry: str  # of the previous version's image


def store(engine: Engine, service: Mapping[str, Any]) -> Reference | None:
    """Keep the previous version of a result of `as_deployed`. None if it has none."""
    if not (spec := service.get("PreviousSpec")):
        return service.get(PREVIOUS)
    text = json.dumps(spec, sort_keys=True)
    key = digest(f"{service['ID']} {text}".encode())[:32]
    try:
        engine.request(
            "POST", "/configs/create", {"Name": f"{_LABEL}.{key}", "Labels": {_LABEL: key}, "Data": encode(text)}
        )
    except EngineError as error:
        if error.status != 409:  # an earlier attempt has created it
            raise
    return {"key": key, "registry": _find_registry(spec)}


def read(engine: Engine, service: Mapping[str, Any]) -> Spec | None:
    """The previous version of a result of `as_deployed`, or of the keys that a move has kept."""
    config = _find_config(engine, service)
    return dict(json.loads(base64.b64decode(config["Spec"]["Data"]))) if config else service.get("PreviousSpec")


def exists(service: Mapping[str, Any]) -> bool:
    return bool(service.get("PreviousSpec") or service.get(PREVIOUS))


def has_other_registry(service: Mapping[str, Any]) -> bool:
    """Whether the previous version of a result of `as_deployed` cannot use the login of the present one."""
    if not exists(service):
        return False
    before = service[PREVIOUS]["registry"] if service.get(PREVIOUS) else _find_registry(service["PreviousSpec"])
    return bool(before != _find_registry(service["Spec"]))


def _find_registry(spec: Spec) -> str:
    return registry_of((spec["TaskTemplate"].get("ContainerSpec") or {}).get("Image") or "")


def _find_config(engine: Engine, kept: Mapping[str, Any]) -> dict[str, Any] | None:
    reference = kept.get(PREVIOUS)
    return next(iter(engine.labelled("configs", f"{_LABEL}={reference['key']}")), None) if reference else None


def read_step(engine: Engine, kept: Mapping[str, Any]) -> int:
    """The number of our last write that is known to have succeeded, or 0."""
    config = _find_config(engine, kept)
    return int(config["Spec"]["Labels"].get(_STEP) or 0) if config else 0


def record_step(engine: Engine, kept: Mapping[str, Any], step: int) -> None:
    if not (config := _find_config(engine, kept)) or int(config["Spec"]["Labels"].get(_STEP) or 0) >= step:
        return
    spec = {**config["Spec"], "Labels": {**config["Spec"]["Labels"], _STEP: str(step)}}
    try:
        engine.request("POST", f"/configs/{config['ID']}/update", spec, version=config["Version"]["Index"])
    except EngineError as error:
        if error.kind not in ("out_of_sequence", "not_found"):  # else another process has taken the next step
            raise


def delete_unused(context: Context) -> None:
    """Delete the versions of services that were deployed again or removed."""
    engine, before = context.engine, context.clock.wall() - _GRACE
    if not (old := [raw for raw in engine.labelled("configs", _LABEL) if parse_time(raw["UpdatedAt"]) < before]):
        return
    services = engine.request("GET", "/services") or ()
    moves = (read_move(service.get(key)) for service in services for key in ("Spec", "PreviousSpec"))
    used = {move.kept[PREVIOUS]["key"] for move in moves if move and move.kept.get(PREVIOUS)}
    for config in old:
        if config["Spec"]["Labels"][_LABEL] not in used:
            engine.delete("configs", config["ID"])
