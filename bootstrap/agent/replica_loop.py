"""Let replicas follow their load, on the leader. The rule is only loaded if a service has the labels.

It runs beside the main loop, which can be busy for minutes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Callable

from .context import Context, open_context
from .errors import RETRYABLE, Attempts, explain
from .protocol.autoscale import MAX
from .protocol.machine import REPORT_INTERVAL
from .reports.inbox import INBOX, Inbox
from .swarm import nodes

if TYPE_CHECKING:
    from .replicas.following import Following

_IDLE_INTERVAL = 15.0  # seconds between two checks for such services, and for the lead


def run(shared: Context, own_id: Callable[[], str | None]) -> None:
    """Work until `own_id`, the ID of this node, is None: it is a worker then."""
    context = open_context(shared.paths.root, agent=shared.agent)
    loop, attempts = ReplicaLoop(context, INBOX), Attempts(context.clock.now)
    while (node_id := own_id()) is not None:
        try:
            is_idle = not (node_id and loop.tick(node_id))
        except (*RETRYABLE, RuntimeError, MemoryError, ImportError, ArithmeticError) as error:
            attempts.log_once(f"replicas cannot follow their load now: {explain(error)}")
            is_idle = False
        context.clock.sleep(_IDLE_INTERVAL if is_idle else REPORT_INTERVAL)


class ReplicaLoop:
    """Has a Following for as long as this manager leads, and a service has the labels."""

    def __init__(self, context: Context, inbox: Inbox) -> None:
        self._context, self._inbox = context, inbox
        self._following: Following | None = None

    def tick(self, node_id: str) -> bool:
        """Run one round. Returns whether there was something to follow."""
        engine = self._context.engine
        leads = nodes.parse(engine.request("GET", f"/nodes/{node_id}")).leader
        if not (services := engine.labelled("services", MAX) if leads else []):
            self._following = None
            return False
        if self._following is None:
            from .replicas.following import Following

            self._following = Following(self._context, self._inbox)
        self._following.run(services)
        return True
