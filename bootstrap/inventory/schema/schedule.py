"""An entry of a pool's `schedule`."""

from typing import Annotated

from bootstrap.agent.protocol.schedule import DAYS, UTC
from bootstrap.inventory.schema.blocks import Block, Within, field
from bootstrap.inventory.schema.value_types import TextPattern

_DAY = f"({'|'.join(DAYS)})"
_RANGE = f"{_DAY}(-{_DAY})?"
_CLOCK = "([01][0-9]|2[0-3]):[0-5][0-9]"

Days = Annotated[str, TextPattern("E022", f"{_RANGE}(, ?{_RANGE})*", "list of days", 'write mon-fri, or "mon,wed-sun"')]
Start = Annotated[str, TextPattern("E022", _CLOCK, "time of day", 'write "00:00" to "23:59"')]
End = Annotated[str, TextPattern("E022", f"{_CLOCK}|24:00", "time of day", 'write "00:00" to "24:00"')]
Zone = Annotated[str, TextPattern("E022", "[A-Za-z0-9_+/-]+", "time zone", "use a name such as Europe/Berlin", 64)]
Limit = Annotated[int, Within(0, 10_000)]


class WindowBlock(Block):
    """A time of the week in which the pool has other limits. If entries overlap, the last one applies."""

    days: Days = field(
        default="mon-sun", description='Days on which it begins, such as mon-fri or "sat,sun". Default: every day.'
    )
    from_: Start = field(default="00:00", alias="from", description="Time at which it begins. Default: 00:00.")
    until: End = field(
        default="24:00", description="Time at which it ends; on the next day unless it is after `from`. Default: 24:00."
    )
    zone: Zone = field(default=UTC, description="Time zone, such as Europe/Berlin. Default: UTC.")
    min: Limit | None = field(
        default=None, description="Minimum number of machines. Default: the pool's, but at most this entry's `max`."
    )
    max: Limit | None = field(default=None, description="Maximum number of machines, also 0. Default: the pool's.")

    def list_days(self) -> list[str]:
        """Return the names of its days, from Monday on. A range such as fri-mon continues over the weekend."""
        chosen: set[str] = set()
        for part in self.days.split(","):
            first, _, last = part.strip().partition("-")
            start = DAYS.index(first)
            length = (DAYS.index(last or first) - start) % len(DAYS) + 1
            chosen.update((*DAYS, *DAYS)[start : start + length])
        return [day for day in DAYS if day in chosen]
