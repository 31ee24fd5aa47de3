"""Finds the variables that a deployment would lack: those without a value, and those that only an unread `.env` sets.

Both are only warnings, because another shell may deploy the stack. But `up` refuses to deploy it from this one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from bootstrap.inventory.compose.declarations import list_networks
from bootstrap.inventory.compose.differences import KEY_HINT
from bootstrap.inventory.compose.dotenv import Entry, parse_dotenv
from bootstrap.inventory.compose.merged import Merged
from bootstrap.inventory.compose.nodes import File, Node, StackState
from bootstrap.inventory.compose.variables import Oversized, Substitution, Variables
from bootstrap.inventory.source import Unreadable, read_text

_WHOLE_LISTS = frozenset({"command", "entrypoint"})  # a later file replaces these, and extends other lists
_NAMED_LISTS = frozenset({"environment", "labels", "args", "sysctls"})  # their items are `NAME=value`
_UNUSED_KEYS = frozenset({"develop", "pull_policy", "platform"})
_UNUSED_IN_PLAIN = frozenset({"build", "container_name"})

Slot = tuple[str | Node, ...]  # the keys that lead to a value; an item that no later file can replace is its own key


def list_deployed_values(roots: Sequence[Node], merged: Merged) -> list[Node]:
    """Return the scalars of these documents that have an effect. `roots` must have only the active services."""
    used: dict[str, set[str]] = {"networks": set(), "volumes": set()}
    for service in merged.services:
        used["networks"].update(list_networks(service))
        used["volumes"].update(mount.source for mount in service.mounts)
    slots: dict[Slot, Node] = {}
    for root in roots:
        is_project = root.file.stack_state.compose
        for slot, node in _list_slots(root, ()):
            # Docker's client does not let an empty value replace an earlier one.
            if slot not in slots or is_project or node.value or node.unset:
                slots[slot] = node
    values: list[Node] = []
    for slot, node in slots.items():
        if _has_effect(slot, used, is_project=node.file.stack_state.compose):
            values += node.walk()
    return values


def _list_slots(node: Node, slot: Slot) -> Iterator[tuple[Slot, Node]]:
    """Yield each part of `node` that a later file replaces as a whole, with its slot."""
    key = slot[-1] if slot else ""
    if node.entries:
        for name, child in node.entries.items():
            yield from _list_slots(child, (*slot, name))
    elif node.items and key not in _WHOLE_LISTS:
        for item in node.items:
            name = item.text.partition("=")[0] if key in _NAMED_LISTS else ""
            yield (*slot, name or item), item
    else:
        yield slot, node


def _has_effect(slot: Slot, used: Mapping[str, Collection[str]], *, is_project: bool) -> bool:
    """Return whether a deployment uses the value. `used` has the keys of the networks and volumes of the services."""
    section, name, key = (*map(str, slot[:3]), "", "", "")[:3]
    if section in used:
        return name in used[section]
    if section == "services":
        return not (key.startswith("x-") or key in _UNUSED_KEYS or (key in _UNUSED_IN_PLAIN and not is_project))
    return section in {"configs", "secrets"}


def check_unread_dotenv(path: Path, nodes: Sequence[Node], variables: Substitution, stack_state: StackState) -> None:
    """Report each variable with which the `.env` at `path` would change one of a plain stack's `nodes`."""
    if variables.used <= variables.values.keys():
        return
    entries: dict[str, Entry] = {}
    values = dict(variables.values)
    for entry in _read_entries(path):
        if entry.template is not None and entry.name not in variables.values:
            with suppress(Oversized):
                values[entry.name] = Variables(values, compose=True).expand(entry.template, default=True)
                entries[entry.name] = entry
    contradicted = {name for name in variables.passed & entries.keys() if values[name]}
    for node in nodes:
        for name in node.missing & entries.keys():
            if _is_changed(node, {**variables.values, name: values[name]}):
                contradicted.add(name)
    file = File(str(path), stack_state)
    for name, entry in entries.items():
        if name in contradicted:
            what = f"the stack uses {name}, but does not read this file, so `up` does not deploy it"
            file.report("W174", entry.place, what, f"{KEY_HINT}, or set it in the environment or in the stack's `env`")
            file.note_unset(name, entry.place, is_in_dotenv=True)


def _is_changed(node: Node, values: Mapping[str, str]) -> bool:
    """Return whether the node would have another text with these variables."""
    try:
        return Variables(values).expand(node.written, default=True) != node.value
    except Oversized:
        return True


def _read_entries(path: Path) -> list[Entry]:
    """Return the entries of an env file; [] if it is unreadable. If a line is invalid, the others still count."""
    try:
        text = read_text(path)[0]
    except Unreadable:
        return []
    with suppress(Unreadable):
        return list(parse_dotenv(text))
    entries = []
    for number, line in enumerate(text.split("\n"), 1):
        with suppress(Unreadable):
            entries += [replace(entry, place=(number, entry.place[1])) for entry in parse_dotenv(line)]
    return entries
