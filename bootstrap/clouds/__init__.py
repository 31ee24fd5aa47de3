"""The only modules that import a cloud's SDK, which may have to be installed first.

They translate its errors into BootstrapError.
"""

from __future__ import annotations

import shlex
import sys
import sysconfig
from collections.abc import Callable
from enum import Enum
from importlib.util import find_spec
from pathlib import Path
from typing import TypeVar

from bootstrap.errors import BootstrapError

Answer = TypeVar("Answer")
# Precedes all advice to change the region, after which `down` would not find what is billed in the former one.
ONLY_IF_NEW = "only if nothing of the cluster has been created yet"
USE_OPERATOR = "use the operator's role, not that of a job such as `plan`"


class Fault(Enum):
    """A reason for a failed call that passes by itself. The value says what the cloud does."""

    NO_ANSWER = "does not answer"
    SERVER_ERROR = "reports an internal error"
    THROTTLED = "limits the rate of calls"
    NOT_READY = "is not ready"

    @property
    def may_have_effect(self) -> bool:
        """Whether the cloud may have made the change all the same."""
        return self in {Fault.NO_ANSWER, Fault.SERVER_ERROR}


class CloudError(BootstrapError):
    """A cloud refused a call or did not answer."""

    @property
    def fault(self) -> Fault | None:
        """Why the same call may succeed soon; None if it would fail again."""
        raise NotImplementedError

    @property
    def gone(self) -> bool:
        """Whether the resource does not exist."""
        raise NotImplementedError


def or_none(call: Callable[[], Answer]) -> Answer | None:
    """Return the result of `call`, or None if the resource does not exist."""
    try:
        return call()
    except CloudError as error:
        if error.gone:
            return None
        raise


def install_command(requirement: str) -> str:
    """Return a shell command that installs the package for this interpreter.

    It does not install an extra of bootstrap, since bootstrap is not on a package index.
    """
    prefix = Path(sys.prefix)
    python = shlex.quote(sys.executable)
    wanted = shlex.quote(requirement)
    if (prefix / "pipx_metadata.json").exists():
        inject = "sudo pipx inject --global" if prefix.is_relative_to("/opt/pipx") else "pipx inject"
        return f"{inject} {shlex.quote(prefix.name)} {wanted}"
    if find_spec("pip") is None:  # environments of uv have no pip
        return f"uv pip install --python {python} {wanted}"
    option = "--break-system-packages " if _is_managed(prefix) else ""
    return f"{python} -m pip install {option}{wanted}"


def _is_managed(prefix: Path) -> bool:
    """Return whether this is the distribution's own Python, in which pip needs --break-system-packages (PEP 668)."""
    marker = Path(sysconfig.get_path("stdlib")) / "EXTERNALLY-MANAGED"
    return prefix == Path(sys.base_prefix) and marker.exists()
