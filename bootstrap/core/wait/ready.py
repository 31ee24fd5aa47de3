"""Wait for a quorum, for machines in service, or for a healthy cluster. A problem that needs a person ends the wait.

The second half finds these problems: injected faults, paused upkeep, and machines that the provider refuses.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from bootstrap.agent.guard import majority
from bootstrap.agent.health import Problem, shorten_list
from bootstrap.agent.health.disks import UNUSABLE
from bootstrap.agent.health.observed import known_managers
from bootstrap.agent.health.stacks import JOB_RUNNING, SERVICE_CODES, STUCK_CODES, UNPROVEN, UPDATING
from bootstrap.agent.health.swarm import PHASES, describe_refusals
from bootstrap.agent.protocol.control import FORMED, NO_CONTROL, Control
from bootstrap.agent.protocol.names import LABEL_POOL
from bootstrap.agent.protocol.report import NodeFacts
from bootstrap.agent.protocol.status import NodeStatus, ProblemEntry, Status
from bootstrap.checkpoint import reach
from bootstrap.core.events import Event, Waiting
from bootstrap.core.health.background import STARTING
from bootstrap.core.wait.progress import Clock, WaitProgress, in_words, step, steps
from bootstrap.core.wait.repair import MachineRepair
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import MANAGERS, Cluster, Role
from bootstrap.providers.base import Instance, Provider, ReportsRefusals
from bootstrap.swarm.view import Silence, View, observe

POLL_INTERVAL = 1.0  # seconds; a poll costs a manager about 0.1 s of one core
WantedHosts = Callable[[Sequence[Instance]], Collection[str]]  # from the present machines to the hostnames to wait for
ELECTION_TIMEOUT = 30.0  # seconds in which managers that reach each other elect a leader
REFUSAL_GRACE = 30.0  # seconds of a refusal, because a machine that is being terminated still counts towards a quota
RECOVERY_TIME = 5.0  # seconds without a failed task, because a task that fails at its start also runs for a moment
MANUAL_CODES = frozenset({"machine_fault", "disk_full"})  # codes of problems that a person caused and must end
# Codes of problems that the leader repairs.
UPKEEP_CODES = frozenset({"ghost", "availability", "token_stale", "manager_demoted"})
SHORTAGE_CODES = frozenset({"pool_short", "zones"})  # these follow from a machine that does not join


@dataclass(frozen=True)
class WaitSettings:
    """The settings of a wait: its timeout (s), its clock, and the command that continues after a timeout.

    `file` is the inventory in other commands.
    """

    timeout: float
    clock: Clock
    cluster: str = ""
    again: str = "bootstrap up FILE"
    reported: dict[str, str] = field(default_factory=dict)  # the last reported step of each machine
    file: str = "FILE"

    def start(self) -> WaitProgress:
        return WaitProgress(self.clock, self.reported)

    def is_over(self, progress: WaitProgress) -> bool:
        return progress.waited >= self.timeout

    def pause(self) -> Iterator[Event]:
        """Wait until the next poll. Otherwise a run could only be interrupted when there is something to show."""
        self.clock.sleep(POLL_INTERVAL)
        yield Waiting()


def wait_formed(
    provider: Provider, wait_settings: WaitSettings, machine_repair: MachineRepair, refusals: Refusals | None = None
) -> Iterator[Event]:
    """Wait until a manager responds with a quorum.

    BootstrapError at the timeout, or as soon as only a person can solve the problem. During a first boot, the events
    report late machines; afterwards they say why no manager responds.
    """
    progress = wait_settings.start()
    was_formed = (provider.control() or NO_CONTROL)["phase"] == FORMED
    while True:
        reach("wait.quorum")
        control, machines = provider.control(), provider.instances()
        yield from progress.advance({machine.hostname: step(machine) for machine in machines})
        phase = (control or NO_CONTROL)["phase"]
        view = observe(provider, control, machines) if phase == FORMED else Silence()
        if isinstance(view, View):
            return
        managers = [machine for machine in machines if machine.role is Role.MANAGER]
        if managers and all(machine.state == "running" and machine.hostname in view.outside for machine in managers):
            raise _swarm_lost_error(wait_settings)
        if blocker := find_forming_blocker(control, managers, progress.settled(managers)):
            raise blocker.error(wait_settings.cluster, wait_settings.again, "not_formed")
        if refusals is not None:
            refusals.check_forming(managers=bool(managers))
        yield from machine_repair.restore(machines, view.down)
        short = describe_refusals(provider.lacking())
        missing = [Problem("pool_short", None, reason, "").as_json() for reason in short]
        yield from progress.explain(
            [*missing, *(_no_quorum(view, wait_settings) if was_formed else _late_machines(machines))], machines
        )
        if wait_settings.is_over(progress):
            state = "; ".join([PHASES.get(str(phase), "it does not exist"), str(view), *short])
            raise _not_formed_error(
                f"no manager responded within {wait_settings.timeout:.0f} s ({state})", machines, wait_settings
            )
        yield from wait_settings.pause()


def wait_healthy(
    status: Callable[[], Status],
    instances: Callable[[], Sequence[Instance]],
    wait_settings: WaitSettings,
    machine_repair: MachineRepair | None,
    seen: Callable[[Status], None],
) -> Iterator[Event]:
    """Wait until the status is healthy. Until the timeout, also wait for updates and targets, which can still fail.

    BootstrapError with its problems at the timeout, or as soon as only a person can solve them.
    """
    progress, failed_at = wait_settings.start(), -math.inf
    while True:
        machines, document = yield from look_once(status, instances, progress, seen)
        if any(problem["code"] == "stack_failing" for problem in document["problems"]):
            failed_at = progress.waited
        if (is_settled(document) and progress.waited - failed_at >= RECOVERY_TIME) or (
            is_proven(document) and wait_settings.is_over(progress)
        ):
            return
        yield from attend(document, machines, progress, wait_settings, machine_repair)
        overtime = 2 * RECOVERY_TIME if document["healthy"] else 0  # until new tasks have failed or proven themselves
        if progress.waited >= wait_settings.timeout + overtime:
            raise unhealthy_error(document, wait_settings)
        yield from wait_settings.pause()


def look_once(
    status: Callable[[], Status], instances: Callable[[], Sequence[Instance]], progress: WaitProgress,
    seen: Callable[[Status], None],
) -> Generator[Event, None, tuple[Sequence[Instance], Status]]:  # fmt: skip
    """Begin a round of a wait for health: read the machines and the status, and report the machines' steps."""
    reach("wait.health")
    machines, document = instances(), status()
    seen(document)
    yield from progress.advance(steps(machines, document["nodes"]))
    return machines, document


def attend(
    document: Status, machines: Sequence[Instance], progress: WaitProgress, wait_settings: WaitSettings,
    machine_repair: MachineRepair | None, *, final: Sequence[ProblemEntry] = (),
) -> Iterator[Event]:  # fmt: skip
    """The rest of that round: raise what needs a person, repair machines, and say what is missing.

    `final` are problems of services that swarm does not end, besides those with the STUCK_CODES.
    """
    _require_disks(document, [machine.hostname for machine in machines])
    if error := _stuck_error(document, final):
        raise error
    if blocker := find_health_blocker(document, machines, progress.lost(document["problems"])):
        raise blocker.error(document["cluster"], wait_settings.again, "unhealthy")
    if machine_repair is not None:
        down = [node["hostname"] for node in document["nodes"] if node["state"] != "ready"]
        yield from machine_repair.restore(machines, down)
    yield from progress.explain(document["problems"] or _updates(document), machines)


def is_settled(document: Status) -> bool:
    """Whether the cluster is healthy, no service of the inventory is new or being updated, and no target is starting."""
    return bool(document["healthy"]) and not _updates(document)


def is_proven(document: Status) -> bool:
    """Whether the cluster is healthy, and not only because tasks that fail at their start run at this moment."""
    return bool(document["healthy"]) and all(note["code"] != UNPROVEN for note in _updates(document))


def _updates(document: Status) -> list[ProblemEntry]:
    return [note for note in document["notes"] or () if note["code"] in {UPDATING, UNPROVEN, JOB_RUNNING, STARTING}]


def _stuck_error(document: Status, final: Sequence[ProblemEntry]) -> BootstrapError | None:
    """The error for what swarm has given up, once nothing but services is left to wait for."""
    stuck: list[ProblemEntry] = [problem for problem in document["problems"] if problem["code"] in STUCK_CODES]
    stuck += (problem for problem in final if problem["code"] not in STUCK_CODES)
    if not stuck or any(problem["code"] not in SERVICE_CODES for problem in document["problems"]):
        return None
    what, fix = ("; ".join(problem[key] for problem in stuck) for key in ("message", "fix"))
    return BootstrapError(what, where=document["cluster"], fix=fix, code="unhealthy")


def _require_disks(document: Status, awaited: Collection[str]) -> None:
    """Raise BootstrapError if the engine of one of these machines waits until a person has repaired its data disk."""
    for problem in document["problems"]:
        if problem["code"] == UNUSABLE and problem["node"] in awaited:
            raise BootstrapError(problem["message"], where=problem["node"] or "", fix=problem["fix"], code="unhealthy")


def healthy_timeout(cluster: Cluster, document: Status) -> float:
    """How long (s) the cluster may need to become healthy, with the longest timeouts of all pools.

    On a cloud, machines that have not joined yet first get their time to boot. Machines that leave get their time to
    drain, and proxies behind a load balancer their time to stop.
    """
    limits = [pool.timeouts for pool in cluster.groups]
    boot = max(limit.boot for limit in limits)
    # The missing machines may not even exist yet.
    short = any(problem["code"] == "pool_short" for problem in document["problems"])
    age = min((machine["age_s"] for machine in document["unjoined"]), default=0 if short else boot)
    starting = max(0, boot - age) if cluster.managers.machines else 0
    leaving = any(node["machine"] == "terminating" for node in document["nodes"])
    https = cluster.https
    proxies = https.time_to_update(sum(node["pool"] == https.pool for node in document["nodes"])) if https else 0
    return float(
        max(limit.healthy for limit in limits) + proxies + max(starting, max(limit.drain for limit in limits) * leaving)
    )


def _swarm_lost_error(wait_settings: WaitSettings) -> BootstrapError:
    """The error if every present manager is new: the swarm's data is lost."""
    down, restore = (wait_settings.again.replace(" up ", f" {verb} ", 1) for verb in ("down", "recover"))
    return BootstrapError(
        "all managers of the swarm are gone, and new managers do not create a second swarm automatically",
        where=wait_settings.cluster,
        fix=f"run `{restore} --from BACKUP`; without a backup, run `{down}`, then `{wait_settings.again}` to create a new swarm",
        code="swarm_lost",
    )


def _no_quorum(view: Silence, wait_settings: WaitSettings) -> list[ProblemEntry]:
    recover = wait_settings.again.replace(" up ", " recover ", 1)
    message = f"no manager responds with a quorum ({view}); if most managers are lost permanently, run `{recover}`"
    return [{"code": "no_quorum", "node": None, "message": message, "fix": ""}]


def _late_machines(machines: Sequence[Instance]) -> list[ProblemEntry]:
    booting = (machine for machine in machines if step(machine) != "joined")
    late = [f"{machine.hostname} ({step(machine) or machine.state})" for machine in booting]
    return [Problem("late", None, f"not joined yet: {shorten_list(late)}", "").as_json()] if late else []


def _not_formed_error(what: str, machines: Sequence[Instance], wait_settings: WaitSettings) -> BootstrapError:
    late = [machine for machine in machines if step(machine) != "joined"]
    slow = ", ".join(f"{machine.hostname} ({step(machine) or machine.state})" for machine in late)
    return BootstrapError(
        f"{what}; not joined yet: {slow or 'none'}",
        fix=_look(wait_settings, late[0].hostname if late else "", "--boot"),
        code="not_formed",
    )


def unhealthy_error(document: Status, wait_settings: WaitSettings) -> BootstrapError:
    entries = document["problems"] or _updates(document)
    problems = "; ".join(": ".join(filter(None, (entry["node"], entry["message"]))) for entry in entries)
    stuck = any(problem["code"] in STUCK_CODES for problem in document["problems"])
    again = "" if stuck else f", then `{wait_settings.again}` to continue"  # another run would repeat a stuck update
    cures = [entry["fix"] for entry in document["problems"] if entry["code"] in SERVICE_CODES and entry["needs_action"]]
    fix = f"run `bootstrap status {wait_settings.file}` for the commands that help{again}"
    return BootstrapError(
        f"not healthy within {wait_settings.timeout:.0f} s: {problems}",
        where=document["cluster"],
        fix=cures[0] if len(cures) == len(entries) == 1 else fix,
        code="unhealthy",
    )


def responds(node: NodeFacts) -> bool:
    """Whether the node is ready and, if it is a manager, reachable."""
    return node["state"] == "ready" and node["reachability"] in {None, "reachable"}


def grouped(pool: str, count: int, besides: Collection[str]) -> WantedHosts:
    """Wait for `count` machines of a pool whose names the group chooses, except the instances in `besides`.

    `web 2` is the name of a machine that does not exist yet.
    """

    def wanted(machines: Sequence[Instance]) -> list[str]:
        ours = (machine for machine in machines if machine.pool == pool and machine.id not in besides)
        names = [machine.hostname for machine in ours if machine.state != "terminating"]
        return [*names, *(f"{pool} {number}" for number in range(len(names) + 1, count + 1))]

    return wanted


def wait_in_service(
    status: Callable[[], Status],
    instances: Callable[[], Sequence[Instance]],
    wanted: WantedHosts,
    wait_settings: WaitSettings,
    machine_repair: MachineRepair,
) -> Iterator[Event]:
    """Wait until the wanted machines are nodes in service.

    BootstrapError at the timeout, or as soon as only a person can solve the problem. Of these machines, those that stop
    meanwhile are started.
    """
    progress = wait_settings.start()
    while True:
        reach("wait.service")
        listed = instances()
        names = wanted(listed)
        machines = {machine.hostname: machine for machine in listed if machine.hostname in names}
        document = status()
        nodes = {node["instance"]: node for node in document["nodes"] if responds(node)}
        in_service = {name for name, machine in machines.items() if serves(machine, nodes.get(machine.id))}
        yield from progress.advance(
            {name: "active" if name in in_service else step(machine) for name, machine in machines.items()}
        )
        late = sorted(set(names) - in_service)
        if not late:
            return
        _require_disks(document, late)
        existing = [machines[name] for name in late if name in machines]
        settled, lost = progress.settled(existing), progress.lost(document["problems"])
        blocker = find_quorum_blocker(document, listed, lost)
        if len(existing) == len(late):
            blocker = blocker or find_service_blocker(document, existing, settled)
        if blocker:
            raise blocker.error(wait_settings.cluster, wait_settings.again, "unhealthy")
        yield from machine_repair.restore(list(machines.values()))
        yield from progress.explain(_waiting(document, late), list(machines.values()))
        if wait_settings.is_over(progress):
            raise _timeout_error(late, existing, wait_settings)
        yield from wait_settings.pause()


def _look(wait_settings: WaitSettings, name: str, *options: str) -> str:
    """The commands that show the cause, and then continue. `name` is a machine, or "" if there is none."""
    command = " ".join(
        ["bootstrap", "logs" if name else "status", wait_settings.file, *([name, *options] if name else [])]
    )
    return f"run `{command}` to see the cause, then `{wait_settings.again}` to continue"


def _timeout_error(late: Sequence[str], existing: Sequence[Instance], wait_settings: WaitSettings) -> BootstrapError:
    """The error for machines that are `late`. `existing` are those that exist."""
    return BootstrapError(
        f"not in service within {wait_settings.timeout:.0f} s",
        where=", ".join(late),
        fix=_look(wait_settings, existing[0].hostname if existing else ""),
        code="unhealthy",
    )


def _waiting(document: Status, late: Sequence[str]) -> list[ProblemEntry]:
    """The reasons for waiting: the problems of these machines in the status, or else that they are not in service."""
    problems: list[ProblemEntry] = [problem for problem in document["problems"] if problem["node"] in late]
    return problems or [Problem("late", name, "it is not in service yet", "").as_json() for name in late]


def serves(machine: Instance, node: NodeStatus | None) -> bool:
    """Whether the machine's node has the right role and is in service. A new one is drained until the leader labels it."""
    return (
        node is not None
        and machine.state == "running"
        and node["role"] == str(machine.role)
        and (node["availability"] != "drain" or LABEL_POOL in node["labels"])
    )


@dataclass(frozen=True)
class Blocker:
    """The reason why waiting does not help, and the commands that end it."""

    what: str
    fixes: tuple[str, ...]

    def error(self, where: str, again: str, code: str) -> BootstrapError:
        """The error that ends the wait. `again` is the command that continues afterwards."""
        first = "; ".join(f"`{fix}`" for fix in dict.fromkeys(self.fixes))
        return BootstrapError(
            f"waiting does not help: {self.what}", where=where, fix=f"run {first}; then `{again}`", code=code
        )


def find_health_blocker(document: Status, machines: Sequence[Instance], lost: float) -> Blocker | None:
    """What prevents a healthy cluster until a person acts. None while something is in progress.

    `lost` is how long the quorum has been lost (s).
    """
    hurt = {machine.hostname for machine in machines if machine.fault is not None}
    off = resume_upkeep(document)
    by_hand = [
        problem for problem in document["problems"] if problem["code"] in MANUAL_CODES and problem["node"] in hurt
    ]
    paused = document["problems"] if off else []
    undone = [problem for problem in paused if problem["code"] in UPKEEP_CODES and problem not in by_hand]
    if by_hand and lacks_managers(machines, document["quorum"]["needed"], lost):
        return _blocker(by_hand, [], "")
    rest = (problem for problem in document["problems"] if problem not in by_hand and problem not in undone)
    if not (by_hand or undone) or not all(_follows(problem, document, machines, hurt) for problem in rest):
        return None
    return _blocker(by_hand, undone, off)


def find_quorum_blocker(document: Status, machines: Sequence[Instance], lost: float) -> Blocker | None:
    """What prevents a quorum that has been `lost` for this long (s). None if there is one or may be one soon."""
    gone = any(problem["code"] == "no_quorum" for problem in document["problems"])
    hurt = lacks_managers(machines, document["quorum"]["needed"], lost) if gone else []
    return _blocker(_faults(hurt), [], "") if hurt else None


def find_forming_blocker(control: Control | None, machines: Sequence[Instance], waited: float) -> Blocker | None:
    """What prevents a first quorum. None if there may be one soon. `waited` is `WaitProgress.settled` (s)."""
    needed = majority(len(known_managers(control)))
    hurt = lacks_managers(machines, needed, waited)
    return _blocker(_faults(hurt), [], "") if hurt else None


def find_service_blocker(document: Status, late: Sequence[Instance], waited: float) -> Blocker | None:
    """What prevents all of these machines from being in service. None if at least one may still succeed.

    While upkeep is paused, new nodes stay drained. `waited` is `WaitProgress.settled` (s).
    """
    upkeep = resume_upkeep(document)
    by_hand = _faults(machine for machine in late if _is_blocked(machine, waited))
    nodes = document["nodes"] if upkeep else ()
    newcomers = {node["instance"] for node in nodes if node["state"] == "ready" and node["availability"] == "drain"}
    joined = (machine for machine in late if machine.fault is None and machine.step == "joined")
    drained = [machine.hostname for machine in joined if machine.id in newcomers]
    waiting = [Problem("availability", name, "it joined, but stays drained", "").as_json() for name in drained]
    return _blocker(by_hand, waiting, upkeep) if late and len(by_hand) + len(waiting) == len(late) else None


def resume_upkeep(document: Status) -> str:
    """The command that resumes the automatic upkeep, or "" if it is not paused."""
    return next((str(note["fix"]) for note in document["notes"] or () if note["code"] == "reconcile_off"), "")


def lacks_managers(machines: Sequence[Instance], needed: int, waited: float) -> list[Instance]:
    """The managers with faults, if the others are fewer than `needed`; else none."""
    managers = [machine for machine in machines if machine.role is Role.MANAGER and machine.state != "terminating"]
    hurt = [machine for machine in managers if _is_blocked(machine, waited)]
    return hurt if len(managers) - len(hurt) < needed else []


def _is_blocked(machine: Instance, waited: float) -> bool:
    """Whether the fault keeps the machine out. Behind a partition, managers first have time for an election."""
    return machine.fault is not None and (machine.fault.alone or waited >= ELECTION_TIMEOUT)


def _follows(problem: ProblemEntry, document: Status, machines: Sequence[Instance], hurt: set[str]) -> bool:
    """Whether the problem is only a consequence of those that a person must solve."""
    if problem["code"] not in SHORTAGE_CODES:
        return problem["node"] in hurt
    ids = {machine["instance"] for machine in document["unjoined"]}
    out = [machine for machine in machines if machine.id in ids]
    return bool(out) and all(machine.hostname in hurt or _has_no_seat(machine, document) for machine in out)


def _has_no_seat(machine: Instance, document: Status) -> bool:
    """Whether the new manager waits for the seat of a dead one, which only the upkeep removes."""
    dead = any(node["role"] == "manager" and node["instance"] is None for node in document["nodes"])
    off = bool(resume_upkeep(document))
    return off and dead and machine.role is Role.MANAGER and machine.step == "joining"


def _faults(machines: Iterable[Instance]) -> list[ProblemEntry]:
    faults = ((machine.hostname, machine.fault) for machine in machines if machine.fault)
    return [Problem("machine_fault", hostname, fault.what, fault.fix).as_json() for hostname, fault in faults]


def _blocker(by_hand: Sequence[ProblemEntry], undone: Sequence[ProblemEntry], upkeep: str) -> Blocker:
    """Only the first clause of each message is used: the second one says that the leader repairs it."""
    first: list[ProblemEntry] = [{**problem, "message": problem["message"].partition(";")[0]} for problem in undone]
    because = ["automatic upkeep is paused"] if undone else []
    fixes = [*(problem["fix"] for problem in by_hand), *([upkeep] if undone else [])]
    return Blocker("; ".join([in_words([*by_hand, *first]), *because]), tuple(fixes))


@dataclass
class Refusals:
    """The machines that the provider refuses during one wait. `again` is the command that continues afterwards.

    Refusals from before `started` do not count: a person may have solved them, and groups retry only every few minutes.
    """

    provider: Provider
    clock: Clock
    again: str
    started: datetime
    _since: float | None = field(default=None, init=False)

    def check_forming(self, *, managers: bool) -> None:
        """Raise BootstrapError if there are no `managers` and none can be started. One is enough for a swarm."""
        self._check(only=MANAGERS, waits=managers)

    def check_health(self, document: Status) -> None:
        """Raise BootstrapError once only refused machines are missing. `document` is that of `status`."""
        short = any(problem["code"] == "pool_short" for problem in document["problems"])
        self._check(only="", waits=not short or bool(document["unjoined"]))

    def _check(self, *, only: str, waits: bool) -> None:
        refused = {} if waits or not isinstance(self.provider, ReportsRefusals) else self.provider.refused()
        recent = ((pool, refusal) for pool, refusal in refused.items() if refusal.at >= self.started)
        lasting = {pool: refusal for pool, refusal in recent if only in {"", pool}}
        if not lasting:
            self._since = None
            return
        self._since = self.clock.now() if self._since is None else self._since
        if self.clock.now() - self._since >= REFUSAL_GRACE:
            what = "; ".join(f"pool {pool}: {refusal.what}" for pool, refusal in lasting.items())
            fixes = "; ".join(dict.fromkeys(refusal.fix for refusal in lasting.values()))
            raise BootstrapError(
                f"waiting does not help: {what}", fix=f"{fixes}; then run `{self.again}` to continue", code="refused"
            )
