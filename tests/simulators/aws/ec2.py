"""EC2 with AWS's behaviour: launch templates, networks in use, images, consoles, limits, and late or paged lists."""

from __future__ import annotations

import base64
import copy
import hashlib
import re
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

from moto.core.models import DEFAULT_ACCOUNT_ID
from moto.core.models import DEFAULT_ACCOUNT_ID as ACCOUNT
from moto.core.responses import ActionResult, BaseResponse, EmptyResult
from moto.core.types import Base64EncodedString
from moto.core.utils import get_pagination_model, utcnow
from moto.ec2.exceptions import DependencyViolationError, EC2ClientError, InvalidInstanceIdError
from moto.ec2.models import EC2Backend, ec2_backends
from moto.ec2.models.amis import Ami
from moto.ec2.models.availability_zones_and_regions import Region, RegionsAndZonesBackend, Zone
from moto.ec2.models.instance_types import InstanceTypeBackend, InstanceTypeOfferingBackend
from moto.ec2.models.instances import Instance
from moto.ec2.models.launch_templates import LaunchTemplateVersion
from moto.ec2.models.security_groups import SecurityGroupRule
from moto.ec2.responses.elastic_ip_addresses import ElasticIPAddresses
from moto.ec2.responses.general import General
from moto.ec2.responses.instances import InstanceResponse
from moto.ec2.responses.launch_templates import LaunchTemplates
from moto.ec2.responses.monitoring import Monitoring
from moto.ec2.responses.vpcs import VPCs
from moto.ec2.utils import parse_user_data
from moto.s3.models import S3Backend
from moto.servicequotas.models import ServiceQuotasBackend
from moto.ssm.models import Parameter, ParameterDict, ssm_backends

from tests.simulators.aws.cloud import current
from tests.simulators.aws.patches import replaces

NETWORK_QUOTAS = "Elastic IPs and VPCs have no quota"
TYPES = "every zone offers every machine type"
MONITORING = "instances have no detailed monitoring"
OVER = (
    "You have requested more vCPU capacity than your current vCPU limit of {} allows for the instance bucket that the "
    "specified instance type belongs to. Please visit http://aws.amazon.com/contact-us/ec2-request to request an "
    "adjustment to this limit."
)
NOT_FREE = (
    "The specified instance type is not eligible for Free Tier. For a list of Free Tier instance types, run "
    "'describe-instance-types' with the filter 'free-tier-eligible=true'."
)
LARGEST = 16384  # bytes of user-data before base64
SHOWN = re.compile(r"[0-9a-zA-Z\-_+=,.@:]{1,255}")  # tag keys that the metadata service can return
WITH_PORTS = {"tcp", "udp", "icmp", "icmpv6", "6", "17", "1", "58"}
UBUNTU = "/aws/service/canonical/ubuntu/server/{}/stable/current/{}/hvm/ebs-{}/ami-id"
DEBIAN = "/aws/service/debian/release/{}/latest/{}"
AMAZON = "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-{}"
ARCHITECTURES = {"amd64": "x86_64", "arm64": "arm64"}
PUBLISHED = {
    **{UBUNTU.format("24.04", word, "gp3"): arch for word, arch in ARCHITECTURES.items()},
    **{UBUNTU.format("22.04", word, "gp2"): arch for word, arch in ARCHITECTURES.items()},
    **{DEBIAN.format(one, word): arch for one in ("12", "13") for word, arch in ARCHITECTURES.items()},
    **{AMAZON.format(arch): arch for arch in ARCHITECTURES.values()},
}
KEPT = 64 * 1024  # bytes
INSTANCE_TYPES = {str(one.name): one for one in InstanceTypeBackend.instance_types}
OFFERINGS: dict[str, list[Any]] = {}  # by query, since moto searches thousands of them and they never change
PAGE = "page-"  # prefix of our tokens


def have_zones(region: str, letters: str) -> None:
    """Set the region's zones for this process. Must be called before the first request to the region."""
    names = [f"{region}{one}" for one in letters]
    RegionsAndZonesBackend.zones[region] = [Zone(one, region, f"lab-{one}") for one in names]


def refusal(ec2: Any, machine: str) -> str:
    """EC2's reason for not starting another machine of that type, or ""."""
    allowance = current().allowance
    if allowance.free_plan and not INSTANCE_TYPES[machine].get("FreeTierEligible"):
        return NOT_FREE
    running = [one.instance_type for one in ec2.all_instances() if one.state in {"pending", "running"}]
    wanted = sum(INSTANCE_TYPES[one]["VCpuInfo"]["DefaultVCpus"] for one in (*running, machine))
    return OVER.format(allowance.vcpus) if allowance.vcpus is not None and wanted > allowance.vcpus else ""


@replaces(InstanceTypeOfferingBackend, "describe_instance_type_offerings", closes=TYPES)
def offerings(original: Any, self: Any, location_type: str | None = None, filters: Any = None) -> list[Any]:
    """The recorded machine types of each zone, without withheld ones. Zones of `have_zones` have all of their region."""
    query = repr((self.region_name, location_type, filters))
    if query not in OFFERINGS:
        OFFERINGS[query] = original(self, location_type, filters)
    found = list(OFFERINGS[query])
    if location_type != "availability-zone":
        return found
    recorded = {(one["InstanceType"], one["Location"]) for one in found}
    types = sorted({one for one, _ in recorded})
    withheld = current().allowance.withheld
    return [
        {"InstanceType": one, "LocationType": location_type, "Location": zone.name}
        for zone in self.describe_availability_zones()
        for one in types
        if (one, zone.name) in recorded or zone.zone_id.startswith("lab-")
        if f"{one} {zone.name.removeprefix(self.region_name)}" not in withheld
    ]


@replaces(RegionsAndZonesBackend, "describe_regions", closes="no region can be enabled")
def describe_regions(original: Any, self: Any, region_names: list[str] | None = None) -> list[Any]:
    disabled = current().allowance.disabled
    enabled = {"opt-in-not-required": "opt-in-not-required", "not-opted-in": "opted-in"}
    return [
        Region(one.name, one.endpoint, "not-opted-in" if one.name in disabled else enabled[one.opt_in_status])
        for one in original(self, region_names)
    ]


def forget_terminated(region: str) -> None:
    """Remove terminated instances with their tags, as AWS does after about an hour."""
    ec2 = ec2_backends[ACCOUNT][region]
    for name, reservation in list(ec2.reservations.items()):
        if all(instance.state == "terminated" for instance in reservation.instances):
            del ec2.reservations[name]
            for instance in reservation.instances:
                ec2.tags.pop(instance.id, None)


def zones_with(ec2: Any, machines: list[str]) -> set[str]:
    """The names of the zones that offer one of these types."""
    found = ec2.describe_instance_type_offerings("availability-zone", {"instance-type": machines})
    return {one["Location"] for one in found}


@replaces(InstanceTypeBackend, "describe_instance_types", closes="every region has every machine type")
def describe_types(original: Any, self: Any, instance_types: list[str] | None = None, filters: Any = None) -> Any:
    """One type that the region lacks fails the whole call."""
    offered = self.describe_instance_type_offerings("region", {"instance-type": instance_types or []})
    if absent := sorted(set(instance_types or ()) - {one["InstanceType"] for one in offered}):
        what = f"The following supplied instance types do not exist: [{', '.join(absent)}]"
        raise EC2ClientError("InvalidInstanceType", what)
    return original(self, instance_types, filters)


@replaces(Monitoring, "monitor_instances", closes=MONITORING)
def monitor(original: Any, self: Any) -> ActionResult:
    return _set_monitoring(self, "enabled")


@replaces(Monitoring, "unmonitor_instances", closes=MONITORING)
def unmonitor(original: Any, self: Any) -> ActionResult:
    return _set_monitoring(self, "disabled")


def _set_monitoring(response: Any, state: str) -> ActionResult:
    for one in response._get_param("InstanceIds"):
        response.ec2_backend.get_instance(one).monitoring_state = state
    return EmptyResult()


@replaces(ServiceQuotasBackend, "get_service_quota", closes="the vCPU quota is unknown")
def quota(original: Any, self: Any, service_code: str, quota_code: str) -> Any:
    allowance = current().allowance
    known = {
        ("ec2", "L-1216C47A"): ("Running On-Demand Standard (A, C, D, H, I, M, R, T, Z) instances", allowance.vcpus),
        ("ec2", "L-0263D0A3"): ("EC2-VPC Elastic IPs", allowance.addresses),
        ("vpc", "L-F678F1CE"): ("VPCs per Region", allowance.vpcs),
    }
    name, value = known.get((service_code, quota_code), ("", None))
    if value is None:
        return original(self, service_code, quota_code)
    return {
        "ServiceCode": service_code,
        "QuotaCode": quota_code,
        "QuotaName": name,
        "Value": float(value),
        "Adjustable": True,
    }


@replaces(ElasticIPAddresses, "allocate_address", closes=NETWORK_QUOTAS)
def allocate_address(original: Any, self: Any) -> Any:
    if len(self.ec2_backend.addresses) >= current().allowance.addresses:
        raise EC2ClientError("AddressLimitExceeded", "The maximum number of addresses has been reached.")
    return original(self)


@replaces(VPCs, "create_vpc", closes=NETWORK_QUOTAS)
def create_vpc(original: Any, self: Any) -> Any:
    if len(self.ec2_backend.vpcs) >= current().allowance.vpcs:
        raise EC2ClientError("VpcLimitExceeded", "The maximum number of VPCs has been reached.")
    return original(self)


@replaces(LaunchTemplateVersion, "__init__", closes="a group with a second version of its template cannot grow")
def version(original: Any, self: Any, template: Any, number: int, data: dict[str, Any], description: str) -> None:
    """User-data is validated in every version. The template's own tags are not those of its instances."""
    given = data.get("UserData")
    user_data = given if isinstance(given, Base64EncodedString) else parse_user_data(given)
    if user_data is not None and len(base64.b64decode(str(user_data))) > LARGEST:
        raise EC2ClientError("InvalidParameterValue", f"User data is limited to {LARGEST} bytes")
    tags = [one for one in data.get("TagSpecifications", []) if one.get("ResourceType") != "launch-template"]
    original(self, template, number, {**data, "UserData": user_data, "TagSpecifications": tags}, description)


@replaces(EC2Backend, "describe_launch_templates", closes="a launch template shows only its first tags")
def describe_templates(original: Any, self: Any, *args: Any, **given: Any) -> Any:
    for template in self.launch_templates.values():
        template.tags = template.get_tags()
    return original(self, *args, **given)


@replaces(LaunchTemplates, "describe_launch_templates", closes="only 15 launch templates are listed")
def list_all_templates(original: Any, self: Any) -> Any:
    """moto's default for MaxResults is 15, and it returns no token for the rest."""
    read_number = self._get_int_param
    self._get_int_param = lambda name, default=None: read_number(name, None if name == "MaxResults" else default)
    try:
        return original(self)
    finally:
        del self._get_int_param


@replaces(EC2Backend, "run_instances", closes="instances ignore most settings of their template")
def start(original: Any, self: Any, *args: Any, **given: Any) -> Any:
    """Start instances with their template's settings, which the request can override."""
    template = given.get("launch_template")
    data = self._get_template_from_args(template).data if template else {}
    interface: dict[str, Any] = next(iter(data.get("NetworkInterfaces") or []), {})
    given["metadata_options"] = {**(data.get("MetadataOptions") or {}), **(given.get("metadata_options") or {})}
    given["security_group_ids"] = given.get("security_group_ids") or interface.get("Groups") or []
    if given.get("associate_public_ip") is None:
        given["associate_public_ip"] = interface.get("AssociatePublicIpAddress")
    reservation = original(self, *args, **given)
    for instance in reservation.instances:
        _show_tags(instance)
        instance.born = current().now()
        instance.monitoring_state = "enabled" if (data.get("Monitoring") or {}).get("Enabled") else "disabled"
        instance.private_dns_name_options = data.get("PrivateDnsNameOptions") or {"HostnameType": "ip-name"}
        _lend_role(self, instance, data.get("IamInstanceProfile") or {}, given)
    return reservation


def _show_tags(instance: Any) -> None:
    """Refuse tags that the metadata service cannot return, as EC2 does."""
    wrong = [tag["key"] for tag in instance.get_tags() if not SHOWN.fullmatch(tag["key"])]
    if wrong and instance.metadata_options.instance_metadata_tags == "enabled":
        instance.terminate()
        what = f"'{wrong[0]}' is not a valid tag key. Tag keys must match pattern ([0-9a-zA-Z\\-_+=,.@:]{{1,255}})"
        raise EC2ClientError("InvalidParameterValue", what)


def _lend_role(backend: Any, instance: Any, profile: dict[str, str], given: dict[str, Any]) -> None:
    if profile and not (given.get("iam_instance_profile_name") or given.get("iam_instance_profile_arn")):
        backend.associate_iam_instance_profile(instance.id, profile.get("Name"), profile.get("Arn"))


@replaces(Instance, "private_dns_name", closes="instances have no resource names")
def private_dns_name(original: Any, self: Any) -> str:
    """Contains the instance's ID or address, depending on the template."""
    by_address: str = original(self)
    if getattr(self, "private_dns_name_options", {}).get("HostnameType") != "resource-name":
        return by_address
    return f"{self.id}.{by_address.partition('.')[2]}"


def interfaces(backend: Any) -> Iterator[Any]:
    """The network interfaces in use. moto also lists those of terminated instances and deleted gateways."""
    dead = {one._eni.id for one in backend.nat_gateways.values() if one.state == "deleted"}
    for interface in list(backend.enis.values()):
        if interface.id not in dead and (interface.instance is None or interface.instance.state != "terminated"):
            yield interface


@replaces(EC2Backend, "delete_security_group", closes="a security group in use is deleted")
def delete_group(original: Any, self: Any, name: str | None = None, group_id: str | None = None) -> None:
    """Refused while an interface, an endpoint or a rule of another group uses it."""
    group = self.get_security_group_by_name_or_id(group_id or name)
    if group is not None and group.id in {*_worn(self), *_named(self, group.id)}:
        raise DependencyViolationError(f"resource {group.id} has a dependent object")
    original(self, name, group_id)


def _worn(backend: Any) -> Iterator[str]:
    for interface in interfaces(backend):
        yield from (group.id for group in interface.group_set)
    for endpoint in backend.vpc_end_points.values():
        yield from (endpoint.security_group_ids or []) if endpoint.state != "deleted" else ()


def _named(backend: Any, but: str) -> Iterator[str]:
    """The groups that rules of other groups refer to."""
    for group in backend.describe_security_groups():
        for rule in [*group.ingress_rules, *group.egress_rules] if group.id != but else ():
            yield str(rule.source_group.get("GroupId"))


@replaces(EC2Backend, "delete_subnet", closes="a subnet in use is deleted")
def delete_subnet(original: Any, self: Any, subnet_id: str) -> Any:
    """Refused while it contains an interface or an endpoint."""
    endpoints = (one for one in self.vpc_end_points.values() if one.state != "deleted")
    own = {interface for one in self.vpc_end_points.values() for interface in one.network_interface_ids or ()}
    used = {one.subnet.id for one in interfaces(self) if one.id not in own}  # moto keeps those of removed subnets
    if subnet_id in used.union(*(one.subnet_ids or () for one in endpoints)):
        raise DependencyViolationError(f"The subnet '{subnet_id}' has dependencies and cannot be deleted.")
    return original(self, subnet_id)


@replaces(EC2Backend, "delete_subnet", closes="a deleted subnet stays in its route table")
def disassociate_subnet(original: Any, self: Any, subnet_id: str) -> Any:
    deleted = original(self, subnet_id)
    for table in self.route_tables.values():
        table._associations = {key: subnet for key, subnet in table._associations.items() if subnet != subnet_id}
    return deleted


@replaces(EC2Backend, "delete_vpc", closes="a VPC with security groups or a gateway is deleted")
def delete_vpc(original: Any, self: Any, vpc_id: str) -> Any:
    """Refused while it contains anything but its default resources."""
    groups = [one for one in self.describe_security_groups() if one.vpc_id == vpc_id and one.name != "default"]
    gateways = [one for one in self.internet_gateways.values() if one.vpc and one.vpc.id == vpc_id]
    endpoints = [one for one in self.vpc_end_points.values() if one.vpc_id == vpc_id and one.state != "deleted"]
    if groups or gateways or endpoints:
        raise DependencyViolationError(f"The vpc '{vpc_id}' has dependencies and cannot be deleted.")
    return original(self, vpc_id)


@replaces(EC2Backend, "modify_vpc_endpoint", closes="a gateway endpoint has no routes in tables that are added later")
def lead(original: Any, self: Any, vpc_id: str, **given: Any) -> None:  # moto's name for the endpoint's ID
    """Add the endpoint's route to added tables, and remove it from removed ones."""
    endpoint = self.vpc_end_points[vpc_id]
    before = set(endpoint.route_table_ids or ())
    names = endpoint.destination_prefix_list_id
    original(self, vpc_id, **given)
    after = set(endpoint.route_table_ids or ())
    for table in after - before if names else ():
        self.create_route(table, None, gateway_id=vpc_id, destination_prefix_list_id=names)
    for table in before - after if names else ():
        self.delete_route(table, names)


@replaces(SecurityGroupRule, "__init__", closes="a rule for protocol 50 needs ports")
def rule(original: Any, self: Any, backend: Any, protocol: str, group: str, *ports: Any, **given: Any) -> None:
    """Rules for ESP have no ports."""
    if str(protocol).lower() in {*WITH_PORTS, "-1", "all"}:
        original(self, backend, protocol, group, *ports, **given)
        return
    original(self, backend, protocol, group, -1, -1, *ports[2:], **given)
    self.from_port = self.to_port = None


class PublishedImage(Ami):
    """An image of Ubuntu, Debian or Amazon Linux. Their disks have 8 GiB, and those of moto's images 15."""

    @property
    def block_device_mappings(self) -> list[dict[str, Any]]:
        (root,) = super().block_device_mappings
        return [{**root, "Ebs": {**root["Ebs"], "VolumeSize": 8}}]


@replaces(ParameterDict, "_check_loading_status", closes="distributions publish no images")
def publish(original: Any, self: Any, key: str) -> None:
    """Create the parameter and its image at the first request."""
    if key not in PUBLISHED:
        original(self, key)
        return
    if dict.__contains__(self, key):
        return
    image = f"ami-{hashlib.sha256(key.encode()).hexdigest()[:17]}"
    backend = ec2_backends[self.account_id][self.region_name]
    root = "/dev/xvda" if "ubuntu" not in key else "/dev/sda1"
    backend.amis[image] = PublishedImage(
        backend, image, name=key, architecture=PUBLISHED[key], root_device_name=root,
        virtualization_type="hvm", owner_id="136693071363", public=True,
    )  # fmt: skip
    self[key] = [
        Parameter(  # type: ignore[abstract]
            self.account_id, key, image, "String", None, None, None, utcnow(), 1, data_type="aws:ec2:image"
        )
    ]


def publish_images(days: int = 0, *, withdraw: bool = False) -> None:
    """Each family that was ever read gets an image of this age. With `withdraw`, its others are deregistered."""
    for region, backend in ec2_backends[DEFAULT_ACCOUNT_ID].items():
        older = [image for image in backend.amis.values() if image.name in PUBLISHED]
        for old in {image.name: image for image in older}.values():
            new = copy.copy(old)
            new.id = f"ami-{hashlib.sha256(old.id.encode()).hexdigest()[:17]}"
            new.creation_date = utcnow() - timedelta(days=days)
            backend.amis[new.id] = new
            ssm_backends[DEFAULT_ACCOUNT_ID][region]._parameters[old.name][-1].value = new.id
        for old in older if withdraw else ():
            del backend.amis[old.id]
            backend.__dict__.setdefault("withdrawn", set()).add(old.id)


@replaces(Instance, "reboot", closes="a reboot does nothing")
def reboot(original: Any, self: Any) -> None:
    original(self)
    current().machines.reboot(self.id)


@replaces(General, "get_console_output", closes="all consoles have the same output")
def output(original: Any, self: Any) -> ActionResult:
    instance = self.ec2_backend.get_instance(self._get_param("InstanceId"))
    console = current().machines.console(instance.id).encode()[-KEPT:]
    encoded = Base64EncodedString(base64.b64encode(console).decode())
    return ActionResult({"InstanceId": instance.id, "Timestamp": utcnow(), "Output": encoded})


@replaces(InstanceResponse, "describe_instances", closes="new instances are listed at once")
def describe(original: Any, self: Any) -> ActionResult:
    """Leave out instances younger than a fault says. Asking for one of them by ID is an error."""
    found: ActionResult = original(self)
    fault = current().faults.on("invisible")
    result: Any = found.result
    if fault is None:
        return found
    for reservation in result["Reservations"]:  # copies for this answer
        grown = [one for one in reservation.instances if current().now() - one.born >= fault.seconds]
        hidden = {one.id for one in reservation.instances} - {one.id for one in grown}
        if hidden & set(self._get_param("InstanceIds", [])):
            raise InvalidInstanceIdError(hidden.pop())
        reservation.instances = grown
    result["Reservations"] = [one for one in result["Reservations"] if one.instances]
    return found


@replaces(BaseResponse, "_get_param", closes="long lists have one page")
def parameter(original: Any, self: Any, name: str, if_none: Any = None) -> Any:
    found = original(self, name, if_none)
    return if_none if isinstance(found, str) and found.startswith(PAGE) else found


@replaces(BaseResponse, "serialized", closes="long lists have one page")
def serialized(original: Any, self: Any, result: ActionResult) -> Any:
    """One page, with a token for the next one, wherever AWS has pages."""
    fault = current().faults.on("pages")
    paging = get_pagination_model(self.boto3_service_name).get(self._get_action()) if fault else None
    found: Any = result.result
    if fault and paging and self.service_name != "s3" and isinstance(found, dict):
        token = str(self.params.get(paging["input_token"]) or PAGE + "0")
        start = int(token.removeprefix(PAGE)) if token.startswith(PAGE) else 0
        every = list(found[paging["result_key"]])
        more = {paging["output_token"]: f"{PAGE}{start + fault.size}"} if start + fault.size < len(every) else {}
        result = ActionResult({**found, paging["result_key"]: every[start : start + fault.size], **more})
    return original(self, result)


@replaces(S3Backend, "list_objects_v2", closes="long lists have one page")
def objects(original: Any, self: Any, *args: Any, max_keys: int, **given: Any) -> Any:
    """S3 has its own paging; here its pages are short."""
    fault = current().faults.on("pages")
    return original(self, *args, max_keys=min(max_keys, fault.size) if fault else max_keys, **given)
