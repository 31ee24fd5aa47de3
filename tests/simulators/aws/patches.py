"""Replaces functions of moto while the fake cloud is running."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any, TypeVar

Function = TypeVar("Function", bound=Callable[..., Any])


@dataclass(frozen=True)
class Patch:
    """`function(original, self, …)` replaces `owner.name`; `original` is None if moto has no such function.

    `closes` names the gap in moto. tests/simulators/aws/test_overlay.py checks that moto still has it.
    """

    owner: type
    name: str
    closes: str
    function: Callable[..., Any]


PATCHES: list[Patch] = []


def replaces(owner: type, name: str, *, closes: str) -> Callable[[Function], Function]:
    """Register the function as the patch of that method or property."""

    def keep(function: Function) -> Function:
        PATCHES.append(Patch(owner, name, closes, function))
        return function

    return keep


@contextmanager
def applied() -> Iterator[None]:
    """Apply all patches, and revert them afterwards."""
    with ExitStack() as stack:
        for patch in PATCHES:
            stack.enter_context(_in_place(patch))
        yield


@contextmanager
def _in_place(patch: Patch) -> Iterator[None]:
    before = vars(patch.owner).get(patch.name)
    setattr(patch.owner, patch.name, _replacement(patch, getattr(patch.owner, patch.name, None)))
    try:
        yield
    finally:
        if before is None:  # it was inherited or missing
            delattr(patch.owner, patch.name)
        else:
            setattr(patch.owner, patch.name, before)


def _replacement(patch: Patch, original: Any) -> Any:
    if isinstance(original, property):
        return property(lambda self: patch.function(original.fget, self), original.fset)

    def method(self: Any, *args: Any, **kwargs: Any) -> Any:  # moto only calls plain functions
        return patch.function(original, self, *args, **kwargs)

    return method
