"""The bodies of requests: JSON, and the simple and multipart uploads of Cloud Storage."""

from __future__ import annotations

import json
import re
from typing import Any

from tests.simulators.gcp.calls import Call
from tests.simulators.gcp.refusals import Refused


def read_upload(call: Call, body: bytes) -> tuple[Any, bytes | None]:
    """The resource in a request, and the content that it uploads."""
    if call.id != "storage.objects.insert":
        return _json(body), None
    if call.get("uploadType") == "media":
        return None, body
    if call.get("uploadType") != "multipart":
        raise Refused(400, "invalid", "The fake project takes uploads of the types media and multipart.")
    boundary = re.search(r"boundary=[\"']?([^\"';]+)", call.headers["content-type"])
    if not boundary:
        raise Refused(400, "badContent", "Multipart body without a boundary.")
    metadata, content = (
        re.split(rb"\r?\n\r?\n", part, maxsplit=1) for part in body.split(f"--{boundary[1]}".encode())[1:3]
    )
    kind = re.search(rb"(?i)content-type:\s*(\S+)", content[0])
    call.headers["content-type"] = kind[1].decode() if kind else "application/octet-stream"
    return _json(metadata[1]), re.sub(rb"\r?\n\Z", b"", content[1])


def _json(text: bytes) -> Any:
    try:
        return json.loads(text) if text.strip() else None
    except ValueError:
        raise Refused(400, "parseError", "Parse Error") from None
