"""Faults that a test adds to the fake project."""

from __future__ import annotations

from dataclasses import dataclass
from fnmatch import fnmatchcase

from tests.simulators.gcp.refusals import Refused, disabled

FORBIDDEN = "Required '{permission}' permission for '{resource}'"


@dataclass
class Fault:
    """`kind` is one of:

    - throttle: 403 rateLimitExceeded from Compute, 429 from the other APIs
    - error: `status`, 503 by default
    - lost: the change happens, but the connection breaks before the answer
    - unready: the call is accepted, but its operation fails; only for new resources
    - slow: the call starts after `seconds`
    - disabled: the API of these calls is not enabled
    - forbidden: the caller lacks the call's permission
    - policy: an organisation policy forbids the calls
    - exhausted: `zone` has no machines left
    - sold-out: no zone has the machine type that is given in place of a method
    - silent: `zone` does not answer, so lists of all zones lack its resources
    - late-iam: new service accounts and bindings take effect after `seconds`
    - late-health: a new target of a backend service is unhealthy for `seconds`
    - failed-snapshot: scheduled snapshots fail

    Google is not known to do the following, or does it only sometimes:

    - kept-id: a recreated instance keeps its ID and its creation time
    - kept-marks: a recreated instance also keeps the labels and metadata that its template does not set
    - unsupported: `calls` names a field of `scheduling`, which groups refuse; templates too if `status` is 400
    - refused-option: `calls` is `other-zone` (groups refuse `allowChangingZone`), `other-zone-scaled` (only together with an
      autoscaler), `zero` (autoscalers refuse a minimum of 0), or `autoscaler` (all are refused). The message names no option
    - one-notice: the metadata server reports a graceful shutdown only in the attribute `shutdown-status`
    - dropped-attributes: an instance whose guest attributes were read ten times in a minute loses what it writes

    `calls` is a pattern of method ids, such as `compute.instances.*`, for `forbidden` also of permissions. The fault ends after `times` calls.
    """

    kind: str
    calls: str = "*"
    times: int | None = None
    status: int = 503
    zone: str = "*"
    seconds: float = 60.0


class Faults(list[Fault]):
    def take(self, kind: str, call: str = "", zone: str = "") -> Fault | None:
        """The first fault of that kind for a call, counted."""
        for fault in self:
            if fault.kind == kind and fnmatchcase(call, fault.calls) and fnmatchcase(zone, fault.zone):
                if fault.times is not None:
                    fault.times -= 1
                    if fault.times <= 0:
                        self.remove(fault)
                return fault
        return None

    def delay(self, call: str) -> float:
        """The seconds until the call starts."""
        fault = self.take("slow", call)
        return fault.seconds if fault else 0.0

    def refuse(self, call: str, permission: str, resource: str, number: str) -> None:
        """Raise the error that a fault has for this call."""
        api = call.partition(".")[0]
        if self.take("throttle", call):
            quota = (
                f"Quota exceeded for quota metric 'Queries' of service '{api}.googleapis.com' for consumer '{number}'."
            )
            raise Refused(403 if api == "compute" else 429, "rateLimitExceeded", quota)
        if fault := self.take("error", call):
            raise Refused(fault.status, "backendError", "The service is currently unavailable.")
        if self.take("disabled", call):
            raise disabled(f"{api}.googleapis.com", number)
        if self.take("forbidden", call) or self.take("forbidden", permission):
            raise Refused(403, "forbidden", FORBIDDEN.format(permission=permission, resource=resource))
        if self.take("policy", call):
            name = f"constraints/{api}.{'.'.join(call.split('.')[-2:])}"
            violations = [{"type": name, "subject": resource, "description": f"Constraint {name} violated."}]
            details = [{"@type": "type.googleapis.com/google.rpc.PreconditionFailure", "violations": violations}]
            said = f"Constraint {name} violated for {resource}."
            status = 412 if api in {"compute", "storage"} else 400
            raise Refused(status, "conditionNotMet", said, code="FAILED_PRECONDITION", details=details)
