"""A request to the fake project, as its services see it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

OWNER = "owner@example.com"  # who a request without credentials comes from


@dataclass
class Call:
    """`id` is the method, such as `compute.instances.list`; `parameters` are those of the path and the query."""

    id: str
    path: str
    parameters: dict[str, str]
    body: Any = None
    principal: str = OWNER  # "" for credentials that are not valid
    scoped: bool = True  # whether the scopes of its credentials include the method
    status: int = 0
    headers: dict[str, str] = field(default_factory=dict, repr=False)
    media: bytes | None = field(default=None, repr=False)  # what an upload stores
    lists: dict[str, list[str]] = field(default_factory=dict, repr=False)  # query parameters with all their values

    def get(self, name: str, default: str = "") -> str:
        return self.parameters.get(name, default)

    @property
    def api(self) -> str:
        return self.id.split(".")[0]

    @property
    def verb(self) -> str:
        """`instances.setLabels`; regional methods are named like zonal ones: `instanceGroupManagers.resize`."""
        collection, verb = self.id.split(".")[-2:]
        if collection.startswith("region") and collection != "regions":
            collection = collection[6].lower() + collection[7:]
        return f"{collection}.{verb}"
