"""Every command block of the documentation is run, in the order of the pages."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.pages import (
    BASH,
    BLOCK,
    DOCS,
    INDEX,
    INSTALL,
    LEFT_OUT,
    MANUAL,
    ROOT,
    blocks,
    patient,
    set_up_shell,
    shape,
)

# Their blocks run in this order, on one cluster.
LOCAL = [
    ROOT / "README.md",
    *(ROOT / f"docs/guides/{name}.md" for name in ("operate", "machines", "protecting")),
    ROOT / "docs/providers/local.md",
]
CLAIMED = {
    "test: readme",
    "test: demo",
    "test: lab",
    "test: aws",
    "test: gcp",
    "test: production",
    "test: site",
    "test: ssh",
    "test: roll",
    "test: recover",
    "test: forced",
    "test: after a split",
    "test: restore",
    "test: rollback",
    "test: account",
    "test: alerts",
    "test: autoscaling",
    "test: spare",
    "test: backups",
    "test: image",
    "test: data",
    "test: logs",
    "test: https",
    "test: releases",
    "test: tutorial",
    "test: stacks",
    "test: container",
    "test: checkout",
    "test: alias",
    "test: suite",
}
SUITE = {"make test", "make lint test"}  # they run this test, so they are not run here
NAME = "reader"  # of the example cluster, while it is tested
SET_UP = re.compile(r'alias bootstrap=|PATH="?\$PWD/\.venv/bin')
LINK = re.compile(r"\]\((?!https?://|#)(?P<path>[^)#]+)")
ANCHOR = re.compile(r"\]\((?!https?://)(?P<path>[^)#]*)#(?P<anchor>[^)]+)\)")


@pytest.mark.parametrize("path", DOCS, ids=lambda path: path.name)
def test_every_command_block_names_its_test(path: Path) -> None:
    """Only the commands that run the tests are not run by a test."""
    claims = {block.text: block.mark for block in blocks(path, "sh")}

    assert not [text for text, mark in claims.items() if mark not in CLAIMED]
    assert {
        command for block in blocks(path, "sh") if block.mark == "test: suite" for command in block.commands
    } <= SUITE


def test_command_blocks_are_found() -> None:
    """Otherwise the other tests would pass without blocks."""
    commands = [command for page in LOCAL for block in blocks(page, "sh") for command in block.commands]

    assert "make up" in commands
    assert "make test" in commands
    assert "bootstrap plan" in commands
    assert {page for page in DOCS for block in blocks(page, "sh") if block.mark == "test: lab"} == set(LOCAL)


def test_the_alias_passes_every_variable_that_a_page_exports() -> None:
    """sudo drops all others, which a test without sudo would not notice."""
    (passed,) = re.findall(r"--preserve-env=(\S+)", set_up_shell(local=True))
    commands = [command for page in DOCS for block in blocks(page, "sh") for command in block.commands]
    exported = {name for line in commands if line.startswith("export ") for name in re.findall(r" (\w+)=", line)}

    assert exported == set(passed.split(","))


@pytest.mark.parametrize("path", DOCS, ids=lambda path: path.name)
def test_links_in_the_documentation_exist(path: Path) -> None:
    named = {found["path"] for found in LINK.finditer(path.read_text(encoding="utf-8"))}

    assert not [name for name in named if not (path.parent / name).exists()]


@pytest.mark.parametrize("path", DOCS, ids=lambda path: path.name)
def test_links_to_headings_exist(path: Path) -> None:
    """Tables of contents and other pages use them."""
    found = [(link["path"], link["anchor"]) for link in ANCHOR.finditer(path.read_text(encoding="utf-8"))]

    assert not [link for link in found if link[1] not in anchors(path.parent / link[0] if link[0] else path)]


@pytest.mark.parametrize("path", MANUAL, ids=lambda path: path.name)
def test_no_link_leaves_the_manual(path: Path) -> None:
    """The site has only the files below docs/."""
    named = {found["path"] for found in LINK.finditer(path.read_text(encoding="utf-8"))}

    assert not [name for name in named if not (path.parent / name).resolve().is_relative_to(INDEX.parent.resolve())]


@pytest.mark.parametrize("path", MANUAL, ids=lambda path: path.name)
def test_the_content_of_list_items_is_indented_by_four_spaces(path: Path) -> None:
    """With less, MkDocs ends the list there."""
    text = BLOCK.sub(r"\g<indent>block", path.read_text(encoding="utf-8"))

    assert not [line for line in text.splitlines() if (len(line) - len(line.lstrip())) % 4]


def test_the_index_lists_every_page_once() -> None:
    listed = re.findall(r"(?m)^- \[.+\]\((.+)\)$", INDEX.read_text(encoding="utf-8"))

    assert sorted([INDEX, *(INDEX.parent / name for name in listed)]) == MANUAL


def anchors(path: Path) -> set[str]:
    """The anchors of a page's headings, as GitHub and GitLab derive them."""
    text = BLOCK.sub("", path.read_text(encoding="utf-8"))
    return {re.sub(r"[^\w -]", "", found.lower()).replace(" ", "-") for found in re.findall(r"(?m)^#+ (.+)$", text)}


@pytest.mark.parametrize("path", DOCS, ids=lambda path: path.name)
def test_pages_have_no_marks_of_a_merge_conflict(path: Path) -> None:
    assert not re.findall(r"(?m)^(?:<<<<<<<|=======|>>>>>>>).*$", path.read_text(encoding="utf-8"))


def test_the_lines_that_set_up_a_shell_appear_once() -> None:
    found = [(page, line) for page in DOCS for line in SET_UP.findall(page.read_text(encoding="utf-8"))]

    assert found == [(INSTALL, 'PATH="$PWD/.venv/bin'), (INSTALL, "alias bootstrap=")]


@pytest.fixture
def checkout(tmp_path: Path) -> Iterator[Path]:
    """This checkout, with another name for the example cluster, because a cluster `local` may exist here."""
    for entry in ROOT.iterdir():
        if entry.name != "inventories":
            (tmp_path / entry.name).symlink_to(entry)
    (tmp_path / "inventories").mkdir()
    example = (ROOT / "inventories" / "local.yml").read_text(encoding="utf-8")
    (tmp_path / "inventories" / "local.yml").write_text(example.replace("cluster: local", f"cluster: {NAME}"), "utf-8")
    yield tmp_path
    command = [sys.executable, "-m", "bootstrap", "down", "inventories/local.yml", "--yes", "--purge"]
    subprocess.run(command, cwd=tmp_path, capture_output=True, check=False, timeout=300)


@pytest.mark.lab
@pytest.mark.timeout(1800)  # on a fresh machine the first command installs what lacks and makes the hosts' image
def test_the_pages_about_local_work_as_written(checkout: Path) -> None:
    """Every block, in its order, typed into a shell at the top of a checkout; the output is the one that is shown."""
    exports = ""  # a reader's shell keeps them from block to block
    for block in (one for page in LOCAL for one in blocks(page, "sh")):
        if block.mark == "test: lab":
            text = block.text.replace(" local-", f" {NAME}-")
            script = f"exec 2>&1\nexport COLUMNS=120\n{set_up_shell(local=True)}{exports}{patient(text)}"
            exports += "".join(f"{line}\n" for line in block.commands if line.startswith("export "))
            run = subprocess.run(
                [*BASH, script], cwd=checkout, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                check=False, timeout=1200,
            )  # fmt: skip
            assert run.returncode == 0, f"{block.text}\n{run.stdout}"
            if block.commands[0] == "make up":
                check_output(run.stdout.replace(NAME, "local"))


def check_output(real: str) -> None:
    """Each line that the README shows was printed, up to ids, numbers and times."""
    (shown,) = (one for one in blocks(ROOT / "README.md", "text") if one.mark == "output: make up")
    printed = {shape(line) for line in real.splitlines()}

    assert "local-managers-a-#" in shape(shown.text)
    assert not [line for line in shown.text.splitlines() if shape(line) not in printed and LEFT_OUT not in line], real


def test_outputs_of_two_runs_have_the_same_shape() -> None:
    """Two runs of one table are equal, two different tables are not."""
    assert shape("local-web-1  ready  10.91.0.21  leader     i-0abc123def4567890  3.2s  qrni77caka1e") == shape(
        "local-web-1 ready 10.91.1.4 reachable i-0bbb123def4567891 12s abcdefghijkl"
    )
    assert shape("local-web-1 ready") != shape("local-web-1 down")
