"""How hosts are reached, and sudo's password. The tests with a configuration need `ssh`, so they are marked `lab`."""

from __future__ import annotations

import os
import pwd
import subprocess
from pathlib import Path

import paramiko
import pytest

from bootstrap.errors import BootstrapError, UsageError
from bootstrap.inventory.providers.ssh import SshBastion, SshSettings
from bootstrap.model.cluster import Host
from bootstrap.providers.base import SshTarget
from bootstrap.providers.ssh.access import TargetResolver
from bootstrap.remote.client import translate_errors
from bootstrap.remote.host_keys import verify
from bootstrap.remote.target import LoginKeys
from tests.providers.ssh.answers import KEY

pytestmark = pytest.mark.process
ME = pwd.getpwuid(os.geteuid()).pw_name
OTHER = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJvb3RzdHJhcCB0ZXN0cyBhbm90aGVyIGtleSAhISEh"


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The ~/.ssh of a user."""
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".ssh").mkdir()
    return tmp_path / ".ssh"


def ssh_target(home: Path, host: Host | str, **settings: object) -> SshTarget:
    """Return how a host is reached with these settings in `ssh:`."""
    given = host if isinstance(host, Host) else Host(host)
    return TargetResolver(SshSettings(**settings), home).resolve(given)  # type: ignore[arg-type]


def place(one: SshTarget | None) -> tuple[str, str, int]:
    """Return login name, address and port."""
    assert one is not None
    return one.user, one.address, one.port


@pytest.mark.lab
def test_the_inventory_has_priority(home: Path) -> None:
    """The order is: host, `ssh:`, OpenSSH's configuration, defaults."""
    (home / "config").write_text("Host web*\n  HostName 10.0.0.7\n  User deploy\n  Port 2022\n")
    (home / "known_hosts").write_text(f"[10.0.0.7]:2022 {KEY}\n10.0.0.8 {KEY}\n")

    assert (place(ssh_target(home, "web1")), ssh_target(home, "web1").host_key) == (("deploy", "10.0.0.7", 2022), KEY)
    assert ssh_target(home, "web1", user="ops").user == "ops"
    assert place(ssh_target(home, Host("web1", user="me", port=22), user="ops")) == ("me", "10.0.0.7", 22)
    assert (place(ssh_target(home, "10.0.0.8")), ssh_target(home, "10.0.0.8").host_key) == (
        ("root", "10.0.0.8", 22),
        KEY,
    )
    assert ssh_target(home, Host("10.0.0.8", host_key="SHA256:abc")).host_key == "SHA256:abc"


@pytest.mark.lab
def test_the_user_is_root_unless_a_file_names_one(home: Path) -> None:
    """`ssh -G` prints the local user's name if none is set, which must differ from the same name in a file."""
    (home / "config").write_text(f"Host mine\n  User {ME}\nHost gate\n  User ops\n")

    assert ssh_target(home, "other").user == "root"
    assert ssh_target(home, "mine").user == ME


@pytest.mark.lab
@pytest.mark.parametrize("twice", ["Match final all", "CanonicalizeHostname yes\nMatch canonical all"])
def test_a_user_from_the_second_pass_is_used(home: Path, twice: str) -> None:
    """`ssh` reads its files again with the final host name."""
    (home / "config").write_text(f"{twice}\n  User deploy\n")

    assert ssh_target(home, "127.0.0.1").user == "deploy"


@pytest.mark.lab
def test_a_loop_of_jump_hosts_is_an_error(home: Path) -> None:
    (home / "config").write_text("Host 10.0.0.*\n  ProxyJump 10.0.0.1\n")

    with pytest.raises(UsageError, match="loop") as caught:
        ssh_target(home, "10.0.0.9")
    assert "ProxyJump none" in caught.value.fix


@pytest.mark.lab
def test_several_jump_hosts(home: Path) -> None:
    """From ProxyJump or from the inventory. Only those of the inventory have its default login name."""
    (home / "config").write_text(
        "Host w4\n  ProxyJump ops@gate:2022,10.0.0.2\nHost w5\n  ProxyJump jane@corp.example@[::1]:2203\n"
        "Host w6\n  ProxyJump ssh://DOM%5Cjane@gate:2022\nHost gate\n  HostName 203.0.113.5\n"
    )
    gates = (SshBastion(address="203.0.113.5", user="ops", port=2022), SshBastion(address="10.0.0.2"))

    for one, user in ((ssh_target(home, "w4"), ME), (ssh_target(home, "10.0.0.9", bastion=gates), "root")):
        assert place(one.jump) == (user, "10.0.0.2", 22)
        assert place(one.jump and one.jump.jump) == ("ops", "203.0.113.5", 2022)
    assert place(ssh_target(home, "w5").jump) == ("jane@corp.example", "::1", 2203)
    assert place(ssh_target(home, "w6").jump) == ("DOM\\jane", "203.0.113.5", 2022)


@pytest.mark.lab
def test_a_jump_host_can_have_tokens(home: Path) -> None:
    (home / "config").write_text("Host w4\n  User ops\n  ProxyJump %r@gate-%h\n")

    assert place(ssh_target(home, "w4").jump) == ("ops", "gate-w4", 22)


@pytest.mark.lab
def test_a_bastion_uses_its_own_ssh_configuration(home: Path) -> None:
    (home / "config").write_text("Host gate\n  HostName 203.0.113.5\n  Port 2022\n")

    assert place(ssh_target(home, "m1", bastion=(SshBastion(address="gate"),)).jump) == ("root", "203.0.113.5", 2022)
    assert place(ssh_target(home, "m1", bastion=(SshBastion(address="gate", port=22),)).jump) == (
        "root",
        "203.0.113.5",
        22,
    )


@pytest.mark.lab
@pytest.mark.parametrize(
    ("config", "known", "key"),
    [
        ("HostKeyAlias rack-7\n  Port 2201", f"rack-7 {KEY}", KEY),
        ("HostKeyAlias rack-7\n  Port 2201", f"[rack-7]:2201 {KEY}", ""),
        ("Port 2201", f"m1 {KEY}", f"@without-port {KEY}"),
        ("Port 2201", f"m1 {OTHER}\n[m1]:2201 {KEY}", KEY),
        ("HostName 10.0.0.7", f"10.0.*,!10.0.1.* {KEY} a comment", KEY),
        ("HostName 10.0.0.7", f"\ufeff10.0.0.7 {KEY}\r", KEY),
        ("HostName 10.0.0.7", "|1|F1E1KeoE/eEWhi10WpGv4OdiO6Y=|3988QV0VE8wmZL7suNrYQLITLCg= " + KEY, ""),
    ],
    ids=["alias", "alias with port", "without port", "both", "pattern", "mark", "another's hash"],
)
def test_names_are_looked_up_in_known_hosts_as_with_ssh(home: Path, config: str, known: str, key: str) -> None:
    (home / "config").write_text(f"Host m1\n  {config}\n")
    (home / "known_hosts").write_text(f"{known}\n", encoding="utf-8")

    assert ssh_target(home, "m1").host_key == key


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-be"])
def test_known_hosts_in_another_encoding_is_an_error(home: Path, encoding: str) -> None:
    """Otherwise the host would count as new, and `accept-new` would accept any key."""
    (home / "known_hosts").write_text(f"m1 {KEY}\n", encoding=encoding)

    with pytest.raises(BootstrapError, match="known_hosts: the file is not UTF-8 text"):
        ssh_target(home, "m1")


@pytest.mark.lab
def test_the_inventorys_known_hosts_replaces_those_of_openssh(home: Path) -> None:
    (home / "config").write_text('UserKnownHostsFile ~/.ssh/one "~/.ssh/two of them"\n')
    (home / "two of them").write_text(f"m1 {KEY}\n")
    (home / "mine").write_text(f"m1 {OTHER}\n")

    assert ssh_target(home, "m1").host_key == KEY
    assert ssh_target(home, "m1", known_hosts="mine").host_key == OTHER


@pytest.mark.lab
def test_known_hosts_command(home: Path) -> None:
    """For example in a FreeIPA domain."""
    program = home / "known"
    program.write_text(f'#!/bin/sh\necho "$1 {KEY}"\n')
    program.chmod(0o755)
    (home / "config").write_text(f"KnownHostsCommand {program} %H\nPort 2022\n")

    assert ssh_target(home, "m1").host_key == KEY
    assert ssh_target(home, "m1", known_hosts="mine").host_key == ""


@pytest.mark.lab
def test_keys_come_from_the_inventory_or_openssh(home: Path) -> None:
    (home / "config").write_text(
        "Host m1\n  IdentityFile ~/.ssh/other\n  IdentityFile ~/.ssh/%n-100%%\n  IdentitiesOnly yes\n  IdentityAgent ~/a.sock\n"
    )
    (home / "mine").touch()

    agent = str(home.parent / "a.sock")
    assert ssh_target(home, "m1").keys == LoginKeys((home / "other", home / "m1-100%"), only=True, agent=agent)
    assert (ssh_target(home, "m1", key="mine").key, ssh_target(home, "m1", key="mine").keys) == (
        home / "mine",
        LoginKeys(agent=agent),
    )
    assert ssh_target(home, "m2").keys == LoginKeys()


@pytest.mark.lab
def test_a_new_host_key_is_stored_only_if_this_is_allowed(home: Path) -> None:
    """It never replaces another key."""
    (home / "config").write_text("Host lab*\n  StrictHostKeyChecking accept-new\n")
    targets = TargetResolver(SshSettings(), home)
    messages = list[str]()
    lab = targets.resolve(Host("lab1"))
    other = targets.resolve(Host("m1"))

    assert (lab.pins, other.pins) == (home / "known_hosts", None)
    assert ssh_target(home, "lab1", host_keys="strict").pins is None
    assert ssh_target(home, "m1", host_keys="accept-new").pins == home / "known_hosts"
    assert [targets.learn(messages.append, *one) for one in ((other, KEY), (lab, KEY), (lab, KEY), (lab, OTHER))] == [
        False, True, True, False,
    ]  # fmt: skip
    assert (home / "known_hosts").read_text() == f"lab1 {KEY}\n"
    assert len(messages) == 1
    assert targets.resolve(Host("lab1")) == lab, "otherwise the host would get a second connection"

    (home / "known_hosts").unlink()
    (home / "known_hosts").mkdir()
    assert targets.learn(messages.append, lab, KEY), "`ssh` also continues if it cannot write the file"
    assert "cannot be written" in messages[-1]


@pytest.mark.lab
def test_ssh_config_is_read_once_per_host(home: Path) -> None:
    (home / "config").write_text(f'Match exec "echo %n >>{home}/asked"\n  User ops\n')
    targets = TargetResolver(SshSettings(), home)
    hosts = [Host(f"m{number}") for number in range(20)]

    targets.prepare([*hosts, *hosts])

    assert {targets.resolve(one).user for one in hosts} == {"ops"}
    assert sorted((home / "asked").read_text().split()) == sorted(one.address for one in hosts)


@pytest.mark.lab
def test_the_hint_for_a_changed_host_key_removes_it_from_each_file_that_has_it(home: Path) -> None:
    files = [home / name for name in ("a", "b", "c")]
    for file, address in zip(files, ("10.0.0.8", "10.0.0.9", "10.0.0.8"), strict=True):
        file.write_text(f"{address} {KEY}\n")
    (home / "config").write_text(f"UserKnownHostsFile {' '.join(map(str, files))}\n")
    presented = paramiko.ECDSAKey.generate()

    def hint(host: Host) -> str:
        target = ssh_target(home, host)
        with pytest.raises(BootstrapError) as caught, translate_errors(target):
            verify(target, presented, None)
        return caught.value.fix

    assert "ssh-keygen" not in hint(Host("10.0.0.8", host_key="SHA256:abc"))
    subprocess.run(["sh", "-c", hint(Host("10.0.0.8")).split("`")[1]], check=True, capture_output=True)
    assert [file.read_text() for file in files] == ["", f"10.0.0.9 {KEY}\n", ""]
