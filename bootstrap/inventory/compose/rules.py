"""The building blocks of the schema for compose files. Most functions here take rules, and return a new one.

A rule checks a node, and returns it in a form that every Docker version accepts. For example, `block({"ports":
list_of(port)})` is the rule for a map whose key `ports` is a list.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Mapping
from dataclasses import replace

from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.compose.syntax import write
from bootstrap.inventory.diagnostics import MAX_SHOWN, WRONG_RESULT, InvalidValue, nearest
from bootstrap.inventory.redaction import quoted

Rule = Callable[[Node], Node | None]  # None: Docker does not get the value. It raises InvalidValue for a wrong one
EXTENSION = "x-"
_NAME = re.compile(r"[a-zA-Z0-9._-]+")


def apply(rule: Rule, node: Node) -> Node | None:
    """Return the result of a rule. If the value is wrong, report that, and return the node marked as `invalid`."""
    try:
        return node if node.invalid else rule(node)
    except InvalidValue as error:
        # `refuse` also names unset variables as the cause. These cannot be why a value is a list, a map or empty.
        report = node.refuse if isinstance(node.value, str) else node.report
        report(error.code, error.what, error.hint)
        return replace(node, invalid=True)


def expected(node: Node, what: str, hint: str) -> InvalidValue:
    """Return the error for a value of the wrong type or format."""
    hint = "add a value, or remove the key" if node.value is None else hint
    return InvalidValue("E066", f"expected {what}, got {node.shown}", hint)


def anything(node: Node) -> Node:
    return node


def optional(rule: Rule) -> Rule:
    """Return a rule that treats an empty value like a missing key."""
    return lambda node: None if node.value is None else rule(node)


def either(otherwise: Rule, *, a_list: Rule | None = None, a_map: Rule | None = None) -> Rule:
    """Return a rule that applies `a_list` to a list, `a_map` to a map, and `otherwise` to any other value."""

    def check(node: Node) -> Node | None:
        if a_list and isinstance(node.value, list):
            return a_list(node)
        if a_map and isinstance(node.value, dict):
            return a_map(node)
        return otherwise(node)

    return check


def then(rule: Rule, step: Rule) -> Rule:
    """Return a rule that applies `step` to the result of `rule`, unless that has left the key out."""

    def check(node: Node) -> Node | None:
        checked = rule(node)
        return None if checked is None else step(checked)

    return check


def since(version: int, rule: Rule) -> Rule:
    """Return the rule for a key that needs the Compose format 3.`version`. It raises the stack's version to that.

    Docker gets the lowest version that suffices, since old clients refuse newer ones.
    """

    def check(node: Node) -> Node | None:
        node.file.stack_state.version = max(node.file.stack_state.version, version)
        return rule(node)

    return check


def dropped(rule: Rule = anything) -> Rule:
    """Return the rule for a key that does not matter in a swarm. It is checked, and left out."""
    return then(rule, lambda _: None)


def ignored(rule: Rule = anything, hint: str = "remove it") -> Rule:
    """Return the rule for a key whose effect is lost in a swarm. It is reported, and left out.

    An empty value or `false` is not reported, because no effect is lost.
    """

    def check(node: Node) -> None:
        rule(node)
        asks_for_nothing = not node.value or node.text.lower() == "false"
        if not asks_for_nothing:
            report_ignored(node, hint)

    return check


def needless(rule: Rule, hint: str) -> Rule:
    """Return the rule for a key that swarm ignores, but without which the service runs the same. It gets a warning."""
    return then(rule, lambda node: report_needless(node, hint))


def report_needless(node: Node, hint: str) -> None:
    node.report("W065", f"swarm ignores {quoted(node.path[-1])}", hint, at_key=True)


def translated(rule: Rule, hint: str) -> Rule:
    """Return the rule for a key that swarm ignores. It is kept with `compose: true`, and else `ignored`."""
    return lambda node: (rule if node.file.stack_state.compose else ignored(rule, hint))(node)


def report_ignored(node: Node, hint: str) -> None:
    """Report the error that swarm ignores this key."""
    code = "E191" if node.file.stack_state.compose else WRONG_RESULT
    node.report(code, f"swarm ignores {quoted(node.path[-1])}", hint, at_key=True)


def refused(hint: str) -> Rule:
    """Return a rule that always reports an error, for a key of `docker compose` that cannot be left out safely."""

    def check(node: Node) -> Node:
        node.report("E065", f"`docker stack deploy` refuses the key {quoted(node.path[-1])}", hint, at_key=True)
        return replace(node, invalid=True)

    return check


def list_of(rule: Rule) -> Rule:
    """Return the rule for a list, each of whose items follows `rule`."""

    def check(node: Node) -> Node:
        if not isinstance(node.value, list):
            raise expected(node, "a list", "start each value with `- ` on a line of its own")
        results = [apply(rule, item) for item in node.value]
        return node.changed([result for result in results if result])

    return check


def set_of(rule: Rule, identify: Callable[[Node], Hashable] = lambda node: node.text or write(node)) -> Rule:
    """Return the rule for a list in which Docker refuses repetitions. They are removed."""

    def remove_repetitions(node: Node) -> Node:
        distinct: dict[Hashable, Node] = {}
        for item in node.items:
            identity = item if item.invalid else identify(item)
            distinct[identity] = item
        return node.changed(list(distinct.values()))

    return then(list_of(rule), remove_repetitions)


def map_of(rule: Rule) -> Rule:
    """Return the rule for a map with any keys, each of whose values follows `rule`."""
    return lambda node: _check_entries(node, lambda _: rule)


def named(rule: Rule) -> Rule:
    """Return the rule for a map whose keys are names, such as those of services."""

    def check(node: Node) -> Node | None:
        if not _NAME.fullmatch(str(node.path[-1])):
            what = f"{quoted(node.path[-1])} is not a valid name"
            node.report("E066", what, "use letters, digits, dashes and underscores", at_key=True)
        return rule(node)

    return map_of(check)


def block(rules: Mapping[str, Rule], *, required: tuple[str, ...] = (), strict: bool = True) -> Rule:
    """Return the rule for a map with known keys. Unless it is `strict`, Docker accepts other keys too."""

    def unknown(node: Node) -> Node | None:
        key = str(node.path[-1])
        if key.startswith(EXTENSION):
            return None
        # The search for a similar key is slow, so it is skipped once there are far more errors than can be shown.
        similar = nearest(key, list(rules)) if len(node.file.stack_state.diagnostics) < 4 * MAX_SHOWN else None
        hint = f"did you mean '{similar}'?" if similar else "correct or remove it"
        if strict:
            return refused(hint)(node)
        report_ignored(node, hint)
        return node

    def check(node: Node) -> Node:
        checked = _check_entries(node, lambda key: rules.get(key, unknown))
        if missing := [key for key in required if key not in node.entries]:
            raise InvalidValue("E068", f"`{missing[0]}` is missing", "add it")
        return checked

    return check


def _check_entries(node: Node, rule_for: Callable[[str], Rule]) -> Node:
    """Return the map with `rule_for(key)` applied to each value, without the keys whose rule returns None."""
    if not isinstance(node.value, dict):
        raise expected(node, "a map", "write `key: value`, without a dash in front")
    results = {key: apply(rule_for(key), child) for key, child in node.value.items()}
    return node.changed({key: result for key, result in results.items() if result})
