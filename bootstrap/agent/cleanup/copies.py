"""Decide which of the images that `up` has copied to this node may be removed. None of them can be pulled again."""

from __future__ import annotations

from collections.abc import Iterable

from bootstrap.agent.protocol.names import is_copied

from .history import Image, split_reference
from .order import UsedNames


def list_old_copies(images: Iterable[Image], used: UsedNames | None) -> list[str]:
    """The tags, oldest first. `used` has the present and the previous images of all services.

    An image that is newer than these stays, since `up` may be about to deploy it. So does the last one of a repository.
    """
    if used is None:
        return []
    copies = sorted((image.created, tag) for image in images for tag in image.tags if is_copied(tag))
    newest = {split_reference(tag)[0]: created for created, tag in copies}
    newest.update({split_reference(tag)[0]: created for created, tag in copies if tag in used})
    return [tag for created, tag in copies if tag not in used and created < newest[split_reference(tag)[0]]]
