"""The LAN of a local cluster, with its metadata, DHCP and DNS services, and ssh access to its hosts with the cluster's
own key pair.
"""

from __future__ import annotations

import secrets
import shlex
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import ClassVar, Self

from bootstrap.checkpoint import reach
from bootstrap.errors import BootstrapError
from bootstrap.lab import lan, paths, records
from bootstrap.lab.command import run
from bootstrap.lab.records import HostRecord
from bootstrap.model.resource import Resource
from bootstrap.providers.base import SshTarget
from bootstrap.remote.openssh import run_attached
from bootstrap.remote.runner import Runner, Terminal

# Authorize the public key in $1, and print the host's own key. A host lacks the former while it boots, or if that key
# is new.
LOG_IN = """\
umask 077; mkdir -p ~/.ssh; cd ~/.ssh
grep -qsxF "$1" authorized_keys || {
  [ -z "$(tail -c 1 authorized_keys 2>/dev/null)" ] || echo >>authorized_keys # its last line has no end
  echo "$1" >>authorized_keys
}
cat /etc/ssh/ssh_host_ed25519_key.pub
"""


@dataclass(frozen=True)
class Lan(Resource):
    """The network. `running` is false if a part of it is missing, for example after this machine was rebooted.

    `avoid` has the address ranges that it must not use.
    """

    kind: ClassVar[str] = "fabric"  # its name in plans and records

    running: bool = True
    avoid: tuple[str, ...] = field(default=(), compare=False, repr=False, kw_only=True)

    def create(self) -> None:
        """Choose a free address range, create the namespace and start the services."""
        lan.check_name(self.name)
        folder = paths.cluster_dir(self.name)
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        reach("fabric.folder")
        make_key(folder)  # before the LAN, because a running LAN is not updated any more
        uid = secrets.token_hex(8)
        lan.create(self.name, uid, self.avoid)

    def update(self, old: Self) -> None:
        """Create the missing parts, and start the LAN.

        If the LAN's record is lost, it is restored from a host's record, so that the cluster keeps its uid.
        """
        del old
        folder = paths.cluster_dir(self.name)
        if records.load_lan(folder) is None:
            hosts = records.load_hosts(folder)
            if hosts:
                lan.restore(hosts[0])
            else:
                self.create()
        make_key(folder)
        lan.start(self.name)

    def delete(self) -> None:
        """Delete the namespace, its firewall rules and the cluster's directory."""
        lan.destroy(self.name)
        reach("fabric.destroyed")
        records.remove(paths.cluster_dir(self.name))


def existing_lan(cluster: str) -> list[Lan]:
    """Return a list with the LAN if the cluster's directory exists, else []."""
    if not paths.cluster_dir(cluster).exists():
        return []
    running = records.read_or_none(lan.running, cluster)
    return [Lan(cluster, running=bool(running))]


def make_key(folder: Path) -> None:
    """Create the cluster's key pair, unless it exists."""
    key = folder / "ssh" / "id_ed25519"
    if key.exists() and key.with_suffix(".pub").exists():
        return
    key.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    key.unlink(missing_ok=True)
    reach("fabric.key")
    run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", f"bootstrap {folder.name}", "-f", str(key)])


def run_shell(record: HostRecord, runner: Runner, argv: Sequence[str], terminal: Terminal) -> int:
    """Run `argv` or a login shell on the host with `ssh`, and return the exit code."""
    with tempfile.NamedTemporaryFile("w", prefix="bootstrap-known-hosts-") as known:
        known.write(f"{record.address} {_prepare_login(record, runner)}\n")
        known.flush()
        return run_attached(ssh_command(record, Path(known.name), argv, terminal))


def ssh_command(record: HostRecord, known_hosts: Path, argv: Sequence[str], terminal: Terminal) -> list[str]:
    """Return the `ssh` command. It ignores the user's own configuration."""
    options = {
        "UserKnownHostsFile": str(known_hosts),
        "GlobalKnownHostsFile": "/dev/null",
        "StrictHostKeyChecking": "yes",
        "IdentitiesOnly": "yes",
        "LogLevel": "ERROR",
    }
    key = paths.cluster_dir(record.cluster) / "ssh" / "id_ed25519"
    flags = []
    for name, value in options.items():
        flags += ["-o", f"{name}={value}"]
    if terminal is not Terminal.NONE:
        flags.append("-t")
    command = [shlex.join(argv)] if argv else []
    return ["ssh", "-F", "none", "-i", str(key), *flags, f"root@{record.address}", *command]


def ssh_target(record: HostRecord, runner: Runner) -> SshTarget:
    """Return how other ssh clients, such as the docker client's, reach the host."""
    key = paths.cluster_dir(record.cluster) / "ssh" / "id_ed25519"
    kind, value, *_ = _prepare_login(record, runner).split()
    return SshTarget("root", record.address, 22, f"{kind} {value}", key)


def _prepare_login(record: HostRecord, runner: Runner) -> str:
    """Let the cluster's key log in, and return the host's public key."""
    folder = paths.cluster_dir(record.cluster)
    make_key(folder)
    public_key = (folder / "ssh" / "id_ed25519.pub").read_text().strip()
    result = runner.run(["sh", "-c", LOG_IN, "sh", public_key], timeout=10)
    if result.code != 0:
        raise BootstrapError(
            "cannot connect: the host has no ssh host key yet",
            where=record.hostname,
            fix=f"wait until it has booted; `bootstrap logs FILE {record.hostname} --boot` shows the progress",
        )
    return result.stdout.strip()
