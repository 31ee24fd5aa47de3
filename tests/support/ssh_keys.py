"""SSH keys for the tests that must pass without OpenSSH."""

from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

GCLOUD_KEY = ".ssh/google_compute_engine"  # in the home folder


def create_key_pair(passphrase: bytes = b"") -> tuple[str, str]:
    """Return a private key, and its public key as `TYPE BASE64`."""
    key = Ed25519PrivateKey.generate()
    encryption = BestAvailableEncryption(passphrase) if passphrase else NoEncryption()
    private = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, encryption)
    public = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
    return private.decode(), public.decode()


def write_key(file: Path, passphrase: bytes = b"") -> str:
    """Write the two files that `ssh-keygen` would write, and return the public key."""
    private, public = create_key_pair(passphrase)
    file.parent.mkdir(mode=0o700, exist_ok=True)
    file.touch(mode=0o600)
    file.write_text(private)
    file.with_suffix(".pub").write_text(f"{public}\n")
    return public


def write_login_key(home: Path) -> None:
    """Give a user the key of `gcloud compute ssh`, for which `bootstrap` would otherwise need `ssh-keygen`."""
    write_key(home / GCLOUD_KEY)
