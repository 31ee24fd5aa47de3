"""Make a change of a service's ports reach all of its tasks.

Swarm keeps a task that differs from its service only in the placement, and then does not compare their ports
(swarmkit's `IsTaskDirty`). Pins and rescheduling leave such tasks, which would keep a removed port open.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import Engine
from bootstrap.agent.swarm.services import Service
from bootstrap.agent.swarm.specs import Spec, ports_of, template_of, with_forced_update
from bootstrap.agent.swarm.tasks import list_tasks

from . import record, writes


def with_ports_applied(engine: Engine, service: Service, spec: Spec) -> Spec:
    """Return the spec to write in place of `spec`: with a forced update if a task would keep the service's old ports."""
    return with_forced_update(spec) if _keeps_old_ports(engine, service, spec) else spec


def apply_deployed_ports(context: Context, stack: str, before: Sequence[Service]) -> None:
    """Force an update of the services whose new ports a task lacks. `before` are those from before the deployment."""
    engine = context.engine
    earlier = {service.id: service for service in before}
    for service in record.read_services(engine, stack):
        if service.id in earlier and _keeps_old_ports(engine, earlier[service.id], service.spec):
            writes.retry_write(context, service, partial(writes.force_update, engine))


def _keeps_old_ports(engine: Engine, service: Service, spec: Spec) -> bool:
    if ports_of(service.spec) == ports_of(spec):
        return False
    tasks = (task for task in list_tasks(engine, service.id) if task.is_wanted)
    return any(task.template.compare(template_of(spec)) == {"Placement"} for task in tasks)
