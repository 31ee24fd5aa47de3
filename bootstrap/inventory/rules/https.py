"""Checks of the block `https`."""

from __future__ import annotations

from collections.abc import Iterator

from bootstrap.inventory.draft import Draft
from bootstrap.inventory.problems import Finding, nearest
from bootstrap.inventory.redaction import quoted


def check_https(draft: Draft) -> Iterator[Finding]:
    """Check the block, if the file has one."""
    block, names = draft.file.https, [name for name, _, _ in draft.groups()]
    if block and block.pool not in names:
        guess = nearest(block.pool, names)
        hint = f"did you mean '{guess}'?" if guess else "add it to `pools`, or write `pool: managers`"
        yield Finding("E131", ("https", "pool"), f"there is no pool {quoted(block.pool)}", hint)
