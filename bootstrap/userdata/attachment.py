"""Separate the hooks and SSH keys, the attachment, from a cloud's boot script, so that its user-data does not grow with
them.
"""

from __future__ import annotations

import hashlib
import re
from typing import NamedTuple

# In node.sh.j2, the texts of users that can contain such a line are all between these two.
_BEGIN = "\n# Begin of the hooks and keys. A cloud's machines download this part.\n"
_END = "\n# End of the hooks and keys.\n"
_REFERENCE = re.compile(r"^attachment=([0-9a-f]{64})$", re.MULTILINE)
_SUFFIX = re.compile(r'take_from_bucket "\$attachment" "\$root\$part" (\w+)$', re.MULTILINE)


class Detached(NamedTuple):
    """The two parts of a boot script."""

    user_data: str
    attachment: str  # "" if the script has none


def detach(script: str) -> Detached:
    """Return the two parts of a script. One without hooks and keys, or without a bucket, stays whole.

    The attachment is stored beside the agent under its SHA-256. In its place, the user-data has that hash, with which
    the machine downloads and checks it.
    """
    head, begin, rest = script.partition(_BEGIN)
    attachment, end, tail = rest.rpartition(_END)
    if not (begin and end):
        return Detached(script, "")
    attachment += "\n"
    digest = hashlib.sha256(attachment.encode()).hexdigest()
    return Detached(f"{head}\nattachment={digest}\n{tail}", attachment)


def find_attachment(user_data: str) -> str:
    """Return the SHA-256 of the attachment that the user-data downloads; "" without one."""
    match = _REFERENCE.search(user_data)
    return match[1] if match else ""


def find_suffix(user_data: str) -> str:
    """Return the suffix of the attachment that the user-data downloads; "" without one.

    The managers' attachment has a suffix of its own, which workers may not read.
    """
    match = _SUFFIX.search(user_data)
    return match[1] if match else ""
