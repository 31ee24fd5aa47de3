"""The mark of a service that a backup or a restore has stopped. A replicated one also has 0 replicas."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

STOPPED = "bootstrap.stopped"  # a label
_NOWHERE = "node.id==none"  # the constraint that stops a global service
Spec = dict[str, Any]


def is_stopped(spec: Mapping[str, Any]) -> bool:
    return STOPPED in (spec.get("Labels") or {})


def with_stop(spec: Spec) -> Spec:
    plain = without_stop(spec)
    marked = {**plain, "Labels": {**(plain.get("Labels") or {}), STOPPED: "true"}}
    return _with_constraints(marked, [*_list_constraints(plain), _NOWHERE]) if "Global" in spec["Mode"] else marked


def without_stop(spec: Spec) -> Spec:
    if not is_stopped(spec):
        return spec
    plain = {**spec, "Labels": {key: value for key, value in spec["Labels"].items() if key != STOPPED}}
    rules = _list_constraints(spec)
    return _with_constraints(plain, [rule for rule in rules if rule != _NOWHERE]) if _NOWHERE in rules else plain


def _list_constraints(spec: Spec) -> list[str]:
    return list((spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or ())


def _with_constraints(spec: Spec, rules: list[str]) -> Spec:
    """The engine leaves out an empty list."""
    others = {
        key: value for key, value in (spec["TaskTemplate"].get("Placement") or {}).items() if key != "Constraints"
    }
    placement = {**others, "Constraints": rules} if rules else others
    return {**spec, "TaskTemplate": {**spec["TaskTemplate"], "Placement": placement}}
