"""The current fake cloud: its clock, its machines, the calls that it received, and its faults."""

from __future__ import annotations

import json
import random
import re
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Any, Protocol

from moto import backend_index
from moto.core.parse import PROTOCOL_PARSERS
from moto.core.request import determine_request_protocol
from moto.core.routing import get_service_router
from moto.core.utils import get_service_model
from werkzeug.exceptions import NotFound

KEY = re.compile(r"Credential=([^/]+)/\d+/([^/]+)/([^/]+)/")  # access key, region, service
FABRIC = "x-lab-fabric"  # marks requests from hosts
SIGNED_HOST = "x-lab-host"  # the host name for which a request to loopback was signed
MODELS = {"servicequotas": "service-quotas"}  # services whose names differ between botocore and moto
SECRET = {"Body", "Value", "Plaintext", "CiphertextBlob"}  # parameters that are not logged
THROTTLED = {"ec2": ("RequestLimitExceeded", 503), "s3": ("SlowDown", 503), "ssm": ("ThrottlingException", 400)}
EXPIRED = {"ec2": ("RequestExpired", 400), "s3": ("ExpiredToken", 400), "ssm": ("ExpiredTokenException", 400)}
GLOBAL_SERVICES = {"iam", "sts", "freetier"}  # which policies about regions exempt
Answer = tuple[int, dict[str, str], str]


@dataclass(frozen=True)
class Call:
    """One request. `principal` is an ARN, or an access key if permissions are not checked; `error` is AWS's code."""

    service: str
    operation: str
    parameters: Mapping[str, Any] = field(default_factory=dict)
    region: str = ""
    principal: str = ""
    protocol: str = ""
    error: str = ""

    @property
    def name(self) -> str:
        """The name in policies: `s3:GetObject`."""
        return f"{self.service}:{self.operation}"


def read(request: Any) -> Call | None:
    """The call in an HTTP request; None if it is for no known service."""
    service = _service_at(f"{request.scheme}://{request.host}{request.raw_path}")
    service = next(
        (name for name in ("dlm", "freetier") if request.host.startswith(f"{name}.")), service
    )  # not in moto
    service = "elbv2" if service == "elb" else service  # both versions have the same host
    if service is None:
        return None
    service = MODELS.get(service, service)
    try:
        operation, parts = get_service_router(service).match(request)
    except (NotFound, NotImplementedError):
        return None
    model = get_service_model(service)
    protocol = determine_request_protocol(model, request)
    given: Any = {
        "method": request.method, "values": request.values, "headers": request.headers, "body": request.data,
        "url_path": request.path, "url_params": parts,
    }  # fmt: skip
    parameters = PROTOCOL_PARSERS[protocol](model.operation_model(operation.name)).parse(given)
    presigned = f"Credential={request.args.get('X-Amz-Credential')}"
    signed = KEY.search(request.headers.get("Authorization", presigned))
    key, region = (signed[1], signed[2]) if signed else ("", "")
    return Call(service, operation.name, dict(parameters), region, key, protocol)


@lru_cache
def _service_at(url: str) -> str | None:
    return next((name for name, pattern in backend_index.backend_url_patterns if pattern.match(url)), None)


def describe_call(call: Call) -> dict[str, Any]:
    """The call for the log, without secrets."""
    shown = {name: value for name, value in call.parameters.items() if name not in SECRET}
    return {"principal": call.principal, "call": call.name, "parameters": shown, "error": call.error}


@dataclass(frozen=True)
class Fault:
    """`kind` is one of:

    - throttle
    - error: 5xx, or `code` and `status`
    - expired: the credentials are
    - down: no connection
    - slow: `seconds` for each call
    - lost: the call succeeds, but its answer is lost
    - late-iam: a principal is refused in its first `seconds`
    - late-role: Auto Scaling's service-linked role is not usable for `seconds` after the account's first group
    - barren: a group whose name matches `calls` gets no instance, because of `message`
    - exhausted: `zone`, such as eu-central-1a, has no capacity left
    - invisible: DescribeInstances omits instances younger than `seconds`
    - stuck: the real host of an instance whose ID matches `calls` does not end when it is terminated
    - unprovisioned: a new load balancer ends in the state `failed`
    - slow-targets: a new target stays `initial` for `seconds`
    - sick-targets: the instances whose ID matches `calls` fail the health checks of load balancers
    - late-bucket: every other call finds no bucket in the first `seconds` after its creation
    - revoked-key: the account's KMS key for EBS is disabled
    - pages: of `size`

    `calls` is a pattern such as `ssm:*` or `ec2:Create*`. The fault ends after `times` calls and affects a `share` of
    them; with `hosts`, only calls from hosts, not those of the command line.
    """

    kind: str
    calls: str = "*"
    times: int | None = None
    share: float = 1.0
    hosts: bool = False
    seconds: float = 0.0
    size: int = 1
    code: str = "InternalError"
    status: int = 500
    message: str = "We encountered an internal error. Please try again."
    zone: str = ""


class Faults:
    """The active faults. Random choices are the same in every run."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._chance = random.Random(0)
        self._on: list[Fault] = []

    def add(self, fault: Fault) -> None:
        with self._lock:
            self._on.append(fault)

    def clear(self) -> None:
        with self._lock:
            self._on.clear()

    def on(self, kind: str) -> Fault | None:
        """The first fault of that kind, for kinds that do not hit single calls."""
        return next((one for one in self._on if one.kind == kind), None)

    def hitting(self, call: Call, host: bool = False) -> list[Fault]:
        """The faults for this call, which a `host` made or not. Each is counted."""
        with self._lock:
            meant = [one for one in self._on if fnmatchcase(call.name, one.calls) and (host or not one.hosts)]
            hit = [one for one in meant if self._chance.random() < one.share]
            for one in hit:
                if one.times is not None:
                    left = [replace(one, times=one.times - 1)] if one.times > 1 else []
                    at = self._on.index(one)
                    self._on[at : at + 1] = left
        return hit


def refusal(fault: Fault, call: Call) -> Answer | None:
    """The answer that replaces the real one; None for other kinds of faults."""
    if fault.kind == "throttle":
        code, status = THROTTLED.get(call.service, ("Throttling", 400))
        return error(call, code, "Rate exceeded", status)
    if fault.kind == "expired":
        code, status = EXPIRED.get(call.service, ("ExpiredToken", 403))
        return error(call, code, "The security token included in the request is expired", status)
    return error(call, fault.code, fault.message, fault.status) if fault.kind == "error" else None


def error(call: Call, code: str, message: str, status: int) -> Answer:
    """An error in the format of the call's protocol."""
    if "json" in call.protocol:
        return status, {"Content-Type": "application/x-amz-json-1.1"}, json.dumps({"__type": code, "message": message})
    details = f"<Code>{code}</Code><Message>{message}</Message>"
    body = {
        "ec2": f"<Response><Errors><Error>{details}</Error></Errors><RequestID>0</RequestID></Response>",
        "query": f"<ErrorResponse><Error><Type>Sender</Type>{details}</Error><RequestId>0</RequestId></ErrorResponse>",
    }.get(call.protocol, f"<Error>{details}<RequestId>0</RequestId></Error>")
    return status, {"Content-Type": "text/xml"}, body


class Shell(Protocol):
    """Runs one script on one machine."""

    def run(self, script: str, timeout: float) -> tuple[int, str, str]:
        """Run the script as root: (exit code, stdout, stderr). TimeoutError, or OSError if the machine powers off."""
        ...

    def stop(self) -> None:
        """End the script, from another thread."""
        ...


class Machines(Protocol):
    """The machines behind the instances."""

    def ready(self, instance: str) -> bool:
        """Whether its SSM agent responds."""
        ...

    def console(self, instance: str) -> str:
        """Its console output."""
        ...

    def shell(self, instance: str) -> Shell: ...

    def reboot(self, instance: str) -> None: ...

    def gone(self, instance: str) -> bool:
        """Whether it is completely deleted."""
        ...


class Imagined:
    """Machines without real hosts. `scripts` records (instance, script); a test can replace `answer`."""

    def __init__(self) -> None:
        self.scripts: list[tuple[str, str]] = []
        self.reboots: list[str] = []
        self.unready: set[str] = set()  # instances without a responding SSM agent
        self.lingering: set[str] = set()  # instances that are still shutting down
        self.answer: Callable[[str, str], tuple[int, str, str]] = lambda _instance, _script: (0, "", "")

    def ready(self, instance: str) -> bool:
        return instance not in self.unready

    def console(self, instance: str) -> str:
        return f"{instance} login: "

    def shell(self, instance: str) -> Shell:
        return ImaginedShell(self, instance)

    def reboot(self, instance: str) -> None:
        self.reboots.append(instance)

    def gone(self, instance: str) -> bool:
        return instance not in self.lingering


@dataclass(frozen=True)
class ImaginedShell:
    machines: Imagined
    instance: str

    def run(self, script: str, timeout: float) -> tuple[int, str, str]:
        self.machines.scripts.append((self.instance, script))
        return self.machines.answer(self.instance, script)

    def stop(self) -> None:
        pass


def at_once(work: Callable[[], None]) -> None:
    """Run background work of the cloud immediately."""
    work()


@dataclass
class Allowance:
    """The account's limits. `withheld` contains `TYPE ZONE`, such as `t3.small b`: types that a zone does not offer."""

    withheld: tuple[str, ...] = ()
    vcpus: int | None = None  # None: no limit, and Service Quotas does not answer
    addresses: int = 500  # Elastic IPs in a region
    vpcs: int = 500  # in a region, with the default one
    free_plan: bool = False
    disabled: tuple[str, ...] = ()  # regions that need an opt-in, which the account lacks
    fleets: bool = True  # whether a group may have several types or spot machines; a project denies ec2:CreateFleet
    regions: tuple[str, ...] = ()  # if set, a service control policy denies all others

    @classmethod
    def with_default_networks(cls) -> Allowance:
        """AWS's default quotas of Elastic IPs and VPCs."""
        return cls(addresses=5, vpcs=5)

    @classmethod
    def of_new_account(cls, region: str = "") -> Allowance:
        """5 vCPUs and the Free plan. With a `region`, it is a project of AWS's new sign-up, which may use no other."""
        return cls(vcpus=5, addresses=5, vpcs=5, free_plan=True, regions=(region,) if region else ())


def refuse_fleet(call: Call) -> Answer | None:
    """The answer if the denial of fleets applies to groups, for which there is no evidence either way, or None."""
    if current().allowance.fleets or not call.parameters.get("MixedInstancesPolicy"):
        return None
    return error(call, "AccessDenied", "You are not authorized to use launch template", 403)


def refuse_region(call: Call) -> Answer | None:
    """The answer of a region that is not enabled, or that a service control policy denies. None for others."""
    if call.region in current().allowance.disabled:
        code = {"ec2": "AuthFailure", "s3": "InvalidAccessKeyId"}.get(call.service, "InvalidClientTokenId")
        return error(call, code, "The security token included in the request is invalid", 403)
    regions = current().allowance.regions
    if not regions or call.region in regions or call.service in GLOBAL_SERVICES:
        return None
    code = "AccessDeniedException" if "json" in call.protocol else "AccessDenied"
    what = f"User: owner is not authorized to perform: {call.name} with an explicit deny in a service control policy"
    return error(call, "UnauthorizedOperation" if call.service == "ec2" else code, what, 403)


@dataclass
class Cloud:
    now: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
    machines: Machines = field(default_factory=Imagined)
    start: Callable[[Callable[[], None]], object] = at_once
    faults: Faults = field(default_factory=Faults)
    calls: list[Call] = field(default_factory=list)
    allowance: Allowance = field(default_factory=Allowance)
    known: dict[str, float] = field(default_factory=dict)  # time of each principal's first request
    linked: dict[str, float] = field(default_factory=dict)  # creation time of service-linked roles
    tokens: dict[str, Any] = field(default_factory=dict)  # the answer to each call that had a client token
    # Whether the current caller could change such a key policy later.
    keeps: Callable[[str], bool] = lambda _policy: True
    checked: bool = False  # whether signatures and permissions are checked


_standing: list[Cloud] = []


def current() -> Cloud:
    """The cloud that was started last."""
    return _standing[-1]


def start(cloud: Cloud) -> Callable[[], None]:
    """Make it the current cloud, and return a function that reverts this."""
    _standing.append(cloud)
    return lambda: _standing.remove(cloud)
