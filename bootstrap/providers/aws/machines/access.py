"""How to connect to the cluster's machines: through AWS Systems Manager, or by ssh.

Both classes implement `Access` of bootstrap.providers.cloud: `runner` returns an object that runs commands on a
machine, `shell` runs a user's command or terminal there, and `ssh_target` returns how to reach it by ssh. A `Machine`
has bootstrap's own description in `instance`, and EC2's in `raw`.

With ssh, the first connection reads the host key from the instance's console, and then saves it with the login user in
the tag HOST_KEY_TAG. An entrance is a machine that accepts ssh from outside. It is the jump host for the others. The
base class `SshConnections` has the open `connections`, and their `ssh_targets` by instance ID.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from bootstrap.clouds.aws import Aws, AwsError
from bootstrap.errors import BootstrapError
from bootstrap.inventory.providers.aws import SSH_PORT, entrance
from bootstrap.inventory.schema.value_types import is_public_key
from bootstrap.model.cluster import MANAGERS, Cluster, Pool, Role
from bootstrap.providers.aws.context import AwsContext, settings_of, tags_of
from bootstrap.providers.aws.handover import Handover
from bootstrap.providers.aws.machines.instances import find_machines
from bootstrap.providers.aws.network import has_public_address
from bootstrap.providers.aws.runner import SsmRunner
from bootstrap.providers.aws.shell import open_terminal, run_with_stdio
from bootstrap.providers.base import Instance, SshTarget
from bootstrap.providers.cloud import Access, SshConnections
from bootstrap.providers.fleet import Machine
from bootstrap.remote.runner import Terminal

LOGIN_USERS = {"ubuntu": "ubuntu", "debian": "admin", "al2023": "ec2-user"}  # by the first part of the image's name
HOST_KEY_TAG = "bootstrap:ssh"
KEY_TYPES = ("ssh-ed25519", "ecdsa-sha2-nistp256")  # in order of preference; an RSA key is too long for a tag
HOST_KEY_TIMEOUT = 900  # seconds after which the keys must be on the console
_HOST_KEY_BLOCK = re.compile(r"-----BEGIN SSH HOST KEY KEYS-----(.*?)-----END SSH HOST KEY KEYS-----", re.DOTALL)


def open_access(
    cluster: Cluster, aws: Aws, sleep: Callable[[float], None], context: Callable[[], AwsContext]
) -> Access:
    """Return the access that the inventory sets. `context` returns the AwsContext whenever ssh needs it."""
    if settings_of(cluster).access == "ssh":
        return SshAccess(cluster, context, api=aws)
    return SsmAccess(cluster, aws, sleep)


@dataclass(frozen=True)
class SsmAccess:
    """Access through Systems Manager. It needs no open port, but an image with AWS's agent."""

    cluster: Cluster
    aws: Aws
    sleep: Callable[[float], None]

    patience = 5.0  # seconds in which a healthy manager responds

    def runner(self, instance: Instance) -> SsmRunner:
        """Return a runner for the machine. Its `Handover` passes data that is too large for SSM through S3."""
        return SsmRunner(self.aws, instance.id, Handover(self.aws, self.cluster, instance.role), self.sleep)

    def start(self, manager: str, argv: Sequence[str], timeout: float) -> SsmRunner:
        """Start a command on the manager with this instance ID, and return the runner that has its result."""
        instance = Instance(
            id=manager,
            hostname=manager,
            role=Role.MANAGER,
            pool=MANAGERS,
            zone="",
            address="",
            state="running",
            age=0.0,
        )
        runner = self.runner(instance)
        runner.start(argv, timeout)
        return runner

    def ssh_target(self, instance: Instance) -> SshTarget:
        """Always raise BootstrapError, since there is no ssh."""
        fix = f"use `bootstrap ssh {self.cluster.file} {instance.hostname}`"
        raise BootstrapError(
            "the machine has no ssh: the inventory sets `access: ssm`", where=instance.hostname, fix=fix, code="no_ssh"
        )

    def shell(self, instance: Instance, argv: Sequence[str], terminal: Terminal) -> int:
        """Run a command through Run Command, or open a terminal through Session Manager. Returns the exit code."""
        if not argv or terminal is Terminal.REQUIRED:
            return open_terminal(self.runner(instance), argv)
        return run_with_stdio(self.runner(instance), argv, float(self.cluster.managers.timeouts.command))


@dataclass(frozen=True)
class SshAccess(SshConnections[AwsContext]):
    """Access by ssh, directly or through a machine that accepts it from outside."""

    patience = 2.0  # seconds in which a healthy manager responds

    def ssh_target(self, instance: Instance) -> SshTarget:
        """Return the SSH connection to that machine, opened if necessary. Raises BootstrapError if that fails."""
        if known := self._connected_target(instance.id):
            return known
        context = self.context()
        running = (host for host in find_machines(context) if host.instance.state in {"running", "terminating"})
        machines = {machine.instance.id: machine for machine in running}
        if instance.id not in machines:
            fix = "see its state in `bootstrap status`"
            raise BootstrapError("the machine is not running", where=instance.hostname, fix=fix, code="host_off")
        return self._connect(context, machines[instance.id], list(machines.values()))

    def _connect(self, context: AwsContext, machine: Machine, machines: Sequence[Machine]) -> SshTarget:
        """Connect to `machine`, through one of `machines` if it accepts no ssh from outside, and save its host key."""
        user, key = saved_host_key(machine) or (self._login(machine), console_host_key(context.aws, machine))
        public = machine.raw.get("PublicIpAddress") if self._entrance(machine) == "public" else None
        jump = None if self._entrance(machine) else self._find_jump_host(context, machines)
        address = str(public or machine.instance.address)
        target = SshTarget(user=user, address=address, port=SSH_PORT, host_key=key, key=None, jump=jump)
        try:
            self.connections.connect(target)
        except BootstrapError as error:
            if error.code == "host_key":
                error.fix = (
                    f"only if you have changed the host key yourself, write it into the instance's tag {HOST_KEY_TAG}"
                )
            raise
        self.ssh_targets[machine.instance.id] = target
        save_host_key(context.aws, machine, user, key)
        return target

    def _find_jump_host(self, context: AwsContext, machines: Sequence[Machine]) -> SshTarget:
        """Return the connection to a machine that accepts ssh from outside and responds. It serves as jump host."""
        entrances = [machine for machine in machines if self._entrance(machine)]
        errors = []
        for machine in entrances:
            if known := self._connected_target(machine.instance.id):
                return known
        for machine in entrances:
            try:
                return self._connect(context, machine, machines)
            except BootstrapError as error:
                errors.append(error)
        if errors:
            raise errors[0]
        what = "no running machine accepts ssh from outside"
        fix = "add a machine to a pool that opens port 22"
        raise BootstrapError(what, where=self.cluster.name, fix=fix, code="no_ssh")

    def _entrance(self, machine: Machine) -> str:
        """Return which of its addresses accepts ssh from outside: `public`, `private`, or "" for none."""
        pool = self._pool(machine)
        return entrance(pool.open, public=has_public_address(self.cluster, pool))

    def _login(self, machine: Machine) -> str:
        """Return the login user: that of the image's distribution, else the inventory's, else root."""
        image = self._pool(machine).image or ""
        for family, user in LOGIN_USERS.items():
            if image.startswith(family):
                return user
        return settings_of(self.cluster).user or "root"

    def _pool(self, machine: Machine) -> Pool:
        return self.cluster.pool(machine.instance.pool) or self.cluster.managers


def saved_host_key(machine: Machine) -> tuple[str, str] | None:
    """Return (login user, host key) from the instance's tag; None before the first login."""
    user, _, key = tags_of(machine.raw).get(HOST_KEY_TAG, "").partition(" ")
    return (user, key) if is_public_key(key) else None


def save_host_key(aws: Aws, machine: Machine, user: str, key: str) -> None:
    """Save the login user and the host key in the instance's tag, unless it already has them.

    A failure is ignored, such as a missing permission or the loss of the cluster's lock, without which this process may
    change nothing. The key is then read from the console again next time.
    """
    if saved_host_key(machine) != (user, key):
        with suppress(BootstrapError):
            tags = [{"Key": HOST_KEY_TAG, "Value": f"{user} {key}"}]
            aws.call("ec2", "create_tags", Resources=[machine.instance.id], Tags=tags)


def console_host_key(aws: Aws, machine: Machine) -> str:
    """Return the host key on the console as `TYPE BASE64`. Raises BootstrapError if it is not there yet, or any more.

    Only the first block of host keys counts, since programs on the machine can write to the console later.
    """
    block = _HOST_KEY_BLOCK.search(read_console(aws, machine.instance.id))
    lines = block[1].splitlines() if block else []
    keys = {}
    for line in lines:
        if is_public_key(line):
            kind, key, *_ = line.split()
            keys[kind] = key
    for kind in KEY_TYPES:
        if kind in keys:
            return f"{kind} {keys[kind]}"
    if machine.instance.age < HOST_KEY_TIMEOUT:
        what = "its host key is not on its console yet"
        fix = "it is still booting; wait a few minutes"
    else:
        what = "its host key is not on its console any more, and there was no login before"
        fix = f"replace the machine, or verify its key and write `USER TYPE BASE64` into its tag {HOST_KEY_TAG}"
    raise BootstrapError(what, where=machine.instance.hostname, fix=fix, code="no_host_key")


def read_console(aws: Aws, instance: str) -> str:
    """Return the text on the instance's console."""
    try:
        answer = aws.call("ec2", "get_console_output", InstanceId=instance, Latest=True)
    except AwsError as error:
        if error.reason != "UnsupportedOperation":
            raise
        # Older types only have the output of the last boot.
        answer = aws.call("ec2", "get_console_output", InstanceId=instance)
    return str(answer.get("Output") or "")
