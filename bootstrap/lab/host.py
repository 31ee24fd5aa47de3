"""Create and delete the hosts of a local cluster, and run commands on them.

`claim` records a host, `create` makes its disk and settings, power.py boots it, and `discard` deletes it. Each step can
be repeated after an interruption.
"""

from __future__ import annotations

import os
import secrets
import signal
import subprocess
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import IO

from bootstrap.checkpoint import reach
from bootstrap.errors import BootstrapError
from bootstrap.lab import cgroups, command, disk, image, network, paths, records, short_boot, state
from bootstrap.lab.records import HostRecord
from bootstrap.lab.state import folder, group, init_of, running, switch
from bootstrap.remote.runner import Result, format_command

END_TIMEOUT = 2.0  # seconds for a supervisor to end after its host
IMAGE = "image"  # a file in a host's directory: the path of the image that the host's disk is based on
DISK_FOLDERS = ("upper", "work", "docker", "containerd", "settings")  # in a host's directory; `wipe` deletes them
FIRST_HOST_NUMBER = 11  # lower numbers are reserved for the gateway, this machine and future use

ENVIRONMENT = {**command.ENVIRONMENT, "HOME": "/root", "USER": "root", "LANG": "C.UTF-8"}
NAMESPACES = ("--mount", "--uts", "--ipc", "--net", "--cgroup", "--pid")
# Only a child process is in the new PID namespace. If nsenter forks it, both stop when systemd stops all processes at
# shutdown, the child is never reaped, and the host never ends. Therefore a shell starts the command and waits for it.
# The `exit` keeps the shell from replacing itself with the command.
FORK = ("/bin/sh", "-c", 'trap : TERM; "$@"; exit $?', "sh")
# Dropped as in init.py: otherwise `date -s` on the host would set this machine's clock.
DROP_CAPABILITIES = ("setpriv", "--bounding-set=-sys_module,-sys_time,-syslog")
KILL_DELAY = 1.0  # seconds between terminating a command and killing it


def new_instance() -> str:
    """Return a new instance ID: `i-` and 17 hex digits, as on EC2."""
    return f"i-{secrets.token_hex(9)[:17]}"


def create(record: HostRecord) -> HostRecord:
    """Save a host's record and create its empty disk, without starting the host. Returns the record as saved.

    A second call completes a partly created host. A new disk gets the present user-data of the host's group. The stored
    record takes precedence over `record`, because a `wipe` may have changed it in the meantime.
    """
    with switch(record):
        return _make(records.load_host(paths.cluster_dir(record.cluster), record.hostname) or record)


def _make(record: HostRecord) -> HostRecord:
    """Do the work of `create`. The caller holds the host's lock, `switch(record)`."""
    cluster = paths.cluster_dir(record.cluster)
    lan = records.require_lan(cluster)
    directory = folder(record)
    is_new = not (directory / IMAGE).exists()  # written last, so without it the host has never booted
    if is_new:
        record = with_user_data(record)
    records.save_host(cluster, record)
    directory.chmod(0o711)
    for name in ("root", "settings"):
        (directory / name).mkdir(exist_ok=True)
    reach("host.folders")
    if record.disk:  # the size in bytes; with 0, the host's files are in plain directories
        disk.make(directory, record.disk)
        reach("host.formatted")
    _write_settings(directory / "settings", record, lan.gateway)
    if is_new:
        _shorten_boot(directory)
    reach("host.settled")
    if not has_image(record):
        records.write_text(directory / IMAGE, str(image.ensure(record.image, _silent)))
    return record


def with_user_data(record: HostRecord) -> HostRecord:
    """Copy the user-data of the host's group to the host's directory. Without any, nothing changes.

    Returns the record with the hash of that user-data as `template`. The record is not saved.
    """
    origin = records.load_group(paths.cluster_dir(record.cluster), record.group)
    if origin is None or not origin.user_data:
        return record
    records.write_text(folder(record) / "user-data", origin.user_data)
    reach("host.user_data")
    return replace(record, template=origin.template)


def has_image(record: HostRecord) -> bool:
    """Return whether the image that the host's disk is based on exists. New hosts may get a newer image."""
    try:
        return Path((folder(record) / IMAGE).read_text()).is_dir()
    except FileNotFoundError:
        return False


def _write_settings(settings: Path, record: HostRecord, resolver: str) -> None:
    """Write the files that init.py moves to the host's /etc at its next boot, because the disk is not mounted here."""
    files = {
        "hostname": f"{record.hostname}\n",
        "hosts": f"127.0.0.1 localhost\n{record.address} {record.hostname}\n",
        "resolv.conf": f"nameserver {resolver}\n",
    }
    for name, text in files.items():
        records.write_text(settings / name, text)


def _shorten_boot(directory: Path) -> None:
    """Add files for /etc that shorten a new host's boot, if its user-data is a shell script.

    They are not synced to the disk, because the host also boots without them.
    """
    script = directory / "user-data"
    if script.exists() and script.read_bytes().startswith(b"#!/bin/sh"):
        for name, text in short_boot.FILES.items():
            (directory / "settings" / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / "settings" / name).write_text(text)


def _silent(_line: str) -> None:
    """Print nothing: the first caller of `image.ensure` has already reported the build."""


def wipe(record: HostRecord) -> HostRecord:
    """Give a host that is off an empty disk and a new instance ID. Returns the new record, which is saved."""
    with switch(record):
        if running(record):
            fix = "switch it off first"
            raise BootstrapError("cannot wipe a host that is on", where=record.hostname, fix=fix)
        group(record).destroy()  # processes can remain if the supervisor has ended
        disk.remove(folder(record))
        for name in DISK_FOLDERS:
            records.remove(folder(record) / name)
        (folder(record) / IMAGE).unlink(missing_ok=True)  # the new disk uses the present image
        return _make(
            replace(record, instance=new_instance(), disk=record.disk or disk.size(None), created=records.now())
        )


def _kill_init(host: cgroups.Group) -> None:
    """End the host's PID 1 first, so that each process is reaped by its parent and no zombies remain."""
    pid = init_of(host)
    if pid is None:
        return
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)
    host.thaw_all()
    command.wait(lambda: not host.pids(), timeout=END_TIMEOUT)


def discard(cluster: str, hostname: str, address: str | None = None) -> None:
    """End all processes of the host and delete its files, if they exist; with `address`, also its network port."""
    control_group = cgroups.Group(cluster, hostname)
    _kill_init(control_group)
    reach("host.pulled")
    control_group.destroy()
    reach("host.ungrouped")
    command.attempt(["ip", "netns", "del", paths.host_namespace(cluster, hostname)])
    if address is not None:
        command.attempt(["ip", "-n", paths.lan_namespace(cluster), "link", "del", network.port(address)])
    reach("host.unplugged")
    directory = paths.host_dir(cluster, hostname)
    command.wait(lambda: not disk.is_in_use(directory), timeout=END_TIMEOUT)
    # The record and its backup copy are deleted before the disk, so that a partly deleted disk belongs to no host.
    for name in (paths.COPY, paths.RECORD):
        (directory / name).unlink(missing_ok=True)
    reach("host.forgotten")
    records.remove(directory)


def pick_address(subnet: IPv4Network, taken: Collection[str]) -> str:
    """Return the lowest host address that is not in `taken`. Raises BootstrapError if there is none."""
    for number in range(int(subnet.network_address) + FIRST_HOST_NUMBER, int(subnet.broadcast_address)):
        if (address := str(IPv4Address(number))) not in taken:
            return address
    what = f"the network {subnet} has no free address"
    raise BootstrapError(what, fix="reduce the size of a pool, then run `bootstrap up FILE` again", code="no_address")


def free_address(cluster: str) -> str:
    """Return the next address that no host record contains. Use `claim_address` if several callers run in parallel."""
    folder = paths.cluster_dir(cluster)
    lan = records.require_lan(folder)
    return pick_address(IPv4Network(lan.subnet), {host.address for host in records.load_hosts(folder)})


def change_address(record: HostRecord) -> HostRecord:
    """Give a host that is off another address, as a cloud may do after a stop. It is used from the next boot on.

    The host keeps its name, disk and instance ID. Raises BootstrapError if it is on.
    """
    if running(record):
        what = "cannot change the address of a host that is on"
        raise BootstrapError(what, where=record.hostname, fix="switch it off first", code="host_on")

    moved = claim_address(record.cluster, lambda address: replace(record, address=address, mac=network.mac(address)))
    network.apply_partition(record.cluster)  # its rules contain the port's name, which depends on the address
    return moved


def claim(
    cluster: str,
    hostname: str,
    *,
    group: str,
    slot: int,
    role: str,
    pool: str,
    zone: str,
    image: str,
    memory: int,
    disk: int,
    data: str = "",
) -> HostRecord:
    """Record a new host with the next free address, and return its record.

    An existing record is kept, because a command and the process that scales groups may create the same host. `slot` is
    the host's number in its group, `memory` and `disk` are in bytes, and `data` is the ID of its data disk, or "".
    """
    folder = paths.cluster_dir(cluster)

    def make(address: str) -> HostRecord:
        return records.load_host(folder, hostname) or HostRecord(
            instance=new_instance(),
            hostname=hostname,
            cluster=cluster,
            uid=records.require_lan(folder).uid,
            group=group,
            slot=slot,
            role=role,
            pool=pool,
            zone=zone,
            address=address,
            mac=network.mac(address),
            image=image,
            memory=memory,
            created=records.now(),
            disk=disk,
            data=data,
            template="",  # set with the user-data
        )

    return claim_address(cluster, make)


def claim_address(cluster: str, make: Callable[[str], HostRecord]) -> HostRecord:
    """Save and return the record `make(next free address)`. No other run or thread gets the same address."""
    folder = paths.cluster_dir(cluster)
    records.restore_hosts(folder)  # restores lost records from their copies, so that their addresses count as taken
    with records.locked(folder):
        record = make(free_address(cluster))
        records.save_host(folder, record)
        return record


def enter(record: HostRecord) -> list[str]:
    """Return the argv prefix that runs a command in the host's namespaces. Raises BootstrapError if the host is off."""
    return _enter(_pid(record))


def _enter(pid: int) -> list[str]:
    return [*DROP_CAPABILITIES, "nsenter", f"--target={pid}", *NAMESPACES, "--no-fork", "--root", "--wd", "--", *FORK]


def _pid(record: HostRecord) -> int:
    """Return the process ID of the host's systemd. Raises BootstrapError if the host is off."""
    pid = state.init_pid(record)
    if pid is None or not state.ready(record):
        fix = "run `bootstrap up FILE` to start all hosts that are off"
        raise BootstrapError("the host is off", where=record.hostname, fix=fix, code="host_off")
    return pid


class HostRunner:
    """Runs commands as root on one host. They are not part of its control groups, so they are not frozen with it."""

    def __init__(self, record: HostRecord) -> None:
        self.record = record
        self._process: subprocess.Popen[str] | None = None
        self._stopped = False

    def stop(self) -> None:
        """End the running command, or the next one when it starts. Call this from another thread."""
        self._stopped = True
        if self._process is not None and self._process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)

    def run(self, argv: Sequence[str], *, stdin: str = "", timeout: float = 60.0) -> Result:
        """Run a command and return its result, whatever its exit code.

        Raises BootstrapError if the host is off or the command times out.
        """
        return self._run(argv, stdin, source=subprocess.PIPE, sink=subprocess.PIPE, timeout=timeout)

    def stream(
        self, argv: Sequence[str], *, source: IO[bytes] | None, sink: IO[bytes] | None, timeout: float
    ) -> Result:
        """Like `run`, but the command reads the pipe `source` and writes to the pipe `sink`.

        The result has no stdout.
        """
        return self._run(
            argv, None, source=source or subprocess.DEVNULL, sink=sink or subprocess.DEVNULL, timeout=timeout
        )

    def _run(
        self, argv: Sequence[str], stdin: str | None, *, source: IO[bytes] | int, sink: IO[bytes] | int, timeout: float
    ) -> Result:
        pid = _pid(self.record)
        # In a new session, so that the whole process group can be killed after a timeout.
        process = subprocess.Popen(
            [*_enter(pid), *argv],
            stdin=source,
            stdout=sink,
            stderr=subprocess.PIPE,
            text=True,
            errors="replace",
            env=ENVIRONMENT,
            start_new_session=True,
            cwd="/",
        )
        self._process = process
        if self._stopped:
            self.stop()
        try:
            output, errors = process.communicate(stdin, timeout)
        except subprocess.TimeoutExpired as error:
            raise self._failed(argv, f"timed out after {timeout:g} s", "timeout") from error
        finally:
            _end(process)
            _wake(pid)
        if process.returncode != 0 and state.init_pid(self.record) != pid:
            raise self._failed(argv, "was interrupted, because the host has stopped", "host_off")
        return Result(process.returncode, output or "", errors)

    def _failed(self, argv: Sequence[str], what: str, code: str) -> BootstrapError:
        fix = f"check the host with `bootstrap logs FILE {self.record.hostname}`, then run the same command again"
        return BootstrapError(f"`{format_command(argv)}` {what}", where=self.record.hostname, fix=fix, code=code)


def _end(process: subprocess.Popen[str]) -> None:
    """End the process if it still runs, reap it, and close its pipes."""
    if process.poll() is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGTERM)
        try:
            process.wait(KILL_DELAY)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
    for pipe in (process.stdin, process.stdout, process.stderr):
        if pipe is not None:
            with suppress(OSError):  # input that the command has not read is lost
                pipe.close()


def _wake(pid: int) -> None:
    """Notify a host that is shutting down that our command has ended.

    systemd waits for all processes, but checks them only after SIGCHLD. Our command is not its child, so without this
    signal it would wait for ten seconds.
    """
    with suppress(OSError):
        if Path(f"/proc/{pid}/comm").read_text().startswith("systemd-shutdow"):
            os.kill(pid, signal.SIGCHLD)
