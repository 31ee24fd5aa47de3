"""Take this node out of its swarm, so that it can join again, and detect an engine that hangs meanwhile."""

from __future__ import annotations

from typing import TYPE_CHECKING

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import EngineError

from .watchdog import Watchdog

if TYPE_CHECKING:
    from .stop_tasks import StopBeforeLeaving


class Leaver:
    """Leaves the swarm over several passes of the agent's loop, and tells the watchdog whether the engine works."""

    def __init__(self, context: Context, watchdog: Watchdog) -> None:
        self._context = context
        self._watchdog = watchdog
        self._pending_since: float | None = None  # the time of the first `leave_after`
        self._stop: StopBeforeLeaving | None = None  # set once the tasks are being stopped
        self._leave_hangs = False  # the last attempt to leave timed out

    def leave_after(self, seconds: float) -> None:
        """Leave the swarm once the node has been pending (its engine does not reach its swarm) for that long."""
        now = self._context.clock.now()
        if self._pending_since is None:
            self._pending_since = now
        if now - self._pending_since >= seconds:
            self.leave()

    def leave(self) -> None:
        """Signal the node's tasks to stop, and leave the swarm if they have ended or their time is over.

        It does not wait for the tasks, so the caller repeats the call until the node has left. Raises EngineError.

        A `swarm init` that hangs holds a lock that leaving needs. The engine then still reports its state, but needs a
        restart.
        """
        from .stop_tasks import StopBeforeLeaving  # most nodes never leave

        try:
            if self._stop is None:
                self._stop = StopBeforeLeaving(self._context)
            if self._stop.is_over():
                self._context.engine.leave()
        except EngineError as error:
            self._leave_hangs = error.kind == "down"  # the engine did not answer
            raise
        self._end_silence()

    def reset_timer(self) -> None:
        """Let the time of `leave_after` begin again, since the node is not pending any more."""
        self._pending_since = None

    def cancel(self) -> None:
        """Forget an attempt to leave, since the node stays or has left."""
        self._stop = None
        self._end_silence()

    def note_answer(self) -> None:
        """Inform the watchdog that the engine has reported its state. That does not count while leaving hangs."""
        if not self._leave_hangs:
            self._watchdog.answered()

    def _end_silence(self) -> None:
        """Inform the watchdog, which restarts an engine that hangs, that the engine works."""
        self._leave_hangs = False
        self._watchdog.answered()
