from __future__ import annotations

from pathlib import Path

from tests.cli.conftest import Invoke, document
from tests.cli.show.things import Thing
from tests.cli.world import Provider, World


def test_json_of_plan_has_its_documented_shape(invoke: Invoke, world: World, file: Path) -> None:
    """The document has the shape that scripts rely on, and nothing was changed or locked."""
    found = document(invoke("plan", file, "-o", "json"))

    assert set(found) == {
        "cluster",
        "summary",
        "changes",
        "outdated",
        "unknown",
        "only_cloud",
        "notes",
        "agents",
        "migrations",
    }
    assert found["unknown"] == ["swarm"]
    first = found["changes"][0]
    assert set(first) == {"action", "kind", "name", "fields", "disruption"}
    assert (first["action"], first["kind"], first["name"], first["disruption"]) == (
        "create", "host", "prod-dmz-1", "none",
    )  # fmt: skip
    assert {"name": "running", "old": None, "new": True} in first["fields"]
    assert set(world.log) == {"look"}


def test_an_empty_plan_gives_exit_code_0(invoke: Invoke, running: World, file: Path) -> None:
    result = invoke("plan", file, "-o", "json", "--detailed-exitcode")

    assert result.exit_code == 0
    assert document(result) | {"summary": None} == {
        "cluster": "prod",
        "summary": None,
        "changes": [],
        "outdated": [],
        "unknown": [],
        "only_cloud": False,
        "notes": [],
        "agents": [],
        "migrations": [],
    }
    assert invoke("plan", file).stdout == "prod: no changes\n"


def test_detailed_exitcode_is_3_with_changes(invoke: Invoke, world: World, file: Path) -> None:
    """3 when there are changes, 0 without the option."""
    assert invoke("plan", file, "--detailed-exitcode").exit_code == 3
    assert invoke("plan", file).exit_code == 0
    assert invoke("plan", file, env={"BOOTSTRAP_DETAILED_EXITCODE": "1"}).exit_code == 3


def test_outdated_machines_give_exit_code_3_with_detailed_exitcode(invoke: Invoke, running: World, file: Path) -> None:
    running.booted[running.machines["prod-web-1"].id] = "an earlier script"
    result = invoke("plan", file, "--detailed-exitcode")

    assert result.exit_code == 3
    assert "prod-web-1 is outdated and keeps running: new hosts boot with different user-data" in result.stdout
    assert f"run `bootstrap roll {file}`" in result.stdout
    found = document(invoke("plan", file, "-o", "json"))
    assert found["changes"] == []
    assert found["outdated"] == [{"name": "prod-web-1", "why": "new hosts boot with different user-data"}]


def test_updates_show_old_and_new_values(invoke: Invoke, running: World, file: Path, monkeypatch) -> None:
    """`~` shows the fields that differ, `-/+` those that force a replacement, and restarts of engines are marked."""
    existing = [
        Thing("prod-web-1", labels={"tier": "db"}), Thing("prod-dmz-1", image="debian-12"),
        Thing("prod-dmz-2", engine="20.10.24"), Thing("prod-old-1"),
    ]  # fmt: skip
    monkeypatch.setattr(Provider, "existing", lambda _: existing)
    monkeypatch.setattr(Provider, "desired", lambda *_: [Thing(thing.name) for thing in existing[:3]])
    text = invoke("plan", file).stdout

    assert "  ~ host prod-web-1\n        labels.tier: db -> (unset)\n" in text
    assert "-/+ host prod-dmz-1\n        image: debian-12 -> debian-13  (replaces it)\n" in text
    assert "  ~ host prod-dmz-2  (restarts engines)\n        engine: 20.10.24 -> 26.1.5\n" in text
    assert "  - host prod-old-1\n" in text
    assert "prod: 2 to update, 1 to replace, 1 to delete" in text
    disruptions = {one["name"]: one["disruption"] for one in document(invoke("plan", file, "-o", "json"))["changes"]}
    assert disruptions == {
        "prod-web-1": "none", "prod-dmz-1": "replace", "prod-dmz-2": "restart", "prod-old-1": "none",
    }  # fmt: skip


def test_a_plan_with_unknown_kinds_does_not_say_no_changes(invoke: Invoke, running: World, file: Path) -> None:
    running.quorum = False
    result = invoke("plan", file, "--detailed-exitcode")

    assert result.exit_code == 3
    assert result.stdout == ("prod: no known changes; unknown until a manager responds: node, swarm\n")
