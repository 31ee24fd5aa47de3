"""Verify the host key that a machine presents.

paramiko reads only the key of a host certificate. The rest is verified here; OpenSSH's PROTOCOL.certkeys describes it.
"""

from __future__ import annotations

import base64
import time
from typing import Any

import paramiko

from bootstrap.remote.known_hosts import AUTHORITY, REVOKED, WITHOUT_PORT, matches
from bootstrap.remote.target import AcceptNewKey, SshTarget

HOST_CERTIFICATE = 2  # the type of a certificate for hosts; 1 is for users
KEY_FIELD_COUNTS = {"ssh-ed25519": 1, "ssh-rsa": 2, "ecdsa-sha2": 2}  # of a key, by the prefix of its type
CERTIFICATE_SUFFIX = "-cert-v01@openssh.com"


class HostKeyError(Exception):
    """The host key is not accepted. `known` is true if the machine has other known keys."""

    def __init__(self, target: SshTarget, key: Any, why: str = "") -> None:
        message = f"{key.get_name()} {key.fingerprint}"
        if why:
            message += f" ({why})"
        super().__init__(message)
        self.known = bool(_accepted(target))


class HostKeyPolicy(paramiko.MissingHostKeyPolicy):  # type: ignore[misc] # it has no types
    """Verifies the key before the login. paramiko asks it about every key, because it is given no known keys."""

    def __init__(self, target: SshTarget, learn: AcceptNewKey | None) -> None:
        self.key = ""  # what the machine has presented, as `TYPE BASE64`
        self._target = target
        self._learn = learn

    def missing_host_key(self, _client: paramiko.SSHClient, _hostname: str, key: paramiko.PKey) -> None:
        """Raise HostKeyError unless the key is accepted."""
        self.key = format_key(key)
        verify(self._target, key, self._learn)


def create_transport(target: SshTarget, sock: Any, **options: Any) -> paramiko.Transport:
    """Return a transport that prefers the types of host keys that can be verified."""
    transport = paramiko.Transport(sock, **options)
    security = transport.get_security_options()
    known = {line.split()[0] for line in _accepted(target)}

    def is_unknown(kind: str) -> bool:
        key_type = "ssh-rsa" if "rsa" in kind else kind  # all signature algorithms of RSA use the same key
        return key_type not in known

    plain = sorted(security.key_types, key=is_unknown)
    certified = []
    if authorities_of(target):
        certified = [kind + CERTIFICATE_SUFFIX for kind in security.key_types]
    security.key_types = [*certified, *plain]  # paramiko offers each with the suffix too; servers skip unknown names
    return transport


def verify(target: SshTarget, key: paramiko.PKey, learn: AcceptNewKey | None) -> None:
    """Raise HostKeyError unless `target.host_key` accepts the machine's key. `learn` may accept the key of a new machine.

    The marks are checked in this order: REVOKED refuses a key, WITHOUT_PORT accepts it without making another key an
    error, and AUTHORITY accepts the certificates that it signs.
    """
    presented = format_key(key)
    lines = _accepted(target)
    if f"{REVOKED} {presented}" in lines:
        raise HostKeyError(target, key, "it was revoked")
    if {presented, f"{WITHOUT_PORT} {presented}", key.fingerprint} & set(lines):
        return
    if authorities := authorities_of(target):
        certificate = key.public_blob.key_blob if key.public_blob else key.asbytes()
        if why := find_certificate_error(certificate, target.alias or target.address, authorities):
            raise HostKeyError(target, key, why)
        return
    has_other_key = any(not known.startswith((REVOKED, WITHOUT_PORT)) for known in lines)
    if has_other_key or learn is None or not learn(target, presented):
        raise HostKeyError(target, key)


def format_key(key: Any) -> str:
    """Format a paramiko key as `TYPE BASE64`."""
    return f"{key.get_name()} {key.get_base64()}"


def authorities_of(target: SshTarget) -> list[str]:
    """Return the keys that may sign the machine's certificate, each as `TYPE BASE64`."""
    lines = _accepted(target)
    keys = [line.removeprefix(f"{AUTHORITY} ") for line in lines if line.startswith(AUTHORITY)]
    return [key for key in keys if f"{REVOKED} {key}" not in lines]


def _accepted(target: SshTarget) -> list[str]:
    """Return the lines of `target.host_key` without comments: `TYPE BASE64`, `@MARK TYPE BASE64` or `SHA256:…`."""
    lines = []
    for line in target.host_key.splitlines():
        words = line.split()
        if not words:
            continue
        length = 3 if words[0].startswith("@") else 2
        entry = " ".join(words[:length])
        if entry.startswith("SHA256:"):
            entry = entry.rstrip("=")  # fingerprints are compared without padding
        lines.append(entry)
    return lines


def find_certificate_error(certificate: bytes, name: str, authorities: list[str]) -> str:
    """Return why the certificate is not valid for the host `name`, or "" if it is.

    `authorities` are the accepted signers, each as `TYPE BASE64`.
    """
    message = paramiko.Message(certificate)
    kind = message.get_text()
    if "-cert-" not in kind:
        return "it has no certificate"
    message.get_binary()  # nonce
    key_fields = next(count for prefix, count in KEY_FIELD_COUNTS.items() if kind.startswith(prefix))
    for _ in range(key_fields):
        message.get_binary()
    message.get_int64()  # serial number
    purpose = message.get_int()
    message.get_binary()  # key ID
    names = _texts(message.get_binary())
    after = message.get_int64()
    before = message.get_int64()
    for _ in range(3):  # critical options, extensions, reserved
        message.get_binary()
    authority = message.get_binary()
    signed = message.get_so_far()
    signature = message.get_binary()
    if purpose != HOST_CERTIFICATE or (names and not any(matches(name, pattern) for pattern in names)):
        return f"its certificate is for {', '.join(names) or 'a user'}, not for {name}"
    if not after <= time.time() < before:
        return "its certificate is expired or not valid yet"
    if base64.b64encode(authority).decode() not in {key.split()[1] for key in authorities}:
        return "its certificate is signed by an unknown authority"
    key: Any = paramiko.PKey.from_type_string(paramiko.Message(authority).get_text(), authority)
    if not key.verify_ssh_sig(signed, paramiko.Message(signature)):
        return "the signature of its certificate is wrong"
    return ""


def _texts(packed: bytes) -> list[str]:
    """Return the strings that a field of a certificate packs one after the other."""
    message = paramiko.Message(packed)
    texts = []
    while message.get_remainder():
        texts.append(message.get_text())
    return texts
