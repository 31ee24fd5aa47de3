"""An opened cluster: its plans, status, waits and lock. For its machines, callers use `Session.provider` directly."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import asdict, dataclass, field, replace
from datetime import UTC, datetime
from functools import cache
from pathlib import Path

from bootstrap import inventory
from bootstrap.agent.health.homes import LOST
from bootstrap.agent.health.nodes import describe_unlisted
from bootstrap.agent.health.stacks import SERVICE_CODES
from bootstrap.agent.health.status import describe_nodes, unlisted_machines
from bootstrap.agent.protocol import verbs
from bootstrap.agent.protocol.control import Replacement
from bootstrap.agent.protocol.status import NodeStatus, Status
from bootstrap.builds.copies import Copies, find_copies
from bootstrap.core.data.survey import DataSurvey
from bootstrap.core.doctor.checks import examine
from bootstrap.core.doctor.joining import with_port_checks
from bootstrap.core.events import Event
from bootstrap.core.health.features import When, add_features
from bootstrap.core.health.services import with_service_findings
from bootstrap.core.health.status import Cause, CauseCache, Survey, add_causes, find_cause, status_document
from bootstrap.core.lost_control import refuse_lost_control
from bootstrap.core.plan.account import find_account_refusals
from bootstrap.core.plan.apply import apply
from bootstrap.core.plan.copies import adds_machine, supply_nodes, with_supplies
from bootstrap.core.plan.engine_versions import outdated_engines
from bootstrap.core.plan.planning import diff, drift_of, list_ejectable, plan_replacing, plan_up
from bootstrap.core.plan.releases import describe_commits, without_intended
from bootstrap.core.plan.stacks import after_hosts
from bootstrap.core.reads import one_pass, read_swarm
from bootstrap.core.trail import OWN_RUNS, begin, flush, recorded
from bootstrap.core.wait.blockers import ELECTION_TIMEOUT, Refusals
from bootstrap.core.wait.progress import Clock, SystemClock
from bootstrap.core.wait.ready import POLL_INTERVAL, WaitSettings, wait_formed, wait_healthy
from bootstrap.core.wait.release import Release, wait_released
from bootstrap.core.wait.repair import EngineRepair, MachineRepair, plan_start
from bootstrap.errors import BootstrapError, LockedError
from bootstrap.model.cluster import Cluster, KeptDisks
from bootstrap.model.finding import Finding
from bootstrap.model.resource import Plan
from bootstrap.providers import open_provider
from bootstrap.providers.base import (
    ChoosesZones,
    HasReserve,
    Instance,
    ListsPartially,
    LockInfo,
    Provider,
    ReadsFromHosts,
)
from bootstrap.providers.disks import Disk, HasDataDisks
from bootstrap.remote.agent import ANSWER_MARGIN, Agent
from bootstrap.swarm.containers import LastTasks, call_drain, find_present, find_silent, is_incomplete
from bootstrap.swarm.moves import report_interrupted
from bootstrap.swarm.settings import outdated_settings
from bootstrap.swarm.view import Silence, View, asked_early, find_leader, observe


def open_session(
    path: Path, *, say: Callable[[str], None], foreign: str = "refuse", disks: str = "refuse", name: Path | None = None,
    inherits: bool = False, given_up: Collection[str] = (), only: str = "", is_repair: bool = False,
) -> Session:  # fmt: skip
    """Read the inventory and open its provider. Nothing is contacted yet. `foreign`, `given_up` and `only` are explained at `Cluster`.

    `disks` is a value of KeptDisks. `name` is the file that messages name, if `path` is a draft of it.
    `inherits` is explained at `DataBackups`. With `is_repair`, the problems of all stacks are ignored.
    """
    loaded = inventory.load(path, only=inventory.NO_STACK if is_repair else only)
    cluster = replace(loaded.taking(foreign), kept_disks=KeptDisks(disks), given_up=frozenset(given_up))
    if inherits and cluster.data_backups:
        cluster = replace(cluster, data_backups=replace(cluster.data_backups, inherits=True))
    if name is not None:
        cluster = replace(cluster, path=name)
    session = Session(cluster, open_provider(cluster, say), say=say)
    return session.select_stack(only) if only else session


@dataclass(frozen=True)
class Session:
    """One inventory with its provider. Every method reads the present state; nothing is cached."""

    cluster: Cluster
    provider: Provider
    clock: Clock = field(default_factory=SystemClock)
    say: Callable[[str], None] = field(default=print, compare=False, repr=False)
    again: str = "up"  # the command that continues after a failure, with its options; arguments follow " FILE"
    compares_stacks: bool = True  # whether stacks and networks that differ from the inventory are problems
    _started: datetime = field(default_factory=lambda: datetime.now(UTC), compare=False, repr=False)
    _reported: dict[str, str] = field(default_factory=dict, compare=False, repr=False)  # last step of each machine
    _symptoms: dict[str, str] = field(default_factory=dict, compare=False, repr=False)  # see WaitSettings
    # Why machines are not in the swarm, cached for a wait.
    _causes: CauseCache = field(default_factory=dict, compare=False, repr=False)

    def keep_rollbacks(self) -> Session:
        """The session for a repair, whose plans deploy no release that was rolled back."""
        return replace(self, cluster=replace(self.cluster, keeps_rollbacks=True))

    def select_stack(self, name: str) -> Session:
        """The session whose plans and releases are only about this stack."""
        from bootstrap.core.plan.one_stack import select_stack  # noqa: PLC0415 - not always needed

        return replace(self, cluster=select_stack(self.cluster, name), again=f"up --stack {name}")

    def account_refusals(self, *, with_access: bool = False) -> Sequence[BootstrapError]:
        """Why the account cannot run this cluster, if it is new: see ChecksAccount. It needs no lock."""
        with one_pass(self.provider):
            return find_account_refusals(self.cluster, self.provider, self.say, with_access=with_access)

    def plan_up(self) -> Plan:
        """What `up` would do. If no manager responds, the kinds inside the swarm are `unknown`."""
        with one_pass(self.provider):
            return plan_up(self.cluster, self.provider, self.say)

    def plan_with_previews(self) -> Plan:
        """The same with the changes of each service. It asks registries, so it is only for plans that deploy stacks."""
        if self.cluster.only:
            from bootstrap.core.plan.one_stack import plan_stack  # noqa: PLC0415 - not always needed

            view = self.ask()
            with one_pass(self.provider):
                return plan_stack(self.cluster, self.provider, view, self.say)
        with one_pass(self.provider):
            return plan_up(self.cluster, self.provider, self.say, previews=True)

    def plan_replacing(self, replacing: Replacement | None) -> Plan:
        """The plan of `up` while that manager is being replaced (see Provider.desired), or without a replacement."""
        with one_pass(self.provider):
            return plan_replacing(self.cluster, self.provider, replacing, self.say)

    def plan_down(self, *, purge: bool = False) -> Plan:
        """Delete everything that belongs to exactly this cluster. Backups and data disks stay unless `purge`."""
        with one_pass(self.provider):
            return diff(self.cluster.name, [], self.provider.existing(purge=purge))

    def disks(self) -> list[Disk]:
        """The data disks that `down` keeps and `down --purge` deletes."""
        disks = self.provider.disks() if isinstance(self.provider, HasDataDisks) else ()
        return sorted(disks, key=lambda disk: (disk.name, disk.generation))

    def plan_eject(self) -> Plan:
        """Delete our agents and labels. The swarm and its services stay."""
        return diff(self.cluster.name, [], list_ejectable(self.provider, self.cluster))

    def apply(self, plan: Plan, *, parallel: int = 8) -> Iterator[Event]:
        """Apply the plan. Each step yields events; failures are raised at the end."""
        if plan:
            begin(describe_commits(plan))
        if any(map(adds_machine, plan.changes)) and (copies := self._find_copies()):
            plan = with_supplies(self.provider, copies, plan)
        plan = with_port_checks(self.cluster, self.provider, plan)
        return apply(after_hosts(plan), parallel=parallel, ended=flush)

    def copy_images(self, before: Plan | None = None, needed: Collection[str] = ()) -> None:
        """Copy the built images that are in no registry to the nodes that lack them, `before` a plan is applied."""
        if copies := self._find_copies():
            supply_nodes(self.provider, copies, before or Plan(self.cluster.name), needed)

    def _find_copies(self) -> Copies | None:
        """The files of a stack can be unreadable in this checkout, so only the swarm knows whether it has such images."""
        is_possible = any(stack.compose for stack in self.cluster.stacks) and not self.cluster.outline.on_cloud
        return find_copies(self.cluster, read_swarm(self.provider), self.say) if is_possible else None

    def wait_settings(self, timeout: float) -> WaitSettings:
        """Settings for a wait of at most `timeout` seconds. Within one run, each step of a machine is reported once."""
        command, _, arguments = self.again.partition(" FILE")
        again = f"bootstrap {command} {self.cluster.file}{arguments}"
        return WaitSettings(
            timeout, self.clock, self.cluster.name, again, self._reported, self.cluster.file, self._symptoms
        )

    def wait_formed(self, timeout: float) -> Iterator[Event]:
        """Wait until a manager responds with a quorum. The events show the boot steps of the machines."""
        begin()  # a wait repairs engines
        wait_settings = self.wait_settings(timeout)
        refusals = Refusals(self.provider, self.clock, wait_settings.again, self._started)
        return wait_formed(self.provider, self.cluster.outline, wait_settings, self.machine_repair, refusals)

    def wait_healthy(
        self, timeout: float, seen: Callable[[Status], None] = lambda _: None, release: Release | None = None, *,
        start_stopped: bool = True,
    ) -> Iterator[Event]:  # fmt: skip
        """Wait until the status is healthy; `seen` gets each document. At the timeout, the last problems are raised.

        With `release`, also wait until that runs. With `start_stopped`, machines that stop meanwhile are started.
        """
        begin()
        machine_repair = self.machine_repair if start_stopped and not self.cluster.only else None
        wait_settings = self.wait_settings(timeout)
        refusals = Refusals(self.provider, self.clock, wait_settings.again, self._started)

        def on_status(document: Status) -> None:
            seen(document)
            refusals.check_health(document)

        if release is not None:
            return wait_released(release, self.provider.instances, wait_settings, machine_repair, on_status)
        return wait_healthy(self.status, self.provider.instances, wait_settings, machine_repair, on_status)

    def status(self) -> Status:
        """The status document for waits. It lacks failed snapshots and scaling, which must not block `up` or `roll`."""
        return self._survey_for_wait().document

    def follow_release(self, deployed: Collection[str]) -> Release:
        """The services of the inventory, after this run has `deployed` some of its stacks."""
        return Release(self.cluster, self._survey_for_release, self.ask, deployed)

    def _survey_for_release(self) -> Survey:
        """With `--stack`, a problem of a machine or a home counts only through its effect on the services."""
        survey = self._survey_for_wait()
        if not (self.cluster.only and isinstance(survey.view, View)):
            return survey
        codes = {*SERVICE_CODES, "drift", "unseen"} - {LOST}
        problems = [problem for problem in survey.document["problems"] if problem["code"] in codes]
        return survey._replace(document={**survey.document, "problems": problems, "healthy": not problems})

    def _survey_for_wait(self) -> Survey:
        with one_pass(self.provider), self._partial_lists() as unlisted:
            return self._survey(unlisted, for_wait=True)

    def with_log_notes(self, survey: Survey) -> Survey:
        """The status with the notes about logs. They need a call to each node that does not report."""
        return self._add_features(survey, When.REQUEST)

    def survey(self, doubted: Collection[str] = ()) -> Survey:
        """The status document (docs/reference/cli.md), with the machines and sizes from which it was made.

        The managers with the `doubted` hostnames are asked last.
        """
        with one_pass(self.provider), self._partial_lists() as unlisted:
            return self._add_features(self._survey(unlisted, doubted), When.REPORT)

    def _survey(self, unlisted: Collection[str], doubted: Collection[str] = (), *, for_wait: bool = False) -> Survey:
        control = self.provider.control()
        with asked_early(self.provider, control) as early:
            instances = self.provider.instances()
        running = self.running()  # a run that ends now explains what is seen next
        lacking = cache(self.provider.lacking)
        view = observe(self.provider, control, instances, leaving=doubted, early=early) if control else Silence()
        instances = [*instances, *unlisted_machines(view, instances, unlisted)]
        drift, sizes = Plan(self.cluster.name), self.provider.sizes()
        outdated = [*self.provider.outdated(), *outdated_engines(self.cluster, view, instances)]
        if isinstance(view, View):
            outdated += outdated_settings(self.cluster, view, instances)
            drift = drift_of(self.cluster, view) if self.compares_stacks else drift
            drift = without_intended(drift, self.cluster, view) if for_wait else drift
        document = status_document(
            self.placed,
            instances=instances,
            sizes=sizes,
            control=control,
            view=view,
            outdated=outdated,
            drift=drift,
            lacking=lacking,
            reserve=self._reserve(),
            unlisted=unlisted,
            running=running,
            symptoms=self._symptoms,
        )
        survey = Survey(document, instances, sizes, view, control, unlisted, lacking)
        survey = self._add_features(survey, When.ALWAYS, for_wait=for_wait)
        problems = add_causes(survey.facts(self.cluster), self._cause, self.clock.now(), self._causes)
        return survey._replace(document={**survey.document, "problems": problems})

    def _add_features(self, survey: Survey, when: When, *, for_wait: bool = False) -> Survey:
        facts = replace(survey.facts(self.cluster), for_wait=for_wait)
        return survey._replace(document=add_features(facts, self.provider, when))

    def _reserve(self) -> Mapping[str, Mapping[str, int]]:
        """The machines in reserve, see HasReserve. The provider is only asked if the inventory wants some."""
        wanted = any(pool.warm for pool in self.cluster.pools)
        return self.provider.reserve() if wanted and isinstance(self.provider, HasReserve) else {}

    def _cause(self, machine: Instance) -> Cause | None:
        up = f"bootstrap up {self.cluster.file}" if self.cluster.by_hosts else ""
        return find_cause(Agent(self.provider.runner(machine), machine.hostname), up)

    @property
    def placed(self) -> Cluster:
        """The cluster with its zones. If the inventory names none, the provider determines them."""
        return self.provider.placed() if isinstance(self.provider, ChoosesZones) else self.cluster

    def running(self) -> dict[str, str] | None:
        """The run that holds the lock: {"who", "what", "since", "id"}. None if it is our own."""
        holder = self.provider.holder()
        return None if holder is None or holder.id in OWN_RUNS else asdict(holder)

    def ask(self) -> View:
        """The swarm's state from a manager. Waits for an election; BootstrapError without a quorum or a cluster."""
        until = self.clock.now() + ELECTION_TIMEOUT
        while isinstance(view := read_swarm(self.provider), Silence) and view.electing and self.clock.now() < until:
            self.clock.sleep(POLL_INTERVAL)
        if isinstance(view, View):
            return view
        refuse_lost_control(self.cluster, self.provider)
        raise no_cluster_error(self.cluster) if self.provider.control() is None else no_quorum_error(self.cluster, view)

    def ask_leader(self) -> Agent:
        """The leader's agent, in this version. Waits for an election; BootstrapError if the quorum is lost."""
        view = self.ask()
        return find_leader(self.provider, view, self.provider.instances()).up_to_date(view.document["agent"])

    def managers_only(self) -> AbstractContextManager[None]:
        """For commands that need only a manager: while the block runs, the other machines are not contacted."""
        return self.provider.managers_only() if isinstance(self.provider, ReadsFromHosts) else nullcontext()

    def nodes(self) -> Sequence[NodeStatus]:
        """The `nodes` of the status. Unlike there, they are never missing: see `ask`."""
        return describe_nodes(self.ask().nodes, self.provider.instances())

    def survey_data(self) -> DataSurvey:
        """BootstrapError as for `ask`."""
        return DataSurvey.of(
            self.cluster, self.provider, self.provider.control(), self.ask(), self.provider.instances()
        )

    def drain(self, node_id: str, timeout: float) -> None:
        """Move all tasks off a node and keep it drained. BootstrapError if some still run after `timeout` seconds."""
        arguments, began = (node_id, "--hold", "--timeout", f"{timeout:g}"), time.monotonic()
        view = self.ask()
        answer = call_drain(view, verbs.DRAIN, *arguments, timeout=timeout + ANSWER_MARGIN)
        report_interrupted(answer, node_id, self.say)
        present = (find_present(view, node) for node in view.nodes if node["id"] == node_id)
        has_rejoined = any(node["id"] != node_id and node["state"] != "down" for node in present)
        if is_incomplete(answer) and not has_rejoined:
            LastTasks(find_silent(self.provider, view.nodes)[node_id], view, timeout, self.say).end(answer, began)
        if answer.get("drained") is False:
            what = "the node was removed during the drain, so its machine gets new tasks when it joins again"
            fix = "run the same command again when `bootstrap status FILE` shows the new node"
            raise BootstrapError(what, where=node_id, fix=fix, code="not_ready")

    def activate(self, node_id: str) -> None:
        """End a drain by hand. The leader then sets the availability of the node's pool."""
        self.ask().agent.call(verbs.ACTIVATE, node_id, timeout=ANSWER_MARGIN)

    def upkeep(self, on: bool) -> None:
        """Resume or pause the automatic upkeep by the leader."""
        refuse_lost_control(self.cluster, self.provider)
        self.provider.change_control(lambda current: {**current, "reconcile": on})

    def known_instances(self) -> tuple[Sequence[Instance], Collection[str]]:
        """Every machine, for commands that only connect to machines. `instances` raises if the provider misses a zone.

        The machines of such a zone have the state `unknown`. Without a quorum, they are missing: the second value has the
        zones that lack their machines.
        """
        if not isinstance(self.provider, ListsPartially):
            return self.provider.instances(), ()
        with one_pass(self.provider), self._partial_lists() as unlisted:
            listed = self.provider.instances()
            if not unlisted:
                return listed, ()
            self.say(f"warning: {describe_unlisted(unlisted)}")
            view = read_swarm(self.provider)
            return [*listed, *unlisted_machines(view, listed, unlisted)], unlisted if isinstance(view, Silence) else ()

    def examine(self) -> Iterator[Finding]:
        """The results of `doctor`, for this machine and every node."""

        def survey() -> Survey:
            first = self.survey()
            return first._replace(document=with_service_findings(self.cluster, first))

        return examine(self.cluster, self.provider, survey)

    @contextmanager
    def locked(
        self, what: str, timeout: float, node: str | None = None, *, if_needed: bool = False
    ) -> Iterator[LockInfo]:
        """Hold the cluster's lock and record the run in the audit trail, with the `node` that it changes.

        With `if_needed`, a run that succeeds without changing or awaiting anything is not recorded.
        """
        with self.lock(what, timeout) as lock, recorded(self.provider, lock, node, if_needed=if_needed):
            yield lock

    @contextmanager
    def lock(self, what: str, timeout: float) -> Iterator[LockInfo]:
        """Hold the cluster's lock. If another run has it, say so, and wait at most `timeout` seconds."""
        with ExitStack() as held:
            try:
                lock = held.enter_context(self.provider.locked(what))
            except LockedError as error:
                if not timeout:
                    raise
                self.say(f"waiting for at most {timeout:.0f} s: {error}")
                lock = held.enter_context(self.provider.locked(what, timeout=timeout))
            yield lock

    @property
    def machine_repair(self) -> MachineRepair:
        repair = EngineRepair(self.cluster, self.provider, self.clock)
        return MachineRepair(self.clock, lambda names: plan_start(self.provider, names), self.apply, repair)

    def _partial_lists(self) -> AbstractContextManager[Collection[str]]:
        """Read what the provider can list. Yields the zones that are missing."""
        return self.provider.partial_lists() if isinstance(self.provider, ListsPartially) else nullcontext(())


def no_quorum_error(cluster: Cluster, silence: Silence) -> BootstrapError:
    """The error of a command that needs a manager, if none responds with a quorum."""
    fix = f"run `bootstrap status {cluster.file}` for the cause and the commands that help"
    fix = silence.access_fix if silence.is_denied else fix
    return BootstrapError(silence.summary, where=cluster.name, fix=fix, code="no_quorum")


def no_cluster_error(cluster: Cluster) -> BootstrapError:
    """The error of a command that needs a cluster, before `up` has created it."""
    what, fix = (
        "the cluster does not exist yet",
        f"run `bootstrap up {cluster.file}`{' without --stack' * bool(cluster.only)} to create it",
    )
    return BootstrapError(what, where=cluster.name, fix=fix, code="no_cluster")
