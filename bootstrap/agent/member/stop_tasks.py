"""Stop this node's task containers gracefully when swarm cannot: the node is down or removed, or its engine restarts."""

from __future__ import annotations

import contextlib
import copy
import json
import signal
import threading
from collections.abc import Callable, Iterator, Mapping

from bootstrap.agent.base.errors import Refused, log
from bootstrap.agent.context import Context, membership_lock
from bootstrap.agent.engine.api import Engine, EngineError
from bootstrap.agent.this_node import has_joined_other, recall
from bootstrap.shared.protocol.answers import Done
from bootstrap.shared.protocol.names import MAX_RESTART_GRACE, TASK_LABEL
from bootstrap.shared.protocol.polling import polls

UNKNOWN_GRACE = 300  # seconds for a task whose service the managers have forgotten too
LEAVE_GRACE = 60  # seconds for the tasks of a node that leaves by itself; it cannot join again meanwhile
_ENGINE_GRACE = 10  # seconds that a stopping engine gives each task, whatever its grace period is (moby/moby#36955)
_SERVICE_ID = "com.docker.swarm.service.id"  # label of containers
_POLL_INTERVAL = 0.5  # seconds


def stop_tasks(context: Context, uid: str, periods: Mapping[str, int | None], timeout: float) -> Done:
    """Stop all containers of tasks at once, and wait for at most `timeout` seconds. Raises EngineError.

    Returns {"stopped": whether all have stopped}. Raises Refused if this node is not in the cluster with the ID `uid`.

    `periods` has the grace periods in seconds, by the ID of a task or a service: see `read_grace_periods`. The caller
    must supply them, because a container's configuration lacks its grace period.
    """
    if recall(context).get("uid") != uid or has_joined_other(context):
        raise Refused("its containers belong to another swarm, so they keep running", code="foreign")
    with _staying(context):
        return _stop_all(context, periods, timeout)


@contextlib.contextmanager
def _staying(context: Context) -> Iterator[None]:
    """Keep the agent of a removed node from leaving the swarm, which would signal the containers again, or kill them.

    A thread waits for the lock, so that an agent that hangs does not delay the stop.
    """
    ended = threading.Event()

    def hold() -> None:
        with membership_lock(context):
            ended.wait()

    threading.Thread(target=hold, name="stay", daemon=True).start()
    try:
        yield
    finally:
        ended.set()


def _stop_all(context: Context, periods: Mapping[str, int | None], timeout: float) -> Done:
    """Stop each container of a task with its grace period, and return {"stopped": whether all have ended in time}.

    A task without a known period gets UNKNOWN_GRACE.
    """
    deadline = context.clock.now() + timeout
    stops = _Stops(context, timeout)
    while True:
        running = _list_periods(context, periods, UNKNOWN_GRACE)
        if not running or context.clock.now() >= deadline:
            return {"stopped": not running}
        stops.begin(running)
        context.clock.sleep(_POLL_INTERVAL)


def _list_periods(context: Context, periods: Mapping[str, int | None], unknown: int | None) -> dict[str, int | None]:
    """Return the period of each running container: its task's, else its service's. None means the engine's default."""
    found = {}
    for container in context.engine.labelled("containers/json", TASK_LABEL):
        labels = container["Labels"]
        found[container["Id"]] = periods.get(labels[TASK_LABEL], periods.get(labels.get(_SERVICE_ID), unknown))
    return found


def stop_slow_tasks(context: Context, periods: Mapping[str, int | None], meanwhile: Callable[[], None]) -> None:
    """Stop the containers whose grace period is longer than a restart of the engine would allow. Raises EngineError.

    Swarm replaces a container that has ended. Its successor is stopped at once, before it has anything to save, and is
    not awaited. `periods` is as in `stop_tasks`.
    """
    awaited = _list_slow(context, periods)
    if not awaited:
        return
    timeout = max(awaited.values()) + _ENGINE_GRACE
    stops = _Stops(context, timeout)
    for _ in polls(context.clock, timeout, _POLL_INTERVAL):
        running = _list_slow(context, periods)
        if running.keys().isdisjoint(awaited):
            return
        stops.begin(running)
        meanwhile()


def _list_slow(context: Context, periods: Mapping[str, int | None]) -> dict[str, int]:
    """Return the grace periods above the engine's, by the ID of a running container."""
    found = _list_periods(context, periods, None) if periods else {}
    return {key: min(period, MAX_RESTART_GRACE) for key, period in found.items() if period and period > _ENGINE_GRACE}


class StopBeforeLeaving:
    """Sends the stop signal to the tasks of a node that is about to leave, since leaving would kill them at once.

    The constructor sends the signals, and the caller then polls `is_over`. This class neither waits nor kills, so that
    `stop-tasks` can take over with the real grace periods. Raises EngineError.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._end = context.clock.now() + LEAVE_GRACE
        self._containers = self._list_running()
        signalled = {}
        if self._containers:
            with contextlib.suppress(EngineError):  # a container that hangs must not keep the node out of the swarm
                signalled = _read_signals(context)
        for container in self._containers:
            if container not in signalled or context.clock.wall() >= signalled[container] + UNKNOWN_GRACE:
                self._send_signal(container)

    def is_over(self) -> bool:
        """Return whether the node may leave: the containers have ended, or their time is over."""
        if not self._containers:
            return True
        left = self._containers & self._list_running()
        if left and self._context.clock.now() >= self._end:
            log(f"{len(left)} containers have not ended within {LEAVE_GRACE} s, so leaving the swarm kills them")
            return True
        return not left

    def _list_running(self) -> set[str]:
        return {container["Id"] for container in self._context.engine.labelled("containers/json", TASK_LABEL)}

    def _send_signal(self, container: str) -> None:
        engine = self._context.engine
        try:
            engine.request("POST", f"/containers/{container}/kill", signal=_read_stop_signal(engine, container))
        except EngineError as error:  # it has ended, or it hangs
            log(f"cannot stop the container {container[:12]}: {error.what}")


def _read_stop_signal(engine: Engine, container: str) -> str:
    return engine.request("GET", f"/containers/{container}/json")["Config"].get("StopSignal") or "TERM"


def _read_signals(context: Context) -> dict[str, int]:
    """Return when each container last got its stop signal, by ID. The engine keeps its last 256 events."""
    filters = json.dumps({"type": ["container"], "event": ["kill"]})
    lines = context.engine.read("/events", since=1, until=f"{context.clock.wall():.6f}", filters=filters).splitlines()
    signalled = {}
    for event in map(json.loads, lines):
        container = event["Actor"]["ID"]
        if _may_stop(context.engine, container, event["Actor"]["Attributes"]["signal"]):
            signalled[container] = event["time"]
    return signalled


def _may_stop(engine: Engine, container: str, number: str) -> bool:
    """Return whether the signal `number` can be the container's stop signal; False if the container is gone.

    The engine also records other signals as `kill` events, such as a signal for a reload.
    """
    try:
        name = _read_stop_signal(engine, container)
    except EngineError as error:
        if error.kind != "not_found":
            raise
        return False
    stop_signal = getattr(signal, f"SIG{name.upper().removeprefix('SIG')}", None)  # None if the name is unknown
    return stop_signal in (None, int(number))


class _Stops:
    """Stops containers, each with one request in its own thread.

    A request stays open, since some versions of Docker 23 and 24 kill the container if the client leaves.
    """

    def __init__(self, context: Context, timeout: float) -> None:
        self._clock = context.clock
        self._signalled_at = _read_signals(context)
        self._engine = copy.copy(context.engine)
        self._engine.deadline += timeout
        self._begun: set[str] = set()
        self._error: EngineError | None = None

    def begin(self, periods: Mapping[str, int | None]) -> None:
        """Begin to stop each container once, with its grace period. Raises the error of an earlier request.

        One that has already got its stop signal is left alone until its period has passed, because many programs exit
        without saving at a second signal.
        """
        if self._error:
            raise self._error
        for container, period in periods.items():
            grace = UNKNOWN_GRACE if period is None else period
            if container not in self._begun and self._clock.wall() >= self._signalled_at.get(container, 0) + grace:
                self._begun.add(container)
                threading.Thread(target=self._send, args=(container, period), daemon=True).start()

    def _send(self, container: str, period: int | None) -> None:
        try:
            self._engine.request("POST", f"/containers/{container}/stop", t=period)
        except EngineError as error:
            if error.kind != "not_found":
                self._error = error
