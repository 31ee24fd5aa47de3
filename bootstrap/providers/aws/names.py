"""Names of a cluster's resources on AWS."""

from __future__ import annotations

from bootstrap.model.naming import fit


def aws_bucket(cluster: str, region: str, account: str) -> str:
    """Name of a cluster's S3 bucket, which must be unique across all AWS accounts."""
    return fit(f"bootstrap-{cluster}-{region}-{account}", 63)


def aws_role(cluster: str, region: str, role: str) -> str:
    """Name of the IAM role and instance profile of a role. It includes the region, because IAM is global."""
    return fit(f"bootstrap-{cluster}-{region}-{role}", 64)


def aws_key(cluster: str, role: str) -> str:
    """Alias of the KMS key for secrets that only this role and the managers can read."""
    return f"alias/bootstrap-{cluster}-{role}"
