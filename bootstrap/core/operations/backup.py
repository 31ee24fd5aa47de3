"""Back up the swarm's state through a manager. The command `backup` calls `choose_manager`, then `back_up`."""

from __future__ import annotations

from base64 import b64decode
from dataclasses import dataclass

from bootstrap.core.session import Session
from bootstrap.errors import BootstrapError
from bootstrap.providers.base import Instance
from bootstrap.remote.agent import Agent
from bootstrap.shared.protocol import answers, verbs
from bootstrap.shared.protocol.names import MAX_RESTART_GRACE
from bootstrap.swarm.rescheduling import report_interrupted, vacate
from bootstrap.swarm.view import View

STABLE_TIMEOUT = 300.0  # seconds to wait until the other managers are stable
RESTART_TIMEOUT = 360.0  # seconds that an engine with many containers may need to stop, start and rejoin


@dataclass(frozen=True)
class BackupSource:
    """The manager that makes a backup, for which its engine restarts.

    `tasks` is the number of its tasks, which are rescheduled first. With `downtime`, the swarm has no quorum meanwhile.
    """

    manager: Instance
    tasks: int
    downtime: bool
    node_id: str
    view: View  # the state of the swarm in which it was chosen

    @property
    def effect(self) -> str:
        """What the backup interrupts, in a sentence."""
        text = f"{self.manager.hostname}: the engine restarts to copy the swarm's state"
        if self.tasks:
            count = "1 task" if self.tasks == 1 else f"{self.tasks} tasks"
            text += f"; it has {count}, and those that cannot be rescheduled first stop"
        if self.downtime:
            text += "; until it is back, the swarm cannot change"
        return text


def choose_manager(session: Session) -> BackupSource:
    """Return the manager on which a backup interrupts the least."""
    view = session.ask()
    answer = view.agent.call(verbs.CHOOSE_BACKUP)
    chosen = next((node["instance"] for node in session.nodes() if node["id"] == answer["node"]), None)
    manager = next((machine for machine in session.provider.instances() if machine.id == chosen), None)
    if manager is None:
        what = f"the machine of manager {answer['hostname']} is unknown"
        raise BootstrapError(what, where=session.cluster.name, fix="see `bootstrap status`", code="no_node")
    return BackupSource(manager, int(answer["tasks"]), bool(answer["downtime"]), str(answer["node"]), view)


def back_up(session: Session, place: BackupSource, *, read: bool) -> tuple[answers.Backup, bytes]:
    """Reschedule the manager's tasks, and let it make and store a backup. Returns its description and its content.

    The content is b"" unless `read` is set or the cluster cannot store it. That is the case for SSH hosts without
    `backup.folder`: the agent then prints the backup (`--give`), and the caller must write it to a file.
    """
    agent = Agent(session.provider.runner(place.manager), place.manager.hostname)
    if place.tasks:
        moved = vacate(agent, place.node_id, session.cluster.managers.timeouts.drain)
        report_interrupted(moved, agent.where, session.say)
    stored = not session.cluster.by_hosts or bool(session.cluster.backup.folder)
    options = []
    if place.downtime:
        options.append("--downtime")
    if not stored:
        options.append("--give")
    backup = agent.call(
        verbs.BACKUP,
        *options,
        "--timeout",
        f"{STABLE_TIMEOUT:g}",
        timeout=STABLE_TIMEOUT + MAX_RESTART_GRACE + RESTART_TIMEOUT,
    )
    content = b64decode(backup.pop("content", ""))
    if read and stored:
        content = session.provider.read_backup(str(backup["name"]))
    return backup, content


def record_kept(session: Session, backup: answers.Backup, size: int) -> None:
    """Record a backup in the cluster as its last one, after the caller has written the only copy to a local file."""
    kept: answers.Backup = {**backup, "size": size}
    session.ask().agent.call(verbs.RECORD_BACKUP, document=kept)
