"""Maintain this node's own membership: observe, decide with `steps.next_step`, take one step, and repeat."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Callable, NamedTuple

from . import control as rules
from . import daemon, enter, mtu, steps, this_node
from .checkpoint import reach
from .context import Context, membership_lock
from .engine_api import EngineError
from .errors import RETRYABLE, AgentError, Refused, explain, log
from .files import read_file, replace_file
from .metadata import GONE, RESERVE, Machine, list_machines
from .store import Control
from .this_node import Local, observe

if TYPE_CHECKING:
    from threading import Thread

# Seconds. If the store is on this machine, a waiting node reads it more often and continues when it changes.
_POLL, _GLANCE, _ALARM = 1.0, 0.2, 900.0
_FIRST, _CAP = 2.0, 60.0  # limits of the random pause after a refused join, in seconds
PRE_JOIN, POST_JOIN, PRE_DRAIN = "pre-join", "post-join", "pre-drain"
_HOOK_DEADLINE = 600  # seconds for one script
_INTERNAL = ("state", "waits")  # facts about the machine that are not passed to scripts
PREPARED = "/var/lib/bootstrap/prepared"  # written by the boot script at its end
_LONGEST = 7200.0  # seconds for which a group waits for a new machine at most
_RARELY = 600.0  # the longest pause between two answers to a group that does not wait
_PATIENCE = 60.0  # minimum number of seconds without a response before the engine is restarted
_VOID = 10.0  # the same for a node that was removed from the swarm: it has nothing to lose
_SELDOM = 1800.0  # seconds between two restarts of the engine: if one restart does not help, more do not either
_TURN = 300.0  # seconds of each manager's turn on ssh, in which no other one restarts its engine
_START = 120.0  # seconds after the beginning of its turn in which it may restart: that takes up to three minutes
_SEARCH = 300.0  # seconds in which an engine finds a manager of its swarm, if there is one
_LOOK = 10.0  # seconds between two looks into the engine's log


class Observation(NamedTuple):
    """What the next step is decided from."""

    control: Control
    local: Local
    me: Machine


class Turn(NamedTuple):
    """The step that was taken, the seconds to wait before the next turn, and the facts behind the step.

    `step` and `observed` are None if a fact was not available or the step failed; then `error` has the reason.
    """

    step: steps.Step | None
    pause: float
    observed: Observation | None = None
    error: Exception | None = None

    @property
    def ended(self) -> bool:
        """True if the node is a member or is not wanted any more."""
        return self.step is not None and self.step.action in (steps.DONE, steps.IDLE)


class Membership:
    """Joins the published swarm and keeps this node in it. It never gives up and never creates a second swarm."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._refused = 0
        self._claim_seen: tuple[object, float] = (None, 0.0)
        self._refusal = (float("-inf"), False)  # when the managers' answers were read, and the result
        self._pending_since: float | None = None
        self._hooked = False
        self._watchdog = Watchdog(context)
        self._waiting_since = context.clock.now()
        self._logged: tuple[str, ...] = ()  # the last texts: a failing step logs its name and its error alternately

    def run(self) -> str:
        """Take turns until the node is a member or is not wanted any more. Returns the last action."""
        while True:
            turn = self.turn()
            if turn.ended and turn.step:
                return turn.step.action
            self._rest(turn)

    def _rest(self, turn: Turn) -> None:
        """Wait for the next turn. If reading the store is cheap, stop waiting when the control object changes."""
        clock, store = self._context.clock, self._context.store
        if turn.observed is None or not store.reads_are_cheap:
            clock.sleep(turn.pause)
            return
        end = clock.now() + turn.pause
        while clock.now() < end:
            clock.sleep(min(_GLANCE, end - clock.now()))
            with contextlib.suppress(*RETRYABLE):
                if store.read()[0] != turn.observed.control:
                    return

    def turn(self, skips: Callable[[steps.Step], bool] = lambda _: False) -> Turn:
        """Take one step, unless `skips` returns True for it. Errors that may pass are returned, not raised."""
        try:
            with membership_lock(self._context):
                return self._turn(skips)
        except enter.Refusal as error:
            return Turn(None, self._after_refusal(error), error=error)
        except RETRYABLE as error:
            if isinstance(error, EngineError) and error.kind == "down":
                self._watchdog.silent()
            self._log_once(explain(error))
            return Turn(None, self._context.random.uniform(1, 4), error=error)

    def _turn(self, skips: Callable[[steps.Step], bool]) -> Turn:
        observed = self._observe()
        step = steps.next_step(*observed, claim_is_stale=self._claim_is_stale(observed))
        if step.action not in (steps.PENDING, steps.SEARCH):
            self._pending_since = None
        if observed.local.state != "active":  # it may have been removed from the swarm
            this_node.unset_joined(self._context)
        if step.action in (steps.DONE, steps.IDLE):
            self._logged = self._logged[-1:]  # log a success again if there was trouble before
        self._log_once(": ".join(filter(None, (step.action, step.why, step.fix))))
        if skips(step):
            return Turn(step, _POLL, observed)
        if handler := self._handlers().get(step.action):
            handler(observed)
        if step.action in (steps.DONE, steps.IDLE):
            self._refused, self._waiting_since = 0, self._context.clock.now()
        waits = handler is None or step.action in (steps.PENDING, steps.SEARCH, steps.UNLOCK, steps.WIPE)
        return Turn(step, _POLL if waits else 0.0, observed)

    def _observe(self) -> Observation:
        me = self._context.metadata.identity()
        # The engine comes first: on ssh, the store is in the engine too, and only reports that it is not available.
        local = observe(self._context)  # each time, because another process of this machine may have joined since
        self._watchdog.answered()
        if local.state == "pending" and local.was_member and me.role == "worker":
            local = local._replace(refused=self._is_refused(local.joined_as))
        store = self._context.store
        control, _ = store.read() if local.control_available else store.read_as_worker()
        if me.state == RESERVE and me.instance in control.get("started", ()):
            me = me._replace(state="running")
        return Observation(control, local, me)

    def _is_refused(self, node_id: str) -> bool:
        """Whether this worker was removed from the swarm while it was off. Until it leaves, it runs its old tasks.

        On ssh, only the managers' answers to its engine say so: workers cannot read the control object.
        """
        now = self._context.clock.now()
        if now - self._refusal[0] >= _LOOK:
            self._refusal = (now, self._context.service.is_refused(node_id))
        return self._refusal[1]

    def _handlers(self) -> dict[str, Callable[[Observation], None]]:
        return {
            steps.CLAIM: self._claim,
            steps.TAKE_OVER: self._take_over,
            steps.INIT: self._init,
            steps.PUBLISH: lambda observed: enter.publish(self._context, observed.control, observed.me, observed.local),
            steps.TAKE_SEAT: self._take_seat,
            steps.LOSE_SEAT: self._lose_seat,
            steps.JOIN: self._join,
            steps.WIPE: lambda _: self._context.engine.leave(),
            steps.PENDING: lambda _: self._leave_after(enter.PENDING_LIMIT),
            steps.SEARCH: lambda _: self._leave_after(_SEARCH),
            steps.UNLOCK: self._unlock,
            steps.DONE: self._done,
        }

    def _swap(self, change: rules.Change, me: Machine) -> None:
        rules.swap(self._context.store, change, me.instance, sleep=self._context.clock.sleep)

    def _claim(self, observed: Observation) -> None:
        if observed.local.state == "inactive":  # the hooks can be slow, and others would take over an idle claim
            self._before_joining(observed.me)
        boot = this_node.boot_id(self._context)
        reach("join.claim")
        self._swap(lambda now: rules.claim(now, observed.me.instance, boot), observed.me)
        self._context.record(steps.CLAIM, node=observed.me.hostname, epoch=observed.control["epoch"] + 1)
        reach("join.claimed")

    def _take_over(self, observed: Observation) -> None:
        self._before_joining(observed.me)
        boot, epoch = this_node.boot_id(self._context), observed.control["epoch"]
        reach("join.take_over")
        self._swap(lambda now: rules.take_over(now, observed.me.instance, boot, epoch), observed.me)
        self._context.record(steps.TAKE_OVER, node=observed.me.hostname, epoch=epoch + 1)
        reach("join.taken_over")

    def _init(self, observed: Observation) -> None:
        mtu.create_gateway(self._context)  # the hooks ran before the claim, maybe in another process of this machine
        reach("join.init")
        enter.init(self._context, observed.control, observed.me)
        reach("join.inited")

    def _take_seat(self, observed: Observation) -> None:
        self._must_be_wanted()
        reach("join.take_seat")
        self._swap(lambda now: rules.take_seat(now, observed.me.instance, observed.me.address), observed.me)
        reach("join.seated")

    def _lose_seat(self, observed: Observation) -> None:
        node_id = observed.control["seats"][observed.me.instance]["node_id"]
        reach("join.lose_seat")
        self._swap(lambda now: rules.lose_seat(now, observed.me.instance, node_id), observed.me)
        reach("join.unseated")

    def _join(self, observed: Observation) -> None:
        self._must_be_wanted()
        self._before_joining(observed.me)
        reach("join.join")
        enter.join_swarm(self._context, observed.control, observed.me)
        reach("join.joined")

    def _must_be_wanted(self) -> None:
        if this_node.has_left(self._context):
            raise Refused(
                "an operator made this node leave the swarm",
                fix="run `systemctl restart docker-swarm-join` to let it join again",
            )

    def _before_joining(self, me: Machine) -> None:
        this_node.progress(self._context, this_node.JOINING)
        mtu.create_gateway(self._context)
        if not self._hooked:
            run_hooks(self._context, PRE_JOIN, me)
            self._hooked = True

    def _unlock(self, observed: Observation) -> None:
        from . import unlock  # only managers are locked

        try:
            unlock.unlock(self._context, observed.control)
        except AgentError as error:
            raise enter.Refusal(error, "locked") from None  # the pauses grow, since a command of the user may be asked

    def _leave_after(self, seconds: float) -> None:
        """Leave the swarm if the engine has been waiting for this time."""
        now = self._context.clock.now()
        self._pending_since = now if self._pending_since is None else self._pending_since
        if now - self._pending_since >= seconds:
            self._context.engine.leave()

    def _done(self, observed: Observation) -> None:
        control, local, me = observed
        seat = control["seats"].get(me.instance)
        mine = seat is not None and seat["node_id"] == local.node_id and not seat.get("lost")
        if local.control_available and me.role == "manager" and not mine:
            reach("join.fill_seat")
            self._swap(lambda now: rules.fill_seat(now, me.instance, local.node_id, me.address), me)
            reach("join.filled")
        known = {"uid": control["uid"], "swarm_id": control["swarm_id"], "node_id": local.node_id}
        if control["phase"] == rules.FORMED and this_node.recall(self._context).get("restored"):
            known["restored"] = ""  # the restoration is complete, so this swarm must be kept: see restore.py
        reach("join.remember")
        # The instance too, in case the file was deleted: without it, the next start of the engine sets the raft log aside.
        this_node.remember(self._context, instance=me.instance, epoch=control["epoch"], **known)
        reach("join.remembered")
        this_node.progress(self._context, this_node.JOINED)
        mtu.measure_once(self._context, me)
        daemon.restore_settings(self._context, me.instance)

    def _claim_is_stale(self, observed: Observation) -> bool:
        """True if the holder's machine is gone, or if its claim is unchanged for the time of the `takeover` timer."""
        control, _, me = observed
        if control.get("phase") != rules.CLAIMED or rules.held_by(control, me.instance):
            return False
        claim, now = (control["epoch"], control["holder"]["instance"]), self._context.clock.now()
        if claim != self._claim_seen[0]:
            self._claim_seen = (claim, now)
        if now - self._claim_seen[1] >= rules.timer(control, "takeover"):
            return True
        machines = list_machines(self._context.metadata, claim[1:]) if me.role == "manager" else None
        return machines is not None and (claim[1] not in machines or machines[claim[1]].state in GONE)

    def _after_refusal(self, error: enter.Refusal) -> float:
        self._log_once(f"refused: {error.what}")
        self._refused += 1
        if error.fresh and self._refused == 1:
            return 0.0  # the token may have been rotated: read it again at once
        ceiling = min(_CAP, _FIRST * 2 ** min(self._refused, 10))  # the limit of 10 avoids an overflow
        return max(error.floor, self._context.random.uniform(_FIRST, ceiling))

    def _log_once(self, text: str) -> None:
        """Log each new text once, and an alarm after every 15 minutes without membership."""
        if text not in self._logged:
            log(text)
            self._logged = (*self._logged[-3:], text)
        if self._context.clock.now() - self._waiting_since >= _ALARM:
            self._waiting_since = self._context.clock.now()
            log(f"ALARM: still not a member of the swarm after {int(_ALARM / 60)} more minutes: {text}")


def run_hooks(context: Context, moment: str, me: Machine) -> None:
    """Run the scripts for a moment, sorted by name. Raises AgentError for the first that fails."""
    for path in find_hooks(context, moment):
        _script(path, moment, me)


def start_hooks(context: Context, moment: str, me: Machine) -> Thread:
    """Run the scripts in a thread, because a manager must keep reporting its health and leading. Errors are logged."""
    from threading import Thread

    def run() -> None:
        try:
            run_hooks(context, moment, me)
        except RETRYABLE as error:
            log(f"{moment} hook: {explain(error)}")

    thread = Thread(target=run, daemon=True)
    thread.start()
    return thread


def find_hooks(context: Context, moment: str) -> list[str]:
    """The paths of the scripts for a moment, sorted by name."""
    folder = os.path.join(context.paths.hooks, moment)
    return [os.path.join(folder, name) for name in sorted(os.listdir(folder))] if os.path.isdir(folder) else []


def _script(path: str, moment: str, me: Machine) -> None:
    import subprocess

    environment = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root"}
    facts = {f"BOOTSTRAP_{key.upper()}": value for key, value in me._asdict().items() if key not in _INTERNAL}
    log(f"hook {moment}: {os.path.basename(path)}")
    try:
        done = subprocess.run(
            [path],
            env={**environment, **facts},
            stdin=subprocess.DEVNULL,
            stdout=2,
            timeout=_HOOK_DEADLINE,
            check=False,
        )  # the script's output goes to the journal, because stdout is for the verb's answer
        code = str(done.returncode)
    except (OSError, subprocess.TimeoutExpired) as error:
        code = type(error).__name__
    if code != "0":
        raise AgentError(
            f"the script ended with {code}", where=path, fix="see its output in the journal", code="hook_failed"
        )


class Arrival:
    """Ends the wait of a group that has started this machine.

    Some groups have stopped machines in reserve, and start them first when their pool grows. For the reserve, a machine
    installs everything that a node needs, without joining the swarm. Then its group stops it.

    Groups on AWS wait for each new machine: until it is prepared for the reserve, or until it has joined the swarm. If
    the machine does not end this wait, the group continues after `timeouts.boot`.
    """

    def __init__(self, context: Context) -> None:
        self._context, self._end = context, context.clock.now() + _LONGEST
        self._due, self._pause = float("-inf"), _FIRST

    def prepare(self, me: Machine) -> None:
        """For a machine that may be in reserve. Its pre-join hooks run now too, because they can download images."""
        if not os.path.exists(self._context.paths.at(PREPARED)):
            return
        if not this_node.recall(self._context).get("prepared"):
            run_hooks(self._context, PRE_JOIN, me)
            this_node.remember(self._context, prepared=True)
        self.report(me)

    def report(self, me: Machine) -> None:
        """Let the group continue, once per boot. If it does not wait yet, later calls try again after growing pauses.

        After a reboot, no group waits. If all machines then asked all the time, the cloud would refuse the leader's calls.
        """
        note, now = os.path.join(self._context.paths.run, "arrived"), self._context.clock.now()
        if read_file(note) == me.state or not self._due <= now < self._end:
            return
        self._due, self._pause = now + self._pause, min(_RARELY, 2 * self._pause)
        if self._context.metadata.arrive():
            replace_file(note, me.state, lasting=False)


class Watchdog:
    """Is informed after each request whether the engine responded.

    On ssh, the engine has the control object. If it does not respond, only a copy can be read, and a manager cannot take
    a lease. So each manager has its own times there, and does not restart if the others have no quorum without it.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._silent_since: float | None = None

    def answered(self) -> None:
        """The engine responded."""
        self._silent_since = None

    def silent(self) -> None:
        """The engine did not respond. Errors of a restart are logged, and the next call tries again."""
        now = self._context.clock.now()
        self._silent_since = now if self._silent_since is None else self._silent_since
        if now - self._silent_since < _VOID:
            return
        try:
            self._restart_if_due(self._context.store.read_without_engine(), now - self._silent_since)
        except RETRYABLE as error:
            log(f"the engine does not respond and cannot be restarted: {explain(error)}")

    def _restart_if_due(self, control: Control, silence: float) -> None:
        void = this_node.recall(self._context).get("node_id") in control.get("removed", [])
        pause, patience = (_PATIENCE, _VOID) if void else (_SELDOM, max(_PATIENCE, rules.timer(control, "dead")))
        if silence < patience or self._last() < pause or self._context.service.state() == "inactive":
            return  # inactive: an operator stopped it on purpose
        if not void and not self._has_turn(control):
            return
        log(f"no response from the engine for {silence:.0f} s: restarting it" + (", its old identity is void" * void))
        if void or self._context.store.in_engine or self._context.role != "manager":
            self._restart()
        else:
            self._restart_alone(control)

    def _has_turn(self, control: Control) -> bool:
        """Whether this machine may restart its engine now: on ssh, managers take turns by the clock.

        An engine can vote although it does not answer requests.
        """
        if not self._context.store.in_engine or self._context.role != "manager":
            return True
        from .guard import majority  # workers do not need it

        me, now = self._context.metadata.identity().instance, self._context.clock.wall()
        managers = sorted({me, *(one["instance"] for one in control.get("managers", ()))})
        if managers[int(now // _TURN) % len(managers)] != me or now % _TURN >= _START:
            return False
        others = [one["address"] for one in control.get("managers", ()) if one["instance"] != me]
        return not others or sum(self._context.service.reaches(one, enter.PORT) for one in others) >= majority(
            len(managers)
        )

    def _restart_alone(self, control: Control) -> None:
        """Restart while holding the lease for membership changes, so that no two managers restart at the same time."""
        from .lease import Lease, held  # rarely needed

        me = self._context.metadata.identity().instance
        formed = control.get("phase") == rules.FORMED
        with held(Lease(self._context, me, me)) if formed else contextlib.nullcontext():
            self._restart()

    def _restart(self) -> None:
        replace_file(self._note(), str(self._context.clock.now()), lasting=False)
        self._silent_since = None
        self._context.service.restart()

    def _last(self) -> float:
        """Seconds since the last restart in this boot."""
        try:
            return self._context.clock.now() - float(read_file(self._note()))
        except ValueError:
            return float("inf")

    def _note(self) -> str:
        return os.path.join(self._context.paths.run, "restarted")
