"""Change the settings (`docker.daemon`) of a node's running engine, and restart it without risking the quorum.

A manager only restarts when all other managers are stable, and holds the lease meanwhile.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from typing import Any, Callable

from bootstrap.agent import this_node
from bootstrap.agent.base.checkpoint import reach
from bootstrap.agent.base.errors import RETRYABLE, AgentError, Refused, explain, log
from bootstrap.agent.base.files import canonical, read_file, replace_file
from bootstrap.agent.context import Context, membership_lock
from bootstrap.agent.engine import dockerd
from bootstrap.agent.swarm import heartbeat, nodes
from bootstrap.agent.swarm.lease import Lease
from bootstrap.agent.swarm.watch import Watch
from bootstrap.agent.this_node import observe
from bootstrap.shared.guard import delaying
from bootstrap.shared.protocol.answers import Done
from bootstrap.shared.protocol.config import needs_restart
from bootstrap.shared.protocol.polling import polls

from . import unlock
from .daemon import host_config, inventory_settings, replace_config, save_settings, write
from .daemon_text import text
from .other_containers import keeping_containers, start_containers
from .running_engine import wait_for_engine
from .stop_tasks import stop_slow_tasks

_REJOIN_TIMEOUT = 120.0  # seconds until a restarted engine must be a member of its swarm again
_Renew = Callable[[], None]  # renews the lease; on a worker it does nothing


def configure(context: Context, document: Any, timeout: float) -> Done:
    """Apply the settings in `document`, which is a `requests.Configure`, and restart the engine with them.

    Returns {"restarted": False} if the engine already has these settings, else {"restarted": True}. `timeout` is the
    seconds that a manager waits for the others to be stable.
    """
    settings = _check_settings(context, document)
    wait_for_engine(context, min(timeout, _REJOIN_TIMEOUT))
    if inventory_settings(context) == settings and _read_running_settings(context) == canonical(settings):
        start_containers(context)  # an earlier call may have been interrupted
        return {"restarted": False}
    with _prepare_restart(context, timeout, document.get("periods", {})) as renew:
        _apply(context, settings, renew)
    return {"restarted": True}


def configure_logs(context: Context, document: Any) -> Done:
    """Apply settings without a restart; they may differ from the engine's only in `cleanup` or within `logs`.

    Raises Refused if they differ in more. The cleanup and the process that sends the logs notice the new agent.json by
    themselves; the reload only changes the engine's label. The call can be repeated.
    """
    from bootstrap.agent.logs import shipper

    settings = _check_settings(context, document)
    with membership_lock(context):
        if needs_restart(dockerd.parsed(_read_running_settings(context)) or {}, settings):
            what = "the engine's settings have changed since the plan was made"
            raise Refused(what, fix="run the same command again; nothing was changed")
        save_settings(context, settings)
        write(context, _find_own_instance(context))
        context.service.reload()
    if dockerd.LOGS in settings:
        shipper.start(context)
    return {"configured": True}


def restart_engine(context: Context, timeout: float, periods: Mapping[str, int | None]) -> None:
    """Restart the engine with its present settings. A manager waits until all others are stable, as in `configure`."""
    with _prepare_restart(context, timeout, periods) as renew:
        _restart(context)
        _wait_for_member(context, wanted=None, renew=renew)


@contextlib.contextmanager
def _prepare_restart(context: Context, timeout: float, periods: Mapping[str, int | None]) -> Iterator[_Renew]:
    """Protect the quorum and the containers during the block, which restarts the engine."""
    with _hold_lease(context, timeout) as renew, membership_lock(context), keeping_containers(context):
        renew()  # waiting for the lock may have taken long
        stop_slow_tasks(context, periods, renew)
        yield renew


def _check_settings(context: Context, document: Any) -> dict[str, Any]:
    """Return the settings in the document. Raises AgentError if it is malformed, or if dockerd refuses them."""
    settings = document.get("daemon") if isinstance(document, dict) else None
    if not isinstance(settings, dict):
        raise AgentError('stdin is not {"daemon": {...}}', code="usage")
    daemon_json = text(settings, _find_own_instance(context), theirs=host_config(context))
    refusal = context.service.check(daemon_json)
    if refusal:
        fix = "correct docker.daemon in the inventory; nothing was changed"
        raise AgentError(f"the engine refuses these settings: {refusal}", fix=fix, code="daemon_refused")
    return settings


def _apply(context: Context, settings: dict[str, Any], renew: _Renew) -> None:
    """Write the settings and restart the engine. If it fails with them, restore the old ones and raise AgentError."""
    old_agent_json = read_file(context.paths.config)
    old_daemon_json = read_file(context.paths.daemon)
    reach("configure.begin")
    save_settings(context, settings)
    reach("configure.config")
    write(context, _find_own_instance(context))
    reach("configure.daemon")
    log("restarting the engine with new settings")
    try:
        _restart(context)
        reach("configure.restarted")
        _wait_for_member(context, canonical(settings), renew)
        reach("configure.member")
    except AgentError as error:
        replace_file(context.paths.config, old_agent_json)
        replace_config(context, old_daemon_json)
        with contextlib.suppress(*RETRYABLE):  # the engine must be started again even if the lease was lost
            renew()
        _restart(context)
        what = f"the engine failed with these settings, so its old ones were restored: {error.what}"
        raise AgentError(what, fix="see `journalctl -u docker`", code="daemon_refused") from None


def _restart(context: Context) -> None:
    """Restart the engine and record that this was on purpose, so that it does not count as a failure."""
    try:
        context.service.restart()
    finally:
        heartbeat.note_restart(context)


def _wait_for_member(context: Context, wanted: str | None, renew: _Renew) -> None:
    """Wait until the restarted engine is in its swarm again, if it was in one. Raises AgentError after a timeout.

    `wanted` is the canonical JSON of the settings with which the engine must run; None accepts any.
    """
    why = ""
    for _ in polls(context.clock, _REJOIN_TIMEOUT, 0.5):
        with contextlib.suppress(*RETRYABLE):  # the engine was already restarted, so there is no reason to stop waiting
            renew()
        why = _unlock_and_check(context, wanted)
        if not why:
            return
    raise AgentError(why, code="engine_down")


def _unlock_and_check(context: Context, wanted: str | None) -> str:
    """Unlock the engine if it is locked. Return why it is not back in its swarm yet, or "" if it is."""
    try:
        if wanted is not None and _read_running_settings(context) != wanted:
            return "it runs with other settings"
        local = observe(context)
        if not local.joined_as:  # this machine has not joined a swarm
            return ""
        if local.state == "locked":  # the agent's permanent process cannot unlock it: it waits for this one
            control, _ = context.store.read()
            unlock.unlock(context, control)
        if local.state != "active":
            return f"its swarm is {local.state}: {local.error}"
        manager = nodes.find(nodes.read(context.engine), local.node_id) if local.control_available else None
    except RETRYABLE as error:
        return explain(error)
    if manager and not manager.is_healthy:
        return "it is not reachable for the other managers"
    return ""


@contextlib.contextmanager
def _hold_lease(context: Context, timeout: float) -> Iterator[_Renew]:
    """On a manager, wait until all others are stable, and hold the lease. Yields a function that renews it."""
    local = observe(context)
    if not local.control_available:
        yield lambda: None
        return
    lease = Lease(context, local.node_id, _find_own_instance(context))
    _wait_for_the_others(context, local.node_id, lease, timeout)
    try:
        yield lease.renew
    finally:
        lease.give_back()


def _wait_for_the_others(context: Context, own_id: str, lease: Lease, timeout: float) -> None:
    """Wait until all other managers are stable, and take the lease. Raises Refused after `timeout` seconds."""
    control, _ = context.store.read()
    watch = Watch(context, control)
    obstacle = ""
    for _ in polls(context.clock, timeout, 0):
        watch.sleep_until_due()
        watch.control, _ = context.store.read()
        all_nodes = watch.sample()
        members = {node.id for node in all_nodes if node.member}
        unstable = delaying(members, watch.history.stable(context.clock.now()), own_id)
        obstacle = ", ".join(sorted(node.hostname for node in all_nodes if node.id in unstable))
        try:
            if not obstacle:
                nodes.barrier(context.engine, own_id)  # a write that changes nothing, to prove that there is a quorum
                lease.take()  # raises Refused while another change holds the lease
                return
        except Refused as error:
            obstacle = error.what
    what = f"the engine was not restarted, because these managers are not stable: {obstacle}"
    raise Refused(what, fix="repair them first: see `bootstrap status`", code="guard")


def _read_running_settings(context: Context) -> str:
    """Return the settings that the engine runs with, as JSON from its label; "" if it has none."""
    prefix = f"{dockerd.SETTINGS}="
    for label in context.engine.info().get("Labels") or []:
        if label.startswith(prefix):
            return str(label.removeprefix(prefix))
    return ""


def _find_own_instance(context: Context) -> str:
    """Return this machine's instance ID: the saved one, or else the one that the provider reports."""
    return str(this_node.recall(context).get("instance") or context.metadata.identity().instance)
