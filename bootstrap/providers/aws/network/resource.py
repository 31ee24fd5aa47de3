"""What the resources of a cluster's network share: EC2 finds them by their tags, and lists changes with a delay."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, ClassVar

from bootstrap.clouds.aws import AwsError
from bootstrap.errors import BootstrapError
from bootstrap.model.resource import Resource
from bootstrap.providers.aws.context import (
    NAME_TAKEN_TIMEOUT,
    RESOURCE_NAME,
    RETRY_INTERVAL,
    SLOW_TIMEOUT,
    AwsContext,
    Ec2Type,
    call_when_ready,
    find_resources,
)

_TAKEN = re.compile(r"Conflict$|Duplicate$|AlreadyExists$")


@dataclass(frozen=True)
class Ec2Resource(Resource):
    """A resource in the cluster's VPC."""

    ec2_type: ClassVar[Ec2Type]

    context: AwsContext = field(compare=False, repr=False, kw_only=True)

    @property
    def after(self) -> tuple[str, ...]:
        return (f"vpc/{self.context.cluster}",)

    def _found(self) -> list[dict[str, Any]]:
        """Return EC2's descriptions of this resource. There can be duplicates if AWS has listed the first one late."""
        return find_resources(self.context, self.ec2_type, self.name)

    def _states(self) -> set[str]:
        """Return the states of these descriptions in lower case, including those of deleted resources."""
        resources = find_resources(self.context, self.ec2_type, self.name, include_deleted=True)
        return {str(raw["State"]).lower() for raw in resources}

    def _tags(self, ec2_type: Ec2Type) -> list[dict[str, Any]]:
        """Return `TagSpecifications` with the cluster's tags, which a resource then has from the moment it is created."""
        return [{"ResourceType": ec2_type.tagged, "Tags": self.context.new_tags(self.name, {RESOURCE_NAME: self.name})}]

    def _find_or_create(self, operation: str, **params: Any) -> list[dict[str, Any]]:
        """Return EC2's descriptions of this resource. If there are none, first create it with `operation` and tags."""
        return self._ensure(self._found, operation, TagSpecifications=self._tags(self.ec2_type), **params)

    def _ensure(self, find: Callable[[], list[dict[str, Any]]], operation: str, **params: Any) -> list[dict[str, Any]]:
        """Return the result of `find`. If that is empty, first call the EC2 `operation`, and wait until `find` sees it.

        If the name or range is taken, the resource may be ours: a call whose answer was lost is repeated.
        """
        if not find():
            try:
                call_when_ready(self.context, operation, is_done=find, **params)
            except AwsError as error:
                if not _TAKEN.search(error.reason):
                    raise
                try:
                    return list(self.context.wait_for(self.key, find, NAME_TAKEN_TIMEOUT))
                except BootstrapError:  # it does not belong to the cluster
                    raise error from None
        return list(self.context.wait_for(self.key, find))

    def _wait_until(self, done: Callable[[], bool]) -> None:
        """Wait until `done` returns true. Raises BootstrapError after SLOW_TIMEOUT seconds."""
        for _ in range(round(SLOW_TIMEOUT / RETRY_INTERVAL)):
            if done():
                return
            self.context.sleep(RETRY_INTERVAL)
        what = f"AWS did not finish within {SLOW_TIMEOUT / 60:.0f} minutes"
        fix = "run the same command again to continue"
        raise BootstrapError(what, where=self.key, fix=fix, code="aws_late")
