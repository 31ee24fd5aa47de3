"""What a reader of Run Command's history can learn without a key."""

import base64
import re
import zlib
from contextlib import suppress

BASE64 = re.compile(r"[A-Za-z0-9+/]{16,}={0,2}")


def decode_all(text):
    """The text, and each part of it that is base64, decoded and if possible also decompressed."""
    texts = [text]
    for part in BASE64.findall(text):
        with suppress(ValueError, zlib.error):
            data = base64.b64decode(part)
            texts.append(data.decode("latin-1"))
            texts.append(zlib.decompressobj(wbits=31).decompress(data).decode("latin-1"))
    return texts
