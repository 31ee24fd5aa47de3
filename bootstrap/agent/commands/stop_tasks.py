"""Stop the tasks of this node while it is down, so that swarm cannot: `stop-tasks`."""

from __future__ import annotations

import copy
import json
import threading
from collections.abc import Mapping

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import Engine, EngineError
from bootstrap.agent.protocol.answers import Done
from bootstrap.agent.protocol.names import TASK_LABEL

UNKNOWN_GRACE = 300  # seconds for a task whose service the managers have forgotten too
_SERVICE_ID = "com.docker.swarm.service.id"  # label of containers
_POLL_INTERVAL = 0.5  # seconds


def stop_tasks(context: Context, periods: Mapping[str, int], timeout: float) -> Done:
    """Stop all containers of tasks at once, and wait for at most `timeout` seconds. Raises EngineError.

    `periods`: see `grace` in Emptied. A container does not know its own grace period.
    """
    end, signalled = context.clock.now() + timeout, _read_signals(context)
    stops = _Stops(context.engine, timeout)
    while (left := context.engine.labelled("containers/json", TASK_LABEL)) and context.clock.now() < end:
        if stops.error:
            raise stops.error
        for container in left:
            labels = container["Labels"]
            period = periods.get(labels[TASK_LABEL], periods.get(labels.get(_SERVICE_ID), UNKNOWN_GRACE))
            # It may be stopping already, and many programs exit without saving at a second signal.
            if context.clock.wall() >= signalled.get(container["Id"], 0) + period:
                stops.begin(container["Id"], period)
        context.clock.sleep(_POLL_INTERVAL)
    return {"stopped": not left}


def _read_signals(context: Context) -> dict[str, int]:
    """When each container got its last signal, by ID. The engine keeps its last 256 events."""
    filters = json.dumps({"type": ["container"], "event": ["kill"]})
    lines = context.engine.read("/events", since=1, until=f"{context.clock.wall():.6f}", filters=filters).splitlines()
    return {event["Actor"]["ID"]: event["time"] for event in map(json.loads, lines)}


class _Stops:
    """One request for each container. It stays open, since Docker 23.0 to 24.0.2 kills the container if the client leaves."""

    def __init__(self, engine: Engine, timeout: float) -> None:
        self._engine = copy.copy(engine)
        self._engine.deadline += timeout
        self._begun: set[str] = set()
        self.error: EngineError | None = None

    def begin(self, container: str, period: int) -> None:
        if container not in self._begun:
            self._begun.add(container)
            threading.Thread(target=self._send, args=(container, period), daemon=True).start()

    def _send(self, container: str, period: int) -> None:
        try:
            self._engine.request("POST", f"/containers/{container}/stop", t=period)
        except EngineError as error:
            if error.kind != "not_found":
                self.error = error
