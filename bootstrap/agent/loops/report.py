"""Report this machine to the managers, and on a manager receive the reports of all nodes.

It runs beside the main loop, which can be busy for minutes. A missing report never makes a node count as failed.
"""

from __future__ import annotations

import json
import os
from typing import Callable

from bootstrap.agent.base.errors import Attempts
from bootstrap.agent.base.files import read_file
from bootstrap.agent.cleanup.cleaner import list_used_names
from bootstrap.agent.context import Context
from bootstrap.agent.engine import routes
from bootstrap.agent.engine.api import SOCKET, Engine
from bootstrap.agent.identity import unit as identity
from bootstrap.agent.logs import state as logs_state
from bootstrap.agent.loop_runner import list_stalled
from bootstrap.agent.member import data_disk, failures, other_containers, post_join
from bootstrap.agent.member.port_filter import host as port_filter
from bootstrap.agent.member.port_filter import sharing
from bootstrap.agent.member.prefetch import offers
from bootstrap.agent.reports.copies import date_volumes
from bootstrap.agent.reports.faults import IngressWatch, NetworkWatch, find_disk_faults
from bootstrap.agent.reports.inbox import INBOX
from bootstrap.agent.reports.listener import Listener
from bootstrap.agent.reports.pulls import PullWatch
from bootstrap.agent.reports.questions import Responder
from bootstrap.agent.reports.sender import Sender
from bootstrap.agent.reports.tasks import TaskWatch
from bootstrap.agent.reports.tls import Credentials
from bootstrap.agent.reports.unmanaged import UnmanagedWatch
from bootstrap.agent.reports.usage import Meter
from bootstrap.agent.this_node import Local, read_engine_start
from bootstrap.shared.protocol.machine import MAX_REPORT_BYTES, REPORT_INTERVAL, DiskPart, MachineReport
from bootstrap.shared.protocol.text import format_stamp

_TICK_INTERVAL = 1.0  # seconds between two checks for changed tasks
_CALL_TIMEOUT = 3.0  # seconds for each call to the engine, so that a report is sent in time if it hangs


def prepare(
    context: Context, membership: Callable[[], Local | None], contents: Callable[[], list[DiskPart]]
) -> Callable[[], float]:
    """Return a function that runs one pass of this loop, and returns the seconds until the next one.

    `membership` returns the engine's state as the main loop last saw it, or None before that. `contents` returns what
    fills the disk.
    """
    engine = Engine(context.config.get("socket", SOCKET), _CALL_TIMEOUT)
    reporter = Reporter(context._replace(engine=engine), contents)

    def tick() -> float:
        reporter.tick(membership())
        return _TICK_INTERVAL

    return tick


class Reporter:
    """Collects the parts of this machine's report, and sends it.

    A part that fails keeps its last result, so that a full disk is still reported when it has stopped the engine.
    """

    def __init__(self, context: Context, contents: Callable[[], list[DiskPart]] = list) -> None:
        self._context = context
        self._attempts = Attempts(context.clock.now)
        self._contents = contents
        self._meter = Meter(context)
        self._network = NetworkWatch(context)
        self._tasks = TaskWatch(context)
        self._unmanaged = UnmanagedWatch(context)
        self._pulls = PullWatch(context)
        self._ingress = IngressWatch(context)
        self._credentials = Credentials(context)
        self._sender = Sender(self._credentials)
        # Workers ask a manager which services and images are still in use.
        self._names = Responder(lambda: list_used_names(context), context.clock.now)
        self._peers = sharing.PeerResponder(context)
        self._offers = offers.Offers(context)
        self._listener: Listener | None = None
        self._node = ""  # the node ID of the last report
        self._written: dict[str, str] = {}  # as last reported
        self._due = 0.0  # the monotonic time of the next regular report
        self._volume_dates: dict[str, int] | None = None  # creation times by name; read once for each node ID

    def tick(self, local: Local | None) -> None:
        """Send a report if one is due, a task has changed, or a volume has got its first files.

        Outside of a swarm, close all connections.
        """
        if local is None or local.state != "active":
            self._sender.close()
            self._listen(None)
            return
        changed = self._tasks.has_changed()
        now = self._context.clock.now()
        if changed:
            self._pulls.expect()  # its next `update` looks for failed pulls in the log
        if changed or now >= self._due or self._tasks.volumes_written != self._written:
            self._due = now + REPORT_INTERVAL - _TICK_INTERVAL / 2
            self._report(local)

    def _report(self, local: Local) -> None:
        """Update all parts of the report, start or stop the listener, and send the report to all managers."""
        self._credentials.refresh()
        # Only a new node ID closes the connections. They stay open if just the certificate is new, and so outlast a
        # rotation of the swarm's CA.
        if local.node_id != self._node:
            self._node = local.node_id
            self._volume_dates = None
            self._sender.close()
        self._attempts.run(lambda: self._listen(local if local.control_available else None))
        peers = sorted(address for _, address in local.managers if address not in ("", local.address))
        self._attempts.run(self._tasks.update)
        self._attempts.run(self._unmanaged.update)
        self._attempts.run(self._pulls.update)
        self._attempts.run(lambda: self._network.check(peers))
        self._attempts.run(self._date_volumes)
        self._attempts.run(self._ingress.check)
        managers = [(node_id, address) for node_id, address in local.managers if node_id and address]
        report = self._measure()
        self._written = report["volumes_written"]
        self._sender.send(managers, encode(report))

    def _date_volumes(self) -> None:
        if self._volume_dates is None:
            self._volume_dates = date_volumes(self._context)

    def _listen(self, manager: Local | None) -> None:
        """Start, replace or close the listener for reports. `manager` is this node's state, if it is a manager."""
        INBOX.drop_old(is_listening=self._listener is not None)
        if self._listener and not _is_current(self._listener, manager):
            self._listener.close()
            self._listener = None
        if manager and manager.address and manager.swarm_id and self._listener is None:
            self._listener = Listener(manager.address, manager.swarm_id, self._credentials, INBOX, self._answer)

    def _answer(self, question: bytes, node_id: str) -> bytes:
        if question == offers.QUESTION:
            return self._offers.answer(node_id)
        return self._peers.answer() if question == sharing.QUESTION else self._names.answer(question)

    def _measure(self) -> MachineReport:
        """Return the report, with the latest results of all parts."""
        context = self._context
        usage = self._meter.read()
        failure = failures.read_failure(context)
        engine_start = read_engine_start(context)
        network_faults = {*self._network.faults, *self._ingress.faults, *port_filter.find_faults(context)}
        return {
            "usage": usage,
            "faults": sorted({*find_disk_faults(context, usage), *network_faults, *identity.find_faults(context)}),
            "data_disk": data_disk.report(context) if context.config.get("data") else None,
            "logs": logs_state.report(context),
            "killed_in": self._tasks.killed_in,
            "disk_contents": self._contents(),
            "anonymous": self._tasks.anonymous,
            "unnamed": self._tasks.unnamed,
            "volumes_left": self._tasks.volumes_left,
            "unmanaged": self._unmanaged.places,
            "stopped": sorted(other_containers.list_stopped(context).values()),
            "hidden_routes": routes.find_hidden(context.paths),
            "failed_hook": failure.line.strip() if failure and failure.is_after_join else "",
            "due_hook": post_join.find_due(context, self._node),
            "booted": _find_boot(context),
            "engine_started": format_stamp(engine_start) if engine_start else "",
            "tasks": self._tasks.running,
            "endings": self._tasks.endings,
            "containers": self._tasks.containers,
            "pulls": self._pulls.reasons,
            "loops": list_stalled(),
            "volumes": self._tasks.volumes,
            "volumes_created": self._tasks.volumes_created,
            "volumes_unsaved": self._tasks.volumes_unsaved,
            "volumes_kept": self._volume_dates or {},
            "volumes_written": self._tasks.volumes_written,
        }


def _is_current(listener: Listener, manager: Local | None) -> bool:
    """Return whether the listener is still right for this node. Without a quorum, its engine reports no swarm ID."""
    return manager is not None and manager.address == listener.address and manager.swarm_id in ("", listener.swarm)


def _find_boot(context: Context) -> str:
    """Return the time stamp of the first process's start, or "" if it is unknown. Hosts on `local` share a kernel."""
    try:
        ticks = int(read_file(context.paths.at("/proc/1/stat")).rpartition(")")[2].split()[19])
        uptime = float(read_file(context.paths.at("/proc/uptime")).partition(" ")[0])
    except (ValueError, IndexError):
        return ""
    return format_stamp(context.clock.wall() - uptime + ticks / os.sysconf("SC_CLK_TCK"))


def encode(report: MachineReport) -> bytes:
    """Return the report as one line of JSON.

    If a manager would refuse it for its size, the containers are left out, and then also the usage of the tasks.
    """
    line = json.dumps(report, separators=(",", ":"), ensure_ascii=False).encode("utf-8", "replace") + b"\n"
    if len(line) <= MAX_REPORT_BYTES:
        return line
    if report["containers"]:
        return encode({**report, "containers": None})
    if report["tasks"]:
        return encode({**report, "tasks": {}})
    return line
