"""IAM: the answer if a role is removed from a profile that does not have it."""

from __future__ import annotations

from typing import Any

from moto.iam.exceptions import NoSuchEntity
from moto.iam.models import IAMBackend

from tests.simulators.aws.patches import replaces

REMOVED_TWICE = "removing a role from its profile twice gets no answer"


@replaces(IAMBackend, "remove_role_from_instance_profile", closes=REMOVED_TWICE)
def remove_role(original: Any, self: Any, profile_name: str, role_name: str) -> None:
    if self.get_role(role_name) not in self.get_instance_profile(profile_name).roles:
        raise NoSuchEntity(f"The role with name {role_name} cannot be found.")
    original(self, profile_name, role_name)
