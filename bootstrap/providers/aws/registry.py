"""The ECR repositories to which `up` pushes the images that it builds: list them for IAM, and find missing ones."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator

from bootstrap.clouds.aws import Aws, AwsError
from bootstrap.inventory.providers.aws import ECR
from bootstrap.model.cluster import Cluster
from bootstrap.model.repositories import list_caches, list_pushed, slugify

# The IAM actions of a push. They include reads: the build takes its cache from the running image.
PUSH_ACTIONS = (
    "ecr:BatchCheckLayerAvailability",
    "ecr:BatchGetImage",
    "ecr:CompleteLayerUpload",
    "ecr:CreateRepository",
    "ecr:DescribeRepositories",
    "ecr:GetDownloadUrlForLayer",
    "ecr:InitiateLayerUpload",
    "ecr:PutImage",
    "ecr:UploadLayerPart",
)


def list_patterns(cluster: Cluster) -> list[tuple[str, str, str]]:
    """Return (account, region, name pattern) of the repositories to which an IAM policy must allow pushes.

    By default, an image is pushed to `REGISTRY/STACK-SERVICE`. The pattern `STACK-*` also covers the services that a
    stack gets later. Repositories that the compose files name (`is_named`), for an image or a build cache, are added.
    """
    names = [f"{stack.registry}/{slugify(stack.name)}-*" for stack in cluster.stacks if stack.registry]
    names += [target.repository for target in (*list_pushed(cluster), *list_caches(cluster)) if target.is_named]
    return sorted(set(_parse_names(names).values()))


def find_missing(aws: Aws, repositories: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield (full name, the `aws` command that creates it) for each of these repositories that does not exist.

    Other errors are ignored, such as a missing permission to describe a repository: the push will show any problem.

    A full name is `ACCOUNT.dkr.ecr.REGION.amazonaws.com/NAME`. Repositories in other registries are ignored.
    """
    for repository, (account, region, name) in _parse_names(repositories).items():
        regional = aws if region == aws.region else Aws(region, aws.profile)
        try:
            regional.call("ecr", "describe_repositories", registryId=account, repositoryNames=[name])
        except AwsError as error:
            if error.gone:
                options = ["--repository-name", name, "--region", region, "--registry-id", account]
                if aws.profile:
                    options += ["--profile", aws.profile]
                yield repository, f"aws ecr create-repository {shlex.join(options)}"


def _parse_names(names: Iterable[str]) -> dict[str, tuple[str, str, str]]:
    """Return (account, region, name) by full name, for those names that are in ECR."""
    # The first two groups of the pattern ECR are the account and the region.
    matches = (re.fullmatch(rf"{ECR}/(?P<name>.+)", name) for name in names)
    return {match[0]: (match[1], match[2], match["name"]) for match in matches if match}
