"""Connects to the cluster's machines by ssh: through Identity-Aware Proxy, or directly from a network that reaches them.

Host keys come from the machine's guest attributes, where Google's agent publishes them, as for `gcloud compute ssh`. The
user's public key is written into the machine's metadata, from which that agent creates the login.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from bootstrap.clouds import or_none
from bootstrap.clouds.gcp.errors import GcpError
from bootstrap.errors import BootstrapError
from bootstrap.providers.base import Instance, SshTarget
from bootstrap.providers.cloud import SshConnections
from bootstrap.providers.gcp.context import GcpContext, last_part, settings_of
from bootstrap.providers.gcp.machines.instances import is_shutting_down, machine_path, set_metadata

USER = "bootstrap"  # Google's agent creates it and allows it to use sudo
KEY = Path("~/.ssh/google_compute_engine")  # the key pair of `gcloud compute ssh`
SSH_KEYS = "ssh-keys"  # metadata: a line `USER:KEY` for each login
# Keys that a machine keeps: each client adds its own, such as every CI job, and Google limits the size.
MAX_LOGINS = 100
KEY_TYPES = ("ssh-ed25519", "ecdsa-sha2-nistp256", "ssh-rsa")  # in order of preference
NEW_LOGIN_TIMEOUT = 90.0  # seconds until Google's agent has created a new login
RETRY_INTERVAL = 3.0
# Seconds between two questions for a machine's host keys. Google allows 10 a minute, together with what the machine writes.
# Above that it may drop the keys, which its agent publishes only once.
QUERY_INTERVAL = 12.0
_KEY_LOCK = threading.Lock()  # commands connect to several machines at the same time


@dataclass(frozen=True)
class SshAccess(SshConnections[GcpContext]):
    """Access by ssh, through Identity-Aware Proxy unless the inventory sets `access: ssh`."""

    now: Callable[[], float] = time.monotonic
    _keys: dict[str, tuple[float, str]] = field(default_factory=dict)  # when they were read, and the keys, by instance

    patience = 5.0

    def ssh_target(self, instance: Instance) -> SshTarget:
        """The SSH connection to that machine, opened if necessary. BootstrapError if that fails."""
        known = self._connected_target(instance.id)
        if known is None:
            self.ssh_targets[instance.id] = known = self._connect(instance)
        return known

    def host_keys(self, instance: Instance) -> str:
        """The machine's host keys, one per line. BootstrapError as long as its agent has not published them.

        They are not kept for longer than needed, since a recreated machine can have the same ID.
        """
        known = self._keys.get(instance.id)
        if known is None or self.now() - known[0] >= QUERY_INTERVAL:
            context = self.context()
            self._keys[instance.id] = known = self.now(), _read_host_keys(context, machine_path(context, instance))
        if known[1]:
            return known[1]
        fix = "wait a few minutes while it boots; if they stay missing, check that its image has google-guest-agent, and replace it"
        raise BootstrapError(
            "its host keys are not published yet", where=instance.hostname, fix=fix, code="no_host_key"
        )

    def _connect(self, instance: Instance) -> SshTarget:
        context, private = self.context(), user_key()
        path = machine_path(context, instance)
        target = SshTarget(
            USER, instance.address, 22, self.host_keys(instance), private, proxy=self._proxy(context, instance),
            alias=f"compute.{instance.id}",
        )  # fmt: skip
        added = add_login(context, path, private.with_suffix(".pub").read_text(encoding="utf-8").strip())
        for _ in range(round(NEW_LOGIN_TIMEOUT / RETRY_INTERVAL) if added else 0):
            try:
                self.connections.connect(target)
            except BootstrapError as error:
                if error.code != "ssh_refused":
                    raise
            else:
                return target
            context.sleep(RETRY_INTERVAL)
        self.connections.connect(target)
        return target

    def _proxy(self, context: GcpContext, instance: Instance) -> str:
        """The ProxyCommand that `gcloud compute ssh --tunnel-through-iap` uses; "" with `access: ssh`."""
        if settings_of(self.cluster).access != "iap":
            return ""
        if shutil.which("gcloud") is None:
            fix = "install the Google Cloud CLI, or set `gcp.access: ssh` if this machine reaches the network"
            raise BootstrapError("`gcloud` is not installed", where="this machine", fix=fix, code="tool_missing")
        zone = last_part(context.zone(instance.zone))
        options = ["--listen-on-stdin", "--project", context.gcp.project, "--zone", zone, "--verbosity=warning"]
        return shlex.join(["gcloud", "compute", "start-iap-tunnel", instance.hostname, "22", *options])


def user_key() -> Path:
    """The private key of `gcloud compute ssh`. It is created, without a passphrase, if it does not exist."""
    path = KEY.expanduser()
    public = path.with_suffix(".pub")
    with _KEY_LOCK, _translate_keygen_errors(path):
        if not path.exists():
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            comment = f"{os.environ.get('USER', USER)}@bootstrap"
            command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", comment, "-f", str(path)]
            subprocess.run(command, check=True, stdin=subprocess.DEVNULL)
        elif not public.exists():  # the user may need the private key for other machines
            command = ["ssh-keygen", "-y", "-P", "", "-f", str(path)]
            public.write_bytes(subprocess.run(command, check=True, capture_output=True).stdout)
    return path


def _read_host_keys(context: GcpContext, path: str) -> str:
    attributes = or_none(lambda: context.gcp.get(f"{path}/getGuestAttributes", queryPath="hostkeys/")) or {}
    items = {item["key"]: item["value"] for item in (attributes.get("queryValue") or {}).get("items") or ()}
    return "\n".join(f"{kind} {items[kind]}" for kind in KEY_TYPES if kind in items)


def add_login(context: GcpContext, path: str, public: str) -> bool:
    """Allow the user's key to log in. False if it already may. The oldest keys are removed if there are too many."""
    line = f"{USER}:{public}"

    def add() -> bool:
        metadata = context.gcp.get(path)["metadata"]
        lines = next(
            (item["value"] for item in metadata.get("items") or () if item["key"] == SSH_KEYS), ""
        ).splitlines()
        if line in lines:
            return False
        old = [known for known in lines if known.startswith(f"{USER}:")][: 1 - MAX_LOGINS]
        set_metadata(context, path, metadata, SSH_KEYS, "\n".join([*(kept for kept in lines if kept not in old), line]))
        return True

    try:
        return bool(context.retry(add, lambda error: error.stale))  # another client has just added its key
    except GcpError as error:
        if is_shutting_down(context, path):
            raise _shutdown_error(context, path) from error
        raise


def _shutdown_error(context: GcpContext, path: str) -> BootstrapError:
    name, place = last_part(path), f"--zone {path.split('/')[1]} --project {context.gcp.project}"
    what = "it is shutting down, and Google adds no new SSH key to such a machine"
    fix = f"use a computer that has connected to it before, or run `gcloud compute instances get-serial-port-output {name} {place}`"
    return BootstrapError(what, where=name, fix=fix, code="ssh_refused")


@contextmanager
def _translate_keygen_errors(key: Path) -> Iterator[None]:
    """Translate errors of `ssh-keygen`."""
    try:
        yield
    except FileNotFoundError as error:
        fix = "install it, for example with `apt-get install openssh-client`"
        what = "`ssh-keygen` is not installed"
        raise BootstrapError(what, where="this machine", fix=fix, code="tool_missing") from error
    except subprocess.CalledProcessError as error:
        fix = f"run `ssh-keygen -y -f {key} >{key}.pub`, or move the key away to get a new one"
        raise BootstrapError("the key cannot be read or created", where=str(key), fix=fix, code="ssh_key") from error
