"""Renew the registry logins of services whose tasks cannot pull their image."""

from __future__ import annotations

from collections.abc import Mapping, Set
from typing import Any

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import Engine
from bootstrap.agent.errors import log

from . import record, registries
from .tasks import UPDATING, WANTED, read_tasks, update_state, waiting

_RENEWED = 600.0  # seconds until a service whose tasks are still rejected gets another login


def deployed_logins(engine: Engine) -> dict[str, set[str]]:
    """The fingerprints of the logins with which the present stacks were deployed, by registry."""
    found: dict[str, set[str]] = {}
    for one in record.read_all(engine).values():
        for registry, fingerprint in record.decode(one, record.REGISTRIES).items():
            found.setdefault(registry, set()).update({fingerprint} - {""})
    return found


def renew_logins(context: Context, renewed: dict[str, float], logins: Mapping[str, Set[str]] | None = None) -> None:
    """Give a new login to services whose tasks cannot pull: that of a cloud's own registry expires after hours.

    Running tasks continue. `renewed` has the time of the last attempt for each service. With `logins`, from
    `deployed_logins`, passwords that may still be valid are not replaced, since this machine may not be allowed to pull.
    Logins are not renewed in advance, because a service could then not be rolled back any more: for swarm, each renewal
    is a new version.
    """
    engine, now = context.engine, context.clock.now()
    replaced = [{registries.OWN}] if context.metadata.passwords_last else [{registries.OWN}, set()]
    services = engine.request("GET", "/services", status="true") or []
    late = {one["name"] for one in waiting(engine, services) if one["rejected"]}
    for service in services:
        spec = service["Spec"]
        if spec["Name"] not in late or now - renewed.get(spec["Name"], -_RENEWED) < _RENEWED:
            continue
        registry = registries.registry_of(spec["TaskTemplate"]["ContainerSpec"]["Image"])
        allowed = logins is None or logins.get(registry, set()) in replaced
        if allowed and registries.has_own(context, registry) and _is_settled(engine, service):
            renewed[spec["Name"]] = now
            login, path = registries.auth_header(context, registry), f"/services/{service['ID']}/update"
            engine.request("POST", path, spec, login=login, version=service["Version"]["Index"])
            log(f"service {spec['Name']} has a new login to {registry}")


def _is_settled(engine: Engine, service: dict[str, Any]) -> bool:
    """Whether a new login restarts only failed tasks. A service with an unfinished update would continue it."""
    if update_state(service) in UPDATING:
        return False
    tasks = (one for one in read_tasks(engine, service["Spec"]["Name"]) if one.get("DesiredState") in WANTED)
    running = (one for one in tasks if (one.get("Status") or {}).get("State") == "running")
    # Only services name their runtime.
    current = {key: value for key, value in service["Spec"]["TaskTemplate"].items() if key != "Runtime"}
    return all(one.get("Spec") == current for one in running)
