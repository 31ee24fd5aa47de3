"""Backups of volumes and databases."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from bootstrap.agent.protocol.backups import Item

IMAGE = "restic/restic:0.19.1"
ID = re.compile("[0-9a-f]{8,64}")  # of a snapshot, or its beginning
_MOMENT = re.compile(r"\d{4}-\d\d-\d\d(?P<minutes>[T ]\d\d:\d\d(?P<seconds>:\d\d)?(Z|[+-]\d\d:\d\d)?)?", re.ASCII)


@dataclass(frozen=True)
class DataBackups:
    """A repository of restic, and what it keeps. `sources` are the references to its secrets, by restic's variable."""

    to: str
    image: str
    access: str
    sources: Mapping[str, Mapping[str, Any]]
    items: Mapping[str, Item]
    inherits: bool = False  # this run may continue the backups of another cluster


def parse_moment(text: str) -> tuple[float, float] | None:
    """The Unix times at which a day, a minute or a second begins and ends; None if it is invalid. The default zone is UTC."""
    if not (match := _MOMENT.fullmatch(text)):
        return None
    try:
        moment = datetime.fromisoformat(text)
        begin = moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
    except (ValueError, OverflowError):
        return None
    return begin, begin + (1 if match["seconds"] else 60 if match["minutes"] else 86400)
