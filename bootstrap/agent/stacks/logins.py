"""Renew the registry logins of services whose tasks cannot pull their image."""

from __future__ import annotations

from collections.abc import Mapping, Set
from typing import Any

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import Engine
from bootstrap.agent.errors import log

from . import record, registries
from .mounts import keeps_data
from .moved import read_move, stops_together, update_state
from .tasks import UPDATING, WANTED, read_tasks, state_of, waiting

_RENEW_INTERVAL = 600.0  # seconds until a service whose tasks are still rejected gets another login


def deployed_logins(engine: Engine) -> dict[str, set[str]]:
    """The fingerprints of the logins with which the present stacks were deployed, by registry."""
    logins: dict[str, set[str]] = {}
    for labels in record.read_all(engine).values():
        for registry, fingerprint in record.decode(labels, record.REGISTRIES).items():
            logins.setdefault(registry, set()).update({fingerprint} - {""})
    return logins


def renew_logins(context: Context, renewed: dict[str, float], logins: Mapping[str, Set[str]] | None = None) -> None:
    """Give a new login to services whose tasks cannot pull: that of a cloud's own registry expires after hours.

    Running tasks continue. `renewed` has the time of each service's recent attempt. With `logins`, from
    `deployed_logins`, passwords that may still be valid are not replaced, since this machine may not be allowed to pull.
    Logins are not renewed in advance, because a service could then not be rolled back any more: for swarm, each renewal
    is a new version.
    """
    engine, now = context.engine, context.clock.now()
    for name in [name for name, when in renewed.items() if now - when >= _RENEW_INTERVAL]:
        del renewed[name]
    services = engine.request("GET", "/services", status="true") or []
    late = {service["name"] for service in waiting(engine, services) if service["rejected"]}
    for service in services:
        spec = service["Spec"]
        if spec["Name"] not in late or spec["Name"] in renewed:
            continue
        if (registry := _find_renewable(context, service, logins)) and _is_settled(engine, service):
            renewed[spec["Name"]] = now
            login, path = registries.auth_header(context, registry), f"/services/{service['ID']}/update"
            engine.request("POST", path, spec, login=login, version=service["Version"]["Index"])
            log(f"service {spec['Name']} has a new login to {registry}")


def find_login(context: Context, service: dict[str, Any], logins: Mapping[str, Set[str]]) -> str:
    """A new login for a service, as the engine's header; "" if `renew_logins` would not give it one."""
    registry = _find_renewable(context, service, logins)
    return registries.auth_header(context, registry) if registry else ""


def _find_renewable(context: Context, service: dict[str, Any], logins: Mapping[str, Set[str]] | None) -> str:
    """The registry of a service's image if this machine may replace the service's login to it, else ""."""
    replaced = [{registries.OWN}] if context.metadata.passwords_last else [{registries.OWN}, set()]
    registry = registries.registry_of(service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"])
    allowed = logins is None or logins.get(registry, set()) in replaced
    return registry if allowed and registries.has_own(context, registry) else ""


def may_update_tasks(spec: Mapping[str, Any], running: int) -> bool:
    """Whether swarm may replace the running tasks of a service: they have no data on their nodes, and one keeps running.

    Swarm ignores another login of a task, or another placement, but replaces a task that has both. A move changes the
    placement, and its new tasks keep that. The Engine API does not show logins, so any task may have another one.
    """
    return not keeps_data(spec["TaskTemplate"]) and not stops_together(spec, running)


def _is_settled(engine: Engine, service: dict[str, Any]) -> bool:
    """Whether a new login restarts only failed tasks. A service with an unfinished update would continue it.

    Swarm also updates tasks that were moved, since their placement differs: see `may_update_tasks`.
    """
    if update_state(service) in UPDATING or read_move(service["Spec"]):
        return False
    tasks = (task for task in read_tasks(engine, service["Spec"]["Name"]) if task.get("DesiredState") in WANTED)
    running = [task.get("Spec") or {} for task in tasks if state_of(task) == "running"]
    spared = may_update_tasks(service["Spec"], len(running))
    ignored = ("Runtime", "Placement") if spared else ("Runtime",)  # only services name their runtime
    current, *specs = (
        {key: value for key, value in spec.items() if key not in ignored}
        for spec in (service["Spec"]["TaskTemplate"], *running)
    )
    return all(spec == current for spec in specs)
