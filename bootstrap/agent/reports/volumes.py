"""Which services have anonymous volumes. An image can declare them, so only the nodes know, and report it."""

from __future__ import annotations

from collections.abc import Mapping

from bootstrap.agent.context import Context
from bootstrap.agent.protocol.homes import is_temporary
from bootstrap.agent.protocol.machine import FILLED, NONE, SCRATCH, MachineReport

from .inbox import INBOX, read_from_resident

Volumes = Mapping[str, Mapping[str, str]]  # one of these, by node ID and by the name of a service that runs there


def list_received() -> Volumes:
    """From the reports that this process has received."""
    return {node: _classify(report) for node, report in INBOX.list_recent().items()}


def _classify(report: MachineReport) -> dict[str, str]:
    filled = {name: FILLED for name, path in (report.get("anonymous") or {}).items() if not is_temporary(path)}
    return {**{name: SCRATCH if found else NONE for name, found in report["volumes"].items()}, **filled}


def read_volumes(context: Context) -> Volumes:
    """Only the resident agent receives the reports, so a command asks it."""
    return list_received() or read_from_resident(context, "reported-volumes") or {}
