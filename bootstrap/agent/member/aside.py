"""Swarm data that a manager has set aside: renamed, so that its engine joins as a new node.

The suffix `.fenced-EPOCH` means that the swarm went on without this manager. `.split-EPOCH` means that it was running
in a swarm that the cluster does not continue.
"""

from __future__ import annotations

import glob
import os
import shutil
from typing import Any, Callable

from bootstrap.agent import this_node
from bootstrap.agent.base.errors import AgentError, log
from bootstrap.agent.base.files import read_json, read_mtime
from bootstrap.agent.context import Context, membership_lock
from bootstrap.agent.store.swarm import SwarmStore
from bootstrap.shared.protocol.control import Control
from bootstrap.shared.protocol.text import format_stamp

from . import boot


def restart_without_swarm(context: Context, control: Control, why: str) -> None:
    """Stop the engine, set its swarm data aside as `.split-EPOCH`, and restart it, so that this machine joins again.

    The raft log is never deleted. `why` is the reason for the agent's log and the audit trail.
    The other functions here neither find nor delete such a directory.
    """
    log(f"this manager sets its raft log aside: {why}")
    context.record("set aside", node=context.metadata.own_name(), epoch=control["epoch"], detail=why)
    try:
        context.service.stop()
        boot.set_aside(context, f"split-{control['epoch']}")
        this_node.remember(context, node_id="")
        this_node.unset_joined(context)
    finally:
        context.service.restart()


def last_write(folder: str) -> str:
    """Return when the raft log in a swarm directory was last written, in UTC; "" if there is none.

    The folder `raft` alone is no log: an engine that has deleted its log creates it again at each attempt to join.
    The time is from this machine's clock, which may differ from those of other managers.
    """
    files = glob.glob(os.path.join(glob.escape(folder), "raft", "wal*", "*.wal"))
    last = max(map(read_mtime, files), default=0.0)
    return format_stamp(last) if last else ""


def find_newest(context: Context) -> dict[str, Any] | None:
    """Return the newest `.fenced-` directory that has a raft log and a node ID, or None.

    The result is {"path", "node_id", "epoch", "swarm_id", "written"}, where `written` is from `last_write`.
    `recover` can continue from it if the manager that continues the swarm is lost before another one has joined.
    """
    for path in _folders(context):
        note = read_json(os.path.join(path, boot.NOTE))
        written = last_write(path)
        if written and note.get("node_id"):
            return {"path": path, "written": written, **note}
    return None


def bring_back(context: Context, announce: Callable[[], object]) -> None:
    """Set the present swarm data aside, and put the data of `find_newest` in its place. The engine is off afterwards.

    `announce` writes to the control object that this manager continues the swarm. It is called before the data is
    moved, because the repetition of an interrupted run only finds the moved data if the control object lists this
    manager.
    """
    newest = find_newest(context)
    if newest is None:
        raise AgentError("this manager has no earlier data of the swarm", fix="choose another survivor", code="no_data")
    with membership_lock(context):
        context.service.stop()
        if isinstance(context.store, SwarmStore):
            context.store.forget()  # deletes this machine's copy of the control object
        if os.path.isdir(context.swarm_dir):
            boot.set_aside(context, f"fenced-{newest['epoch']}")
        this_node.remember(context, node_id=newest["node_id"], epoch=newest["epoch"])
        announce()
        os.rename(newest["path"], context.swarm_dir)
        log(f"the swarm's data of {newest['written']} is used again")


def delete_old(context: Context) -> None:
    """Delete all `.fenced-` directories but that of `find_newest`.

    Call this only on a manager of a healthy swarm, which has all the data.
    """
    folders = _folders(context)
    newest = find_newest(context) if len(folders) > 1 else None
    if newest is None:
        return
    for path in folders:
        if path != newest["path"]:
            log(f"delete {path}, which is outdated")
            shutil.rmtree(path)


def _folders(context: Context) -> list[str]:
    """Return the `.fenced-` directories, the one that was set aside last first.

    A directory's modification time shows that, because writing its note is its last change.
    """
    folders = glob.glob(f"{glob.escape(context.swarm_dir)}.fenced-*")
    return sorted(folders, key=read_mtime, reverse=True)
