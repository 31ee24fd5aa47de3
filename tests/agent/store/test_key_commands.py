"""The user's commands that store the unlock key, as real processes."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from bootstrap.agent.store import key_commands
from bootstrap.agent.store.key_commands import CommandFailed, KeyCommands

pytestmark = pytest.mark.process

ONE, TWO = (f"SWMKEY-1-{letter * 43}" for letter in "ab")


def commands(file: Path, **changed: list[str]) -> KeyCommands:
    return KeyCommands({"save": ["tee", str(file)], "load": ["cat", str(file)], **changed})


def test_the_newest_key_comes_first(tmp_path: Path) -> None:
    """The text reaches the command as it is, without a shell."""
    file = tmp_path / "$(id) 'key' & more"
    stored = commands(file)
    for key in (ONE, TWO, TWO):
        stored.save(key)
    assert stored.load() == [TWO, ONE]
    assert file.read_text() == f"{TWO}\n{ONE}\n"


def test_only_some_earlier_keys_are_kept(tmp_path: Path) -> None:
    keys = [f"SWMKEY-1-{number:043d}" for number in range(9)]
    for key in keys:
        commands(tmp_path / "keys").save(key)
    assert commands(tmp_path / "keys").load() == keys[:3:-1]


@pytest.mark.parametrize(
    ("load", "why"),
    [
        (["sh", "-c", "echo permission denied >&2; exit 3"], "exit code 3: permission denied"),
        (["true"], "it printed no unlock key"),
        (["/no/such/program"], "it does not start: No such file or directory"),
        (["sleep", "100"], "it did not end"),
        (["sh", "-c", "sleep 100 & sleep 100"], "it did not end"),
        (["yes"], "it did not end within 0.5 s, or printed too much"),
    ],
)
def test_a_command_that_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, load: list[str], why: str) -> None:
    monkeypatch.setattr(key_commands, "COMMAND_TIMEOUT", 0.5)
    with pytest.raises(CommandFailed) as caught:
        commands(tmp_path / "key", load=load).load()
    assert why in caught.value.what
    assert caught.value.where == "swarm.unlock_key.load"


def test_a_command_may_leave_a_process_behind(tmp_path: Path) -> None:
    began = time.monotonic()
    assert commands(tmp_path, load=["sh", "-c", f"sleep 20 & echo {ONE}"]).load() == [ONE]
    assert time.monotonic() - began < 15


def test_save_is_checked_with_load(tmp_path: Path) -> None:
    """A key that no manager can load would lock all of them."""
    (tmp_path / "old").write_text(ONE)
    with pytest.raises(CommandFailed, match="does not print the key that `save` has just stored"):
        commands(tmp_path / "new", load=["cat", str(tmp_path / "old")]).save(TWO)


def test_errors_contain_no_key(tmp_path: Path) -> None:
    with pytest.raises(CommandFailed) as caught:
        commands(tmp_path, load=["sh", "-c", f"echo {ONE}; exit 1"]).load()
    assert ONE not in caught.value.what
