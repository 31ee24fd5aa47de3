"""Compile the methods of our dataclasses when they are first called.

Python 3.11 and 3.12 compile up to six methods for each dataclass while its module is imported. A command imports more than
a hundred dataclasses, and calls few of these methods. Python 3.13 compiles all methods of a class at once, and lacks the
function that is replaced here.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from functools import cache, partial
from typing import Any

Method = Callable[..., Any]


def defer_methods() -> None:
    """Change how all dataclasses of this package are created from now on. Those of libraries are not affected."""
    create = getattr(dataclasses, "_create_fn", None)
    if create is not None and not isinstance(create, partial):
        dataclasses._create_fn = partial(_create_later, create)  # type: ignore[attr-defined] # noqa: SLF001


def _create_later(create: Callable[..., Method], name: str, *source: Any, **options: Any) -> Method:
    if not (options.get("globals") or {}).get("__name__", "").startswith("bootstrap."):
        return create(name, *source, **options)
    compiled = cache(partial(create, name, *source, **options))

    def method(*arguments: Any, **keywords: Any) -> Any:
        return compiled()(*arguments, **keywords)

    method.__name__ = name
    return method
