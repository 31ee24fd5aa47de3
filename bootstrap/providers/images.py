"""The images from which a cloud's machines boot, and the check that a pool can still start machines from its image."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from datetime import datetime
from typing import NamedTuple, Protocol, runtime_checkable

from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Pool
from bootstrap.providers.base import HasTemplates

WITHDRAWN = "image_withdrawn"  # the code of the error
WITHDRAWN_MEANING = "no machine can start from this image any more, so the template gets the family's present one"


class BootImage(NamedTuple):
    """The state of an image. No machine can start from a withdrawn one.

    `created` is None if the image is gone, or may not be read.
    """

    created: datetime | None
    is_withdrawn: bool = False


class PoolImages(NamedTuple):
    """The IDs of the images that a pool uses: that of its template, and that of each machine by hostname.

    `machines` includes the stopped machines that the pool keeps in reserve.
    """

    template: str
    machines: Mapping[str, str]


@runtime_checkable
class HasImages(HasTemplates, Protocol):
    """A provider whose templates have one image of a family."""

    def used_images(self) -> Mapping[str, PoolImages]:
        """Return the images of each pool that has a template, by pool."""

    def describe_images(self, images: Collection[str]) -> Mapping[str, BootImage]:
        """Return the state of each of these images, by ID."""

    def present_image(self, pool: Pool) -> str:
        """Return the ID of the image that a new template would get. BootstrapError if that is unknown."""


def is_family(image: str) -> bool:
    """Return whether the inventory's `image` names a family, and not a single image.

    A family, such as `ubuntu-24.04`, stands for the newest image of a distribution.
    """
    return not image.startswith(("ami-", "projects/")) or "/images/family/" in image


def shorten(image: str) -> str:
    """Return the ID without the path that it has on GCP."""
    return image.rpartition("/")[2]


def withdrawn_error(pool: Pool, image: str) -> BootstrapError:
    what = f"pool {pool.name} can start no machine: the image {shorten(image)} of its template was withdrawn"
    fix = "run `bootstrap up FILE`, which writes the family's present image into the template"
    if not is_family(pool.image or ""):
        fix = "choose another `image`, then run `bootstrap up FILE`"
    return BootstrapError(what, fix=fix, code=WITHDRAWN)


def check_image(provider: HasImages, pool: Pool) -> str:
    """Return the name of the image that the pool's template has or would get. Raise if it is withdrawn."""
    try:
        used = provider.used_images().get(pool.name)
    except BootstrapError as error:
        raise BootstrapError(f"cannot read its template: {error.what}", fix=error.fix, code=error.code) from error
    if used and provider.describe_images([used.template])[used.template].is_withdrawn:
        raise withdrawn_error(pool, used.template)
    return shorten(used.template if used else provider.present_image(pool))
