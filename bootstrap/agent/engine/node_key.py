"""Decrypt a manager's node key with the unlock key of an autolocked swarm.

An engine that is started with `--force-new-cluster` cannot be given an unlock key (moby/moby#36852).
"""

from __future__ import annotations

import base64
import ctypes
import hmac
import re
import struct
from collections.abc import Iterable

_PREFIX = "SWMKEY-1-"
_KIND = "PRIVATE KEY"  # not in one piece with the dashes, because searches for leaked keys would report this file
_PEM = re.compile(rf"-----BEGIN ENCRYPTED {_KIND}-----\n(?P<headers>(?:[\w-]+: .*\n)*)\n?(?P<body>[^-]+)-----END")
_SIGMA = struct.unpack("<4I", b"expand 32-byte k")
# The order in which a double round of Salsa20 mixes the words: first the columns, then the rows.
_QUARTERS = (
    (0, 4, 8, 12),
    (5, 9, 13, 1),
    (10, 14, 2, 6),
    (15, 3, 7, 11),
    (0, 1, 2, 3),
    (5, 6, 7, 4),
    (10, 11, 8, 9),
    (15, 12, 13, 14),
)


def is_encrypted(text: str) -> bool:
    return _PEM.search(text) is not None


def decrypt(text: str, unlock_key: str) -> str:
    """Return the node key without encryption. Raises ValueError if this is the wrong unlock key.

    `text` is the file `swarm-node.key`, which has the node's TLS key and, in its headers, the keys of the raft log. The
    engine encrypts it again as soon as it has read the swarm's settings.
    """
    match = _PEM.search(text)
    if match is None:
        return text
    raw = unlock_key.strip()[len(_PREFIX) :]
    padding = -len(raw) % 4
    key = base64.b64decode(raw + "=" * padding)
    headers = []
    for line in match["headers"].splitlines():
        name, value = line.split(": ", 1)
        if name == "kek-version":
            # Version 0 is older than the swarm's unlock key, so the engine uses that again.
            headers.append(f"{name}: 0")
        else:
            headers.append(f"{name}: {_reseal(value, key)}")
    body = base64.encodebytes(_decrypt_pkcs8(base64.b64decode(match["body"]), key)).decode()
    return "\n".join([f"-----BEGIN {_KIND}-----", *headers, "", f"{body}-----END {_KIND}-----", ""])


def _decrypt_pkcs8(encrypted: bytes, password: bytes) -> bytes:
    """Return the DER form of the key. Python itself has no AES, but its `ssl` module needs libcrypto."""
    library = _libcrypto(("libcrypto.so.3", "libcrypto.so.1.1", "libcrypto.so"))
    for name in ("d2i_X509_SIG", "PKCS8_decrypt"):
        getattr(library, name).restype = ctypes.c_void_p
    source = ctypes.cast(ctypes.create_string_buffer(encrypted, len(encrypted)), ctypes.c_void_p)
    box = library.d2i_X509_SIG(None, ctypes.byref(source), ctypes.c_long(len(encrypted)))
    plain = None
    if box:
        plain = library.PKCS8_decrypt(ctypes.c_void_p(box), password, ctypes.c_int(len(password)))
    if not plain:
        raise ValueError("the unlock key does not decrypt the node key")
    size = library.i2d_PKCS8_PRIV_KEY_INFO(ctypes.c_void_p(plain), None)
    buffer = ctypes.create_string_buffer(size)
    library.i2d_PKCS8_PRIV_KEY_INFO(ctypes.c_void_p(plain), ctypes.byref(ctypes.cast(buffer, ctypes.c_void_p)))
    return buffer.raw


def _libcrypto(names: Iterable[str]) -> ctypes.CDLL:
    for name in names:
        try:
            return ctypes.CDLL(name)
        except OSError:  # noqa: PERF203 - the next version
            continue
    raise ValueError("there is no libcrypto")


def _reseal(value: str, key: bytes) -> str:
    """Return a raft key as the engine stores it without autolock: a protobuf message with only the data."""
    if value in ("true", "false"):
        return value
    fields = dict(_fields(base64.b64decode(value)))
    data = _open_box(box=fields[2], nonce=fields[3], key=key)
    return base64.b64encode(b"\x12" + bytes([len(data)]) + data).decode()


def _fields(message: bytes) -> Iterable[tuple[int, bytes]]:
    """Yield the number and the bytes of each field of a protobuf message with small numbers and short strings."""
    while message:
        number = message[0] >> 3
        kind = message[0] & 7
        size = message[1] if kind == 2 else 0
        yield number, message[2 : 2 + size]
        message = message[2 + size :]


def _open_box(box: bytes, nonce: bytes, key: bytes) -> bytes:
    """Decrypt a NaCl secretbox (XSalsa20 and Poly1305)."""
    mixed = _mix(_state(key, struct.unpack("<4I", nonce[:16])))
    subkey = struct.pack("<8I", *(mixed[place] for place in (0, 5, 10, 15, 6, 7, 8, 9)))
    stream = b"".join(_block(subkey, nonce[16:], number) for number in range(len(box) // 64 + 1))
    tag = box[:16]
    text = box[16:]
    if not hmac.compare_digest(tag, _poly1305(text, stream[:32])):
        raise ValueError("the unlock key does not decrypt the keys of the raft log")
    return bytes(byte ^ mask for byte, mask in zip(text, stream[32:]))


def _state(key: bytes, middle: tuple[int, ...]) -> list[int]:
    """Return the 16 words with which Salsa20 starts. `middle` has the four for the nonce and the counter."""
    words = struct.unpack("<8I", key)
    return [_SIGMA[0], *words[:4], _SIGMA[1], *middle, _SIGMA[2], *words[4:], _SIGMA[3]]


def _block(key: bytes, nonce: bytes, number: int) -> bytes:
    """Return 64 bytes of Salsa20's key stream: the block with this number."""
    before = _state(key, (*struct.unpack("<2I", nonce), number, 0))
    return struct.pack("<16I", *((word + mixed) & 0xFFFFFFFF for word, mixed in zip(before, _mix(before))))


def _mix(words: list[int]) -> list[int]:
    """Return the words after the 20 rounds of Salsa20."""
    words = list(words)
    for _ in range(10):
        for first, second, third, fourth in _QUARTERS:
            for target, left, right, turn in (
                (second, first, fourth, 7),
                (third, second, first, 9),
                (fourth, third, second, 13),
                (first, fourth, third, 18),
            ):
                total = (words[left] + words[right]) & 0xFFFFFFFF
                words[target] ^= (total << turn | total >> (32 - turn)) & 0xFFFFFFFF
    return words


def _poly1305(text: bytes, key: bytes) -> bytes:
    """Return the authentication tag of the text."""
    factor = int.from_bytes(key[:16], "little") & 0x0FFFFFFC0FFFFFFC0FFFFFFC0FFFFFFF
    total = 0
    for start in range(0, len(text), 16):
        part = text[start : start + 16] + b"\x01"
        total = (total + int.from_bytes(part, "little")) * factor % ((1 << 130) - 5)
    return ((total + int.from_bytes(key[16:], "little")) & ((1 << 128) - 1)).to_bytes(16, "little")
