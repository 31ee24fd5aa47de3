"""The settings of alerts, and what the managers report about them. Both are configs of the swarm, which workers cannot read."""

from __future__ import annotations

from typing import Any, TypedDict

FORMATS = ("slack", "mattermost", "discord", "teams", "ntfy", "json")  # a URL can begin with one, as in ntfy+https://
HEARTBEAT = "heartbeat"  # its key among the failures


class Urls(TypedDict):
    """The secrets among the settings."""

    to: list[str]
    heartbeat: str | None


class Summary(TypedDict):
    """What plans compare. Each text is a digest."""

    sources: str  # of the inventory's references to the URLs
    urls: str
    after_s: int
    cluster: str  # of the outline and the proxies


class AlertSettings(TypedDict):
    """What the command line stores."""

    summary: Summary
    urls: Urls | None  # None only in a request, where it keeps the stored ones
    after: int  # seconds for which a problem must need a person
    proxies: dict[str, str]  # the managers' `docker.proxy`: http, https, and no_proxy with commas
    outline: dict[str, Any]  # see outline.py


class DeliveryFailure(TypedDict):
    """A URL that has not accepted the last request."""

    name: str  # for people; it has no part of the URL
    since: str
    error: str


class AlertsReport(TypedDict):
    """The part of a manager's report."""

    summary: Summary
    muted_until: str | None
    failures: list[DeliveryFailure]


class Delivery(TypedDict):
    """The result of a test for one URL."""

    name: str
    error: str | None
