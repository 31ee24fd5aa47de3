"""The operator lock of all clouds, with a lock object in memory. The clouds' own tests have their buckets."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from typing import Any

import pytest

from bootstrap.agent.store import StaleWrite, StoreUnavailable
from bootstrap.errors import BootstrapError, LockedError
from bootstrap.providers import object_lock
from bootstrap.providers.base import LockInfo
from bootstrap.providers.object_lock import Lock, StoredLock, force, holder
from tests.fakes.clock import FakeClock

KILLED = LockInfo("ann@there", "up", "2026-01-01T00:00:00Z", "abcd1234")


class MemoryLock:
    """A lock object with its own clock. `silent`: there is no answer; `unreadable`: it is only listed."""

    cluster = "prod"

    def __init__(self) -> None:
        self.text = b""
        self.tag = ""
        self.age = 0.0
        self.silent = self.unreadable = False
        self._writes = 0
        self._turn = threading.Lock()

    def read(self) -> StoredLock | None:
        if self.silent:
            raise BootstrapError("no route to host")
        return StoredLock(None if self.unreadable else self.text, self.tag, self.age) if self.tag else None

    def write(self, text: bytes, tag: str | None) -> str:
        if self.silent:
            raise StoreUnavailable("no route to host", where=self.cluster)
        with self._turn:
            if (tag or "") != self.tag:
                raise StaleWrite(self.cluster)
            self._writes += 1
            self.text, self.tag, self.age = text, str(self._writes), 0.0
            return self.tag

    def delete(self, tag: str) -> bool:
        with self._turn:
            if tag != self.tag:
                return False
            self.tag = ""
            return True

    def prepare(self, sleep: Callable[[float], None]) -> None:
        pass


class Api:
    def __init__(self) -> None:
        self.before_change: Callable[[], None] = lambda: None


@pytest.fixture
def file() -> MemoryLock:
    return MemoryLock()


def locked(file: MemoryLock, api: Api | None = None, timeout: float = 0.0, **given: Any) -> AbstractContextManager[Any]:
    return object_lock.locked(file, api or Api(), "up", timeout, **given)


def leave_lock(file: MemoryLock, monkeypatch: pytest.MonkeyPatch, machine: str | None = None) -> None:
    """The lock of a run that was killed on some machine."""
    with monkeypatch.context() as there:
        there.setattr(object_lock, "started", lambda _: "0")
        there.setattr(object_lock, "_machine_id", lambda: machine)
        assert Lock(file, KILLED, FakeClock().now).take(lambda _: None)


def test_a_renewal_that_waits_for_the_end_of_an_outage_keeps_the_lock(file: MemoryLock, monkeypatch) -> None:
    clock = FakeClock()
    lock = Lock(file, KILLED, clock.now)
    assert lock.take(clock.sleep)
    clock.sleep(50)
    outages = [120, 0]
    write = file.write
    monkeypatch.setattr(file, "write", lambda *given: clock.sleep(outages.pop(0)) or write(*given))

    lock.check()

    assert outages == []


def test_a_second_run_fails_and_names_the_holder(file: MemoryLock) -> None:
    """The error (exit code 4) names user, command, start time and the lock's ID."""
    with locked(file) as mine, pytest.raises(LockedError) as caught, locked(file):
        pass

    assert (caught.value.exit_code, caught.value.code) == (4, "E110")
    assert all(part in str(caught.value) for part in (mine.who, "`up`", mine.since, mine.id))
    assert holder(file) is None


def test_one_of_many_runs_takes_an_expired_lock(file: MemoryLock, monkeypatch: pytest.MonkeyPatch) -> None:
    """All of them see the same expired lock and try to swap it."""
    leave_lock(file, monkeypatch)
    file.age = 70
    ready = threading.Barrier(8)
    done = threading.Barrier(8)

    def run(_: int) -> bool:
        ready.wait()
        try:
            with locked(file):
                done.wait()
                return True
        except LockedError:
            done.wait()
            return False

    with ThreadPoolExecutor(8) as threads:
        assert sorted(threads.map(run, range(8))) == [False] * 7 + [True]


@pytest.mark.parametrize("timeout", [0.0, 60.0])
def test_a_lock_that_can_neither_be_taken_nor_read_ends_in_time(
    file: MemoryLock, monkeypatch: pytest.MonkeyPatch, timeout: float
) -> None:
    leave_lock(file, monkeypatch)
    monkeypatch.setattr(file, "read", lambda: None)
    clock = FakeClock()
    end = clock.now() + timeout

    def nap(seconds: float) -> None:
        clock.sleep(seconds)
        assert clock.now() < end + 10

    with pytest.raises(LockedError, match="another run"), locked(file, timeout=timeout, sleep=nap, clock=clock.now):
        pass
    assert clock.now() >= end


def test_a_lock_that_is_released_just_after_an_attempt_is_taken(
    file: MemoryLock, monkeypatch: pytest.MonkeyPatch
) -> None:
    leave_lock(file, monkeypatch)
    answers = [file.read()]
    read = file.read
    file.delete(file.tag)
    monkeypatch.setattr(file, "read", lambda: answers.pop() if answers else read())

    with locked(file, sleep=lambda _: None) as taken:
        assert holder(file) == taken


def test_lock_timeout(file: MemoryLock) -> None:
    """`--lock-timeout` waits for the lock and takes it when it is free."""
    first = locked(file)
    first.__enter__()
    naps: list[float] = []

    def nap(seconds: float) -> None:
        naps.append(seconds)
        first.__exit__(None, None, None)

    with locked(file, timeout=60.0, sleep=nap) as taken:
        assert holder(file) == taken
    assert len(naps) == 1


def test_a_lock_expires_a_minute_after_the_last_renewal(file: MemoryLock, monkeypatch: pytest.MonkeyPatch) -> None:
    """Until then others wait for it. Afterwards they can take its lock."""
    leave_lock(file, monkeypatch)
    file.age = 50
    with pytest.raises(LockedError, match="ann@there"), locked(file):
        pass
    assert holder(file) == KILLED

    file.age = 70
    assert holder(file) is None
    with locked(file) as mine:
        assert mine.id != KILLED.id


def test_the_lock_of_an_ended_local_process_is_free_at_once(file: MemoryLock, monkeypatch: pytest.MonkeyPatch) -> None:
    """After `kill -9` the same command can run without waiting for a minute."""
    leave_lock(file, monkeypatch, machine="this one")
    with pytest.raises(LockedError), locked(file):
        pass

    monkeypatch.setattr(object_lock, "_machine_id", lambda: "this one")
    with locked(file):
        pass


def test_unlock_needs_the_id_of_an_expired_lock(file: MemoryLock, monkeypatch: pytest.MonkeyPatch) -> None:
    """It stays if the ID differs or the run may still be alive."""
    leave_lock(file, monkeypatch)
    for lock_id, code in {"ffff0000": "lock_id", KILLED.id: "lock_alive"}.items():
        with pytest.raises(BootstrapError) as caught:
            force(file, lock_id)
        assert (caught.value.code, caught.value.exit_code) == (code, 1)

    file.age = 70
    assert force(file, KILLED.id) == KILLED
    with pytest.raises(BootstrapError) as caught:
        force(file, KILLED.id)
    assert caught.value.code == "not_locked"


@pytest.fixture
def held(file: MemoryLock) -> Iterator[tuple[Api, FakeClock]]:
    """A run that holds the lock and has its own clock."""
    api = Api()
    clock = FakeClock()
    with locked(file, api, clock=clock.now):
        yield api, clock


def test_a_suspended_run_continues_if_its_lock_was_not_taken(file: MemoryLock, held: tuple[Api, FakeClock]) -> None:
    """Before its next change the run renews the lock, and no other run can take it then."""
    api, clock = held
    clock.sleep(3600)
    file.age = 3600

    api.before_change()

    with pytest.raises(LockedError), locked(file):
        pass


@pytest.mark.parametrize("ended", [True, False], ids=["and ended", "and works on"])
def test_a_run_that_lost_its_lock_changes_nothing_more(
    file: MemoryLock, held: tuple[Api, FakeClock], ended: bool
) -> None:
    """Every further change is refused, and the end of the run leaves the other run's lock in place."""
    api, clock = held
    clock.sleep(3600)
    file.age = 3600
    second = locked(file)
    taken = second.__enter__()
    if ended:
        second.__exit__(None, None, None)

    with pytest.raises(LockedError) as caught:
        api.before_change()
    assert caught.value.code == "lock_lost"
    assert holder(file) == (None if ended else taken)
    if not ended:
        second.__exit__(None, None, None)


def test_a_run_stops_if_the_bucket_does_not_respond(file: MemoryLock, held: tuple[Api, FakeClock]) -> None:
    """It stops changing before other runs may take the lock, and continues when the bucket responds again."""
    api, clock = held
    clock.sleep(30)
    api.before_change()
    clock.sleep(20)
    file.silent = True

    with pytest.raises(LockedError, match="its bucket does not respond"):
        api.before_change()
    file.silent = False
    api.before_change()


def test_a_lock_that_is_only_listed_is_not_lost(file: MemoryLock, held: tuple[Api, FakeClock]) -> None:
    """Its tag shows that this run wrote it. Other runs do not take it."""
    api, clock = held
    file.unreadable = True
    clock.sleep(45)

    api.before_change()

    with pytest.raises(LockedError), locked(file):
        pass
