"""The leader's round: its periodic duties, in the order of `_list_duties`.

A duty that fails is logged, and repeated in the next round. The later duties still run.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Callable, NamedTuple

from bootstrap.agent.base.checkpoint import reach
from bootstrap.agent.base.errors import Attempts
from bootstrap.agent.context import Context
from bootstrap.agent.member import secrets
from bootstrap.agent.stacks.leases import remove_expired
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm.nodes import Machines, Node
from bootstrap.agent.swarm.watch import Watch
from bootstrap.shared.protocol.control import Control, timer

from . import duties
from .nodes import deletion
from .nodes.departures import Departures
from .nodes.disk_attachments import DiskAttachments
from .nodes.ingress import IngressRepair
from .nodes.labelling import Labelling
from .nodes.manager_repair import ManagerRepair
from .nodes.orphans import find_orphans, too_many_doubtful
from .nodes.removed_nodes import RemovedNodes
from .nodes.repair_permission import RepairPermission
from .nodes.repairs import Repairs
from .renewals import Renewals
from .round_schedule import RoundSchedule
from .tasks.placement import Placement
from .tasks.spreading import Unused
from .tasks.stranded import Stranded
from .tokens.publishing import StoredSecrets, publish

if TYPE_CHECKING:
    from .pools.scaling import Scaling

_WELCOME_TIME = 3.0  # seconds of a round in which launch hooks are answered


class Seen(NamedTuple):
    """The cluster as it was read before a round."""

    control: Control
    all_nodes: list[Node]
    own_id: str  # the leader's node ID
    machines: Machines  # the provider's machines by instance ID; None if the provider did not answer


class Rounds:
    """Runs the duties. The helper objects keep the state that their duties need from one round to the next."""

    def __init__(
        self,
        context: Context,
        attempts: Attempts,
        schedule: RoundSchedule,
        placement: Placement,
        removed_nodes: RemovedNodes,
    ) -> None:
        self._context = context
        self._attempts = attempts  # runs a function, and only logs its error
        self._schedule = schedule
        self._placement = placement  # reschedules tasks, by updates that are called transitions
        self._removed_nodes = removed_nodes  # nodes that a person has removed with `docker node rm`
        self._stored_secrets = StoredSecrets(context)  # finds join tokens and unlock keys that the store has lost
        self._departures = Departures(context, placement)  # machines that their group is about to terminate
        self._disks = DiskAttachments(context, attempts)
        self._stranded = Stranded(context)  # replaces waiting tasks that swarm's scheduler has forgotten
        self._labelling = Labelling(context, attempts, placement)
        self._ingress = IngressRepair(context)  # for nodes without an address in the network `ingress`
        self._renewals = Renewals(context)  # of registry logins, and of the copy of the HTTPS certificates
        self._repair = ManagerRepair(context, attempts)  # removes dead managers, and promotes demoted ones
        self._worker_repairs = Repairs(context)
        self._repair_permission = RepairPermission(context)
        self._scaling: Scaling | None = None  # loaded once a pool needs it

    def run(self, seen: Seen, watch: Watch, *, is_split: bool) -> None:
        """Run all duties. `is_split` says that other managers may have a leader of their own.

        `watch` samples the health of the managers, also between the duties, because after a gap in the samples the
        leader counts as newly elected. On a busy machine or with a slow cloud, every round would otherwise have such a
        gap, and no node would ever be removed.
        """
        has_led_for_long = watch.history.leader_age(self._context.clock.now()) >= timer(seen.control, "settle")
        # After a change of the leader, nodes look worse than they are. In a split, the other side's nodes look dead.
        settled = has_led_for_long and not is_split
        for duty in self._list_duties(seen, watch, settled=settled):
            self._attempts.run(duty)
            if self._context.clock.now() >= watch.history.due:
                self._attempts.run(watch.sample)
        if self._departures.has_work:
            self._schedule.continue_soon()

    def _list_duties(self, seen: Seen, watch: Watch, *, settled: bool) -> Iterator[Callable[[], object]]:
        """Yield the duties in their order. The caller runs each one before it asks for the next.

        Nodes are only removed if the leader is `settled`: it has led for long enough, and the swarm is not split.
        """
        control, all_nodes, own_id, machines = seen
        # The urgent duties come first: what machines need to join, machines with a deadline, then new nodes.
        yield partial(self._publish, control, all_nodes, own_id, machines)
        yield from self._departures.actions(control, all_nodes, own_id, machines, settled=settled)
        yield partial(self._admit, control, all_nodes, own_id, machines)
        yield partial(self._disks.run, control, own_id, machines)
        yield partial(self._removed_nodes.publish, control, all_nodes, own_id)
        yield partial(self._stranded.run, all_nodes)
        yield partial(self._labelling.label_all, control, all_nodes, machines)

        # Routine maintenance, which has no deadline.
        yield partial(self._labelling.forget_labels, control, all_nodes, own_id, machines)
        # This repair updates nodes, which would stop the tasks that a running transition has excluded from them.
        if not self._placement.is_busy:
            yield partial(self._ingress.run, all_nodes)
        yield partial(watch.delete_old_reports, machines)
        yield self._renewals.renew_logins
        yield self._placement.delete_versions  # stored versions of services that no rollback needs
        yield self._renewals.copy_certificates
        yield self._labelling.boot_times.record
        yield partial(remove_expired, self._context)  # leases on stacks

        # Changes of the cluster's members.
        if settled:
            yield partial(self._repair.run, control, all_nodes, own_id, watch, machines)
            yield partial(self._remove_orphans, control, all_nodes, own_id, watch, machines)
        yield partial(self._repair_workers, control, all_nodes, own_id, machines, settled)
        yield partial(self._end_scale_in_protection, control, own_id)
        yield partial(self._scale, control, all_nodes, own_id, machines, settled)
        yield from self._answer_launch_hooks(all_nodes, machines)
        if settled:
            # This comes late, because the leader may demote itself.
            yield partial(self._departures.demote, control, all_nodes, own_id, watch, machines)
            yield partial(self._spread, control, all_nodes, machines)  # after `_scale`, which finds the removable nodes

    def label_new_nodes(self, seen: Seen) -> None:
        """Label new nodes between two rounds, because they get no tasks until then."""
        self._labelling.label_all(seen.control, seen.all_nodes, seen.machines, only_new=True)

    def warn_of_departures(self, machines: Machines) -> None:
        """Log the machines that will be terminated without a drain, while the duties are paused."""
        for machine in self._departures.track(machines):
            self._attempts.log_once(
                f"reconcile is off: {machine.hostname} is not drained, and {machine.taken_by} will terminate it"
            )

    def _publish(self, control: Control, all_nodes: list[Node], own_id: str, machines: Machines) -> None:
        """Store what machines need to join: the swarm's secrets, and the list of its managers.

        This is done if the control object is outdated, if the store has lost a secret, or if a seat must be freed.
        """
        swarm = self._context.engine.swarm()
        live_secrets = secrets.live_secrets(self._context, swarm)
        is_published = duties.is_published(control, all_nodes, swarm, live_secrets)
        joined = {node.instance for node in all_nodes}
        running = [machine for machine in (machines or {}).values() if machine.state == "running"]
        unjoined_roles = {machine.role for machine in running if machine.instance not in joined}
        lost_secret = self._stored_secrets.find_lost(control, live_secrets, unjoined_roles) if is_published else ""
        if lost_secret or not is_published or duties.stale_seats(control, all_nodes, machines):
            reach("reconcile.publish")
            publish(self._context, own_id, machines, again=lost_secret)
            reach("reconcile.published")

    def _admit(self, control: Control, all_nodes: list[Node], own_id: str, machines: Machines) -> None:
        """List the machines that may join under `started` in the control object.

        A group also starts machines only to prepare them for its reserve of stopped machines, and these must not join.
        On GCP, a machine cannot find out which kind it is, so it waits until it is listed here.
        """
        started = duties.started_machines(control, all_nodes, machines)
        if started != control["started"]:
            rules.swap(self._context.store, lambda stored: {**stored, "started": started}, own_id)

    def _remove_orphans(
        self, control: Control, all_nodes: list[Node], own_id: str, watch: Watch, machines: Machines
    ) -> None:
        """Remove the nodes that are down for good, at most MAX_DELETIONS in one round.

        A cloud may take back many machines at once, so this can take several rounds.
        """
        if too_many_doubtful(control, all_nodes, machines):
            self._attempts.log_once(
                "swarm and provider disagree about too many machines, so no node is removed: check the network"
            )
            return
        orphans = find_orphans(control, all_nodes, machines, watch.history, self._context.clock.now())
        self._context.random.shuffle(orphans)  # so that nodes which cannot be removed do not block the others
        deletion.delete_nodes(self._context, orphans[: deletion.MAX_DELETIONS], own_id, force=False, duty="reap")
        if len(orphans) > deletion.MAX_DELETIONS:
            self._schedule.continue_soon()

    def _repair_workers(
        self, control: Control, all_nodes: list[Node], own_id: str, machines: Machines, settled: bool
    ) -> None:
        has_rule = any(pool.get("repair") for pool in control["pools"].values())
        if machines is None:
            return
        self._repair_permission.run(control, own_id, machines)
        if has_rule or control["broken"] or control["repairs"]:
            self._worker_repairs.run(control, all_nodes, own_id, machines, settled=settled)

    def _end_scale_in_protection(self, control: Control, own_id: str) -> None:
        """End the protection from scale-in that machines were given while their group was shrunk: see shortages.py."""
        if control["shielded"]:
            from .pools.shortages import end_shields

            end_shields(self._context, control, own_id)

    def _scale(self, control: Control, all_nodes: list[Node], own_id: str, machines: Machines, settled: bool) -> None:
        """Resize the pools whose size depends on their tasks or on the time."""
        if not has_scaled_pools(control):
            return
        if self._scaling is None:
            from .pools.scaling import Scaling

            self._scaling = Scaling(self._context)
        is_sure = settled and not too_many_doubtful(control, all_nodes, machines)
        has_removed = self._scaling.run(control, all_nodes, own_id, machines, is_sure)
        if has_removed:
            self._schedule.continue_soon()

    def _answer_launch_hooks(self, all_nodes: list[Node], machines: Machines) -> Iterator[Callable[[], object]]:
        """Yield a call for each machine that has joined, which tells its group to stop waiting for it.

        This ends after _WELCOME_TIME, so a burst of new machines takes several rounds.
        """
        end = self._context.clock.now() + _WELCOME_TIME
        arrived = duties.arrived(all_nodes, machines)
        self._context.random.shuffle(arrived)  # so that calls which keep failing do not block the others
        for machine in arrived:
            if self._context.clock.now() >= end:
                self._schedule.continue_soon()
                return
            yield partial(self._context.metadata.welcome, machine)

    def _spread(self, control: Control, all_nodes: list[Node], machines: Machines) -> None:
        """Even out the tasks of services over the nodes, in the pools that ask for that."""
        unused = self._scaling.unused if self._scaling and has_scaled_pools(control) else Unused()
        self._placement.spread(control, all_nodes, machines, unused)


def has_scaled_pools(control: Control) -> bool:
    """Return whether any pool is scaled by its tasks, or by a schedule."""
    return any(pool.get("scale") or pool.get("schedule") for pool in control["pools"].values())
