"""CloudWatch Logs: filter patterns with a regular expression, such as `%timeout|refused%`."""

from __future__ import annotations

import re
from typing import Any

from moto.logs.exceptions import InvalidParameterException
from moto.logs.utils import EventMessageFilter

from tests.simulators.aws.patches import replaces

ALLOWED = re.compile(r"%([A-Za-z0-9:_#=@/;,^$?\[\]{}|\\*+.-]{1,1022})%")


@replaces(EventMessageFilter, "matches", closes="a filter pattern with a regular expression matches every event")
def matches(original: Any, self: Any, message: str) -> bool:
    if not self.filter_type.term.startswith("%"):
        return bool(original(self, message))
    if found := ALLOWED.fullmatch(self.filter_type.term):
        return bool(re.search(found[1], message))
    raise InvalidParameterException("Invalid character(s) in term")
