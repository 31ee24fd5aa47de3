"""Lists a cluster on a cloud in parts, so that `down` can delete the other parts if one cannot be listed."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import ClassVar, NamedTuple, Protocol, runtime_checkable

from bootstrap.errors import BootstrapError, InterruptedRun
from bootstrap.model.resource import OnlyDeleted, Resource, Stage


@dataclass(frozen=True)
class Unlisted(OnlyDeleted):
    """Stands for a part that could not be listed. Its deletion fails, so the control object and the bucket stay."""

    kind: ClassVar[str] = "unlisted"

    error: BootstrapError = field(compare=False, repr=False, kw_only=True)
    needs: tuple[str, ...] = field(default=(), compare=False, repr=False, kw_only=True)

    @property
    def after(self) -> tuple[str, ...]:
        return self.needs

    def delete(self) -> None:
        raise self.error


@dataclass(frozen=True)
class UnlistedMachines(Unlisted):
    """Machines may be left, so all that they need stays too."""

    stage: ClassVar[Stage] = Stage.MACHINES


class Part(NamedTuple):
    """One listing. `stand_in` takes its place if it fails; with None, `down` cannot start without it.

    If it fails, the narrower listings in `billed` still find those of its resources that cost money.
    """

    name: str
    read: Callable[[], Iterable[Resource]]
    stand_in: type[Unlisted] | None = Unlisted
    billed: Sequence[Callable[[], Iterable[Resource]]] = ()

    def read_or_stand_in(self) -> list[Resource]:
        try:
            return list(self.read())
        except BootstrapError as error:
            if self.stand_in is None or isinstance(error, InterruptedRun):
                raise
            return [self.stand_in(self.name, error=error), *self._read_billed()]

    def _read_billed(self) -> list[Resource]:
        resources: list[Resource] = []
        for read in self.billed:
            resources += Part(self.name, read).read_or_stand_in()
        return [resource for resource in resources if not isinstance(resource, Unlisted)]


@runtime_checkable
class ListsInParts(Protocol):
    """A provider whose listings can fail one by one."""

    def list_for_down(self, *, purge: bool) -> Sequence[Resource]:
        """Return all that `down` deletes, with an `Unlisted` for each part that cannot be listed."""


def keep_bucket_for_unlisted(resources: Sequence[Resource]) -> list[Resource]:
    """Return the resources, with each `Unlisted` depending on the bucket, in which the next run finds the UID."""
    buckets = tuple(resource.key for resource in resources if resource.kind == "bucket")
    return [replace(one, needs=buckets) if isinstance(one, Unlisted) else one for one in resources]


def list_unlisted(resources: Iterable[Resource]) -> list[Unlisted]:
    return [resource for resource in resources if isinstance(resource, Unlisted)]
