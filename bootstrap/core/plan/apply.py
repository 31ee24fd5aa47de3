"""Apply a plan: `order` turns its changes into a graph of steps, and `apply` runs that graph in threads. For `down`,
teardown.py makes the graph.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass
from enum import StrEnum
from graphlib import TopologicalSorter
from typing import cast

from bootstrap.checkpoint import reach
from bootstrap.core.events import ChangeDone, ChangeFailed, ChangeSkipped, ChangeStarted, Event
from bootstrap.core.plan.teardown import order_teardown
from bootstrap.errors import BootstrapError, FailedTogether, InterruptedRun, LockedError, translate_os_error
from bootstrap.model.resource import Action, Change, Plan, Resource


class Part(StrEnum):
    """A replacement has two steps, every other change has one."""

    MAKE = "make"
    DELETE = "delete"


@dataclass(frozen=True, order=True)
class Step:
    """One call of one resource's method."""

    key: str
    part: Part


Waits = dict[Step, set[Step]]  # step -> the steps that must succeed before it starts

_MAKE_ACTIONS = frozenset({Action.CREATE, Action.UPDATE, Action.REPLACE})
_DELETE_ACTIONS = frozenset({Action.DELETE, Action.REPLACE})


def order(plan: Plan) -> Waits:
    """Return what each step waits for. Steps that wait for nothing can run in parallel.

    These rules are required:

    - A creation or update waits for those of the resources that it is `after`.
    - The creation of a replacement waits for its own deletion.
    - A deletion waits for the deletions of everything that is `after` it.

    These are preferred, and dropped where they would make a cycle:

    - A deletion waits for the creations and updates of the resources that it is `after`.
    - A deletion waits for the updates of resources that were `after` it, so that it is no longer in use.
    """
    changes = {change.resource.key: change for change in plan.changes}
    if len(changes) != len(plan.changes):
        raise ValueError("a plan has two changes of one key")
    waits: Waits = {}
    first: set[Step] = set()
    required: list[tuple[Step, Step]] = []
    preferred: list[tuple[Step, Step]] = []
    for change in plan.changes:
        for step in steps(change):
            waits[step] = set()
        if change.resource.comes_first:
            first.update(steps(change))
        required += _list_required(change)
        preferred += _list_preferred(change, changes)
    for step in waits.keys() - first:
        waits[step] = set(first)
    for step, other in required:
        if step in waits and other in waits:
            waits[step].add(other)
    for step, other in sorted(preferred):
        if step in waits and other in waits and not _reaches(waits, other, step):
            waits[step].add(other)
    return waits


def _order_deletions(plan: Plan) -> tuple[Waits, Waits]:
    """Return for each step of a teardown the steps that must have ended, and those that must have succeeded."""
    ended: Waits = {}
    gone: Waits = {}
    for key, prerequisites in order_teardown([change.resource for change in plan.changes]).items():
        ended[Step(key, Part.DELETE)] = {Step(other, Part.DELETE) for other in prerequisites.ended}
        gone[Step(key, Part.DELETE)] = {Step(other, Part.DELETE) for other in prerequisites.gone}
    return ended, gone


def steps(change: Change) -> tuple[Step, ...]:
    """Return the steps of a change in their order."""
    key = change.resource.key
    if change.action is Action.REPLACE:
        return Step(key, Part.DELETE), Step(key, Part.MAKE)
    return (Step(key, Part.DELETE if change.action is Action.DELETE else Part.MAKE),)


def _list_required(change: Change) -> Iterator[tuple[Step, Step]]:
    """Yield each (step, step that it waits for) without which the change cannot work."""
    key = change.resource.key
    if change.action in _MAKE_ACTIONS:
        yield from ((Step(key, Part.MAKE), Step(name, Part.MAKE)) for name in change.resource.after)
    if change.action is Action.REPLACE:
        yield Step(key, Part.MAKE), Step(key, Part.DELETE)
    if change.action in _DELETE_ACTIONS and change.old is not None:
        yield from ((Step(name, Part.DELETE), Step(key, Part.DELETE)) for name in change.old.after)


def _list_preferred(change: Change, changes: dict[str, Change]) -> Iterator[tuple[Step, Step]]:
    """Yield each (step, step that it waits for unless that makes a cycle)."""
    key = change.resource.key
    if change.action in _DELETE_ACTIONS and change.old is not None:
        yield from ((Step(key, Part.DELETE), Step(name, Part.MAKE)) for name in change.old.after)
    if change.action is Action.UPDATE and change.old is not None:
        for name in change.old.after:
            if name in changes and changes[name].action is Action.DELETE:
                yield Step(name, Part.DELETE), Step(key, Part.MAKE)


def _reaches(waits: Waits, start: Step, goal: Step) -> bool:
    """Return whether `start` waits for `goal`, directly or indirectly."""
    seen: set[Step] = set()
    todo = [start]
    while todo:
        step = todo.pop()
        if step == goal:
            return True
        todo += waits[step] - seen
        seen.add(step)
    return False


Clock = Callable[[], float]


def apply(
    plan: Plan, *, parallel: int = 8, clock: Clock = time.monotonic, ended: Callable[[], None] = lambda: None
) -> Generator[Event, None, None]:
    """Apply every change, up to `parallel` at a time, and yield an event when each starts and ends.

    After a failure or an interruption nothing new starts, and running steps are completed. The exceptions are
    failures in a teardown, and of resources that are `alone`. The remaining changes are then reported as skipped, and
    FailedTogether (with every failure) or InterruptedRun is raised. The next run makes a new plan and so continues.

    `clock` returns seconds. `ended` is called after each step, before its event.
    """
    if parallel < 1:
        raise ValueError("parallel is at least 1")
    work = _Progress(plan, clock)
    with ThreadPoolExecutor(max_workers=parallel, thread_name_prefix="apply") as pool:
        yield from _run_steps(work, pool, parallel, ended)
    yield from work.skipped()
    work.raise_errors()


def _run_steps(
    work: _Progress, pool: ThreadPoolExecutor, parallel: int, on_step_end: Callable[[], None]
) -> Iterator[Event]:
    """Start steps that are ready and collect finished ones, until nothing runs and nothing may start."""
    running: dict[Future[None], Step] = {}
    was_signalled = False
    while True:
        try:
            while len(running) < parallel and (step := work.next_step()) is not None:
                running[pool.submit(work.do, step)] = step
                yield from work.started(step)
            if not running:
                return
            ended, _ = wait(running, return_when=FIRST_COMPLETED)
            on_step_end()
            for future in sorted(ended, key=lambda future: running[future]):
                yield from work.ended(running.pop(future), future.exception())
        except KeyboardInterrupt:
            if was_signalled:  # the second time, wait only as long as the thread pool does
                raise
            was_signalled = True
            work.interrupted = True


class _Progress:
    """How far a plan was applied. Only `do` may be called in another thread."""

    def __init__(self, plan: Plan, clock: Clock) -> None:
        self.interrupted = False
        self._clock = clock
        self._changes = {change.resource.key: change for change in plan.changes}
        self._errors: dict[str, BootstrapError] = {}  # this and the next two are by the key of the change
        self._began: dict[str, float] = {}  # when its first step started
        self._done: set[str] = set()  # all its steps have succeeded
        self._ready: list[Step] = []  # the steps that wait for nothing more, and have not started
        self._is_teardown = plan.is_teardown
        self._causes: dict[Step, set[str]] = {}  # by failed or skipped step: the keys of the failures behind it
        if plan.is_teardown:
            waits, self._needs = _order_deletions(plan)
        else:
            waits = order(plan)
            self._needs = waits
        self._order = TopologicalSorter(waits)
        self._order.prepare()

    def next_step(self) -> Step | None:
        """Return the next step to start, or None if none may start now."""
        if self.interrupted or not self._may_continue():
            return None
        while ready := self._order.get_ready():
            for step in ready:
                self._queue_or_skip(step)
        self._ready.sort()
        if self._is_teardown:
            self._ready.sort(key=lambda step: self._changes[step.key].resource.stage)
        return self._ready.pop(0) if self._ready else None

    def _queue_or_skip(self, step: Step) -> None:
        """Queue a step that waits for nothing more, or skip it if a step that it needs has not succeeded."""
        causes: set[str] = set()
        for needed in self._needs[step]:
            causes.update(self._causes.get(needed, ()))
        if causes:
            self._causes[step] = causes
            self._order.done(step)
        else:
            self._ready.append(step)

    def _may_continue(self) -> bool:
        """Return whether all failures so far concern only their own resource."""
        if self._is_teardown:
            return not any(isinstance(error, LockedError) for error in self._errors.values())
        return all(self._changes[key].resource.alone for key in self._errors)

    def do(self, step: Step) -> None:
        """Call the resource's method for this step. It runs in a thread of the pool."""
        change = self._changes[step.key]
        verb = verb_of(change.action, step.part)
        place = f"apply.{change.resource.kind}.{verb}"
        reach(f"{place}.begin")
        if verb == "delete":
            if change.before_delete:
                change.before_delete()
            (change.old or change.resource).delete()
        elif verb == "update":
            change.resource.update(cast("Resource", change.old))  # an update always has an old resource
        else:
            change.resource.create()
        reach(f"{place}.end")

    def started(self, step: Step) -> Iterator[Event]:
        """Note that a step started. The second step of a replacement yields no event."""
        if step.key not in self._began:
            self._began[step.key] = self._clock()
            yield ChangeStarted(self._changes[step.key])

    def ended(self, step: Step, error: BaseException | None) -> Iterator[Event]:
        """Note that a step has ended, and yield an event if its change has failed or is complete."""
        change = self._changes[step.key]
        if isinstance(error, InterruptedRun):  # the step has noticed a signal, so it is skipped and not failed
            self.interrupted = True
            del self._began[step.key]
            return
        self._order.done(step)
        if error is not None:
            self._errors[step.key] = _as_bootstrap_error(error, step.key)
            self._causes[step] = {step.key}
            yield ChangeFailed(change, self._errors[step.key])
            return
        if step == steps(change)[-1]:
            self._done.add(step.key)
            yield ChangeDone(change, self._clock() - self._began[step.key])

    def skipped(self) -> Iterator[Event]:
        """Yield an event for each change that has neither succeeded nor failed."""
        for key, change in self._changes.items():
            if key not in self._done and key not in self._errors:
                causes = self._causes.get(steps(change)[-1], self._errors)
                because = "interrupted" if self.interrupted else f"{_name_causes(sorted(causes))} failed"
                half = "deleted but not created again yet: " if key in self._began else ""
                yield ChangeSkipped(change, half + because)

    def raise_errors(self) -> None:
        """Raise all failures, or InterruptedRun if there are none. An interruption must not hide a failure."""
        again = "run the same command again to continue"
        interruption = InterruptedRun("interrupted", fix=again, code="interrupted") if self.interrupted else None
        if self._errors:
            alone = not self.interrupted and self._may_continue()
            raise FailedTogether(tuple(self._errors.values()), alone=alone, keys=self._errors) from interruption
        if interruption is not None:
            raise interruption


def _name_causes(keys: list[str]) -> str:
    return ", ".join(keys) if len(keys) <= 2 else f"{keys[0]} and {len(keys) - 1} more"


def verb_of(action: Action, part: Part) -> str:
    """Return the method of the resource for this part of a change: create, update or delete."""
    if part is Part.DELETE:
        return "delete"
    return "update" if action is Action.UPDATE else "create"


def _as_bootstrap_error(error: BaseException, where: str) -> BootstrapError:
    """Return the error as a BootstrapError. Unexpected ones are reported as a bug."""
    if isinstance(error, BootstrapError):
        return error
    if not isinstance(error, Exception):
        raise error
    if isinstance(error, OSError) and (known := translate_os_error(error, where)) is not None:
        return known
    bug = BootstrapError(
        f"bug: {type(error).__name__}: {error}",
        where=where,
        fix="this is a bug in bootstrap; run the command again with -v to get the stack trace, and please report it",
        code="bug",
    )
    bug.__cause__ = error
    return bug
