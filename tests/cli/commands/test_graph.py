from __future__ import annotations

from pathlib import Path

from tests.cli.conftest import Invoke, document
from tests.cli.world import World


def test_the_graph_is_drawn_in_the_terminal(invoke: Invoke, running: World, file: Path) -> None:
    """Zones, leader and margin on stdout; nothing is locked or changed."""
    result = invoke("graph", file)

    assert result.exit_code == 0
    assert "zone a" in result.stdout
    assert "can lose 1" in result.stdout
    assert set(running.log) == {"look"}


def test_to_writes_an_svg_file(invoke: Invoke, running: World, file: Path, tmp_path: Path) -> None:
    """--to writes the SVG file. The JSON names the file and has every card."""
    to = tmp_path / "x.svg"
    found = document(invoke("graph", file, "--to", to, "-o", "json"))

    assert to.read_text().startswith("<svg ")
    assert found["svg"] == str(to)
    assert len(found["cards"]) == 6
    assert [card["name"] for card in found["cards"] if card["leader"]] == ["managers-a-1"]


def test_a_graph_without_a_cluster_is_not_an_error(invoke: Invoke, world: World, file: Path) -> None:
    result = invoke("graph", file)

    assert result.exit_code == 0
    assert "no swarm yet" in result.stdout


def test_only_svg_files_are_accepted(invoke: Invoke, running: World, file: Path, tmp_path: Path) -> None:
    assert invoke("graph", file, "--to", tmp_path / "x.png").exit_code == 2
    assert running.log == []


def test_a_file_that_cannot_be_written_is_an_error(invoke: Invoke, running: World, file: Path, tmp_path: Path) -> None:
    result = invoke("graph", file, "--to", tmp_path / "gone" / "x.svg", "-o", "json")

    assert result.exit_code == 1
    assert document(result)["error"]["code"] == "cannot_write"
