"""Back up the swarm's state on a manager.

Docker requires the engine to be off meanwhile. So a backup restarts the engine, and the verb `boot` makes the copy.
systemd starts the engine again even if the asking process has ended.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
from collections.abc import Iterable
from typing import NamedTuple

from bootstrap.agent.base.checkpoint import reach
from bootstrap.agent.base.errors import AgentError, Refused, explain, log
from bootstrap.agent.base.files import replace_file
from bootstrap.agent.context import Context, machine_lock
from bootstrap.agent.leader.tasks.running import read_grace_periods
from bootstrap.agent.member.configure import restart_engine
from bootstrap.agent.member.state_copy import copy_path, request_path
from bootstrap.agent.store import StoreUnavailable
from bootstrap.agent.store import control as rules
from bootstrap.agent.store.backup_file import FORMAT, pack
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.nodes import Node
from bootstrap.agent.swarm.tasks import count_running, read_node_tasks
from bootstrap.agent.this_node import Local, observe
from bootstrap.shared import guard
from bootstrap.shared.protocol.answers import Backup
from bootstrap.shared.protocol.control import DEFAULT_BACKUP, Control, LastBackup
from bootstrap.shared.protocol.text import format_stamp

_STABLE_TIMEOUT = 120.0  # seconds to wait until the other managers are stable


class Place(NamedTuple):
    """The manager for a backup, how many `tasks` its restart stops, and whether the swarm loses its quorum then."""

    node: Node
    tasks: int
    downtime: bool


def choose(context: Context, besides: str = "") -> Place:
    """Return the manager whose engine can be restarted with the least effect; never the leader if there are others.

    `besides` is the ID of a node that is only chosen if there is no other. Raises Refused if no manager is healthy.
    """
    managers = [node for node in nodes.read(context.engine) if node.member]
    candidates = [node for node in managers if node.is_healthy and (not node.leader or len(managers) == 1)]
    if not candidates:
        fix = "repair the other managers first: see `bootstrap status`"
        raise Refused("no manager except the leader is healthy", fix=fix, code="guard")
    task_counts = {node.id: count_running(read_node_tasks(context.engine, node.id)) for node in candidates}

    def effect(node: Node) -> tuple[bool, int, bool, str]:
        """Return the sort key: the fewest tasks are best, then a node that accepts no tasks."""
        return node.id == besides, task_counts[node.id], node.availability == "active", node.hostname

    best = min(candidates, key=effect)
    return Place(best, task_counts[best.id], downtime=not guard.survives_stop(len(managers)))


def make(context: Context, *, downtime: bool = False, timeout: float = _STABLE_TIMEOUT) -> tuple[Backup, bytes]:
    """Back up this manager's state. Returns the description, with `name`, and the content of the backup.

    This restarts the engine. `downtime` allows that even if the other managers have no quorum meanwhile. Raises Refused
    if this manager is the leader of several, or if the managers are not stable within `timeout` seconds.
    """
    control, _ = context.store.read()
    local = observe(context)
    if not local.control_available or local.swarm_id != control["swarm_id"]:
        raise Refused("this node is not a manager of the published swarm", code="not_manager")
    managers = [node for node in nodes.read(context.engine) if node.member]
    if not downtime and not guard.survives_stop(len(managers)):
        what = f"with {len(managers)} managers, the swarm has no quorum while one engine is off"
        raise Refused(
            what, fix="allow this with `--yes`, or with `backup.allow_downtime` for the schedule", code="guard"
        )
    if len(managers) > 1 and any(node.leader for node in managers if node.id == local.node_id):
        raise Refused("this manager is the leader", fix="run the command again", code="is_leader")
    spec = context.engine.swarm().get("Spec") or {}
    locked = bool((spec.get("EncryptionConfig") or {}).get("AutoLockManagers"))
    with machine_lock(context, "backup.lock"):  # two backups would delete each other's copy
        archive = _copy_state(context, timeout)
    described = _describe(context, control, local, archive, autolock=locked)
    return described, pack(described, archive)


def _copy_state(context: Context, timeout: float) -> bytes:
    """Restart the engine, and return the copy that `agent boot` made meanwhile."""
    request = request_path(context)
    copy = copy_path(context)
    if os.path.exists(copy):
        os.unlink(copy)
    replace_file(request, "", lasting=False)  # this empty file asks `agent boot` for the copy
    try:
        reach("backup.restart")
        restart_engine(context, timeout, read_grace_periods(context))
        reach("backup.restarted")
        with open(copy, "rb") as file:
            return file.read()
    except FileNotFoundError:
        fix = "see `journalctl -u bootstrap-boot`"
        raise AgentError("the swarm's state was not copied", where=copy, fix=fix, code="backup_failed") from None
    finally:
        for path in (request, copy):
            if os.path.exists(path):
                os.unlink(path)


def _describe(context: Context, control: Control, local: Local, archive: bytes, *, autolock: bool) -> Backup:
    created = format_stamp(context.clock.wall())
    return {
        "format": FORMAT,
        "name": f"{re.sub('[-:]', '', created)}-{control['uid'][:8]}",
        "created": created,
        "cluster": control["name"],
        "uid": control["uid"],
        "swarm_id": control["swarm_id"],
        "epoch": control["epoch"],
        "migrated": control["migrated"],
        "engine": local.engine,
        "node": context.metadata.own_name(),
        "node_id": local.node_id,
        "address": local.address,
        "autolock": autolock,
        "sha256": hashlib.sha256(archive).hexdigest(),
    }


def back_up(context: Context, *, downtime: bool = False, timeout: float = _STABLE_TIMEOUT) -> Backup:
    """Make a backup and store it. Returns its description. The arguments and errors are those of `make`.

    Raises Refused before the engine restarts if backups cannot be stored.
    """
    name = f"test-{os.urandom(4).hex()}"
    try:
        context.store.save_backup(name, b"This file only tests whether backups can be stored here.\n")
    except StoreUnavailable as error:
        what = f"backups cannot be stored: {error.what}"
        raise Refused(what, where=error.where, fix=error.fix, code=error.code) from None
    _delete(context, [name])
    described, content = make(context, downtime=downtime, timeout=timeout)
    save(context, described, content)
    return described


def save(context: Context, described: Backup, content: bytes) -> None:
    """Store a backup, record it in the control object, and delete this cluster's backups beyond `backup.keep`."""
    context.store.save_backup(described["name"], content)
    reach("backup.saved")
    control = publish(context, described, len(content))
    with contextlib.suppress(StoreUnavailable):  # the next backup deletes them
        ours = [name for name in context.store.backups() if name.endswith(f"-{control['uid'][:8]}")]
        keep = (control["backup"] or DEFAULT_BACKUP)["keep"]
        _delete(context, ours[:-keep])


def _delete(context: Context, names: Iterable[str]) -> None:
    try:
        for name in names:
            context.store.delete_backup(name)
    except StoreUnavailable as error:
        log(f"an old backup was not deleted: {explain(error)}")


def publish(context: Context, described: Backup, size: int) -> Control:
    """Write the time of the last backup into the control object, and return that object."""
    last: LastBackup = {"name": described["name"], "created": described["created"], "node": described["node"]}
    control, _ = rules.swap(
        context.store, lambda stored: {**stored, "last_backup": last, "backup_run": None}, last["node"]
    )
    context.record("backup", node=last["node"], epoch=control["epoch"], detail=f"{last['name']}, {size} bytes")
    return control
