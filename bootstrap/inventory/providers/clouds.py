"""Check the zones, networks, tags and prices in an inventory, for both AWS and GCP."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Annotated

from bootstrap.inventory.diagnostics import Flaw
from bootstrap.inventory.draft import Draft
from bootstrap.inventory.prices import PriceList
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.schema.blocks import Block, Within
from bootstrap.inventory.tree import Loc

Price = Annotated[float, Within(0, 10_000)]


def short_zone(zone: str, region: str) -> str:
    """Return the zone's name without its region, such as `a` for eu-central-1a."""
    return zone.removeprefix(region).removeprefix("-") if zone != region else zone


def check_zones(zones: Sequence[str] | Mapping[str, str], region: str, loc: Loc, full: str) -> Iterator[Flaw]:
    """Check that all zones are in the region, without duplicates.

    `zones` is a list, or a map with zones as keys. `full` is an example of a full name, for the hint.
    """
    seen: dict[str, Loc] = {}
    for index, zone in enumerate(zones):
        place = (*loc, zone if isinstance(zones, Mapping) else index)
        name = short_zone(zone, region)
        if not re.fullmatch("[a-z]", name):
            yield Flaw(
                "E034", place, f"{quoted(zone)} is not a zone of {region}", f"write a letter, or a name such as {full}"
            )
        elif name in seen:
            yield Flaw("E034", place, f"duplicate zone {quoted(name)}", "list each zone once", other=seen[name])
        else:
            seen[name] = place


def check_network(network: Block, loc: Loc, *, existing: Sequence[str], new: Sequence[str]) -> Iterator[Flaw]:
    """Check that a network is either new or existing, and that all keys of an existing one are set.

    `existing` are the keys that select an existing network, and `new` those that configure a new one.
    """
    set_keys = [key for key in existing if getattr(network, key)]
    for key in new:
        if set_keys and getattr(network, key, None) is not None:
            what = f"'{key}' is for a new network, but '{set_keys[0]}' selects an existing one"
            yield Flaw("E022", (*loc, key), what, f"remove '{key}', or remove {' and '.join(existing)}")
    for key in existing:
        if set_keys and not getattr(network, key):
            yield Flaw("E020", (*loc, key), f"'{key}' is missing: '{set_keys[0]}' requires it", f"add '{key}'")
    if getattr(network, "public_subnets", None) and not set_keys:
        what = "'public_subnets' is only for an existing network"
        yield Flaw("E022", (*loc, "public_subnets"), what, f"add {' and '.join(existing)}")


def tag_layers(draft: Draft) -> Iterator[tuple[Loc, Mapping[str, str]]]:
    """Yield (path, tags) for each place that sets tags for machines: the top level, and each group."""
    yield ("tags",), draft.file.tags or {}
    for _, loc, group in draft.groups():
        yield (*loc, "tags"), group.tags or {}


def check_tags(
    layers: Iterable[tuple[Loc, Mapping[str, str]]],
    *,
    name: Callable[[str], object],
    most: int,
    hint: str,
    value: Callable[[str], object] = lambda _: True,
) -> Iterator[Flaw]:
    """Check the tags against the cloud's limits. `name` and `value` accept a text, and `most` limits the number."""
    for place, tags in layers:
        if len(tags) > most:
            yield Flaw("E050", place, f"{len(tags)} tags", f"use at most {most}")
        for key, text in tags.items():
            if not name(key):
                yield Flaw("E050", (*place, key), f"{quoted(key)} is not a valid tag name", hint, at_key=True)
            elif not value(text):
                yield Flaw("E050", (*place, key), f"{quoted(text)} is not a valid tag value", hint)


def describe_prices(listed: PriceList) -> str:
    """Return the description of the key `prices`, with the name and the unit of each part."""
    hourly = ", ".join(name for name, part in listed.parts.items() if part.is_hourly)
    monthly = ", ".join(name for name, part in listed.parts.items() if not part.is_hourly)
    return (
        f"Your own prices for the cost in `plan`. Per hour: machine types, {hourly}. "
        f"Per month, and for disks per GiB: {monthly}. Default: the list prices of {listed.region}."
    )


def check_prices(draft: Draft, prices: Mapping[str, float] | None, listed: PriceList, loc: Loc) -> Iterator[Flaw]:
    """Warn if the inventory has prices, but neither they nor the list prices have one for a machine type."""
    if not prices:
        return
    default = (draft.provider and draft.provider.default_machine) or ""
    for name, _, group in draft.groups():
        machines = getattr(group, "machines", None) or (group.machine or default,)
        missing = [machine for machine in machines if machine not in prices and machine not in listed.machines]
        if missing:
            what = f"no price for {', '.join(missing)}, so `plan` cannot show the cost of '{name}'"
            yield Flaw("W035", loc, what, "add the price per hour")
