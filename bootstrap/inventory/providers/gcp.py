"""The inventory's block `gcp`: its schema, and in `Gcp` the provider's defaults and checks."""

import re
import unicodedata
from collections.abc import Iterator, Mapping
from typing import Annotated, Literal

from bootstrap.inventory.diagnostics import Flaw
from bootstrap.inventory.draft import Draft, IdentityForm, InventoryProvider, Range
from bootstrap.inventory.prices.gcp import LIST_PRICES
from bootstrap.inventory.providers.clouds import (
    Price,
    check_network,
    check_prices,
    check_tags,
    check_zones,
    describe_prices,
    short_zone,
    tag_layers,
)
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.schema.blocks import Block, Within, field
from bootstrap.inventory.schema.value_types import Cidr, LabelValue, Line, SomeOf, TextPattern
from bootstrap.inventory.starters.gcp import list_projects, list_regions
from bootstrap.inventory.starters.user_settings import UserSetting, choose_setting
from bootstrap.model.artifact_paths import ARTIFACT_REGISTRY
from bootstrap.model.cluster import MachineSize, Role
from bootstrap.model.naming import fit, is_group_id

DEFAULT_CIDR = "10.20.0.0/16"
DEFAULT_ZONES = ("a", "b", "c")
_BACKEND = "[a-z]([a-z0-9-]{0,61}[a-z0-9])?"
_ACCOUNT = "[a-z0-9-]+@[a-z0-9.-]+[.]gserviceaccount[.]com"
WITHOUT_A = ("europe-west1", "us-east1")  # regions with the zones b, c and d
DISK_TYPES = {  # the smallest and the largest size, in GiB
    "pd-balanced": (10, 65_536),
    "pd-ssd": (10, 65_536),
    "pd-standard": (10, 65_536),
    "hyperdisk-balanced": (4, 65_536),
}

Region = Annotated[
    str, TextPattern("E059", "[a-z]+-[a-z]+[0-9]{1,2}", "GCP region", "use a value such as europe-west3", 32)
]
Project = Annotated[
    str,
    TextPattern(
        "E059", "([a-z0-9.-]+:)?[a-z][a-z0-9-]{4,28}[a-z0-9]", "GCP project ID", "use the ID, not the name", 63
    ),
]
ResourceName = Annotated[
    str,
    TextPattern("E035", "[a-z]([a-z0-9-]{0,61}[a-z0-9])?", "name of a GCP resource", "use its name, not its URL", 63),
]
Bucket = Annotated[
    str,
    TextPattern(
        "E035", "[a-z0-9][a-z0-9._-]{1,61}[a-z0-9]", "bucket name", "use lowercase letters, digits and dashes", 63
    ),
]
Email = Annotated[
    str,
    TextPattern(
        "E035",
        _ACCOUNT,
        "service account",
        "use its address, such as nodes@my-project.iam.gserviceaccount.com",
        255,
    ),
]
KmsKey = Annotated[
    str,
    TextPattern(
        "E035",
        "projects/[^/ ]+/locations/[^/ ]+/keyRings/[^/ ]+/cryptoKeys/[^/ ]+",
        "KMS key",
        "use its full name",
        255,
    ),
]
# A key of `prices`: a machine type, or another billed part such as cloud-nat.
Priced = Annotated[
    str,
    TextPattern(
        "E035",
        "|".join(["([a-z]+[0-9][a-z0-9]*|custom)-[a-z0-9-]+", *LIST_PRICES.parts]),
        "machine type",
        "use a value such as e2-small, or a part such as cloud-nat",
        64,
    ),
]


class GcpNetwork(Block):
    """A new network (cidr, zones) or an existing one (name, subnetwork, zones)."""

    cidr: Cidr | None = field(
        default=None, description=f"Address range of the new subnetwork. Default: {DEFAULT_CIDR}."
    )
    zones: SomeOf[Line] | None = field(
        default=None,
        description="Letters of the zones. Default: a, b and c, but b, c and d in europe-west1 and us-east1.",
    )
    project: Project | None = field(default=None, description="Host project of a shared VPC. Default: gcp.project.")
    name: ResourceName | None = field(
        default=None, description="Name of an existing network, whose subnetworks and routes are not changed."
    )
    subnetwork: ResourceName | None = field(
        default=None, description="Name of the existing network's subnetwork in the region."
    )
    mtu: Annotated[int, Within(1300, 8896)] | None = field(
        default=None, description="MTU of the network, 1300 to 8896. Default: 1500 if new, 1460 if existing."
    )
    firewall: Literal["managed", "existing"] = field(
        default="managed",
        description="managed: bootstrap creates the firewall rules. existing: the network's own rules are checked.",
    )


class GcpServiceAccounts(Block):
    """Existing service accounts."""

    manager: Email = field(description="Address of the managers' service account.")
    worker: Email = field(description="Address of the workers' service account.")


class GcpSettings(Block):
    """The block `gcp` of an inventory."""

    project: Project = field(description="Project ID.")
    region: Region = field(description="Region, such as europe-west3.")
    access: Literal["iap", "ssh"] = field(
        default="iap",
        description="How bootstrap connects to nodes: iap (ssh through Identity-Aware Proxy) or ssh. The login user is "
        "`bootstrap`.",
    )
    tags: dict[Line, LabelValue] | None = field(
        default=None, description="Labels for all GCP resources of the cluster."
    )
    network: GcpNetwork = field(default=GcpNetwork(), description="A new network, or an existing one.")
    service_accounts: GcpServiceAccounts | None = field(
        default=None, description="Existing service accounts to use instead of new ones."
    )
    kms_key: KmsKey | None = field(
        default=None, description="KMS key that encrypts secrets. Default: a key that Google manages."
    )
    bucket: Bucket | None = field(default=None, description="Bucket for the control object. Default: a new bucket.")
    prices: dict[Priced, Price] | None = field(default=None, description=describe_prices(LIST_PRICES))
    currency: Line = field(default="USD", description="Currency of `prices`. Default: USD.")


class Gcp(InventoryProvider):
    """Machines in managed instance groups."""

    # The code that validates an inventory reads these attributes. The methods get the inventory's `gcp` as `block`.
    name = "gcp"
    measures_cpu = True  # pools can scale by their CPU usage
    has_firewall = True  # the internet reaches only the ports that are opened
    block = GcpSettings
    ignored_keys = frozenset({"security_groups"})  # keys of pools that have no effect on GCP
    # An `image` is one of the `families`, or matches the pattern `image_id`.
    families = ("debian-13", "debian-12", "ubuntu-24.04", "ubuntu-22.04")
    default_image = "debian-13"
    image_id = "projects/[a-z0-9.:-]+/global/images/(family/)?[a-z0-9-]+"
    machine_type = "[a-z][a-z0-9]*-[a-z0-9-]+"  # the pattern of valid names
    repairs_with_disks = False  # one permission covers all changes of a group, which has the disk's deletion rule
    default_machine = "e2-small"
    user_data_limit = 262_144  # bytes of the boot script: the limit for one metadata value, which cannot be compressed
    registries = ARTIFACT_REGISTRY  # the pattern of the registries that accept the nodes' service accounts
    # The possible retention times of logs: only the default of the project's log bucket, which other programs use too.
    log_days = (30,)
    data_keys = frozenset({"size", "type", "snapshots", "from"})  # the supported keys of a pool's `data` (its disks)
    disk_types = DISK_TYPES
    snapshot_hours = (1, 2, 3, 4, 6, 8, 12, 24)  # the possible intervals; a schedule starts again each day
    snapshot_id = "[a-z]([a-z0-9-]{0,61}[a-z0-9])?"  # the pattern of snapshot names
    # For the key `identity`: the pattern of a service account, an example, and the kind of restic repository it opens.
    identity = IdentityForm(_ACCOUNT, "shop@my-project.iam.gserviceaccount.com", "gs")

    def zones(self, draft: Draft, block: GcpSettings) -> tuple[str, ...]:
        """Return the short zone names, from the list or the region's default."""
        written = block.network.zones or _default_zones(block.region)
        return tuple(dict.fromkeys(short_zone(zone, block.region) for zone in written))

    def settings(self, block: GcpSettings) -> Block:
        """Return the settings with the network's defaults and short zone names."""
        net = block.network
        zones = tuple(short_zone(zone, block.region) for zone in net.zones or _default_zones(block.region))
        defaults = {"zones": zones, "mtu": net.mtu or (1460 if net.name else 1500)}
        if not net.name:
            defaults["cidr"] = net.cidr or DEFAULT_CIDR
        return block.changed(network=net.changed(**defaults))

    def has_own_roles(self, block: GcpSettings) -> bool:
        return bool(block.service_accounts)

    def is_of_nodes(self, cluster: str, block: GcpSettings, identity: str) -> bool:
        """Return whether the service account `identity` belongs to the nodes, whoever has created it."""
        domain = ".".join(reversed(block.project.split(":")))  # example.com:shop becomes shop.example.com
        accounts = []
        for role in Role:
            name = fit(f"{cluster}-{role}s", 30)  # shortened to Google's limit
            accounts.append(f"{name}@{domain}.iam.gserviceaccount.com")
            if block.service_accounts:
                accounts.append(getattr(block.service_accounts, role))
        return identity in accounts

    def check(self, draft: Draft, block: GcpSettings) -> Iterator[Flaw]:
        """Yield the errors and warnings about the network, zones, labels, pools and prices."""
        loc = ("gcp", "network")
        yield from check_network(block.network, loc, existing=("name", "subnetwork"), new=("cidr",))
        yield from check_zones(block.network.zones or (), block.region, (*loc, "zones"), f"{block.region}-a")
        layers = [(("gcp", "tags"), block.tags or {}), *tag_layers(draft)]  # (path, tags) for each place with tags
        hint = "use lowercase letters, digits, _ and -, with a letter first"
        yield from check_tags(layers, name=_is_label_name, value=_is_label_value, most=50, hint=hint)
        yield from _check_pools(draft)
        yield from _check_sources(draft)
        yield from check_prices(draft, block.prices, LIST_PRICES, ("gcp", "prices"))

    def size_of(self, machine: str, block: GcpSettings) -> MachineSize:
        """Return the number of vCPUs that the type's name shows, or 0. E2's shared-core types count as two."""
        if match := re.search("(?:standard|highmem|highcpu|custom)-([0-9]{1,4})(?:-|$)", machine):
            return MachineSize(int(match[1]))
        return MachineSize(2 if machine in {"e2-micro", "e2-small", "e2-medium"} else 0)

    def read_user_settings(self, environ: Mapping[str, str]) -> Iterator[UserSetting]:
        """Yield the project and the region from the user's settings for gcloud, which `bootstrap init` fills in."""
        yield choose_setting("project", Project, list_projects(environ))
        yield choose_setting("region", Region, list_regions(environ))

    def ranges(self, draft: Draft) -> Iterator[Range]:
        """Yield the address range of the subnetwork, if bootstrap creates it. Overlay networks must avoid it."""
        block = draft.settings
        if isinstance(block, GcpSettings) and not block.network.name:
            yield Range(block.network.cidr or DEFAULT_CIDR, "the subnetwork", ("gcp", "network", "cidr"))


def _is_label_name(text: str) -> bool:
    return text[:1].isalpha() and _is_label_value(text)


def _is_label_value(text: str) -> bool:
    """Return whether Google allows it: 63 digits, `_`, `-` and letters of any alphabet but no capitals, in 128 bytes."""
    is_allowed = all(char in "_-" or unicodedata.category(char) in {"Ll", "Lo", "Nd", "Nl", "No"} for char in text)
    return is_allowed and len(text) <= 63 and len(text.encode()) <= 128


def _check_pools(draft: Draft) -> Iterator[Flaw]:
    """Check the names of backend services, and warn about spot settings that groups on GCP cannot have."""
    for _, loc, pool in draft.groups():
        for index, name in enumerate(pool.target_groups or ()):
            if not re.fullmatch(_BACKEND, name):
                hint = "use the service's name, not its URL"
                yield Flaw("E035", (*loc, "target_groups", index), f"{quoted(name)} is not a backend service", hint)
        spot = getattr(pool, "spot", None)
        if spot is not None and spot.percent > 0 and (spot.percent < 100 or spot.on_demand_base):
            what = "a group on GCP has only spot machines or none, so all machines of this pool would be spot machines"
            yield Flaw("W036", (*loc, "spot"), what, "write spot: true, and use a second pool for other machines")


def _check_sources(draft: Draft) -> Iterator[Flaw]:
    """Report each security group in `open`, which only AWS has."""
    hint = "use an address range, or set network_tags and write a firewall rule of your own"
    for _, loc, pool in draft.groups():
        for index, rule in enumerate(pool.open or ()):
            for group in filter(is_group_id, rule.from_):
                yield Flaw("E040", (*loc, "open", index, "from"), f"gcp has no security groups such as {group}", hint)


def _default_zones(region: str) -> tuple[str, ...]:
    return ("b", "c", "d") if region in WITHOUT_A else DEFAULT_ZONES
