"""Decide which nodes are down for good, so that the leader can remove them from the swarm. Pure functions."""

from __future__ import annotations

from bootstrap.agent.leader.duties import find_seatless, state_of
from bootstrap.agent.swarm.identity import proven_gone
from bootstrap.agent.swarm.nodes import Machines, Node
from bootstrap.agent.swarm.watch import History
from bootstrap.shared.protocol.control import Control, timer
from bootstrap.shared.protocol.names import LABEL_POOL

# If swarm and provider disagree about more than this share of the machines, one of them has wrong information.
_MAX_DOUBTFUL_SHARE = 0.4


def find_orphans(control: Control, nodes: list[Node], machines: Machines, history: History, now: float) -> list[Node]:
    """Return the orphaned nodes to remove now: workers that are down, and whose machine will not return as this node.

    Such a node is removed once it has been down for the timer `dead`. It is removed at once if a newer node is ready on
    the same machine or at the same address, as after the reinstallation of an SSH host. But it stays until the leader
    has labelled the machine's new node, which inherits a manual drain from the old one: see labels.py.

    A node that has never connected names no machine, and has run no task. It is removed after the same timer.
    """
    if too_many_doubtful(control, nodes, machines):
        return []
    unconnected = {node.id for node in nodes if node.has_never_connected}
    down = [node for node in nodes if (node.state == "down" and not node.member) or node.id in unconnected]
    limit = timer(control, "dead")  # seconds for which a node must have been down
    gone = proven_gone(control, nodes, machines) | unconnected
    if machines is not None:
        gone |= find_seatless(control, nodes)  # managers that were demoted, but not removed
    ready = [node for node in nodes if node.sure and node.state == "ready"]
    joined_at: dict[str | None, str] = {}  # by instance and by address: when the ready node there was created
    for node in ready:
        joined_at[node.instance] = node.created
        joined_at[node.address] = node.created
    unlabelled = {node.instance for node in ready if LABEL_POOL not in node.labels}
    found = []
    for node in down:
        if node.id not in gone or node.instance in unlabelled:
            continue
        latest = max(joined_at.get(node.instance, ""), joined_at.get(node.address, ""))
        is_replaced = node.sure and latest > node.created
        if is_replaced or history.bad_for(node.id, now) >= limit:
            found.append(node)
    return found


def too_many_doubtful(control: Control, nodes: list[Node], machines: Machines) -> bool:
    """True if swarm and provider disagree about so many machines that one of them must have wrong information.

    They disagree if a node is down but its machine runs, or if a node is up but its machine is gone. If both say that
    many machines are gone, that is true: an autoscaler may terminate most of a cluster in one night.
    """
    nodes = [node for node in nodes if not node.has_never_connected]
    gone = proven_gone(control, nodes, machines)
    names = {_machine_key(node) for node in nodes}
    powered_off = {node.id for node in nodes if state_of(node, machines) in ("stopped", "terminating")}
    up = {_machine_key(node) for node in nodes if node.state != "down"}
    rightly_down = gone | powered_off | find_seatless(control, nodes)
    down_but_running = {
        _machine_key(node) for node in nodes if node.state == "down" and node.id not in rightly_down
    } - up
    up_but_gone = {_machine_key(node) for node in nodes if node.state != "down" and node.id in gone}
    return is_too_many(len(down_but_running | up_but_gone), len(names))


def is_too_many(doubtful: int, machines: int) -> bool:
    return doubtful > max(1, _MAX_DOUBTFUL_SHARE * machines)


def _machine_key(node: Node) -> str:
    """Return a key that is equal for all nodes of one machine, if the machine is known."""
    return node.instance or node.id
