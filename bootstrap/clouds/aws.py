"""API calls to AWS by boto3's names, with errors that say what to do. The only module that imports boto3."""

from __future__ import annotations

import getpass
import json
import re
import shlex
import sys
import threading
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from pathlib import Path
from typing import Any

from bootstrap.clouds import ONLY_IF_NEW, USE_OPERATOR, Answer, CloudError, Fault, install_command
from bootstrap.clouds.reads import Reads
from bootstrap.clouds.retries import SHORT_TIMEOUT, Retries, limit_answer_time
from bootstrap.errors import BootstrapError

SDK = "boto3[crt]>=1.41"  # can use the credentials of `aws login`; the same as in pyproject.toml
READ_PREFIXES = ("describe_", "filter_", "get_", "head_", "list_", "simulate_")  # they change nothing
# The operations of SSM Run Command concern only one machine, so they bypass the cache of reads.
COMMANDS = frozenset({"send_command", "cancel_command", "get_command_invocation"})
LOOK_PAUSES = (1.0, 2.0, 3.0, 4.0)  # seconds before each look for the effect of a failed call, which AWS lists late
OPTIONAL_SERVICES = frozenset({"ecr", "freetier", "service-quotas"})  # give up soon if a firewall blocks them
MAIN_REGION = "us-east-1"  # no account can disable it
LOGIN_OPERATIONS = frozenset({"AssumeRole", "CreateOAuth2Token"})  # botocore calls them for a role, or to renew a login
RERUN_HINT = "run the same command again to continue"
POLICY_HINT = f"{USE_OPERATOR}; only to that role, attach the policy that `bootstrap iam FILE` prints"
_REGION_HINT = (
    f"; {ONLY_IF_NEW}, and the account is limited to certain regions, set `aws.region` to one of them "
    "(a project of AWS's new sign-up has only one, which AWS Settings shows)"
)
_GONE = re.compile(r"NotFound|NoSuch|NotExist|^404$|InvalidParameterValue\.Missing")
_THROTTLED = re.compile(r"Throttl|RequestLimitExceeded|TooManyRequests|SlowDown|PriorRequestNotComplete")
_SERVER_FAILED = re.compile(r"^RequestTimeout|^IDPCommunicationError$|^InternalError$")  # also with a status below 500
# Matches "OPERATION:ERROR_CODE" if AWS refuses to repeat a change because it is already made.
_MADE_BEFORE = re.compile(
    r"^(delete|detach|disassociate|release|remove|replace_route_table|revoke)\w*:.*(NotFound|NoSuch)"
    r"|^(delete_auto_scaling_group|delete_policy|detach_load_balancer_target_groups):ValidationError$"
    r"|^schedule_key_deletion:KMSInvalidStateException$|^modify_volume:IncorrectModificationState$"
)
_INVALID = re.compile(r"InvalidClientTokenId|UnrecognizedClient|InvalidAccessKeyId|AuthFailure|Signature|TooSkewed")
_DENIED = re.compile(r"AccessDenied|Unauthorized|^403$|NotAuthorized")
# AWS has one code for all denials. Only the message names the kind of policy, in a documented form.
_DENYING_POLICY = re.compile(
    r"explicit deny in an? (.+? (?:policy|boundary))|because no (?!identity-|resource-)(.+?) allows"
)
_OTHER_PARTITION = re.compile(r"cn-|eusc-|\w+-(gov|iso)")  # regions whose accounts are unknown in MAIN_REGION
_EXHAUSTED = re.compile(r"LimitExceeded|Quota|InsufficientInstanceCapacity")
# Refusals that pass by themselves, mostly because a resource is new or is being changed.
_TRANSIENT = re.compile(
    r"^Incorrect\w*State$|^InvalidState$|InProgress|Concurrent|Contention|^ConditionalRequestConflict|OperationAborted|"
    r"PreconditionFailed|TooManyUpdates|Timeout|ServiceLinkedRoleFailure|Temporarily|InsufficientVolumeCapacity"
)
_FIXES = {  # by AWS's error code
    "PendingVerification": "wait for AWS's email that it has validated your account for this region (up to four hours)",
    "OptInRequired": "complete the account's sign-up, or subscribe to the image",
    "VolumeModificationRateExceeded": "wait up to 24 hours, in which AWS allows four modifications of a volume",
    "TooManyLoadBalancers": "delete a load balancer in this region, or ask AWS for a higher quota",
    "TooManyTargetGroups": "delete a target group in this region, or ask AWS for a higher quota",
    "TooManyBuckets": "delete a bucket, ask AWS for a higher quota, or set `aws.bucket`",
}
ADDRESS_QUOTA_CODE = "L-0263D0A3"  # "EC2-VPC Elastic IPs": 5 by default
VPC_QUOTA_CODE = "L-F678F1CE"  # "VPCs per Region": 5 by default
NO_ADDRESSES_HINT = "write `egress: public` under `aws.network`, which needs no NAT gateways and no Elastic IPs"
NO_VPC_HINT = "use an existing VPC with `aws.network.vpc`"
_QUOTA_FIXES = {  # by AWS's error code
    "AddressLimitExceeded": f"{NO_ADDRESSES_HINT}, or request a higher quota of Elastic IPs ({ADDRESS_QUOTA_CODE})",
    "VpcLimitExceeded": f"{NO_VPC_HINT}, or request a higher quota of VPCs ({VPC_QUOTA_CODE})",
}
_LOGIN = re.compile(r"redential|Profile|SSO|Token|Login|MFA|Config")  # botocore's errors that a login or ~/.aws solves
_CHOOSE_PROFILE = "set `aws.profile` or AWS_PROFILE to a profile that `aws configure list-profiles` lists, or "
_SETTINGS_FIXES = {  # by botocore's error: what to try before the advice to log in
    **dict.fromkeys(("ProfileNotFound", "NoCredentialsError"), _CHOOSE_PROFILE),
    **dict.fromkeys(
        ("SSOTokenLoadError", "UnauthorizedSSOTokenError", "TokenRetrievalError"), "with `aws sso login`, "
    ),
    "ConfigParseError": "correct this file, and ",
}


class AwsError(CloudError):
    """AWS refused the call or did not answer. `reason` is AWS's error code, such as `InvalidVpcID.NotFound`, or ""."""

    def __init__(
        self, what: str, *, where: str, fix: str, code: str, reason: str = "", fault: Fault | None = None
    ) -> None:
        super().__init__(what, where=where, fix=fix, code=code)
        self.reason = reason
        self._fault = fault

    @property
    def fault(self) -> Fault | None:
        return self._fault

    @property
    def gone(self) -> bool:
        """Whether the error means that the resource does not exist."""
        return _GONE.search(self.reason) is not None

    @property
    def lacks_permission(self) -> bool:
        """Whether the call is denied because the caller's policies do not allow it, and not by another policy."""
        return self.code == "aws_denied" and not _DENYING_POLICY.search(self.what)


class Aws:
    """One account in one region: `call("ec2", "describe_vpcs", VpcIds=[…])`. Safe to use from several threads.

    Without a `region`, it is the one in the user's AWS configuration. `before_change` runs before each call that changes
    something. It raises if the run has lost its lock. Calls that only read pass through `reads`, which can cache them.
    `retries` repeats each call after a passing fault, in place of botocore, whose retries last only seconds.
    """

    def __init__(self, region: str, profile: str | None = None, account: str | None = None) -> None:
        self.region = region
        self.before_change: Callable[[], None] = lambda: None
        self.reads = Reads()
        self.retries = Retries("AWS")
        self._optional_retries = Retries("AWS", timeout=SHORT_TIMEOUT)
        # The buckets that this run has created, which S3 may not know yet, each with the sleep function for retries.
        self.new_buckets: dict[str, Callable[[float], None]] = {}
        self.profile = profile
        self._expected = account  # the ID of the account that the inventory names, if any
        self._lock = threading.RLock()
        self._session: Any = None
        self._signer: Any = None
        self._clients: dict[str, Any] = {}
        self._account = ""
        self._has_state = threading.Event()  # set once the cluster's bucket has had an object; copies share it

    def call(self, service: str, operation: str, *, is_done: Any = None, **params: Any) -> dict[str, Any]:
        """Return the answer of one operation, with the content of its `Body` as bytes. Raises AwsError.

        A change that would create a second resource if it were repeated, and has no client token, needs `is_done`, a
        function that looks for the effect of a failed attempt. The answer is {} if such an attempt has made the change.
        """
        if operation in COMMANDS and operation.startswith(READ_PREFIXES):
            return self._retry(service, operation, lambda: self._send(service, operation, params))
        if operation == "send_command":
            self.before_change()
        if operation in COMMANDS:
            return self._change(service, operation, params, is_done)
        if not operation.startswith(READ_PREFIXES):
            self.before_change()
            with self.reads.changing():
                return self._change(service, operation, params, is_done)
        question = (service, operation, repr(sorted(params.items())))
        send = partial(self._send, service, operation, params)
        answer: dict[str, Any] = self.reads.ask(question, lambda: self._retry(service, operation, send))
        return answer

    def _change(
        self, service: str, operation: str, params: Mapping[str, Any], is_done: Callable[[], object] | None
    ) -> dict[str, Any]:
        """Make a change once, however often its call is repeated."""
        if self._takes_token(service, operation):
            params = {"ClientToken": str(uuid.uuid4()), **params}
        is_repeated = False
        may_be_done = False

        def attempt() -> dict[str, Any]:
            nonlocal is_repeated, may_be_done
            if may_be_done and is_done is not None and self._becomes_true(is_done):
                return {}
            if is_repeated and operation != "cancel_command":
                self.before_change()  # the lock may have expired meanwhile
            is_repeated = True
            try:
                return self._send(service, operation, params)
            except AwsError as error:
                if may_be_done and _MADE_BEFORE.search(f"{operation}:{error.reason}"):
                    return {}
                may_be_done |= error.fault is not None and error.fault.may_have_effect
                raise

        return self._retry(service, operation, attempt)

    def _takes_token(self, service: str, operation: str) -> bool:
        meta = self._client(service).meta
        name = meta.method_to_api_mapping.get(operation)
        shape = meta.service_model.operation_model(name).input_shape if name else None
        return shape is not None and "ClientToken" in shape.members

    def _becomes_true(self, look: Callable[[], object]) -> bool:
        for seconds in LOOK_PAUSES:
            self.retries.pause(seconds)
            self.reads.forget()
            if look():
                return True
        return False

    def _retry(self, service: str, operation: str, send: Callable[[], Answer]) -> Answer:
        """Return the result of `send`. Expired credentials get one more attempt, since botocore may renew them."""
        retries = self._optional_retries if service in OPTIONAL_SERVICES else self.retries
        try:
            return retries.run(_name_call(service, operation), send)
        except AwsError as error:
            if "Expired" not in error.reason:
                raise
        return retries.run(_name_call(service, operation), send)

    def _send(self, service: str, operation: str, params: Mapping[str, Any]) -> dict[str, Any]:
        client = self._client(service)
        if not hasattr(client, operation):
            raise AwsError("boto3 is too old", where=f"{service}:{operation}", fix=_install_hint(), code="tool_missing")
        with self._translate_errors(service, operation):
            answer: dict[str, Any] = getattr(client, operation)(**params)
            if (body := answer.get("Body")) is not None:  # read here, so that a lost connection is translated
                answer["Body"] = body.read()
            if operation in {"get_object", "put_object"}:
                self._has_state.set()
            return answer

    def list_all(self, service: str, operation: str, key: str, **params: Any) -> list[Any]:
        """Return the items under `key` from all pages of the answer. Raises AwsError."""
        client = self._client(service)
        if not client.can_paginate(operation):
            return list(self.call(service, operation, **params).get(key) or ())

        def read() -> list[Any]:
            with self._translate_errors(service, operation):
                items: list[Any] = []
                for page in client.get_paginator(operation).paginate(**params):
                    items += page.get(key) or ()
                return items

        question = (service, operation, key, repr(sorted(params.items())))
        return list(self.reads.ask(question, lambda: self._retry(service, operation, read)))

    def presign_upload(self, seconds: int, **params: Any) -> str:
        """Return a URL for `put_object` with these parameters, at the endpoint that the machines use. Raises AwsError.

        It expires after `seconds`, or with this user's credentials.
        """
        self._client("s3")  # creates the session
        with self._lock, translate_errors("s3", "put_object", self.profile):
            if self._signer is None:
                self._signer = self._create_signer()
            return str(self._signer.generate_presigned_url("put_object", Params=params, ExpiresIn=seconds))

    def _create_signer(self) -> Any:
        """Return a client that ignores the user's settings for endpoints, which the machines may not reach."""
        import boto3  # noqa: PLC0415 - slow to import, and an optional extra
        from botocore.config import Config  # noqa: PLC0415 - likewise

        endpoint = f"https://s3.{self.region}.amazonaws.com"
        if self.region.startswith("cn-"):
            endpoint += ".cn"
        style = {"addressing_style": "path", "use_accelerate_endpoint": False, "use_dualstack_endpoint": False}
        config = Config(signature_version="s3v4", s3=style, use_fips_endpoint=False, use_dualstack_endpoint=False)
        session = self._session or boto3.Session(profile_name=self.profile)
        return session.client("s3", region_name=self.region, endpoint_url=endpoint, config=config)

    @property
    def account(self) -> str:
        """The 12-digit ID of the credentials' account. BootstrapError E120 if the inventory expects another one."""
        with self._lock:
            if not self._account:
                account = str(self.call("sts", "get_caller_identity")["Account"])
                if self._expected not in {None, account}:
                    what = f"the credentials belong to account {account}, but the inventory expects {self._expected}"
                    fix = "set AWS_PROFILE or `aws.profile` to a profile of that account; nothing was changed"
                    raise BootstrapError(what, where="aws.account", fix=fix, code="E120")
                self._account = account
            return self._account

    @contextmanager
    def _translate_errors(self, service: str, operation: str) -> Iterator[None]:
        """Translate botocore's errors into AwsError.

        Also detects a region that is not enabled, whose endpoints only say that the credentials are invalid.
        """
        try:
            with translate_errors(service, operation, self.profile):
                yield
        except AwsError as error:
            if error.code == "aws_denied" and "control policy" in error.what:
                error.what += f" in {self.region}"
                error.fix += "" if self._has_state.is_set() else _REGION_HINT
            if not (_INVALID.search(error.reason) and self._is_region_disabled):
                raise
            enable = f"`aws account enable-region --region-name {self.region}`"
            fix = f"run {enable} and wait until AWS has enabled it; {ONLY_IF_NEW}, set `aws.region` to another one instead"
            what = f"the account has not enabled the region {self.region}"
            raise AwsError(what, where="aws.region", fix=fix, code="E120", reason=error.reason) from error

    @cached_property
    def _is_region_disabled(self) -> bool:
        """Whether the region needs an opt-in that the account lacks. False if that cannot be found out."""
        if self.region in {"", MAIN_REGION} or _OTHER_PARTITION.match(self.region):
            return False
        try:
            regions = Aws(MAIN_REGION, self.profile).list_all("ec2", "describe_regions", "Regions", AllRegions=True)
        except AwsError:
            return False
        return any((raw["RegionName"], raw.get("OptInStatus")) == (self.region, "not-opted-in") for raw in regions)

    def _client(self, service: str) -> Any:
        if service in self._clients:  # calls must not wait until the client of another service is created
            return self._clients[service]
        with self._lock:
            if service not in self._clients:
                self._clients[service] = self._create_client(service)
            return self._clients[service]

    def _create_client(self, service: str) -> Any:
        try:
            import boto3  # noqa: PLC0415 - slow to import, and an optional extra
            from botocore.config import Config  # noqa: PLC0415 - likewise
            from botocore.session import get_session  # noqa: PLC0415 - likewise
        except ImportError as error:
            raise BootstrapError(
                "boto3 is not installed", where="provider aws", fix=_install_hint(), code="tool_missing"
            ) from error
        timeout = 3 if service in OPTIONAL_SERVICES else 10
        retries = {"mode": "standard", "total_max_attempts": 1}
        config = Config(
            retries=retries, max_pool_connections=32, connect_timeout=timeout, read_timeout=limit_answer_time(60)
        )
        with translate_errors(service, "connect", self.profile):
            if self._session is None:
                core = get_session()
                session = boto3.Session(botocore_session=core, profile_name=self.profile)
                # AWS renews a login only in the region that issued it, so the session keeps the profile's region.
                core.set_config_variable("region", session.region_name or self.region or None)
                _share_roles(core, self.region or None)
                self._session = session
            return self._session.client(service, region_name=self.region or None, config=config)


def _install_hint() -> str:
    return f"run `{install_command(SDK)}`, then {RERUN_HINT}"


class _RoleCache(dict[Any, Any]):
    """Temporary credentials of roles, by botocore's keys. Those that the `aws` command line has stored are used too.

    New ones are only kept in memory. All clients share them, since AWS accepts each MFA code only once.
    """

    def __contains__(self, key: object) -> bool:
        if not super().__contains__(key):
            with suppress(OSError, ValueError, RuntimeError):  # RuntimeError: the user has no home directory
                self[key] = json.loads((Path.home() / ".aws/cli/cache" / f"{key}.json").read_text(encoding="utf-8"))
        return super().__contains__(key)


_ROLE_CACHE = _RoleCache()


def _share_roles(session: Any, region: str | None) -> None:
    """Give a session of botocore a provider for roles that uses `_ROLE_CACHE` and `_ask_for_code`.

    Only the provider's constructor accepts a function that asks for MFA codes. It needs ProfileProviderBuilder, which
    botocore calls internal, for a `source_profile` with SSO, web identity or `credential_process`.
    """
    from botocore import credentials  # noqa: PLC0415 - installed with boto3

    chain = session.get_component("credential_provider")
    sources = [credentials.EnvProvider(), chain.get_provider("container-role"), chain.get_provider("iam-role")]
    roles = credentials.AssumeRoleProvider(
        load_config=lambda: session.full_config,
        client_creator=partial(session.create_client, region_name=region),
        cache=_ROLE_CACHE,
        profile_name=session.get_config_variable("profile") or "default",
        prompter=_ask_for_code,
        credential_sourcer=credentials.CanonicalNameCredentialSourcer(sources),
        profile_provider_builder=credentials.ProfileProviderBuilder(session, cache={}, region_name=region),
    )
    chain.insert_after("assume-role", roles)
    chain.remove("assume-role")  # removes the first one, which is botocore's


def _ask_for_code(question: str) -> str:
    """Ask for an MFA code, but only on a terminal. botocore would always ask on /dev/tty."""
    from botocore.exceptions import CredentialRetrievalError  # noqa: PLC0415 - installed with boto3

    if sys.stdin.isatty():
        return getpass.getpass(question)
    what = "the profile needs an MFA code, and there is no terminal to ask for it, or --no-input is set"
    raise CredentialRetrievalError(provider="assume-role", error_msg=what)


def _name_call(service: str, operation: str) -> str:
    """Return the name that policies use, such as `ec2:CreateVpc`."""
    return f"{service}:{''.join(part.title() for part in operation.split('_'))}"


def _fault_of_answer(reason: str, status: int) -> Fault | None:
    if status == 429 or _THROTTLED.search(reason):
        return Fault.THROTTLED
    is_exhausted = "Insufficient" in reason  # EC2 reports a lack of capacity as a server error
    if (status in {408, 500, 502, 503, 504} and not is_exhausted) or _SERVER_FAILED.search(reason):
        return Fault.SERVER_ERROR
    return None


def _fault_of_connection(error: Exception) -> Fault | None:
    from botocore import exceptions  # noqa: PLC0415 - installed with boto3

    lost = (exceptions.ConnectionError, exceptions.HTTPClientError, exceptions.IncompleteReadError)
    return Fault.NO_ANSWER if isinstance(error, lost) else None


@contextmanager
def translate_errors(service: str, operation: str, profile: str | None = None) -> Iterator[None]:
    """Translate botocore's errors into AwsError. `profile` is the inventory's, for the advice."""
    from botocore.exceptions import BotoCoreError, ClientError, MissingDependencyException  # noqa: PLC0415 - installed with boto3
    from botocore.parsers import ResponseParserError  # noqa: PLC0415 - likewise

    where = _name_call(service, operation)
    check = "aws sts get-caller-identity" + (f" --profile {shlex.quote(profile)}" if profile else "")
    login = f"log in until `{check}` succeeds, then {RERUN_HINT}"
    try:
        yield
    except ClientError as error:
        reason = str(error.response.get("Error", {}).get("Code", ""))
        message = str(error.response.get("Error", {}).get("Message", "")) or reason
        status = int(error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0))
        if error.operation_name in LOGIN_OPERATIONS:
            fix = login
            code = "E120"
        else:
            fix, code = _advice(reason, message, status, check)
        what = f"{message.rstrip('.')} ({reason})"
        fault = _fault_of_answer(reason, status)
        raise AwsError(what, where=where, fix=fix, code=code, reason=reason, fault=fault) from error
    except MissingDependencyException as error:
        what = "your kind of AWS login or endpoint needs the package awscrt, which is not installed"
        raise AwsError(what, where=where, fix=_install_hint(), code="tool_missing") from error
    except BotoCoreError as error:
        if _LOGIN.search(type(error).__name__):
            fix = login
            code = "E120"
        else:
            fix = f"check your network connection, then {RERUN_HINT}"
            code = "aws_unreachable"
        fix = _SETTINGS_FIXES.get(type(error).__name__, "") + fix
        if profile and type(error).__name__ == "ProfileNotFound":
            fix += "; for a login without a profile, as in CI, replace `aws.profile` with `aws.account`"
        raise AwsError(
            str(error).rstrip("."), where=where, fix=fix, code=code, fault=_fault_of_connection(error)
        ) from error
    except ResponseParserError as error:
        what = "the answer is not one of AWS"
        fix = f"check your proxy and the variable AWS_ENDPOINT_URL, then {RERUN_HINT}"
        raise AwsError(what, where=where, fix=fix, code="aws_unreachable", fault=Fault.NO_ANSWER) from error
    except (FileNotFoundError, PermissionError) as error:  # botocore does not translate these
        what = f"cannot use {error.filename}, which your AWS settings name: {error.strerror}"
        fix = f"correct the profile's `credential_process` or token file, then {RERUN_HINT}"
        raise AwsError(what, where=where, fix=fix, code="E120") from error


def _advice(reason: str, message: str, status: int, check: str) -> tuple[str, str]:
    """Return the fix and our error code for AWS's error code `reason`, its message and its HTTP status.

    `check` is a command with which the user can test the credentials. E120 is our code for unusable credentials.
    """
    if reason in _FIXES:
        return f"{_FIXES[reason]}, then {RERUN_HINT}", "aws_refused"
    if _THROTTLED.search(reason):
        return f"AWS limits the rate of calls; wait a minute, then {RERUN_HINT}", "aws_throttled"
    if "Expired" in reason:
        return f"renew your credentials until `{check}` succeeds, then {RERUN_HINT}", "E120"
    if _INVALID.search(reason):  # AWS gives the same reason for a wrong clock and for a region that is not enabled
        return (
            f"check your credentials with `{check}`, this machine's clock, and that the region is "
            f"enabled in your account, then {RERUN_HINT}"
        ), "E120"
    if _DENIED.search(reason):
        return f"{_denial_advice(message)}, then {RERUN_HINT}", "aws_denied"
    if _EXHAUSTED.search(reason):
        fix = _QUOTA_FIXES.get(reason, "ask AWS for a higher quota, or choose another machine type or zone")
        return f"{fix}, then {RERUN_HINT}", "aws_quota"
    return _general_advice(reason, status), "aws_refused"


def _denial_advice(message: str) -> str:
    """Return the fix for a denial.

    Our policy helps only if a permission is missing, not if another policy denies or limits it.
    """
    match = _DENYING_POLICY.search(message)
    if not match:
        return POLICY_HINT
    policy = match[1] or match[2]
    if not policy.endswith("control policy"):
        return f"use another identity, or change the {policy} that prevents this"
    return "ask an administrator to change the organization's policy"


def _general_advice(reason: str, status: int) -> str:
    if status >= 500 or _TRANSIENT.search(reason):
        return RERUN_HINT
    if _GONE.search(reason):
        return f"check the names and IDs in the inventory; if it was deleted meanwhile, {RERUN_HINT}"
    return "correct what AWS's message names, in the inventory or in the account"
