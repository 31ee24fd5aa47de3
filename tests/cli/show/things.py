"""A resource for the tests of how plans and their steps are shown."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import ClassVar

from bootstrap.model.resource import Disruption, Resource


@dataclass(frozen=True)
class Thing(Resource):
    kind: ClassVar[str] = "host"
    immutable: ClassVar[frozenset[str]] = frozenset({"image"})
    disruptive: ClassVar[Mapping[str, Disruption]] = {"engine": Disruption.RESTART}

    image: str = "debian-13"
    labels: Mapping[str, str] = field(default_factory=dict)
    engine: str = "26.1.5"

    def create(self):
        raise AssertionError("it is only shown")

    delete = create
