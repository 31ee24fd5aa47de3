"""Checks of `cleanup`."""

from __future__ import annotations

from collections.abc import Iterator

from bootstrap.inventory.draft import Draft
from bootstrap.inventory.problems import Finding


def check_cleanup(draft: Draft) -> Iterator[Finding]:
    if draft.file.cleanup is None:
        return
    above, until = draft.file.cleanup.limits
    if until >= above:
        what = f"the cleanup starts above {above}%, so it cannot stop at {until}%"
        yield Finding("E022", ("cleanup", "until"), what, "write less than `above`")
