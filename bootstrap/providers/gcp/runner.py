"""Connect to the cluster's machines by ssh, through Identity-Aware Proxy or directly.

Google's agent publishes the host keys in a machine's guest attributes, and creates the login from the user's key in its
metadata.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from bootstrap.clouds import or_none
from bootstrap.clouds.gcp.errors import GcpError
from bootstrap.errors import BootstrapError
from bootstrap.providers.base import Instance, SshTarget
from bootstrap.providers.cloud import SshConnections
from bootstrap.providers.gcp.context import GcpContext, last_part, settings_of
from bootstrap.providers.gcp.logins import (
    TUNNEL_HINT,
    USER,
    require_gcloud,
    require_gcloud_login,
    require_usable_key,
    user_key,
)
from bootstrap.providers.gcp.machines.instances import is_shutting_down, machine_path, set_metadata

SSH_KEYS = "ssh-keys"  # metadata: a line `USER:KEY` for each login
# How many of our SSH keys a machine keeps. Each client, such as a CI job, adds its own, and Google limits the size.
MAX_LOGINS = 100
KEY_TYPES = ("ssh-ed25519", "ecdsa-sha2-nistp256", "ssh-rsa")  # in order of preference
NEW_LOGIN_TIMEOUT = 90.0  # seconds until Google's agent has created a new login
RETRY_INTERVAL = 3.0
# Seconds between two queries for a machine's host keys. Google allows 10 requests a minute, including the machine's own
# writes. Above that limit it may drop the write of the keys, which the machine's agent makes only once.
QUERY_INTERVAL = 12.0
NOT_AUTHORIZED = "[4033:"  # the code with which IAP closes a tunnel, as `gcloud` prints it


@dataclass(frozen=True)
class SshAccess(SshConnections[GcpContext]):
    """Access by ssh, through Identity-Aware Proxy unless the inventory sets `access: ssh`."""

    now: Callable[[], float] = time.monotonic
    # By instance ID: when its host keys were read, and these keys.
    _keys: dict[str, tuple[float, str]] = field(default_factory=dict)

    patience = 5.0  # seconds in which a healthy manager responds; after that, the other managers are asked too

    def ssh_target(self, instance: Instance) -> SshTarget:
        """Return the SSH connection to that machine, opened if necessary. Raises BootstrapError if that fails."""
        known = self._connected_target(instance.id)
        if known is None:
            known = self._connect(instance)
            self.ssh_targets[instance.id] = known
        return known

    def host_keys(self, instance: Instance) -> str:
        """Return the machine's host keys, one per line. Raises BootstrapError until Google's agent has published them.

        The keys are only cached for QUERY_INTERVAL, since a recreated machine can have the same ID.
        """
        read_at, keys = self._keys.get(instance.id, (None, ""))
        if read_at is None or self.now() - read_at >= QUERY_INTERVAL:
            context = self.context()
            read_at = self.now()
            keys = _read_host_keys(context, machine_path(context, instance))
            self._keys[instance.id] = (read_at, keys)
        if keys:
            return keys
        fix = "wait a few minutes while it boots; if they stay missing, check that its image has google-guest-agent, and replace it"
        raise BootstrapError(
            "its host keys are not published yet", where=instance.hostname, fix=fix, code="no_host_key"
        )

    def _connect(self, instance: Instance) -> SshTarget:
        """Add the user's key to the machine, and connect.

        A new login is retried until Google's agent has created it.
        """
        context = self.context()
        host_keys = self.host_keys(instance)  # first, so that a user who may not log in gets no key pair
        private_key_file = user_key()
        path = machine_path(context, instance)
        target = SshTarget(
            user=USER,
            address=instance.address,
            port=22,
            host_key=host_keys,
            key=private_key_file,
            proxy=self._proxy(context, instance),
            alias=f"compute.{instance.id}",
        )
        is_new_login = add_login(
            context, path, private_key_file.with_suffix(".pub").read_text(encoding="utf-8").strip()
        )
        retries = round(NEW_LOGIN_TIMEOUT / RETRY_INTERVAL) if is_new_login else 0
        for _ in range(retries):
            try:
                self._open(target)
            except BootstrapError as error:
                if error.code != "ssh_refused":
                    raise
            else:
                return target
            context.sleep(RETRY_INTERVAL)
        self._open(target)
        return target

    def _open(self, target: SshTarget) -> None:
        """Connect. If the cause of a failure is on this computer, or a missing role, the error names that."""
        try:
            self.connections.connect(target)
        except BootstrapError as error:
            if error.code == "ssh_refused":
                require_usable_key()
            elif target.proxy and NOT_AUTHORIZED in error.what:
                what = "Identity-Aware Proxy does not allow you a tunnel (4033)"
                raise BootstrapError(what, where=error.where, fix=TUNNEL_HINT, code="gcp_denied") from error
            elif target.proxy and error.code == "unreachable":
                require_gcloud_login()
            raise

    def _proxy(self, context: GcpContext, instance: Instance) -> str:
        """Return the ProxyCommand that `gcloud compute ssh --tunnel-through-iap` uses; "" with `access: ssh`."""
        if settings_of(self.cluster).access != "iap":
            return ""
        require_gcloud()
        zone = last_part(context.zone(instance.zone))
        options = ["--listen-on-stdin", "--project", context.gcp.project, "--zone", zone, "--verbosity=warning"]
        return shlex.join(["gcloud", "compute", "start-iap-tunnel", instance.hostname, "22", *options])


def _read_host_keys(context: GcpContext, path: str) -> str:
    """Return the machine's host keys, one per line; "" if they are not published yet."""
    attributes = or_none(lambda: context.gcp.get(f"{path}/getGuestAttributes", queryPath="hostkeys/")) or {}
    items = {item["key"]: item["value"] for item in (attributes.get("queryValue") or {}).get("items") or ()}
    return "\n".join(f"{kind} {items[kind]}" for kind in KEY_TYPES if kind in items)


def add_login(context: GcpContext, path: str, public: str) -> bool:
    """Add the `public` key to the metadata of the machine at `path`. Returns False if it was there already.

    The oldest keys of USER are removed if there would be more than MAX_LOGINS.
    """
    line = f"{USER}:{public}"

    def add() -> bool:
        metadata = context.gcp.get(path)["metadata"]
        items = metadata.get("items") or ()
        text = next((item["value"] for item in items if item["key"] == SSH_KEYS), "")
        lines = text.splitlines()
        if line in lines:
            return False
        logins = [known for known in lines if known.startswith(f"{USER}:")]
        surplus = max(0, len(logins) + 1 - MAX_LOGINS)
        oldest = logins[:surplus]
        kept = [known for known in lines if known not in oldest]
        set_metadata(context, path, metadata, SSH_KEYS, "\n".join([*kept, line]))
        return True

    try:
        return bool(context.retry(add, lambda error: error.stale))  # stale: the metadata has just changed
    except GcpError as error:
        if is_shutting_down(context, path):
            raise _shutdown_error(context, path) from error
        raise


def _shutdown_error(context: GcpContext, path: str) -> BootstrapError:
    name = last_part(path)
    place = f"--zone {path.split('/')[1]} --project {context.gcp.project}"
    what = "it is shutting down, and Google adds no new SSH key to such a machine"
    fix = f"use a computer that has connected to it before, or run `gcloud compute instances get-serial-port-output {name} {place}`"
    return BootstrapError(what, where=name, fix=fix, code="ssh_refused")
