"""The jobs that run bootstrap without a person, such as in CI."""

from __future__ import annotations

from enum import StrEnum


class ScheduledJob(StrEnum):
    """A job for which `bootstrap iam --for` prints a small role."""

    PLAN = "plan"
    ROTATE = "rotate"
    DEPLOY = "deploy"
    PATCH = "patch"
