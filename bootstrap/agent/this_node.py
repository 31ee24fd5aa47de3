"""The agent's knowledge of its own node: what the machine remembers in files, and what its engine reports."""

from __future__ import annotations

import base64
import binascii
import hashlib
import json
import os
import re
from functools import lru_cache
from typing import Any, NamedTuple

from bootstrap.shared.protocol.control import Control
from bootstrap.shared.protocol.documents import parse_object

from .base.files import read_file, read_mtime, replace_file
from .context import Context, save_docker_root
from .engine.api import classify

BOOT = "boot"  # the contents of the progress file
ENGINE = "engine"
JOINING = "joining"
JOINED = "joined"
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----(.*?)-----END CERTIFICATE-----", re.DOTALL)


def recall(context: Context) -> dict[str, Any]:
    """Return the facts that this machine remembers across reboots. Each of them can be missing.

    - instance: the machine that these facts belong to.
    - epoch: the epoch of its last attempt to create or join the swarm.
    - uid, swarm_id, node_id: its last membership.
    - hooked: the node ID for which the post-join hooks have passed.
    - prepared: the pre-join hooks have run before the machine was stopped as a spare of its pool.
    - disk: the ID of its data disk.
    - rivals: the managers on the other side of a split, see swarm/split.py.
    - restored: see recovery/restore.py.
    - theirs: the host's own daemon.json, without what bootstrap has changed.
    - told: the counter in the engine's label that `resend_description` increases.
    - former: the ID of the node that the engine's disk belonged to before the machine last joined.
    - checked, proven: see `validate` in member/daemon_check.py.
    - mtu, mtu_asked: see member/mtu.py.
    """
    return parse_object(read_file(_memory(context))) or {}


def remember(context: Context, **facts: Any) -> None:
    """Update the remembered facts. Writes only if something changed."""
    known = recall(context)
    if {**known, **facts} != known:
        replace_file(_memory(context), json.dumps({**known, **facts}))


def reset(context: Context, instance: str) -> None:
    """Forget all facts, except that this machine is `instance`."""
    replace_file(_memory(context), json.dumps({"instance": instance}))


def boot_id(context: Context) -> str:
    return read_file(context.paths.at("/proc/sys/kernel/random/boot_id")).strip()


def progress(context: Context, word: str) -> None:
    """Write the progress of this boot, such as JOINING, to a file for the command line and the tests."""
    path = os.path.join(context.paths.run, "progress")
    if read_file(path) != word:
        replace_file(path, word, 0o644, lasting=False)


def unset_joined(context: Context) -> None:
    """Correct the progress file of a machine that is no longer a member."""
    if read_file(os.path.join(context.paths.run, "progress")) == JOINED:
        progress(context, ENGINE)


def mark_prepared(context: Context) -> None:
    """Record until the next boot that the start of the engine has been prepared: see member/boot.py."""
    replace_file(os.path.join(context.paths.run, "prepared"), boot_id(context), lasting=False)


def is_prepared(context: Context) -> bool:
    """True after `mark_prepared`, until the next boot or until the remembered facts are lost."""
    noted = read_file(os.path.join(context.paths.run, "prepared"))
    return bool(noted) and noted == boot_id(context) and bool(recall(context).get("instance"))


def set_left(context: Context, left: bool) -> None:
    """Record until the next boot whether an operator made this node leave the swarm."""
    path = os.path.join(context.paths.run, "left")
    if left:
        replace_file(path, "", lasting=False)
    elif os.path.exists(path):
        os.unlink(path)


def has_left(context: Context) -> bool:
    return os.path.exists(os.path.join(context.paths.run, "left"))


def _memory(context: Context) -> str:
    return os.path.join(context.paths.state, "memory.json")


class Local(NamedTuple):
    """The state of this node: what its engine reports, and what its machine remembers."""

    state: str  # inactive, pending, active, error or locked
    node_id: str = ""
    control_available: bool = False  # the engine is a manager
    swarm_id: str = ""  # only managers know it
    digests: tuple[str, ...] = ()  # of the root CAs that the node trusts
    error: str = ""
    epoch: int = 0  # remembered
    joined: tuple[str, str] = ("", "")  # remembered: the cluster's uid and the swarm's ID
    joined_as: str = ""  # remembered: the node ID
    address: str = ""  # the one that it joined with
    engine: str = ""  # version
    managers: tuple[tuple[str, str], ...] = ()  # node IDs and addresses of the managers that the engine knows
    refused: bool = False  # managers answer that this node was removed from the swarm
    voters: frozenset[str] = frozenset()  # its raft's members, if they commit writes; only set if it seems removed
    had_rivals: bool = False  # remembered: it is on one side of a split

    @property
    def joined_uid(self) -> str:
        """The uid of the cluster that this machine remembers having joined, or ""."""
        return self.joined[0]

    @property
    def was_member(self) -> bool:
        """True if the node was a full member with this identity. In state "error", the engine reports no ID."""
        return bool(self.joined_as) and self.node_id in ("", self.joined_as)

    @property
    def expired(self) -> bool:
        """True if the engine cannot start its swarm node because the node's certificate has expired."""
        return self.state == "error" and classify(self.error) == "expired"


def observe(context: Context) -> Local:
    """Ask the engine for the state of this node. Raises EngineError."""
    info = context.engine.info()
    save_docker_root(context, info)
    swarm = info.get("Swarm") or {}
    cluster = swarm.get("Cluster") or {}
    known = recall(context)
    root = (cluster.get("TLSInfo") or {}).get("TrustRoot") or ""
    root += _read_root(context)
    return Local(
        state=swarm.get("LocalNodeState") or "inactive",
        node_id=swarm.get("NodeID") or "",
        control_available=bool(swarm.get("ControlAvailable")),
        swarm_id=cluster.get("ID") or "",
        digests=ca_digests(root),
        error=swarm.get("Error") or "",
        epoch=int(known.get("epoch") or 0),
        joined=(known.get("uid") or "", known.get("swarm_id") or ""),
        joined_as=known.get("node_id") or "",
        had_rivals=known.get("node_id") in known.get("rivals", ()),
        address=swarm.get("NodeAddr") or "",
        engine=info.get("ServerVersion") or "",
        managers=tuple(_parse_manager(peer) for peer in swarm.get("RemoteManagers") or ()),
    )


def _parse_manager(peer: dict[str, Any]) -> tuple[str, str]:
    """Return the manager's node ID, and its address without the port."""
    host, _, _ = str(peer.get("Addr")).rpartition(":")
    return str(peer.get("NodeID")), host.strip("[]")


@lru_cache(maxsize=8)
def ca_digests(pem: str) -> tuple[str, ...]:
    """Return the SHA-256 of every certificate in `pem`. Managers and workers get the same digests."""
    digests = []
    for body in _PEM.findall(pem):
        try:
            der = base64.b64decode("".join(body.split()), validate=True)
        except (binascii.Error, ValueError):
            continue
        digests.append(digest(der))
    return tuple(dict.fromkeys(digests))


def is_ours(control: Control, local: Local) -> bool:
    """True if this node is in the published swarm.

    A manager compares the swarm's ID. A worker does not know that ID, so it compares the root CA. While the CA is being
    rotated, that can differ, so the membership that the machine remembers counts too.
    """
    if local.swarm_id:
        return bool(local.swarm_id == control["swarm_id"])
    if control["ca_digest"] in local.digests:
        return True
    return remembers(control, local)


def remembers(control: Control, local: Local) -> bool:
    """True if this machine was a full member of the published swarm with its current identity."""
    return local.was_member and local.joined == (control["uid"], control["swarm_id"])


def has_joined_other(context: Context) -> bool:
    """Return whether an operator has joined this host to another swarm. Only hosts of the `ssh` provider are checked.

    That needs both a foreign CA and a new node ID; one of them alone does not show it.
    """
    if context.metadata.rejoins:  # on the other providers, a machine rejoins its own swarm by itself
        return False
    trusted = ca_digests(_read_root(context))
    if not trusted or context.store.read_as_worker()[0]["ca_digest"] in (None, "", *trusted):
        return False  # without asking the engine, which answers late if it has no quorum
    local = observe(context)
    return bool(local.joined_as) and not local.was_member


def _read_root(context: Context) -> str:
    """Return the root CAs that this node trusts, in PEM; "" outside of a swarm."""
    return read_file(os.path.join(context.swarm_dir, "certificates", "swarm-root-ca.crt"))


def read_engine_start(context: Context) -> float:
    """Return when the engine was started, in seconds since 1970; 0 if it is unknown."""
    return read_mtime(context.paths.at("/run/docker.pid"))


def read_task_stamp(context: Context) -> int:
    """Return a number that changes with each new state of a task here. Raises FileNotFoundError outside of a swarm."""
    return os.stat(os.path.join(context.swarm_dir, "worker", "tasks.db")).st_mtime_ns


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def fingerprint(secret: str) -> str:
    """Return eight hex digits of a hash: enough to compare secrets, useless to join with."""
    return digest(secret.encode())[:8]


def root_digest(swarm: dict[str, Any]) -> str:
    """Return the digest of the root CA in the answer of GET /swarm; "" if it has none."""
    digests = ca_digests((swarm.get("TLSInfo") or {}).get("TrustRoot") or "")
    return digests[0] if digests else ""
