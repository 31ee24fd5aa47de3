"""Keep what hooks have printed out of the texts that `bootstrap dump` collects, since no rule finds every secret."""

from __future__ import annotations

from collections.abc import Mapping

from bootstrap.shared.protocol.boots import parse_record
from bootstrap.shared.protocol.names import AGENT_PROGRAM, STEPS_FOLDER

# Prints nothing on a machine that has never had a hook.
LIST_HOOKS = ("sh", "-c", f"find /etc/bootstrap/hooks /var/lib/bootstrap/ran {STEPS_FOLDER} -type f 2>/dev/null; true")
_AGENT = f"/usr/bin/python3 -IS {AGENT_PROGRAM}"
# Matches of journalctl for the lines of systemd and of the agent; `+` means "or". journald sets these fields from the
# process that writes, also if that has inherited the output of a unit.
_OWN_WRITERS = (
    "_PID=1",
    *(word for verb in ("boot", "join", "reconcile") for word in ("+", f"_CMDLINE={_AGENT} {verb}")),
)
_OMITTED = "[lines that a hook may have printed are omitted; `bootstrap logs` shows them]"


def avoid_hook_output(sources: Mapping[str, tuple[str, ...]]) -> dict[str, tuple[str, ...]]:
    """Return the commands by title for a machine that has had a hook.

    A hook can write to our units' journal with `logger`. Up to 0.6, all its output went there or to cloud-init's file,
    which does not record who wrote a line.
    """
    journals = {title: (*sources[title], *_OWN_WRITERS) for title in ("joining", "journal")}
    return {**sources, **journals, "user-data": ("echo", _OMITTED)}


def drop_hook_failure(sources: Mapping[str, str]) -> dict[str, str]:
    """Return a node's texts by title, without the last lines of a failed hook. "hooks" is the output of LIST_HOOKS."""
    texts = dict(sources)
    if sources.get("hooks") == "":
        return texts
    failure = parse_record(texts.get("failed step", ""))
    if failure is None:
        texts.pop("failed step", None)
    elif failure.is_hook:
        texts["failed step"] = f"{failure.line}{_OMITTED}\n"
    return texts
