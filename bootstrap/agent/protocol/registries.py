"""The registry of an image, and the fingerprints of logins."""

from __future__ import annotations

OWN = "own identity"  # the fingerprint of a login without a password
HUB = "docker.io"  # in names of images


def registry_of(image: str) -> str:
    first, slash, _ = image.partition("/")
    return first if slash and (first == "localhost" or "." in first or ":" in first) else HUB
