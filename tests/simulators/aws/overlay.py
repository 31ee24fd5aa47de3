"""A fake AWS in memory: moto with patches for what it lacks.

with install() as cloud:
    boto3.client("ec2", region_name="eu-central-1").describe_instances()
    cloud.faults.add(Fault("throttle", "ec2:*", times=3))
"""

from __future__ import annotations

import os
import re
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import cache, partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from botocore import loaders
from botocore.exceptions import ConnectionClosedError
from moto import mock_aws
from moto.core.botocore_stubber import BotocoreStubber
from moto.core.request import normalize_request

from bootstrap.clouds.aws import Aws
from tests.simulators.aws import (
    balancers,
    commands,
    ec2,
    groups,
    lifecycle,
    logs,
    reserve,
    roles,
    scaling,
    speed,
    volumes,
)
from tests.simulators.aws.buckets import refuse_new_bucket
from tests.simulators.aws.cloud import (
    FABRIC,
    Call,
    Cloud,
    Fault,
    Faults,
    Imagined,
    current,
    error,
    read,
    refusal,
    refuse_fleet,
    refuse_region,
    start,
)
from tests.simulators.aws.free_tier import answer_plan
from tests.simulators.aws.patches import applied, replaces
from tests.simulators.aws.permissions import OWNER, DeniedError, check, identify, keeps
from tests.simulators.aws.policies import Demand
from tests.simulators.aws.reserve import pass_time

CODE = re.compile(r"<Code>([^<]*)</Code>|\"__type\": ?\"([^\"]*)\"")
READS = {"s3:GetObject", "s3:HeadObject"}
ONE_AT_A_TIME = threading.RLock()  # moto's compare-and-swap has two steps
__all__ = ["Cloud", "Fault", "Faults", "Imagined", "install", "raised"]

# Importing these modules registers their patches.
PATCHED = (balancers, commands, ec2, groups, lifecycle, logs, reserve, roles, scaling, volumes)


loader = cache(loaders.create_loader)  # cached, since loading a model takes half a second


@replaces(BotocoreStubber, "process_request", closes="requests never fail")
def answer(original: Any, self: Any, request: Any) -> Any:
    """(status, headers, body). ConnectionClosedError if the caller gets no answer."""
    cloud = current()
    normal = normalize_request(request)
    request.body = normal.get_data()  # a stream can only be read once
    call = read(normal)
    if call is None:
        return original(self, request)
    faults = cloud.faults.hitting(call, FABRIC in normal.headers)
    kinds = {fault.kind for fault in faults}
    for fault in faults:
        if fault.kind == "slow":
            cloud.sleep(fault.seconds)
    if "down" in kinds:
        raise ConnectionClosedError(endpoint_url=request.url)
    with ONE_AT_A_TIME:
        pass_time()
        lifecycle.make_snapshots()
        refused = next((why for why in (refusal(fault, call) for fault in faults) if why), None)
        if refused := refused or refuse_region(call) or refuse_fleet(call) or refuse_new_bucket(call):
            found = refused
        else:
            call, found = _checked(cloud, call, normal, lambda: _once(cloud, call, partial(original, self, request)))
        cloud.calls.append(replace(call, error=_code(found)))
    if "lost" in kinds:
        raise ConnectionClosedError(endpoint_url=request.url)
    return found


def _once(cloud: Cloud, call: Call, carry_out: Callable[[], Any]) -> Any:
    """The answer. A repeated client token gets that of the first call; volumes.py has the rules for volumes."""
    token = call.parameters.get("ClientToken")
    if token is None or call.operation == "CreateVolume":
        return answer_plan(call) or carry_out()
    found = cloud.tokens.get(token) or carry_out()
    if not _code(found):
        cloud.tokens[token] = found
    return found


def _checked(cloud: Cloud, call: Call, request: Any, done: Callable[[], Any]) -> tuple[Call, Any]:
    """The call with its principal, and the answer or a refusal."""
    try:
        principal = identify(call, request) if cloud.checked else OWNER
        call = replace(call, principal=principal.arn)
        cloud.keeps = partial(keeps, principal, call.region)
        if principal is not OWNER:
            _wait_for_iam(cloud, call)
        check(principal, call)
        found = done()
        if int(found[0]) == 404 and call.name in READS and not principal.may(_listing(call)):
            # Without permission to list, S3 answers 403 for a missing object.
            raise DeniedError("AccessDenied", "Access Denied", principal.arn)
    except DeniedError as denied:
        return replace(call, principal=denied.principal), error(call, denied.code, str(denied), 403)
    return call, found


def _listing(call: Call) -> Demand:
    return Demand("s3:ListBucket", f"arn:aws:s3:::{call.parameters['Bucket']}")


def _wait_for_iam(cloud: Cloud, call: Call) -> None:
    """A new role is not known everywhere at once."""
    late = cloud.faults.on("late-iam")
    began = cloud.known.setdefault(call.principal, cloud.now())
    if late and cloud.now() - began < late.seconds:
        raise DeniedError("AccessDenied", "the role is not known here yet", call.principal)


def _code(found: Any) -> str:
    status, _, body = found
    if int(status) < 400:
        return ""
    text = body.decode(errors="replace") if isinstance(body, bytes) else str(body)
    code = CODE.search(text)
    return next((one for one in code.groups() if one), "") if code else str(status)


@contextmanager
def raised(cloud: Cloud) -> Iterator[Cloud]:
    """Start the fake AWS for requests from anywhere."""
    take_down = start(cloud)
    try:
        # Loading moto's thousand images takes a second per region, and `images` has the ones needed here. Keys
        # that only encrypt need no RSA key pair.
        slow = {"moto.settings.ec2_load_default_amis": False, "moto.kms.models.generate_private_key": None}
        with applied(), speed.applied(), ExitStack() as stack:
            for name, answer in slow.items():
                stack.enter_context(patch(name, lambda *_, answer=answer: answer))
            yield cloud
    finally:
        take_down()


create_client = Aws._create_client
clients = {}


def shared_client(aws: Aws, service: str) -> Any:
    """A client that all tests of this process share, since creating one takes longer than most calls."""
    key = (service, aws.region, os.environ.get("AWS_ACCESS_KEY_ID"))
    if key not in clients:
        clients[key] = create_client(aws, service)
    return clients[key]


@contextmanager
def install(cloud: Cloud | None = None) -> Iterator[Cloud]:
    """Also redirect boto3 in this process, with fake credentials. Its retries sleep on the cloud's clock."""
    with ExitStack() as stack:
        found = stack.enter_context(raised(cloud or Cloud()))
        stack.enter_context(patch("botocore.session.create_loader", loader))
        stack.enter_context(patch("botocore.endpoint.time", SimpleNamespace(sleep=found.sleep)))
        clock = SimpleNamespace(sleep=found.sleep, monotonic=time.monotonic)
        stack.enter_context(patch("bootstrap.clouds.retries.time", clock))
        stack.enter_context(patch.object(Aws, "_create_client", shared_client))
        stack.enter_context(mock_aws())
        yield found
