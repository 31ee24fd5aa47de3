from __future__ import annotations

import pytest

from bootstrap.agent.store.objects import ObjectStore
from bootstrap.clouds.aws import Aws
from bootstrap.providers.aws.state.store import cluster_bucket
from bootstrap.providers.object_store import ParallelStore
from tests.agent.store.contract import ControlContract
from tests.providers.aws.prerequisite_runs import aws_cluster


@pytest.fixture
def store(aws: Aws) -> ObjectStore:
    aws.call("s3", "create_bucket", Bucket="ours", CreateBucketConfiguration={"LocationConstraint": aws.region})
    return ParallelStore(cluster_bucket(aws, aws_cluster(bucket="ours")), "prod", {})


class TestAwsStore(ControlContract):
    """The tests of all control objects, with S3 as the command line uses it."""
