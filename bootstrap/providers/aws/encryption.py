"""Encrypt what passes through Run Command's history, and requests in the bucket. The machine's side is `openssl`, with
the relay's CIPHER.

Each message has its own random password. Nothing is signed, because only the sender and the machine can write to the
history.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import threading
from functools import cache
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey

NEW_PASSWORD = "openssl rand -hex 32"  # noqa: S105 - a command
WITH_PUBLIC_KEY = (
    "openssl pkeyutl -encrypt -pubin -keyform DER -pkeyopt rsa_padding_mode:oaep -pkeyopt rsa_oaep_md:sha256"
)
_KEY_LOCK = threading.Lock()


class Password(NamedTuple):
    """A password for one message to a machine, which has it in `file`."""

    file: str
    value: bytes


def encrypt(password: bytes, data: bytes) -> str:
    """Return the same text as `gzip | CIPHER | base64`."""
    return base64.b64encode(_apply_cipher(password, gzip.compress(data))).decode()


def decrypt(password: bytes, text: str) -> bytes:
    """Reverse `encrypt`. A damaged text raises ValueError or one of gzip's errors."""
    return gzip.decompress(_apply_cipher(password, base64.b64decode(text)))


def public_key() -> str:
    """Return this process's public key, as DER in base64.

    A machine encrypts the password of its reply with it. The private key is only in memory.
    """
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat  # noqa: PLC0415 - slow to import

    der = _own_key().public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return base64.b64encode(der).decode()


def decrypt_password(text: str) -> bytes:
    """Return the password in the output of `WITH_PUBLIC_KEY | base64`. Raises ValueError."""
    from cryptography.hazmat.primitives.asymmetric.padding import MGF1, OAEP  # noqa: PLC0415 - slow to import
    from cryptography.hazmat.primitives.hashes import SHA256  # noqa: PLC0415 - likewise

    return _own_key().decrypt(base64.b64decode(text), OAEP(MGF1(SHA256()), SHA256(), None)).strip()


def _apply_cipher(password: bytes, data: bytes) -> bytes:
    """Encrypt or decrypt as CIPHER does. In counter mode, both are the same operation."""
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes  # noqa: PLC0415 - slow to import

    derived = hashlib.pbkdf2_hmac("sha256", password, salt=b"", iterations=1, dklen=48)
    key = derived[:32]
    counter = derived[32:]
    cipher = Cipher(algorithms.AES(key), modes.CTR(counter)).encryptor()
    return cipher.update(data) + cipher.finalize()


def _own_key() -> RSAPrivateKey:
    with _KEY_LOCK:  # without it, two threads can each create one
        return _create_key()


@cache
def _create_key() -> RSAPrivateKey:
    from cryptography.hazmat.primitives.asymmetric import rsa  # noqa: PLC0415 - slow to import

    return rsa.generate_private_key(public_exponent=65537, key_size=2048)
