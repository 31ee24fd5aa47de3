from __future__ import annotations

import json
from dataclasses import dataclass
from typing import ClassVar

import click

from bootstrap.cli.show import plan as plans
from bootstrap.cli.show.plan import plain, short
from bootstrap.cli.show.tables import cut
from bootstrap.model.cluster import Availability
from bootstrap.model.resource import Action, Change, FieldChange, Plan
from bootstrap.model.secret import Secret
from tests.cli.show.things import Thing


def drawn(plan: Plan, *, every: bool = False) -> str:
    return click.unstyle(plans.text(plan, every=every))


def creates(count: int) -> Plan:
    fields = (FieldChange("image", None, "debian-13"),)
    hosts = [Thing(f"prod-web-{number}") for number in range(count)]
    return Plan("prod", tuple(Change(Action.CREATE, host, None, fields) for host in hosts))


def test_many_equal_changes_are_counted() -> None:
    """Of many equal changes some are named and the others counted; -v shows all with their fields."""
    text = drawn(creates(40))

    assert "  + host (40)" in text
    assert "and 28 more" in text
    assert "image" not in text
    assert "prod-web-39\n" in drawn(creates(40), every=True)
    assert "image: debian-13" in drawn(creates(40), every=True)


def test_up_to_three_changes_have_a_line_each() -> None:
    assert drawn(creates(2)) == "  + host prod-web-0\n  + host prod-web-1\n\nprod: 2 to create"


def test_updates_are_grouped_only_if_their_fields_are_equal() -> None:
    fields = (FieldChange("labels", {"a": "1", "b": "2"}, {"a": "1", "b": "3"}),)
    hosts = [Thing(f"prod-web-{number}") for number in range(5)]
    alike = tuple(Change(Action.UPDATE, host, host, fields) for host in hosts)
    other = Change(Action.UPDATE, hosts[0], hosts[0], (FieldChange("engine", "1", "2"),))
    text = drawn(Plan("prod", (*alike, other)))

    assert text.count("labels.b: 2 -> 3") == 1
    assert "  ~ host (5)" in text
    assert "engine: 1 -> 2" in text


def test_values_become_json_and_secrets_a_fingerprint() -> None:
    value = {
        "set": frozenset({"b", "a"}), "word": Availability.DRAIN, "thing": {"x": (1, None, True)},
        "bytes": b"abc", "secret": Secret("SWMTKN-1-x"), 1: object,
    }  # fmt: skip
    found = json.loads(json.dumps(plain(value)))

    assert found["set"] == ["a", "b"]
    assert found["word"] == "drain"
    assert found["thing"] == {"x": [1, None, True]}
    assert found["bytes"] == "<3 bytes>"
    assert found["secret"].startswith("<secret fp=")


def test_long_values_are_shortened_in_the_middle() -> None:
    assert short(None) == "(unset)"
    assert short("") == '""'
    assert short("a\nb\n") == "<2 lines>"
    assert short(["a"]) == '["a"]'
    assert len(short("x" * 300)) == 48
    assert cut("prod-managers-ap-northeast-2a-1", 16) == "prod-ma..st-2a-1"


def test_only_the_different_values_of_a_mapping_are_shown() -> None:
    """Only values that differ are shown, at any depth, with their dotted name."""
    old = {"web": {"labels": {"tier": "web"}, "availability": "active"}, "old": {"labels": {}, "size": 1}}
    new = {"web": {"labels": {"tier": "front"}, "availability": "active"}}
    host = Thing("prod")
    fields = (FieldChange("pools", old, new), FieldChange("timers", None, {}))
    lines = [line.strip() for line in drawn(Plan("prod", (Change(Action.UPDATE, host, host, fields),))).splitlines()]

    assert lines[1:4] == [
        "pools.old.size: 1 -> (unset)", "pools.web.labels.tier: web -> front", "timers: (unset) -> {}",
    ]  # fmt: skip


@dataclass(frozen=True)
class Digested(Thing):
    """A resource of which only a digest of the settings is stored."""

    digests: ClassVar[frozenset[str]] = frozenset({"settings"})


def test_a_changed_digest_is_shown_as_changed() -> None:
    """Text shows "changed" instead of two digests; JSON has both."""
    host = Digested("prod-pool-web")
    known = FieldChange("settings.daemon", {"debug": True}, {"debug": True, "log-driver": "local"})
    fields = (FieldChange("settings", "9f86d081884c7d65", "60303ae22b998861"), known)
    change = Change(Action.CREATE, host, None, (FieldChange("settings", None, "60303ae22b998861"),))
    update = Plan("prod", (Change(Action.UPDATE, host, host, fields),))

    lines = "        settings: changed\n        settings.daemon.log-driver: (unset) -> local\n"
    assert drawn(update) == f"  ~ host prod-pool-web\n{lines}\nprod: 1 to update"
    assert drawn(Plan("prod", (change,)), every=True) == "  + host prod-pool-web\n\nprod: 1 to create"
    assert plans.document(update)["changes"][0]["fields"][0]["new"] == "60303ae22b998861"


def test_notes_are_shown_below_the_plan() -> None:
    """A note has the node, the message and the fix, as in `status`."""
    off = {"code": "reconcile_off", "node": None, "message": "it is paused", "fix": "bootstrap reconcile FILE on"}
    other = {"code": "replacing", "node": "m1", "message": "it is being replaced", "fix": "bootstrap up FILE"}
    plan = Plan("prod", notes=(off, other))

    assert drawn(plan).splitlines() == [
        "prod: no changes",
        "  i it is paused", "      bootstrap reconcile FILE on",
        "  i m1: it is being replaced", "      bootstrap up FILE",
    ]  # fmt: skip
    assert plans.document(plan)["notes"] == [off, other]
