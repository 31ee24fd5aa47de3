"""Reads the secret that an inventory refers to with `ssm`, whichever provider the cluster has."""

from __future__ import annotations

from bootstrap.clouds.aws import Aws
from bootstrap.clouds.retries import Retries
from bootstrap.inventory.providers.aws import AwsSettings
from bootstrap.model.secret import Secret

_RETRIES = Retries("AWS")  # shared, so that a later read waits for a lost connection


def read_reference(name: str, _where: str, settings: object) -> Secret:
    """Return a parameter of Systems Manager.

    Without a cluster on AWS, the user's own configuration names the region.
    """
    aws = Aws(settings.region, settings.profile) if isinstance(settings, AwsSettings) else Aws("")
    aws.retries = _RETRIES
    return Secret(str(aws.call("ssm", "get_parameter", Name=name, WithDecryption=True)["Parameter"]["Value"]))
