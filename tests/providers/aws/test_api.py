"""Calls through boto3: the errors for a missing installation and for expired credentials."""

from __future__ import annotations

import getpass
import io
import json
import sys
import tomllib
from datetime import UTC, datetime, timedelta
from hashlib import sha1
from pathlib import Path
from unittest.mock import Mock, patch

import pytest
from botocore.exceptions import (
    ClientError,
    CredentialRetrievalError,
    EndpointConnectionError,
    ProfileNotFound,
    TokenRetrievalError,
)
from moto import mock_aws

from bootstrap import clouds
from bootstrap.agent.store.objects import ObjectStore
from bootstrap.clouds.aws import SDK, Aws, AwsError, translate_errors
from bootstrap.errors import BootstrapError
from bootstrap.providers.aws.state.store import cluster_bucket
from bootstrap.providers.control import read
from tests.cli.test_root import Terminal
from tests.fakes.clock import FakeClock
from tests.providers.aws.prerequisite_runs import aws_cluster
from tests.simulators.aws.overlay import Cloud, Fault, install

PROJECT = Path(__file__).parents[3] / "pyproject.toml"


def test_the_fix_is_a_command_for_this_interpreter(monkeypatch: pytest.MonkeyPatch) -> None:
    """It installs boto3 itself, since bootstrap is on no package index."""
    monkeypatch.setitem(sys.modules, "boto3", None)

    with pytest.raises(BootstrapError, match="boto3 is not installed") as missing:
        Aws("eu-central-1").call("sts", "get_caller_identity")

    assert f"{sys.executable} -m pip install" in missing.value.fix
    assert "swarm-bootstrap" not in missing.value.fix


@pytest.mark.parametrize(
    ("prefix", "command"),
    [
        ("home/pipx/venvs/swarm-bootstrap", "pipx inject swarm-bootstrap 'boto3[crt]>=1.41'"),
        ("home/pipx/venvs/swarm-bootstrap-2", "pipx inject swarm-bootstrap-2 'boto3[crt]>=1.41'"),
    ],
)
def test_the_command_for_pipx(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, prefix: str, command: str) -> None:
    (tmp_path / prefix).mkdir(parents=True)
    (tmp_path / prefix / "pipx_metadata.json").touch()
    monkeypatch.setattr(sys, "prefix", str(tmp_path / prefix))

    assert clouds.install_command(SDK) == command


def test_an_environment_without_pip(monkeypatch: pytest.MonkeyPatch) -> None:
    """Environments of uv have no pip."""
    monkeypatch.setattr(clouds, "find_spec", lambda _: None)

    assert clouds.install_command(SDK) == f"uv pip install --python {sys.executable} 'boto3[crt]>=1.41'"


def test_the_version_is_that_of_the_project() -> None:
    assert tomllib.loads(PROJECT.read_text())["project"]["optional-dependencies"]["aws"] == [SDK]


@pytest.mark.parametrize(("service", "operation"), [("s3", "list_buckets"), ("ssm", "describe_parameters")])
def test_expired_credentials_fail_at_once(service: str, operation: str) -> None:
    """After two attempts, since the credentials may have been renewed. botocore alone would retry for half a minute."""
    clock = FakeClock()
    with install(Cloud(now=clock.now, sleep=clock.sleep)) as cloud:
        cloud.faults.add(Fault("expired"))
        with pytest.raises(AwsError, match="expired") as caught:
            Aws("eu-central-1").call(service, operation)

        assert caught.value.code == "E120"
        assert "renew your credentials" in caught.value.fix
        assert len(cloud.calls) == 2


def test_reading_the_control_object_has_the_same_fix() -> None:
    """An error of the store has the same fix as one of a direct call."""
    clock = FakeClock()
    with install(Cloud(now=clock.now, sleep=clock.sleep)) as cloud:
        store = ObjectStore(cluster_bucket(Aws("eu-central-1"), aws_cluster(bucket="ours")), "prod")
        cloud.faults.add(Fault("expired"))
        with pytest.raises(BootstrapError, match=r"the control object: .*expired") as caught:
            read(store, "prod")

        assert caught.value.code == "E120"
        assert "renew your credentials" in caught.value.fix


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (TokenRetrievalError(provider="sso", error_msg="Token has expired and refresh failed"), "E120"),
        (CredentialRetrievalError(provider="custom-process", error_msg="exit status 1"), "E120"),
        (ProfileNotFound(profile="prod"), "E120"),
        (ClientError({"Error": {"Code": "AccessDenied", "Message": "invalid MFA code"}}, "AssumeRole"), "E120"),
        (EndpointConnectionError(endpoint_url="https://ec2.eu-central-1.amazonaws.com"), "aws_unreachable"),
    ],
    ids=["sso", "process", "profile", "mfa", "network"],
)
def test_only_network_errors_suggest_to_check_the_network(error: Exception, code: str) -> None:
    """The first one is an expired login of `aws sso login`."""
    with pytest.raises(AwsError) as caught, translate_errors("ec2", "describe_vpcs"):
        raise error

    assert caught.value.code == code
    assert ("aws sts get-caller-identity" in caught.value.fix) is (code == "E120")


def test_credentials_that_a_region_refuses_can_be_valid() -> None:
    """AWS calls them invalid in a region that the account has not enabled, which cannot always be found out."""
    with install() as cloud:
        cloud.faults.add(Fault("error", code="InvalidClientTokenId", status=403))
        with pytest.raises(AwsError) as caught:
            _ = Aws("eu-south-1").account

    assert caught.value.code == "E120"
    assert "region is enabled" in caught.value.fix


@pytest.fixture
def role(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """What the profile `work` of this user assumes: a role that needs an MFA code."""
    arn = "arn:aws:iam::123456789012:"
    found = {"RoleArn": f"{arn}role/{tmp_path.name}", "SerialNumber": f"{arn}mfa/me"}
    config = f"""
[profile keys]
aws_access_key_id = testing
aws_secret_access_key = testing

[profile work]
source_profile = keys
role_arn = {found["RoleArn"]}
mfa_serial = {found["SerialNumber"]}
"""
    (tmp_path / ".aws/cli/cache").mkdir(parents=True)
    (tmp_path / ".aws/config").write_text(config)
    monkeypatch.setenv("HOME", str(tmp_path))
    return found


def test_without_a_terminal_the_login_of_the_aws_command_line_is_used(
    role: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Botocore alone would ask for an MFA code on /dev/tty, even during completion."""
    monkeypatch.setattr(sys, "stdin", io.StringIO())
    with mock_aws(), pytest.raises(AwsError, match="needs an MFA code") as caught:
        _ = Aws("eu-central-1", "work").account
    assert caught.value.code == "E120"
    assert "`aws sts get-caller-identity --profile work`" in caught.value.fix

    end = (datetime.now(UTC) + timedelta(hours=1)).isoformat()
    login = {"AccessKeyId": "testing", "SecretAccessKey": "testing", "SessionToken": "testing", "Expiration": end}
    name = sha1(json.dumps(role, sort_keys=True).encode()).hexdigest()
    (tmp_path / f".aws/cli/cache/{name}.json").write_text(json.dumps({"Credentials": login}))

    with mock_aws():
        assert Aws("eu-central-1", "work").account == "123456789012"


@pytest.mark.usefixtures("role")
def test_an_mfa_code_is_asked_for_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """AWS accepts it only once. The credentials are not written to a file."""
    questions: list[str] = []
    monkeypatch.setattr(sys, "stdin", Terminal())
    monkeypatch.setattr(getpass, "getpass", lambda question: questions.append(question) or "123456")

    with mock_aws():
        assert [Aws("eu-central-1", "work").account for _ in range(2)] == ["123456789012"] * 2

    assert len(questions) == 1
    assert [file.name for file in tmp_path.rglob("*") if file.is_file()] == ["config"]


@pytest.mark.parametrize("source", ["credential_source = Environment", "source_profile = between"])
def test_a_role_can_be_assumed_with_variables_or_with_another_role(
    role: dict[str, str], tmp_path: Path, source: str
) -> None:
    with (tmp_path / ".aws/config").open("a") as config:
        config.write(f"[profile between]\nsource_profile = keys\nrole_arn = {role['RoleArn']}-between\n")
        config.write(f"[profile last]\n{source}\nrole_arn = {role['RoleArn']}-last\n")

    with mock_aws():  # sets the variables
        identity = Aws("eu-central-1", "last").call("sts", "get_caller_identity")

    assert f":assumed-role/{tmp_path.name}-last/" in identity["Arn"]


@pytest.mark.process
def test_a_role_can_be_assumed_with_the_credentials_of_a_process(role: dict[str, str], tmp_path: Path) -> None:
    """This fails if botocore changes ProfileProviderBuilder, which is not a public interface."""
    (tmp_path / "keys.json").write_text('{"Version": 1, "AccessKeyId": "AKIAEXAMPLE", "SecretAccessKey": "secret"}')
    with (tmp_path / ".aws/config").open("a") as config:
        config.write(f"[profile process]\ncredential_process = cat {tmp_path}/keys.json\n")
        config.write(f"[profile last]\nsource_profile = process\nrole_arn = {role['RoleArn']}-last\n")

    with mock_aws():
        identity = Aws("eu-central-1", "last").call("sts", "get_caller_identity")

    assert f":assumed-role/{tmp_path.name}-last/" in identity["Arn"]


@pytest.mark.parametrize(
    ("code", "status", "begins"),
    [
        ("InternalError", 500, "run the same command again"),
        ("IncorrectInstanceState", 400, "run the same command again"),
        ("InvalidParameterCombination", 400, "correct what AWS's message names"),
        ("ValidationError", 400, "correct what AWS's message names"),
        ("VolumeModificationRateExceeded", 400, "wait up to 24 hours"),
        ("PendingVerification", 400, "wait for AWS's email"),
    ],
)
def test_another_run_is_advised_only_if_the_error_passes(code: str, status: int, begins: str) -> None:
    answer = {"Error": {"Code": code, "Message": "no"}, "ResponseMetadata": {"HTTPStatusCode": status}}
    with pytest.raises(AwsError) as caught, translate_errors("ec2", "modify_volume"):
        raise ClientError(answer, "ModifyVolume")

    assert caught.value.fix.startswith(begins)


@pytest.mark.parametrize(
    ("why", "advice"),
    [
        (
            "with an explicit deny in a service control policy: arn:aws:organizations::1:policy/p",
            "ask an administrator",
        ),
        ("because no service control policy allows the ec2:CreateVpc action", "organization's policy"),
        ("with an explicit deny in a resource control policy", "organization's policy"),
        ("with an explicit deny in an identity-based policy", "change the identity-based policy"),
        ("because no permissions boundary allows the ec2:CreateVpc action", "change the permissions boundary"),
        ("because no identity-based policy allows the ec2:CreateVpc action", "attach the policy"),
        ("", "attach the policy"),
    ],
)
def test_our_policy_is_advised_only_if_it_can_help(why: str, advice: str) -> None:
    """A17."""
    answer = {"Error": {"Code": "UnauthorizedOperation", "Message": f"User: me is not authorized {why}"}}
    with pytest.raises(AwsError) as caught, translate_errors("ec2", "create_vpc"):
        raise ClientError(answer, "CreateVpc")

    assert (caught.value.code, advice in caught.value.fix) == ("aws_denied", True)
    assert ("bootstrap iam" in caught.value.fix) is (advice == "attach the policy")
    assert caught.value.fix.startswith("use the operator's role") is (advice == "attach the policy")


def test_another_region_is_not_advised_once_the_cluster_has_state() -> None:
    message = "not authorized with an explicit deny in a service control policy"
    denial = ClientError({"Error": {"Code": "UnauthorizedOperation", "Message": message}}, "DescribeVpcs")
    client = Mock(**{"describe_vpcs.side_effect": denial, "get_object.return_value": {}})
    aws = Aws("eu-central-1")

    def advise() -> str:
        with pytest.raises(AwsError) as caught:
            aws.call("ec2", "describe_vpcs")
        return caught.value.fix

    with patch.object(aws, "_client", return_value=client):
        assert "only if nothing of the cluster has been created yet" in advise().partition("set `aws.region`")[0]
        aws.call("s3", "get_object", Bucket="state", Key="prod/control.json")
        assert "region" not in advise()


def test_a_call_that_an_old_boto3_lacks_names_the_upgrade() -> None:
    with install(), pytest.raises(AwsError, match="too old") as caught:
        Aws("eu-central-1").call("sts", "get_something_new")

    assert SDK in caught.value.fix
