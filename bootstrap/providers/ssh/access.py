"""Resolve each host of the inventory to an `SshTarget`.

A setting that is written in the inventory wins. Otherwise OpenSSH's configuration decides, as for `ssh HOST`, and the
inventory's defaults come last.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote

from bootstrap.errors import UsageError
from bootstrap.inventory.providers.ssh import AGENT, SshBastion, SshSettings
from bootstrap.model.cluster import Host
from bootstrap.providers.base import SshTarget
from bootstrap.remote.known_hosts import WITHOUT_PORT, find_host_keys, fingerprint, read_host_keys, remember_key
from bootstrap.remote.ssh_config import HostConfig, SshConfigReader, read_ssh_config
from bootstrap.remote.target import LoginKeys, known_hosts_name

MAX_JUMPS = 8  # a longer chain of jump hosts counts as a loop
PARALLEL_LOOKUPS = 16  # parallel runs of `ssh -G`, each of which needs some milliseconds of CPU time


@dataclass(frozen=True)
class Hop:
    """A host or jump host as named in the inventory or by ProxyJump.

    If `user` is "" or `port` is 0, OpenSSH's configuration decides. `otherwise` is the login name if that configuration
    has no user either; "" means the local user's name. `host_key` is "" unless the inventory has the key.
    """

    address: str
    user: str = ""
    port: int = 0
    host_key: str = ""
    otherwise: str = ""


@dataclass(frozen=True)
class TargetResolver:
    """Resolves the hosts of one inventory. Paths in it are relative to `folder`. Thread-safe."""

    settings: SshSettings
    folder: Path
    _configs: dict[Hop, Future[HostConfig]] = field(default_factory=dict, compare=False, repr=False)
    _targets: dict[Hop, SshTarget] = field(default_factory=dict, compare=False, repr=False)
    _program: SshConfigReader = field(default_factory=SshConfigReader, compare=False, repr=False)
    _lock: threading.Lock = field(default_factory=threading.Lock, compare=False, repr=False)

    def resolve(self, host: Host) -> SshTarget:
        """Return how to reach a host of the inventory. The first call for a host runs `ssh -G`.

        Later calls return the same target, even if the host's new key was stored since, because open connections are
        looked up by their target.
        """
        hop = self._own_hop(host)
        if hop not in self._targets:
            jumps = [self._hop(bastion, _explicit_port(bastion)) for bastion in self.settings.bastion]
            self._targets.setdefault(hop, self._build_target(hop, jumps))
        return self._targets[hop]

    def prepare(self, hosts: Iterable[Host]) -> None:
        """Run `ssh -G` for all hosts in parallel, so that `resolve` returns at once."""
        new = [host for host in hosts if self._own_hop(host) not in self._configs]
        with ThreadPoolExecutor(min(PARALLEL_LOOKUPS, len(new) or 1), "ssh-config") as threads:
            list(threads.map(self.resolve, new))

    def learn(self, say: Callable[[str], None], target: SshTarget, key: str) -> bool:
        """Accept the key of a new host: store it, report it with `say`, and return True.

        Returns False if the settings forbid this, or if another key was stored in the meantime.
        """
        if target.pins is None:
            return False
        with self._lock:
            if known := read_host_keys(target.pins, target.known_as):
                return key in known.splitlines()
            try:
                remember_key(target.pins, target.known_as, key)
                where = f"stored in {target.pins}"
            except OSError as error:  # `ssh` continues in this case too
                where = f"not stored, because {target.pins} cannot be written: {error.strerror}"
        say(f"{target.address}: accepted the new host key {fingerprint(key)}; {where}")
        return True

    @property
    def known_hosts(self) -> Path:
        return self.folder / Path(self.settings.known_hosts).expanduser()

    @property
    def _written(self) -> frozenset[str]:
        """The names of the settings that the inventory contains."""
        return self.settings.written

    def _own_hop(self, host: Host) -> Hop:
        """Return the hop for the host itself."""
        default_port = self.settings.port if "port" in self._written else 0
        return self._hop(host, host.port or default_port)

    def _hop(self, host: Host | SshBastion, port: int) -> Hop:
        """Return the hop for a host or bastion. `ssh.user` wins over OpenSSH's configuration only if it is written."""
        default_user = self.settings.user if "user" in self._written else ""
        return Hop(host.address, host.user or default_user, port, host.host_key or "", otherwise=self.settings.user)

    def _build_target(self, hop: Hop, jumps: Sequence[Hop], hops: int = 0) -> SshTarget:
        """Return how to reach `hop` through `jumps`, or else through its ProxyJump. `hops` counts the recursion."""
        if hops > MAX_JUMPS:
            fix = f"set `ProxyJump none` for the jump hosts; `ssh -G {hop.address}` shows the settings"
            raise UsageError("ProxyJump forms a loop", where=hop.address, fix=fix, code="E054")
        config = self._read_config(hop)
        jumps = jumps or _parse_jumps(config.jump)
        jump = self._build_target(jumps[-1], jumps[:-1], hops + 1) if jumps else None
        if "known_hosts" in self._written:
            files = [self.known_hosts]
            more_known = ""
        else:
            files = list(config.known_hosts)
            more_known = config.known  # the output of KnownHostsCommand
        accepts_new = self.settings.host_keys == "accept-new" if "host_keys" in self._written else config.learns
        name = config.alias or known_hosts_name(config.address, config.port)
        return SshTarget(
            user=config.user,
            address=config.address,
            port=config.port,
            host_key=hop.host_key or _host_keys(config, files, more_known),
            key=self._key,
            jump=jump,
            proxy="" if jump else config.proxy,
            alias=config.alias,
            keys=self._keys(config, hop),
            pins=files[0] if accepts_new and files else None,
            known_in=() if hop.host_key else tuple(file for file in files if read_host_keys(file, name)),
        )

    def _read_config(self, hop: Hop) -> HostConfig:
        """Return OpenSSH's settings; `ssh -G` runs once per hop, and other threads wait for its result."""
        with self._lock:
            is_first = hop not in self._configs
            answer = self._configs.setdefault(hop, Future())
        if is_first:
            try:
                config = read_ssh_config(
                    hop.address, hop.user, hop.port, otherwise=hop.otherwise, program=self._program
                )
                answer.set_result(config)
            except BaseException as error:  # noqa: BLE001 - every waiting thread raises it
                answer.set_exception(error)
                del self._configs[hop]
        return answer.result()

    @property
    def _key(self) -> Path | None:
        """The key file that the inventory names, or None."""
        return None if self.settings.key == AGENT else self.folder / Path(self.settings.key).expanduser()

    def _keys(self, config: HostConfig, hop: Hop) -> LoginKeys:
        """Return the login keys of OpenSSH's configuration; only its ssh-agent if the inventory sets `ssh.key`.

        A jump host from ProxyJump always gets these keys, because it may not accept the inventory's key.
        """
        is_in_inventory = bool(hop.otherwise)  # a hop from ProxyJump has no default user
        if "key" in self._written and is_in_inventory:
            return LoginKeys(agent=config.agent)
        return LoginKeys(config.keys, config.certificates, config.only, config.agent)


def _explicit_port(bastion: SshBastion) -> int:
    return bastion.port if "port" in bastion.written else 0


def _host_keys(config: HostConfig, files: Sequence[Path], more: str) -> str:
    """Return a host's keys from the known_hosts `files` and the further lines in `more`, one per line; "" if unknown.

    Like OpenSSH, accept a key that is known for the name without the port. Such a key is marked with WITHOUT_PORT.
    """
    if keys := find_host_keys(files, config.alias or known_hosts_name(config.address, config.port), more):
        return keys
    if config.alias or config.port == 22:
        return ""
    lines = []
    for key in find_host_keys(files, config.address, more).splitlines():
        lines.append(key if key.startswith("@") else f"{WITHOUT_PORT} {key}")
    return "\n".join(lines)


def _parse_jumps(value: str) -> list[Hop]:
    """Parse ProxyJump of ssh_config(5): `[user@]host[:port]` or `ssh://…`, separated by commas, the first hop first."""
    if not value:
        return []
    return [_parse_jump(jump.strip()) for jump in value.split(",")]


def _parse_jump(jump: str) -> Hop:
    user, _, place = jump.removeprefix("ssh://").rpartition("@")
    address = place
    port = ""
    if place.startswith("["):
        address, _, port = place[1:].partition("]")
    elif place.count(":") == 1:
        address, _, port = place.partition(":")
    if jump.startswith("ssh://"):
        user = unquote(user)
    return Hop(address, user, int(port.strip(":/") or 0))
