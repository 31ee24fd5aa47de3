"""Check the inventory's block `https`. `normalize_sites` runs first, on the parsed YAML, and `check_https` later, on
the draft.
"""

from __future__ import annotations

from collections.abc import Iterator

from bootstrap.inventory.diagnostics import Flaw, Report, SyntaxFlaw, nearest
from bootstrap.inventory.draft import Draft
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.schema.site_names import normalize_name
from bootstrap.inventory.tree import Entry, Map, find
from bootstrap.model.cluster import MANAGERS


def normalize_sites(report: Report) -> None:
    """Rewrite the keys of `https.sites` in lowercase ASCII, so that later checks find a site's line by its name.

    This changes the parsed YAML tree, `report.root`, in place. For example, `https://Shop.example.com/` becomes
    `shop.example.com`. If two keys name the same site, the second is dropped, and an error is added to `report`. An
    invalid name stays as it is, and the schema reports it later.
    """
    sites = find(report.root, ("https", "sites")).node
    if not isinstance(sites, Map):
        return
    entries: dict[str, Entry] = {}
    for key, entry in sites.entries.items():
        name = normalize_name(key) or key
        if (first := entries.setdefault(name, entry)) is not entry:
            what = f"duplicate site {quoted(name)} in another notation, first listed on line {first.place[0]}"
            loc = ("https", "sites", key)
            report.add_syntax_flaw(SyntaxFlaw("E007", entry.place, loc, what, "remove one of the two"))
    sites.entries = entries


def check_https(draft: Draft) -> Iterator[Flaw]:
    """Yield the flaws of the sites, and of `https.pool`: it must exist, and its nodes must accept the proxy's tasks."""
    block = draft.file.https
    pool_names = [name for name, _, _ in draft.groups()]  # including "managers"
    if block is None:
        return
    from bootstrap.inventory.https.checks import check_sites  # noqa: PLC0415 - not always needed

    yield from check_sites(draft, block)
    if block.pool not in pool_names:
        guess = nearest(block.pool, pool_names)
        hint = f"did you mean '{guess}'?" if guess else "add it to `pools`, or write `pool: managers`"
        yield Flaw("E131", ("https", "pool"), f"there is no pool {quoted(block.pool)}", hint)
    elif block.pool == MANAGERS and not _managers_may_run_tasks(draft):
        what = "managers accept no tasks by default if there are worker pools, so no proxy would start"
        yield Flaw("W092", ("https", "pool"), what, "set `availability: active` under `managers`, or use a pool")


def _managers_may_run_tasks(draft: Draft) -> bool:
    """Return whether the managers accept tasks by default, or the inventory sets their `availability` to any value.

    They accept tasks by default if there are no worker pools, or if the provider has that default, as `local` does. The
    result is also True if `managers` is missing or the provider is unknown.
    """
    managers = draft.file.managers
    if managers is None or not draft.file.pools or draft.provider is None or draft.provider.managers_run_tasks:
        return True
    # `merged` combines the settings of the top level, of `managers`, and of one listed host, if there is any.
    return any(draft.merged(managers, host).get("availability") for host in managers.hosts or (None,))
