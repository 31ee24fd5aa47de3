"""The settings and the ledger of alerts in the swarm, and a manager's own copy for the time without a quorum.

The data of a config cannot change, so new settings are a new config. The ledger is a label of another one, which the
engine changes only if the request names its present version. So a former leader cannot write it.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
from typing import TYPE_CHECKING, Any, Callable, NamedTuple, TypedDict, cast

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import Engine, EngineError, encode
from bootstrap.agent.errors import AgentError
from bootstrap.agent.files import canonical, parse_object, read_json, replace_file
from bootstrap.agent.protocol.alerts import AlertSettings, AlertsReport, DeliveryFailure
from bootstrap.agent.store.control import stamp

if TYPE_CHECKING:
    from bootstrap.agent.protocol.status import ProblemEntry

LABEL = "bootstrap.alerts"  # of both configs: "settings" or "ledger"
_CONTENT = "bootstrap.ledger"
_NAME = "bootstrap-alerts"
_DATA = "The state of the alerts is in the labels of this object. It is kept by the program `bootstrap`.\n"
_MAX_TRIES = 5


class Incident(TypedDict):
    """The problems of one message. They get one all-clear, when the last of them has ended."""

    since: float  # the Unix time at which the first one was seen
    subjects: dict[str, str]  # those that have not ended, each with its scope: see findings.py
    held: dict[str, list[str]]  # later subjects, each with those that probably cause it
    absences: list[str]  # the subjects of nodes that are out of service, which can cause other problems
    lines: dict[str, str]  # for the all-clear, by subject; only for the first ones
    omitted: int  # the number of the others
    sent: float  # the time of its message
    clear_after: float  # seconds for which a problem must be absent


class Message(TypedDict):
    """What is sent, in any format."""

    at: float  # Unix time
    problems: list[ProblemEntry]
    omitted: int  # the number of further problems
    resolved: list[str]
    events: list[str]
    delivered: list[str]  # the fingerprints of the URLs that need no further attempt
    accepted: bool  # by one of them


class LostMachine(TypedDict):
    """A machine that its group may replace."""

    hostname: str
    pool: str
    at: float


class Ledger(TypedDict):
    """What a new leader must know, so that it sends nothing twice."""

    incidents: list[Incident]
    ended: dict[str, float]  # when subjects have recently ended
    lost: dict[str, LostMachine]  # by instance
    outbox: list[Message]
    failures: dict[str, DeliveryFailure]  # by the fingerprint of a URL, or HEARTBEAT
    muted_until: float


Edit = Callable[[Ledger], Ledger]


def parse_ledger(stored: dict[str, Any] | None) -> Ledger:
    empty: Ledger = {"incidents": [], "ended": {}, "lost": {}, "outbox": [], "failures": {}, "muted_until": 0.0}
    return cast("Ledger", {**empty, **(stored or {})})


class Stored(NamedTuple):
    """The configs as they were read."""

    settings: AlertSettings
    ledger: Ledger
    config: dict[str, Any] | None  # with the ledger; None until it is first written


def read(engine: Engine) -> Stored | None:
    """None if the cluster has no alerts. Raises EngineError, for example without a quorum."""
    configs = engine.labelled("configs", LABEL)
    newest = max(_select(configs, "settings"), key=lambda config: config["Version"]["Index"], default=None)
    settings = parse_object(base64.b64decode(newest["Spec"]["Data"])) if newest else None
    if not settings:
        return None
    config = next(iter(_select(configs, "ledger")), None)
    ledger = parse_ledger(parse_object(config["Spec"]["Labels"].get(_CONTENT)) if config else None)
    return Stored(cast("AlertSettings", settings), ledger, config)


def read_existing(engine: Engine) -> Stored:
    if stored := read(engine):
        return stored
    raise AgentError("the cluster has no alerts", fix="add `alerts`, then run `bootstrap up FILE`", code="no_alerts")


def _select(configs: list[dict[str, Any]], kind: str) -> list[dict[str, Any]]:
    return [config for config in configs if config["Spec"]["Labels"][LABEL] == kind]


def write(engine: Engine, stored: Stored, ledger: Ledger) -> None:
    """Raises EngineError if the ledger was changed since it was read."""
    if ledger == stored.ledger:
        return
    labels = {LABEL: "ledger", _CONTENT: canonical(ledger)}
    if config := stored.config:
        spec, version = {**config["Spec"], "Labels": labels}, config["Version"]["Index"]
        engine.request("POST", f"/configs/{config['ID']}/update", spec, version=version)
    else:
        engine.request("POST", "/configs/create", {"Name": _NAME, "Labels": labels, "Data": encode(_DATA)})


def change(engine: Engine, edit: Edit) -> None:
    """Write what `edit` returns. If another writer was faster, it gets the new ledger."""
    for attempt in range(_MAX_TRIES):
        stored = read_existing(engine)
        try:
            return write(engine, stored, edit(stored.ledger))
        except EngineError as error:
            if attempt == _MAX_TRIES - 1 or not (error.kind == "out_of_sequence" or error.status == 409):
                raise
    return None


def configure(engine: Engine, settings: AlertSettings) -> None:
    """Store new settings, then delete the earlier ones."""
    if settings["urls"] is None:
        settings = {**settings, "urls": read_existing(engine).settings["urls"]}
    earlier = _select(engine.labelled("configs", LABEL), "settings")
    spec = {
        "Name": f"{_NAME}-{os.urandom(4).hex()}",
        "Labels": {LABEL: "settings"},
        "Data": encode(canonical(settings)),
    }
    engine.request("POST", "/configs/create", spec)
    for config in earlier:
        engine.delete("configs", config["ID"])


def remove(engine: Engine) -> None:
    """The newest settings are deleted last, so that a plan still finds them after an interruption."""
    configs = sorted(engine.labelled("configs", LABEL), key=lambda config: config["Version"]["Index"])
    for config in (*_select(configs, "ledger"), *_select(configs, "settings")):
        engine.delete("configs", config["ID"])


def describe(stored: Stored, now: float) -> AlertsReport:
    until = stored.ledger["muted_until"]
    failures = list(stored.ledger["failures"].values())
    return {
        "summary": stored.settings["summary"],
        "muted_until": stamp(until) if until > now else None,
        "failures": failures,
    }


class Copy:
    """This manager's settings, and its own ledger for a lost quorum. They are kept in memory too, as the disk can be full."""

    def __init__(self, context: Context) -> None:
        self._path = os.path.join(context.paths.state, "alerts.json")
        self._written = read_json(self._path)
        self.settings: AlertSettings | None = self._written.get("settings")
        self.ledger = parse_ledger(self._written.get("ledger"))

    def follow(self, stored: Stored | None) -> None:
        self.settings = stored.settings if stored else None
        self.ledger = {**self.ledger, "muted_until": stored.ledger["muted_until"]} if stored else parse_ledger(None)
        self.save()

    def save(self) -> None:
        wanted = {"settings": self.settings, "ledger": self.ledger} if self.settings else {}
        if wanted == self._written:
            return
        with contextlib.suppress(OSError):
            if wanted:
                replace_file(self._path, json.dumps(wanted))
            else:
                os.unlink(self._path)
            self._written = wanted
