"""Reads the secret that an inventory refers to with `gsm`, whichever provider the cluster has."""

from __future__ import annotations

from base64 import b64decode

from bootstrap.clouds.gcp.api import Gcp
from bootstrap.clouds.retries import Retries
from bootstrap.errors import BootstrapError
from bootstrap.inventory.providers.gcp import GcpSettings
from bootstrap.model.secret import Secret
from bootstrap.model.substituted import as_written

_RETRIES = Retries("Google Cloud")  # shared, so that a later read waits for a lost connection


def read_reference(name: str, where: str, settings: object) -> Secret:
    """Return the newest version of a secret: its name, or `projects/PROJECT/secrets/NAME`."""
    project = settings.project if isinstance(settings, GcpSettings) else ""
    if not (project or name.startswith("projects/")):
        fix = f"write `gsm: projects/PROJECT/secrets/{as_written(name)}`"
        raise BootstrapError("the project of the secret is not known", where=where, fix=fix, code="E053")
    path = name if name.startswith("projects/") else f"projects/{project}/secrets/{name}"
    gcp = Gcp(project or path.split("/")[1], region="")
    gcp.retries = _RETRIES
    version = gcp.rest("secretmanager", "GET", f"v1/{path}/versions/latest:access").data
    return Secret(b64decode(version["payload"]["data"]).decode())
