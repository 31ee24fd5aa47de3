"""KMS's lockout check is skipped only if it fails, since Control Tower's CT.KMS.PV.3 denies skipping it."""

from unittest.mock import patch

import pytest

from bootstrap.clouds.aws import Aws, AwsError
from bootstrap.providers.aws.state.secrets import Key, find_keys

pytestmark = pytest.mark.process
POLICY = {"Statement": [{"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "kms:*", "Resource": "*"}]}


def create_key(context, *, passes_check, may_skip):
    call = context.aws.call

    def answer(_, service, operation, **params):
        skips = params.get("BypassPolicyLockoutSafetyCheck")
        if skips and not may_skip:
            raise AwsError("explicit deny", where=operation, fix="", code="aws_denied", reason="AccessDeniedException")
        if "Policy" in params and not skips and not passes_check:
            reason = "MalformedPolicyDocumentException"
            raise AwsError("lockout", where=operation, fix="", code="aws_refused", reason=reason)
        return call(service, operation, **params)

    with patch.object(Aws, "call", answer):
        Key("bootstrap-prod-worker", "", context=context, policy_document=POLICY).create()


@pytest.mark.parametrize("is_administrator", [True, False])
def test_a_key_is_created_and_completed_if_the_check_passes_or_may_be_skipped(context, is_administrator):
    for _ in range(2):
        create_key(context, passes_check=is_administrator, may_skip=not is_administrator)

    assert len(find_keys(context, "bootstrap-prod-worker")) == 1


def test_otherwise_the_hint_names_an_own_key(context):
    with pytest.raises(AwsError) as caught:
        create_key(context, passes_check=False, may_skip=False)

    assert "`aws.kms_key`" in caught.value.fix
