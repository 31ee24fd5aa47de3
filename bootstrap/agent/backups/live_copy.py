"""Refuse the backup of a volume without `stop` if it would copy a database in use, whatever the image is called."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from bootstrap.agent.base.errors import AgentError
from bootstrap.shared.protocol.backups import UNSAFE
from bootstrap.shared.protocol.machine import MachineReport
from bootstrap.shared.protocol.places import is_within

_SNAPSHOT = "dump.rdb"  # Redis's default name
_WILDCARDS = {"**/": "(.*/)?", "**": ".*", "*": "[^/]*", "?": "[^/]"}
_PATTERN_PART = re.compile(r"\*\*/|\*\*(?=$)|\[[^]]+\]|\\?.")


def refuse_unsaved(volume: str, reports: Mapping[str, MachineReport], root: str, excluded: str) -> None:
    """Raise AgentError if a node reports that a running Redis saves to this volume, unless its snapshot is left out.

    `root` is the volume's folder in restic's job, and `excluded` the variable EXCLUDED.
    """
    for report in reports.values():
        for folder, service in report["volumes_unsaved"].items():
            if is_within(folder, volume) and not _matches(excluded, f"{root}{folder[len(volume) :]}/{_SNAPSHOT}"):
                what = f"service {service} runs Redis, whose files lack its newest keys until it stops"
                raise AgentError(what, code=UNSAFE)


def _matches(pattern: str, path: str) -> bool:
    try:
        return bool(re.fullmatch(pattern, path))
    except re.error:  # the user has written a range such as [z-a]
        return False


def describe_checks(exclusions: Sequence[str], *, has_writers: bool, has_report: bool) -> dict[str, str]:
    """Return the variables that turn check_live.sh on. `exclusions` are restic's patterns for the paths that it leaves out.

    Without a report of the volume's node, only the default name of a snapshot shows a Redis.
    """
    return {
        "IS_LIVE": "1",
        "HAS_WRITERS": "1" if has_writers else "",
        "UNSAVED": "" if has_report else _SNAPSHOT,
        "EXCLUDED": "|".join(f"{_translate(pattern)}(/.*)?" for pattern in exclusions),
    }


def _translate(pattern: str) -> str:
    """Return one of restic's patterns as an extended regular expression."""
    parts = []
    for part in _PATTERN_PART.findall(pattern):
        if part in _WILDCARDS or (part.startswith("[") and part != "["):
            parts.append(_WILDCARDS.get(part, part))
        else:
            parts.append(re.sub(r"[.[\\()*+?{|^$]", r"\\\g<0>", part[-1]))
    return "".join(parts)
