"""Interpret the errors of GET /distribution/IMAGE/json, with which the engine asks a registry."""

from __future__ import annotations

import re

from .api import EngineError

# The engine asks with its own mirrors, proxies and CAs. From Docker 20.10 to 29, its status follows from the error code
# in the registry's answer: 404 for MANIFEST_UNKNOWN and NAME_UNKNOWN, 401 for UNAUTHORIZED, 403 for DENIED and 429 for
# TOOMANYREQUESTS. All else has 500: a registry that is not reachable, a proxy's error page, a code that Docker does not
# know, and a login that fails before the request is sent.
_NEEDS_LOGIN = re.compile(r"unauthorized|denied|no basic auth credentials", re.IGNORECASE)
_MISSING_IN_HARBOR = re.compile(r"unknown: (artifact|repository) \S+ not found")  # it has its own code, NOT_FOUND


def needs_login(error: EngineError) -> bool:
    """Return whether the registry has refused access.

    A firewall of this machine causes "connect: permission denied", and a proxy "Forbidden". These do not count.
    """
    if error.status in (401, 403):
        return True
    return bool(_NEEDS_LOGIN.search(error.what)) and "dial tcp" not in error.what


def is_missing(error: EngineError) -> bool:
    """Return whether the registry has answered that it has no such image.

    Docker Hub refuses access to a repository that does not exist, as to a private one. That does not count.
    """
    return error.status == 404 or bool(_MISSING_IN_HARBOR.match(error.what))
