"""AWS's late reads, and changes whose answer is lost."""

from __future__ import annotations

from datetime import timedelta
from unittest.mock import Mock

import pytest
from moto.kms.models import kms_backends

from bootstrap.clouds.aws import Aws, AwsError
from bootstrap.errors import LockedError
from bootstrap.providers.aws.context import AwsContext
from bootstrap.providers.aws.network.vpc import Vpc
from bootstrap.providers.aws.state.secrets import Key, find_keys
from bootstrap.providers.aws.state.store import S3Bucket, cluster_bucket, create_bucket
from tests.providers.aws.prerequisite_runs import ACCOUNT, REGION, aws_cluster, down, list_resources, locked, up
from tests.providers.aws.test_lockout_check import POLICY
from tests.simulators.aws.cloud import Fault, current

PROD = aws_cluster()
DENIED = {"code": "AccessDeniedException", "status": 400}


def count(name: str) -> int:
    return sum(call.name == name for call in current().calls)


def test_a_listed_object_is_read_again_and_a_missing_one_is_not(aws: Aws) -> None:
    bucket = cluster_bucket(aws, PROD)
    create_bucket(bucket, current().sleep)
    tag = bucket.put("prod/control/cluster.json", b"{}")
    assert (bucket.get("prod/control/cluster"), count("s3:GetObject")) == (None, 1)
    current().faults.add(Fault("error", "s3:GetObject", times=6, code="NoSuchKey", status=404))

    with aws.reads.one_pass():
        assert bucket.get("prod/control/cluster.json") == (b"{}", tag)


@pytest.mark.long
def test_down_waits_for_iam_kms_and_the_tags_of_the_bucket(aws: Aws, monkeypatch: pytest.MonkeyPatch) -> None:
    up(aws, PROD)
    current().faults.add(Fault("error", "iam:DeleteRole", times=3, code="DeleteConflict", status=409))
    current().faults.add(Fault("error", "kms:ScheduleKeyDeletion", times=50, **DENIED))
    stale = [cluster_bucket(aws, PROD).tags()] * 5
    tags = S3Bucket.tags
    monkeypatch.setattr(S3Bucket, "tags", lambda s3: stale.pop() if stale and tags(s3) == {} else tags(s3))

    down(aws, PROD)

    assert (stale, any(list_resources(aws).values())) == ([], False)


@pytest.mark.parametrize(("age", "message"), [(3600, "denied"), (0, "explicit deny in a service control policy")])
def test_other_denials_for_a_key_are_not_retried(context: AwsContext, age: int, message: str) -> None:
    key = Key("bootstrap-prod-worker", "", context=context, policy_document=POLICY)
    key.create()
    (made,) = find_keys(context, key.name)
    kms_backends[ACCOUNT][REGION].keys[made].creation_date -= timedelta(seconds=age)
    current().faults.add(Fault("error", "kms:ScheduleKeyDeletion", message=message, **DENIED))

    with pytest.raises(AwsError, match=message):
        key.delete()

    assert count("kms:ScheduleKeyDeletion") == 1


@pytest.mark.parametrize("kind", ["lost", "down", "error"])
def test_a_call_without_a_client_token_creates_one_resource(context: AwsContext, kind: str) -> None:
    current().faults.add(Fault(kind, "ec2:CreateVpc", times=1))
    Vpc("prod", "10.20.0.0/16", context=context).create()
    current().faults.add(Fault(kind, "kms:CreateKey", times=1))
    Key("bootstrap-prod-worker", "", context=context, policy_document=POLICY).create()

    made = [call.name for call in current().calls if not call.error]
    assert (made.count("ec2:CreateVpc"), made.count("kms:CreateKey")) == (1, 1)


def test_a_change_is_not_repeated_after_the_lock_was_lost(aws: Aws) -> None:
    def check_lock() -> None:
        if count("ec2:CreateVpc"):
            raise LockedError("lost")

    aws.before_change = check_lock
    current().faults.add(Fault("error", "ec2:CreateVpc", times=1))

    with pytest.raises(LockedError):
        aws.call("ec2", "create_vpc", CidrBlock="10.20.0.0/16")

    assert count("ec2:CreateVpc") == 1


def test_the_unused_bucket_is_deleted_if_the_answer_to_the_release_of_the_lock_is_lost(aws: Aws) -> None:
    with locked(aws, PROD, "up", 0.0):
        current().faults.add(Fault("lost", "s3:DeleteObject", times=1))

    assert aws.call("s3", "list_buckets")["Buckets"] == []


def test_no_command_is_sent_to_a_node_after_the_lock_was_lost(aws: Aws) -> None:
    aws.before_change = Mock(side_effect=LockedError("lost"))

    with pytest.raises(LockedError):
        aws.call("ssm", "send_command", InstanceIds=["i-0123456789abcdef0"], DocumentName="AWS-RunShellScript")

    assert count("ssm:SendCommand") == 0
