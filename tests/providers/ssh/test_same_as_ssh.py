"""If `ssh HOST` works, `bootstrap` works: configuration files as people have them, and real servers."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from bootstrap.errors import UsageError
from bootstrap.inventory.providers.ssh import SshSettings
from bootstrap.model.cluster import Host
from bootstrap.providers.ssh.access import TargetResolver
from bootstrap.remote.connections import Connections
from bootstrap.remote.openssh import run_on_terminal
from tests.remote.sshd import Sshd, make_key

pytestmark = pytest.mark.lab


@dataclass(frozen=True)
class Home:
    """The ~/.ssh of a user who may log in to `host` and `gate`.

    `ME`, `PORT` and `GATE` are replaced in its configuration.
    """

    folder: Path
    host: Sshd
    gate: Sshd

    def write(self, config: str, encoding: str = "utf-8") -> None:
        """Write the configuration. `~` is expanded, because `ssh` does not use HOME for it."""
        me = self.host.ssh_target().user
        ours = str(self.folder.parent)
        for name, value in {"ME": me, "PORT": self.host.port, "GATE": self.gate.port, "~": ours}.items():
            config = config.replace(name, str(value))
        (self.folder / "config").write_bytes(config.encode(encoding))

    def logs_in(self) -> bool:
        """Return whether both `ssh m1` and our client can log in, without other settings."""
        argv = ["ssh", "-F", str(self.folder / "config"), "m1", "true"]
        there = subprocess.run(argv, capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL)
        return self.answers() and (there.returncode, there.stderr) == (0, "")

    def answers(self) -> bool:
        """Return whether our client can log in."""
        connections = Connections()
        return connections.connect(TargetResolver(SshSettings(), self.folder).resolve(Host("m1"))).is_connected


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Home]:
    """Both servers run. Their host keys are known, and the user's key does not have a default name."""
    folder = tmp_path / ".ssh"
    (folder / "config.d").mkdir(parents=True)
    monkeypatch.setenv("HOME", str(tmp_path))
    with ExitStack() as stack:
        host, gate = (stack.enter_context(Sshd(tmp_path / name)) for name in ("host", "gate"))
        for name in ("user", "user.pub"):
            (host.folder / name).rename(folder / name.replace("user", "right"))
        (gate.folder / "authorized_keys").write_text((folder / "right.pub").read_text())
        make_key(folder / "other")
        known = {f"[127.0.0.1]:{host.port}": host, f"[127.0.0.1]:{gate.port}": gate, f"[::1]:{gate.port}": gate}
        (folder / "known_hosts").write_text("".join(f"{name} {one.host_key}\n" for name, one in known.items()))
        yield Home(folder, host, gate)


PLACE = "  HostName 127.0.0.1\n  Port PORT\n  User ME\n"
KEY = "IdentityFile ~/.ssh/right\nIdentitiesOnly yes\n"
KNOWN = "UserKnownHostsFile ~/.ssh/known_hosts\n"


@pytest.mark.parametrize(
    "config",
    [
        f"{KEY}Host m1 # it's behind the router\n{PLACE}",
        f'{KEY}Host m1\n  HostName=127.0.0.1\n  Port PORT # forwarded by the router\n  User "ME"\n',
        f"Host m1\n{PLACE}Host *\n  IdentityFile ~/.ssh/other\n  IdentityFile ~/.ssh/right\n",
        f'Host !m1 *\n  Port 1\nMatch originalhost m1 exec "test -d /"\n{PLACE}{KEY}',
        f"{KEY}Host m1\n{PLACE}  ProxyJump ME@127.0.0.1:GATE\n",
        f"{KEY}Host m1\n{PLACE}  ProxyJump gate\nHost gate\n  HostName 127.0.0.1\n  Port GATE\n",
    ],
    ids=["apostrophe", "comment", "two identities", "match", "jump", "jump without a user"],
)
def test_the_configuration_works_as_with_ssh(home: Home, config: str) -> None:
    home.write(KNOWN + config)

    assert home.logs_in()


def test_a_jump_host_with_an_ipv6_address(home: Home) -> None:
    home.write(f"{KNOWN}{KEY}Host m1\n{PLACE}  ProxyJump ME@[::1]:GATE\n")

    assert home.logs_in()
    assert home.gate.logins() == 2


@pytest.mark.parametrize("command", ["ssh -W %h:%p gate", "ssh -q gate -W '[%h]:%p'"])
def test_a_proxy_commands_ssh_reads_the_same_configuration(home: Home, command: str) -> None:
    """Even if HOME is not the home directory that `ssh` uses."""
    home.write(f"{KNOWN}{KEY}Host m1\n{PLACE}  ProxyCommand {command}\nHost gate\n  HostName 127.0.0.1\n  Port GATE\n")

    assert home.answers()
    assert home.gate.logins() == 1
    target = TargetResolver(SshSettings(), home.folder).resolve(Host("m1"))
    assert run_on_terminal("m1", target, ["env", "-u", "LC_ALL", "sh", "-c", "exit 7"]) == 7
    assert home.gate.logins() == 2


@pytest.mark.parametrize(("encoding", "ends"), [("utf-8", "\r\n"), ("latin-1", "\n")])
@pytest.mark.parametrize("included", [False, True])
def test_crlf_and_any_bytes_in_comments_are_read(home: Home, encoding: str, ends: str, included: bool) -> None:
    """In the file itself or in an included one."""
    home.write(f"# Müller\n{KEY}Host m1\n{PLACE}".replace("\n", ends), encoding)
    if included:
        (home.folder / "config").rename(home.folder / "config.d" / "work")
        home.write("Host m1\n  Compression no\nInclude config.d/*\n")

    assert home.answers()


def test_an_invalid_file_is_an_error_with_the_message_of_ssh(home: Home) -> None:
    home.write("Host m1\n  Prot 22\n")

    with pytest.raises(UsageError, match="line 2: Bad configuration option: prot") as caught:
        home.answers()
    assert caught.value.where == str(home.folder / "config")
