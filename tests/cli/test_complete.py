from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.shell_completion import ShellComplete

from bootstrap.cli.root import execute, root
from bootstrap.cli.run import Run
from bootstrap.core.session import Session
from tests.cli.conftest import Invoke
from tests.cli.test_root import Terminal
from tests.cli.world import World


def completions(world: World, words: list[str], begun: str) -> list[str]:
    """The suggestions for a partly typed word, without files."""
    run = Run(open_session=world.open)
    completion = ShellComplete(root, {"obj": run}, "bootstrap", "_BOOTSTRAP_COMPLETE")
    return [one.value for one in completion.get_completions(words, begun) if one.type == "plain"]


@pytest.mark.parametrize("verb", ["drain", "undrain", "remove", "replace", "ssh", "logs"])
def test_hostnames_are_suggested(running: World, file: Path, verb: str) -> None:
    """After the inventory, the hostnames of its machines are suggested."""
    assert completions(running, [verb, str(file)], "prod-d") == ["prod-dmz-1", "prod-dmz-2"]


def test_pools_are_suggested(running: World, file: Path) -> None:
    """`scale` suggests pools, followed by `=`."""
    assert completions(running, ["scale", str(file)], "") == ["managers=", "web=", "dmz="]
    assert completions(running, ["scale", str(file), "web"], "") == [], "bash splits `web=` into two words"


@pytest.mark.parametrize("verb", ["backup", "backups", "restore"])
def test_the_names_of_backed_up_data_are_suggested(world: World, file: Path, verb: str, monkeypatch) -> None:
    cluster = SimpleNamespace(data_backups=SimpleNamespace(items={"shop_db": {}, "logs_data": {}}))
    monkeypatch.setattr(world, "open", lambda path, say: SimpleNamespace(cluster=cluster) if path == file else None)

    assert completions(world, [verb, str(file)], "sh") == ["shop_db"]


def test_completion_works_without_a_file_argument(running: World, file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With BOOTSTRAP_FILE, the node is the first argument."""
    monkeypatch.setenv("BOOTSTRAP_FILE", str(file))

    assert completions(running, ["drain"], "prod-w") == ["prod-web-1"]


@pytest.mark.process
def test_bash_suggests_nodes_without_a_file_argument(
    running: World, file: Path, invoke: Invoke, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Click's function for bash discards the suggestions before one for files."""
    monkeypatch.setenv("BOOTSTRAP_FILE", str(file))
    found = ShellComplete(root, {"obj": Run(open_session=running.open)}, "", "").get_completions(["drain"], "prod-w")
    answer = "\n".join(f"{one.type},{one.value}" for one in found)
    script = f"""{invoke("completion", "bash").stdout}
compopt() {{ :; }}
env() {{ echo "$ANSWER"; }}
_bootstrap_completion bootstrap
echo "${{COMPREPLY[@]}}"
"""
    done = subprocess.run(["bash", "-c", script], env={**os.environ, "ANSWER": answer}, capture_output=True, check=True)

    assert done.stdout == b"prod-web-1\n"


def test_completion_asks_no_questions(running: World, file: Path, monkeypatch: pytest.MonkeyPatch, capsys) -> None:
    """Stdin is the terminal in which the user presses Tab, and the provider `ssh` asks there for the sudo password."""

    def open_session(path: Path, **settings: Any) -> Session:
        assert not sys.stdin.isatty()
        return running.open(path, **settings)

    monkeypatch.setattr(sys, "stdin", Terminal())
    words = {"_BOOTSTRAP_COMPLETE": "zsh_complete", "COMP_WORDS": f"bootstrap drain {file} prod-w", "COMP_CWORD": "3"}
    for name, value in words.items():
        monkeypatch.setenv(name, value)

    assert execute([], Run(open_session=open_session)) == 0
    assert "prod-web-1" in capsys.readouterr().out


def test_errors_give_no_suggestions(world: World, tmp_path: Path) -> None:
    """A missing inventory or an error of the provider gives no suggestions and prints nothing."""
    assert completions(world, ["drain", str(tmp_path / "none.yml")], "") == []
