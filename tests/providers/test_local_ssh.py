"""The ssh access to local hosts."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from bootstrap.lab import paths
from bootstrap.providers.local import lan
from bootstrap.remote.runner import Result
from tests.lab.folders import MANAGER


class Host:
    """Runs commands here, with another home directory."""

    def __init__(self, home: Path) -> None:
        self.home = home

    def run(self, argv: Sequence[str], *, stdin: str = "", timeout: float = 60.0) -> Result:
        subprocess.run(argv, env={"HOME": str(self.home), "PATH": "/usr/bin:/bin"}, timeout=timeout, check=False)
        return Result(0, "ssh-ed25519 HOST root@host\n")


@pytest.mark.process
def test_a_new_key_pair_can_log_in(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BOOTSTRAP_LOCAL_DIR", str(tmp_path))
    own = tmp_path / ".ssh/authorized_keys"
    own.parent.mkdir()
    own.write_text("ssh-rsa MINE")  # without a line end
    keys: list[str] = []

    def generate(argv: Sequence[str]) -> None:
        Path(argv[-1]).touch()
        Path(f"{argv[-1]}.pub").write_text(f"ssh-ed25519 {len(keys)}\n")

    monkeypatch.setattr(lan, "run", generate)
    folder = paths.cluster_dir(MANAGER.cluster) / "ssh"
    for lost in ("id_ed25519.pub", "id_ed25519", "id_ed25519"):
        for _ in range(2):
            assert lan.ssh_target(MANAGER, Host(tmp_path)).host_key == "ssh-ed25519 HOST"
        keys.append((folder / "id_ed25519.pub").read_text())
        (folder / lost).unlink()
    assert own.read_text() == "ssh-rsa MINE\n" + "".join(keys)
