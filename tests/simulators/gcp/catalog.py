"""What Google offers: zones, machine types, images and quotas."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Any

from tests.simulators.gcp.calls import Call
from tests.simulators.gcp.listing import chosen, page
from tests.simulators.gcp.refusals import OperationFailed, missing
from tests.simulators.gcp.resources import ROOT, Resources

TYPES = {  # vCPUs and MB
    "e2-micro": (2, 1024),
    "e2-small": (2, 2048),
    "e2-medium": (2, 4096),
    "e2-standard-2": (2, 8192),
    "e2-standard-4": (4, 16384),
    "e2-standard-8": (8, 32768),
    "n2-standard-2": (2, 8192),
    "n2-standard-4": (4, 16384),
    "n2-standard-8": (8, 32768),
    "t2a-standard-1": (1, 4096),
    "t2a-standard-2": (2, 8192),
    "c4a-standard-2": (2, 8192),
    "g2-standard-4": (4, 16384),
    "n2-custom-4-8192": (4, 8192),
    "c3-standard-4": (4, 16384),
}
IMAGES = {  # project and family: newest image
    ("debian-cloud", "debian-12"): "debian-12-bookworm-v20261110",
    ("debian-cloud", "debian-12-arm64"): "debian-12-bookworm-arm64-v20261110",
    ("debian-cloud", "debian-13"): "debian-13-trixie-v20261110",
    ("debian-cloud", "debian-13-arm64"): "debian-13-trixie-arm64-v20261110",
    ("ubuntu-os-cloud", "ubuntu-2204-lts"): "ubuntu-2204-jammy-v20261112",
    ("ubuntu-os-cloud", "ubuntu-2204-lts-arm64"): "ubuntu-2204-jammy-arm64-v20261112",
    ("ubuntu-os-cloud", "ubuntu-2404-lts-amd64"): "ubuntu-2404-noble-amd64-v20261112",
    ("ubuntu-os-cloud", "ubuntu-2404-lts-arm64"): "ubuntu-2404-noble-arm64-v20261112",
}
GLOBAL = {
    "NETWORKS": 5,
    "SUBNETWORKS": 100,
    "ROUTERS": 10,
    "FIREWALLS": 100,
    "INSTANCE_TEMPLATES": 100,
    "CPUS_ALL_REGIONS": 32,
}
REGIONAL = {
    "CPUS": 24,
    "INSTANCES": 24,
    "STATIC_ADDRESSES": 8,
    "IN_USE_ADDRESSES": 8,
    "SSD_TOTAL_GB": 500,
    "PREEMPTIBLE_CPUS": 0,
}
# The lowest limits that users of the free trial report; they differ between projects. Sources, on GitHub:
# - CPUS: kelseyhightower/kubernetes-the-hard-way#669 quotes the trial's terms, and google/go-cloud#244 the refusal. Some
#   newer projects have 32, so that only CPUS_ALL_REGIONS limits them.
# - INSTANCES and IN_USE_ADDRESSES: a newer project's figures; the latter is also in kubernetes-the-hard-way#47.
# - CPUS_ALL_REGIONS and SSD_TOTAL_GB: quoted refusals, such as "Quota 'SSD_TOTAL_GB' exceeded. Limit: 250.0".
FREE_TRIAL = {"CPUS": 8, "CPUS_ALL_REGIONS": 12, "INSTANCES": 8, "IN_USE_ADDRESSES": 4, "SSD_TOTAL_GB": 250}


def quota_cpus(name: str, cpus: int) -> int:
    """What a machine uses of the quotas for vCPUs.

    Google documents that G2 needs only a quota for its GPUs. Users measure 1 for e2-micro, although it has 2 vCPUs.
    """
    return 0 if name.startswith("g2") else 1 if name in {"e2-micro", "e2-small"} else cpus


def ssd_size(instance: dict[str, Any]) -> int:
    """The GB of an instance's own disks that count as SSD, which includes `pd-balanced`."""
    disks = [disk["initializeParams"] for disk in instance["disks"] if "initializeParams" in disk]
    return sum(int(disk.get("diskSizeGb", 10)) for disk in disks if disk.get("diskType") != "pd-standard")


def public_addresses(instance: dict[str, Any]) -> int:
    return sum("accessConfigs" in interface for interface in instance["networkInterfaces"])


class Catalog:
    """`types` has the machine types of each zone and `quotas` the limits; tests change both."""

    def __init__(self, resources: Resources, region: str, zones: str) -> None:
        self._resources = resources
        self.region = region
        self.zones = [f"{region}-{letter}" for letter in zones]
        self.types = {zone: dict(TYPES) for zone in self.zones}
        self.quotas = GLOBAL | REGIONAL
        self.common_metadata: dict[str, Any] = {}  # of the project, such as `items`
        self.images = [(*family, name) for family, name in IMAGES.items()]  # the newest of a family comes first
        self.deprecated: dict[str, str] = {}  # the states of images by name
        resources.charge = self._charge
        self.methods = {
            "zones.get": self._zone,
            "zones.list": lambda call: self._listed(call, "zone", [self._zone_named(zone) for zone in self.zones]),
            "regions.get": self._region,
            "regions.list": lambda call: self._listed(call, "region", [self._region_named(self.region)]),
            "machineTypes.get": lambda call: self.machine_type(call.get("zone"), call.get("machineType")),
            "machineTypes.list": lambda call: self._listed(call, "machineType", self._types_in(call.get("zone"))),
            "machineTypes.aggregatedList": self._all_types,
            "images.get": lambda call: self.image(call.path),
            "images.getFromFamily": lambda call: self.image(call.path),
            "images.list": self._images,
            "projects.get": self._project,
        }

    def machine_type(self, zone: str, name: str) -> dict[str, Any]:
        key = f"projects/{self._resources.project}/zones/{zone}/machineTypes/{name}"
        if name not in self.types.get(zone, {}):
            raise missing(key)
        cpus, memory = self.types[zone][name]
        arm = name.startswith(("t2a", "c4a"))
        return {
            "kind": "compute#machineType",
            "id": str(1000 + list(TYPES).index(name)),
            "name": name,
            "guestCpus": cpus,
            "isSharedCpu": name in {"e2-micro", "e2-small", "e2-medium"},
            "memoryMb": memory,
            "architecture": "ARM64" if arm else "X86_64",
            **({"accelerators": [{"guestAcceleratorType": "nvidia-l4"}]} if name.startswith("g2") else {}),
            "zone": zone,
            "selfLink": ROOT + key,
        }

    def image(self, path: str) -> dict[str, Any]:
        """An image by its own name or by its family's."""
        _, project, _, _, *rest = path.split("/")
        for owner, family, name in self.images:
            if owner == project and rest in (["family", family], [name]):
                return {
                    "kind": "compute#image",
                    "id": str(abs(sum(map(ord, name))) + 10**18),
                    "name": name,
                    "family": family,
                    "architecture": "ARM64" if "arm64" in name else "X86_64",
                    "creationTimestamp": f"{name[-8:-4]}-{name[-4:-2]}-{name[-2:]}T00:00:00.000-08:00",
                    "diskSizeGb": "10",
                    "status": "READY",
                    **({"deprecated": {"state": self.deprecated[name]}} if name in self.deprecated else {}),
                    "selfLink": f"{ROOT}projects/{project}/global/images/{name}",
                }
        raise missing(path)

    def publish(self, days: int = 0, *, withdraw: bool = False) -> None:
        """Each family gets an image of this age. Its others are deprecated, or with `withdraw` obsolete."""
        self.deprecated |= {name: "OBSOLETE" if withdraw else "DEPRECATED" for _, _, name in self.images}
        end = f"r{len(self.images)}-v{datetime.now(UTC) - timedelta(days=days, hours=8):%Y%m%d}"
        self.images[:0] = [(*family, f"{family[1]}-{end}") for family in IMAGES]

    def boot_from(self, url: str) -> str:
        """The URL of the image that a new disk gets. Those of other projects than the catalog's always exist."""
        path = url.removeprefix(ROOT)
        if path.split("/")[1] not in {owner for owner, _, _ in self.images}:
            return ROOT + path
        image = self.image(path)
        if self.deprecated.get(image["name"]) == "OBSOLETE":
            raise OperationFailed(
                "INVALID_USAGE", f"The resource '{path}' is obsolete.  New uses are not allowed.", 400
            )
        return str(image["selfLink"])

    def spend(self, metric: str, more: float) -> None:
        """Fail an operation for which a quota is too low."""
        limit = self.quotas[metric]
        if 0 <= limit < self._used(metric) + more:
            where = "globally" if metric in GLOBAL else f"in region {self.region}"
            raise OperationFailed("QUOTA_EXCEEDED", f"Quota '{metric}' exceeded.  Limit: {limit:.1f} {where}.")

    def charge_instance(self, cpus: int, properties: dict[str, Any]) -> None:
        """Fail the operation of a new instance that exceeds a quota."""
        needs = {"CPUS": cpus, "CPUS_ALL_REGIONS": cpus, "INSTANCES": 1}
        needs |= {"SSD_TOTAL_GB": ssd_size(properties), "IN_USE_ADDRESSES": public_addresses(properties)}
        for metric, amount in needs.items():
            if amount:
                self.spend(metric, amount)

    def _charge(self, collection: str) -> None:
        """Fail the operation of a new resource that exceeds a quota."""
        metric = re.sub(r"(?=[A-Z])", "_", collection).upper()
        if metric in GLOBAL:
            self.spend(metric, 0)
        if collection in {"addresses", "routers"}:
            self.spend("STATIC_ADDRESSES", 0)
        if collection in {"forwardingRules", "routers"}:
            self.spend("IN_USE_ADDRESSES", 0)

    def _used(self, metric: str) -> int:
        instances = [one for key, one in self._resources.items() if re.search(r"/instances/[^/]+$", key)]
        if metric == "SSD_TOTAL_GB":
            return sum(map(ssd_size, instances))
        if metric.startswith("CPUS"):
            names = (one["machineType"].rsplit("/", 1)[1] for one in instances)
            return sum(quota_cpus(name, TYPES[name][0]) for name in names)
        # "Allocation quotas" counts an address for each forwarding rule, and Cloud NAT's automatic one for both quotas.
        nats = sum(len(one.get("nats") or ()) for one in self._resources.values())
        if metric == "IN_USE_ADDRESSES":
            return sum(map(public_addresses, instances)) + self._count("forwardingRules") + nats
        if metric == "STATIC_ADDRESSES":
            return self._count("addresses") + nats
        return self._count(re.sub(r"_(.)", lambda found: found[1].upper(), metric.lower()))

    def _count(self, collection: str) -> int:
        return sum(key.rsplit("/", 2)[-2] == collection for key in self._resources)

    def _quotas(self, metrics: dict[str, int]) -> list[dict[str, Any]]:
        return [
            {"metric": name, "limit": float(self.quotas[name]), "usage": float(self._used(name))} for name in metrics
        ]

    def _project(self, call: Call) -> dict[str, Any]:
        return {
            "kind": "compute#project",
            "id": self._resources.number,
            "name": self._resources.project,
            "commonInstanceMetadata": {
                "kind": "compute#metadata",
                "fingerprint": "GPLPcXQhPxc=",
                **self.common_metadata,
            },
            "defaultServiceAccount": f"{self._resources.number}-compute@developer.gserviceaccount.com",
            "quotas": self._quotas(GLOBAL),
            "selfLink": f"{ROOT}projects/{self._resources.project}",
        }

    def _zone(self, call: Call) -> dict[str, Any]:
        return self._zone_named(call.get("zone"))

    def _zone_named(self, zone: str) -> dict[str, Any]:
        key = f"projects/{self._resources.project}/zones/{zone}"
        if zone not in self.zones:
            raise missing(key)
        region = f"{ROOT}projects/{self._resources.project}/regions/{self.region}"
        return {"kind": "compute#zone", "name": zone, "status": "UP", "region": region, "selfLink": ROOT + key}

    def _region(self, call: Call) -> dict[str, Any]:
        return self._region_named(call.get("region"))

    def _region_named(self, region: str) -> dict[str, Any]:
        key = f"projects/{self._resources.project}/regions/{region}"
        if region != self.region:
            raise missing(key)
        zones = [self._zone_named(zone)["selfLink"] for zone in self.zones]
        found = {"kind": "compute#region", "name": region, "status": "UP", "zones": zones, "selfLink": ROOT + key}
        return found | {"quotas": self._quotas(REGIONAL)}

    def _types_in(self, zone: str) -> list[dict[str, Any]]:
        """Without custom types, which Google only describes."""
        self._zone_named(zone)
        return [self.machine_type(zone, name) for name in self.types[zone] if "custom-" not in name]

    def _all_types(self, call: Call) -> dict[str, Any]:
        items = {f"zones/{zone}": {"machineTypes": chosen(call, self._types_in(zone))} for zone in self.zones}
        return {"kind": "compute#machineTypeAggregatedList", "id": call.path, "items": items}

    def _images(self, call: Call) -> dict[str, Any]:
        project = call.get("project")
        names = [name for owner, _, name in self.images if owner == project]
        return self._listed(call, "image", [self.image(f"projects/{project}/global/images/{name}") for name in names])

    def _listed(self, call: Call, kind: str, every: list[dict[str, Any]]) -> dict[str, Any]:
        items, token = page(call, chosen(call, every), self._resources.page_size)
        found = {"kind": f"compute#{kind}List", "id": call.path, "items": items, "selfLink": ROOT + call.path}
        return found | ({"nextPageToken": token} if token else {})
