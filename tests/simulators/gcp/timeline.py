"""Time in the fake project: a clock, and changes that take effect later."""

from __future__ import annotations

import heapq
import itertools
import time
from collections.abc import Callable
from datetime import UTC, datetime

REQUEST = 1.0  # seconds that a request costs on a test's clock, so that every client that polls comes to an end


class Clock:
    """A clock that only moves when something waits on it."""

    def __init__(self, start: float = 1_780_000_000.0) -> None:
        self._now = start

    def time(self) -> float:
        return self._now

    def sleep(self, seconds: float) -> None:
        self._now += max(0.0, seconds)

    def request(self) -> None:
        self.sleep(REQUEST)


class WallClock:
    """The real time, for real hosts."""

    def time(self) -> float:
        return time.time()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def request(self) -> None:
        pass


class Timeline:
    """Runs changes when they are due."""

    def __init__(self, clock: Clock | WallClock) -> None:
        self.clock = clock
        self._changes: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self._moment: float | None = None  # the time of the change that runs now

    def now(self) -> float:
        return self.clock.time() if self._moment is None else self._moment

    def stamp(self) -> str:
        """RFC 3339, as Google writes it."""
        return datetime.fromtimestamp(self.now(), UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")

    def later(self, seconds: float, change: Callable[[], None]) -> None:
        heapq.heappush(self._changes, (self.now() + seconds, next(self._order), change))

    def settle(self) -> None:
        """Run every change that is due."""
        while self._changes and self._changes[0][0] <= self.clock.time():
            self._moment, _, change = heapq.heappop(self._changes)
            try:
                change()
            finally:
                self._moment = None
