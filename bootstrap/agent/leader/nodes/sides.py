"""Act on the verdicts of swarm/split.py: record a split, remove the smaller side, or begin a new epoch.

On ssh, a manager cannot hear the other side, and only records the split.
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from functools import partial

from bootstrap.agent.base.checkpoint import reach
from bootstrap.agent.base.errors import log
from bootstrap.agent.context import Context
from bootstrap.agent.leader import duties
from bootstrap.agent.member.membership import Observation
from bootstrap.agent.providers.metadata import list_machines
from bootstrap.agent.store import control as rules
from bootstrap.agent.swarm import nodes, split
from bootstrap.agent.swarm.identity import named_instances
from bootstrap.agent.swarm.nodes import Node
from bootstrap.agent.swarm.split import SplitWatch, Verdict
from bootstrap.agent.swarm.watch import Watch
from bootstrap.shared.protocol.control import FORMED, Control, RaftMember

from . import deletion

FORCED = "after `docker swarm init --force-new-cluster`"


class Sides:
    """Acts on the verdicts of `watch`, which the caller feeds with the managers' reports."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self.watch = SplitWatch(context)
        self._recorded: list[str] = []  # the instances of the other side at the last call of `_record_once`

    def settle(self, observed: Observation, all_nodes: list[Node]) -> Verdict:
        """Record a split, and begin a new epoch if this manager has to. Returns what its side may do now."""
        control, local, me = observed  # the control object, the state of this engine, and this machine
        left_behind = split.find_left_behind(control, all_nodes)
        is_leader = split.describe_raft(all_nodes).leader == local.node_id
        if self._context.store.in_engine:  # each side has its own store, so `status` has to compare them
            others = [manager["instance"] for manager in left_behind] if is_leader else []
            self._record_once(others, "goes on without", control)
            return Verdict()
        read_machines = partial(list_machines, self._context.metadata, named_instances(control))
        own: RaftMember = {"instance": me.instance, "node_id": local.node_id, "address": me.address}
        verdict = self.watch.judge(control, all_nodes, own, read_machines)
        split.save(self._context, verdict.split)  # for `status`
        others = verdict.split["others"] if verdict.split and is_leader else []
        self._record_once(others, "has another leader than", control)
        if verdict.continues and is_leader:
            self._begin_epoch(control, all_nodes, local.node_id)
        return verdict

    def remove(self, losers: Set[str], all_nodes: Sequence[Node], own_id: str, watch: Watch) -> None:
        """On the leader of the larger side, remove the nodes with the IDs `losers`. Raises Refused if the guard does.

        They are listed as removed in one write, after all have left raft. Otherwise one of them could give up, and so
        end their quorum, while another can still make this side delete its logs.
        """
        leaving = [node for node in all_nodes if node.id in losers]
        for node in leaving:
            rules.swap(self._context.store, partial(rules.keep_availability, held=duties.find_held(node)), own_id)
            if node.member:
                gate = partial(watch.refusal_once_dead, watch.control, node.id)
                with deletion.lease_for(self._context, node, own_id) as lease:
                    deletion.demote(self._context, node, own_id, lease, gate)
        deletion.delete_nodes(self._context, leaving, own_id, force=True)

    def _record_once(self, others: list[str], relation: str, control: Control) -> None:
        """Write the split to the log and the audit trail, unless `others` is empty or the same as in the last call.

        `others` are the instance IDs of the other side, and `relation` is the verb of the message.
        """
        if others and others != self._recorded:
            machines = list_machines(self._context.metadata) or {}
            names = ", ".join(machines[key].hostname if key in machines else key for key in others)
            detail = f"this manager {relation} {names}, as {FORCED}"
            log(detail)
            self._context.record("split", epoch=control["epoch"], outcome="began", detail=detail)
        self._recorded = others

    def _begin_epoch(self, control: Control, all_nodes: Sequence[Node], own_id: str) -> None:
        """Store a new epoch with only this side's managers, so that the others set their older raft logs aside.

        `recover` does the same before it forces a manager. Nothing changes if the stored epoch or managers differ from
        those in `control`, or if the cluster's phase is not FORMED.
        """
        nodes.barrier(self._context.engine, own_id)  # an empty write, which proves that this side has a quorum
        reach("split.continue")
        members = duties.managers(list(all_nodes))

        def change(stored: Control) -> Control:
            split.require_unremoved(stored, own_id)
            is_unchanged = stored["epoch"] == control["epoch"] and stored["managers"] == control["managers"]
            if is_unchanged and stored["phase"] == FORMED:
                return rules.continue_with(stored, members)
            return stored

        stored, _ = rules.swap(self._context.store, change, own_id)  # compare-and-swap
        if stored["epoch"] > control["epoch"]:
            log(f"the other managers have lost their quorum, so this one continues the swarm {FORCED}")
            self._context.record("recover", epoch=stored["epoch"], detail=FORCED)
