"""How the images of a stack are built."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from bootstrap.model.secret import Secret


@dataclass(frozen=True)
class BuildSecret:
    """A secret for `RUN --mount=type=secret`: the `file` that has it, or a `variable` and its value, if it is set."""

    id: str
    file: str = ""
    variable: str = ""
    value: Secret | None = field(default=None, compare=False)


@dataclass(frozen=True)
class Build:
    """One image, and the services that run it. The first one that is no migration gives it its name.

    `options` has the keys of a target of `docker buildx bake`, with absolute paths. Without `platforms`, the nodes decide.
    """

    services: tuple[str, ...]
    options: Mapping[str, Any] = field(repr=False)
    secrets: tuple[BuildSecret, ...] = ()
    platforms: tuple[str, ...] = ()
