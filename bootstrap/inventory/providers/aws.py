"""The inventory's block `aws`: its schema, the provider's limits and defaults (`Aws`), and the offline
checks in RULES.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Network, ip_network
from typing import Annotated, Any, Literal, Self

from bootstrap.inventory.diagnostics import Flaw
from bootstrap.inventory.draft import Draft, Group, IdentityForm, InventoryProvider, Range, packages_of
from bootstrap.inventory.prices.aws import LIST_PRICES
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
from bootstrap.inventory.schema.value_types import Cidr, LabelValue, Line, SomeOf, TextPattern, UserName
from bootstrap.inventory.starters.aws import list_regions
from bootstrap.inventory.starters.user_settings import UserSetting, choose_setting
from bootstrap.inventory.tree import Loc
from bootstrap.model.backups import IMAGE as BACKUP_IMAGE
from bootstrap.model.cluster import MANAGERS, MachineSize, Packages, Role
from bootstrap.model.naming import fit, is_group_id

DEFAULT_CIDR = "10.20.0.0/16"
# Prefixes of a new VPC. It is split into 16 subnets, two for each zone, and AWS needs a /28 or larger for each.
LARGEST_VPC = 16
SMALLEST_VPC = 24
ZONES = "abcdefgh"
RESERVED_ADDRESSES = 5  # addresses that AWS reserves in each subnet
OTHER_DISK = r"(io|sc|st)\d.*|.*-.*"  # types that need a number of IOPS, are no root disks, or belong to another cloud
IMAGE_ID = "ami-[0-9a-f]{1,17}"
IMAGE_PARAMETER = "ssm:"  # followed by the path of a parameter that has the ID of the present image
OWN_IMAGES = ("ami-", IMAGE_PARAMETER)  # how the values of `image` begin that name no known distribution
WITHOUT_SSM = ("debian-12", "debian-13")  # published images without the agent of Systems Manager
NETWORK: Loc = ("aws", "network")
SSH_PORT = 22
PRIVATE_RANGES = tuple(map(IPv4Network, ("10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16")))

_SSH_HINT = (
    "open port 22 of a pool to your addresses: {count: 1, public: true, open: [{port: 22, from: [203.0.113.0/24]}]}"
)
_TARGET_GROUP = re.compile(
    r"arn:aws[a-z-]*:elasticloadbalancing:([a-z0-9-]+):([0-9]{12}):targetgroup/[A-Za-z0-9-]{1,32}/[0-9a-f]{16}"
)
_MAX_TAGS = 40  # AWS allows 50, and bootstrap adds some
_RESERVED_TAG = re.compile(r"(?i:aws|bootstrap):|Name$")
# Nodes read their tags from the metadata service. With this enabled, AWS does not start a machine with other tag names.
_INSTANCE_TAG = re.compile(r"(?!\.{1,2}$|_index$)[A-Za-z0-9+=.,_:@-]{1,128}")
_INSTANCE_TAG_HINT = (
    "use letters, digits and + - = . , _ : @, since AWS allows only these on the cluster's instances; "
    "`aws.tags` also allows spaces, slashes and other alphabets"
)
# IAM roles and SSM parameters get the tags of `aws.tags` too. They accept no commas in names, and fewer characters in
# values.
_SHARED_TAG_NAME = re.compile(r"(?! )[\w +=.:/@-]{1,128}(?<! )")
_SHARED_TAG_VALUE = re.compile(r"""[^,!"#$%&'()*;<>?\[\\\]^`{|}~]*""")
_SHARED_TAG_HINT = "use letters, digits, spaces and + - = . _ : / @"

DEFAULT_ZONES = ("a", "b", "c")
# Regions in which accounts do not see these three zones. Only for offline checks: `plan` asks AWS.
OTHER_ZONES = {"ap-northeast-1": ("a", "c", "d"), "ca-central-1": ("a", "b", "d"), "us-west-1": ("a", "b")}
ECR = r"([0-9]{12})\.dkr\.ecr\.([a-z0-9-]+)\.amazonaws\.com(\.cn)?"  # a registry of an account in a region
MACHINE_TYPE = r"[a-z][a-z0-9-]*\.[a-z0-9-]+"
# The types of data disks that need no number of IOPS, each with its smallest and largest size in GiB.
DISK_TYPES = {
    "gp3": (1, 65_536),
    "gp2": (1, 16_384),
    "st1": (125, 16_384),
    "sc1": (125, 16_384),
}

# The arguments of TextPattern: error code, pattern, what the value is called in messages, hint, maximum length.
Region = Annotated[
    str, TextPattern("E059", "[a-z]{2}(-[a-z]+){1,3}-[0-9]", "AWS region", "use a value such as eu-central-1", 32)
]
Account = Annotated[str, TextPattern("E059", "[0-9]{12}", "AWS account ID", "write its 12 digits, in quotes", 12)]
VpcId = Annotated[str, TextPattern("E035", "vpc-[0-9a-f]{1,17}", "VPC ID", "use a value such as vpc-0a1b2c3d", 32)]
SubnetId = Annotated[
    str, TextPattern("E035", "subnet-[0-9a-f]{1,17}", "subnet ID", "use a value such as subnet-0a1b2c3d", 32)
]
Bucket = Annotated[
    str,
    TextPattern(
        "E035", "[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]", "bucket name", "use lowercase letters, digits and dashes", 63
    ),
]
Arn = Annotated[
    str, TextPattern("E035", "arn:aws[a-z-]*:[^ ]+", "ARN", "use a value such as arn:aws:iam::123456789012:…", 512)
]
IamPath = Annotated[str, TextPattern("E035", "/([!-~]+/)?", "IAM path", "start and end it with a slash", 512)]
IamName = Annotated[
    str, TextPattern("E035", "[A-Za-z0-9+=,.@_-]+", "name of an instance profile", "use its name, not its ARN", 128)
]
KmsKey = Annotated[
    str,
    TextPattern(
        "E035", "arn:aws[a-z-]*:kms:[^ ]+|alias/[A-Za-z0-9/_-]+|[0-9a-f-]{36}", "KMS key", "use its ID, alias or ARN"
    ),
]

# A key of `prices`: a machine type, or another part of a cluster that costs money.
Priced = Annotated[
    str,
    TextPattern(
        "E035",
        "|".join([MACHINE_TYPE, *LIST_PRICES.parts]),
        "machine type",
        "use a value such as t3.small, or a part such as nat-gateway",
        64,
    ),
]


class AwsNetwork(Block):
    """A new VPC (cidr, zones, egress) or an existing one (vpc, subnets)."""

    cidr: Cidr | None = field(default=None, description=f"Address range of the new VPC. Default: {DEFAULT_CIDR}.")
    zones: SomeOf[Line] | None = field(
        default=None,
        description="Letters of the availability zones. Each must exist in your account and offer the managers' machine type. "
        "Default: up to three zones that offer the machine types; the cluster then keeps them.",
    )
    egress: Literal["nat", "public", "none"] | None = field(
        default=None,
        description="Internet access. nat (default): a NAT gateway per zone. public: public addresses. "
        "none: AWS services only.",
    )
    vpc: VpcId | None = field(
        default=None, description="ID of an existing VPC, whose subnets and routes are not changed."
    )
    subnets: Annotated[dict[Line, SubnetId], Within(1)] | None = field(
        default=None, description="Private subnets of the existing VPC, by zone."
    )
    public_subnets: dict[Line, SubnetId] | None = field(
        default=None, description="Public subnets of the existing VPC, by zone."
    )

    @property
    def guessed(self) -> bool:
        """Whether `zones` is only the region's usual default, so that the provider must ask AWS."""
        return self.written.isdisjoint({"zones", "vpc"})

    def filled(self, region: str) -> Self:
        """Return the settings of a new VPC with all defaults, and with short zone names."""
        zones = tuple(short_zone(zone, region) for zone in self.zones or default_zones(region))
        return self.changed(cidr=self.cidr or DEFAULT_CIDR, zones=zones, egress=self.egress or "nat")


class AwsProfiles(Block):
    """Existing instance profiles."""

    manager: IamName = field(description="Name of the managers' instance profile.")
    worker: IamName = field(description="Name of the workers' instance profile.")


class AwsIam(Block):
    """Settings for new IAM roles, or existing instance profiles."""

    permissions_boundary: Arn | None = field(default=None, description="ARN of the permissions boundary for new roles.")
    path: IamPath | None = field(default=None, description="Path of new roles.")
    profiles: AwsProfiles | None = field(
        default=None, description="Existing instance profiles to use instead of new roles."
    )


class AwsSettings(Block):
    """The block `aws` of an inventory."""

    region: Region = field(description="Region, such as ap-northeast-2.")
    account: Account | None = field(
        default=None, description="Account ID, in quotes. Commands fail if the credentials belong to another account."
    )
    profile: Line | None = field(default=None, description="Profile in your AWS configuration.")
    tags: dict[Line, LabelValue] | None = field(default=None, description="Tags for all AWS resources of the cluster.")
    access: Literal["ssm", "ssh"] = field(
        default="ssm", description="How bootstrap runs commands on nodes: ssm (Systems Manager) or ssh."
    )
    user: UserName | None = field(
        default=None, description="Login name for ssh. Needed only for images that are set by ID or parameter."
    )
    network: AwsNetwork = field(default=AwsNetwork(), description="A new VPC, or an existing one.")
    iam: AwsIam | None = field(default=None, description="IAM roles of the nodes.")
    kms_key: KmsKey | None = field(
        default=None, description="KMS key that encrypts the join tokens. Default: a new key."
    )
    bucket: Bucket | None = field(default=None, description="S3 bucket for the control object. Default: a new bucket.")
    prices: dict[Priced, Price] | None = field(default=None, description=describe_prices(LIST_PRICES))
    currency: Line = field(default="USD", description="Currency of `prices`. Default: USD.")


class Aws(InventoryProvider):
    """Machines in EC2 Auto Scaling groups."""

    name = "aws"
    measures_cpu = True
    has_firewall = True
    stop_delay = 70  # seconds; new connections arrive for up to 40 s after a target has become unhealthy
    block = AwsSettings
    ignored_keys = frozenset({"network_tags"})
    families = ("ubuntu-24.04", "ubuntu-22.04", "debian-12", "debian-13", "al2023")
    default_image = "ubuntu-24.04"
    image_id = f"{IMAGE_ID}|{IMAGE_PARAMETER}(/[A-Za-z0-9_.-]+){{1,15}}"
    machine_type = MACHINE_TYPE
    default_machine = "t3.small"
    user_data_limit = 16_384  # bytes, before base64
    compresses_user_data = True
    registries = ECR
    log_days = (1, 3, 5, 7, 14, 30, 60, 90, 120, 150, 180, 365, 400, 545, 731, 1096, 1827, 2192, 2557, 2922, 3288, 3653)
    data_keys = frozenset({"size", "type", "snapshots", "from"})
    disk_types = DISK_TYPES
    snapshot_hours = (1, 2, 3, 4, 6, 8, 12, 24)
    snapshot_id = "snap-[0-9a-f]{1,17}"
    identity = IdentityForm(
        r"arn:aws[a-z-]*:iam::[0-9]{12}:role/([\w+=,.@-]+/)*[\w+=,.@-]{1,64}",
        "arn:aws:iam::123456789012:role/shop",
        "s3",
    )

    def zones(self, draft: Draft, block: AwsSettings) -> tuple[str, ...]:
        """Return the short zone names, from the list, from the subnets, or the region's default."""
        written = block.network.zones or tuple(block.network.subnets or ()) or default_zones(block.region)
        return tuple(dict.fromkeys(short_zone(zone, block.region) for zone in written))

    def settings(self, block: AwsSettings) -> Block:
        """Return the settings with the network's defaults and short zone names."""
        network = block.network
        if not network.vpc:
            return block.changed(network=network.filled(block.region))
        subnets = {}
        for key in ("subnets", "public_subnets"):
            written = getattr(network, key) or {}
            subnets[key] = {short_zone(zone, block.region): subnet for zone, subnet in written.items()}
        return block.changed(network=network.changed(**subnets))

    def has_own_roles(self, block: AwsSettings) -> bool:
        return bool(block.iam and block.iam.profiles)

    def is_of_nodes(self, cluster: str, block: AwsSettings, identity: str) -> bool:
        """Return whether `identity`, the ARN of an IAM role, is the role of the managers or of the workers.

        IAM ignores the case of names. An instance profile of the user is assumed to have a role of the same name.
        """
        names = [fit(f"bootstrap-{cluster}-{block.region}-{role}", 64) for role in Role]
        if block.iam and block.iam.profiles:
            names += [getattr(block.iam.profiles, role) for role in Role]
        return identity.rpartition("/")[2].lower() in map(str.lower, names)

    def check(self, draft: Draft, block: AwsSettings) -> Iterator[Flaw]:
        """Yield the flaws of the network's settings, those of all RULES, and those of the prices."""
        loc = ("aws", "network")
        yield from check_network(block.network, loc, existing=("vpc", "subnets"), new=("cidr", "zones", "egress"))
        for key in ("zones", "subnets", "public_subnets"):
            yield from check_zones(getattr(block.network, key) or (), block.region, (*loc, key), f"{block.region}a")
        for name, group_loc, group in draft.groups():
            if group.public and block.network.vpc and not block.network.public_subnets:
                what = f"pool '{name}' is public, but aws.network has no public subnets"
                yield Flaw("E034", (*group_loc, "public"), what, "add aws.network.public_subnets")
        for rule in RULES:
            yield from rule(draft, block)
        yield from check_prices(draft, block.prices, LIST_PRICES, ("aws", "prices"))

    def is_public(self, group: Group, block: AwsSettings) -> bool:
        """Return whether the group's machines have public addresses. With `egress: public`, all machines do."""
        return _is_public(group, block)

    def size_of(self, machine: str, block: AwsSettings) -> MachineSize:
        """Return the number of vCPUs that the type's name shows, or 0.

        Each `xlarge` has up to four vCPUs, except in three old families. The smaller sizes have up to two.
        """
        family, _, size = machine.partition(".")
        if match := re.fullmatch("([0-9]{0,3})xlarge", size):
            return MachineSize(0 if family in {"c1", "c4", "d2"} else 4 * int(match[1] or 1))
        return MachineSize(2 if size in {"nano", "micro", "small", "medium", "large"} else 0)

    def read_user_settings(self, environ: Mapping[str, str]) -> Iterator[UserSetting]:
        """Yield the region from the user's own AWS configuration."""
        yield choose_setting("region", Region, list_regions(environ))

    def ranges(self, draft: Draft) -> Iterator[Range]:
        """Yield the address range of a new VPC. That of an existing VPC is not known offline."""
        block = draft.settings
        if isinstance(block, AwsSettings) and not block.network.vpc:
            yield Range(block.network.cidr or DEFAULT_CIDR, "the VPC", ("aws", "network", "cidr"))


def default_zones(region: str) -> tuple[str, ...]:
    """Return up to three zones that the region usually has. Some accounts see others."""
    return OTHER_ZONES.get(region, DEFAULT_ZONES)


def check_aws_tags(draft: Draft, settings: AwsSettings) -> Iterator[Flaw]:
    """Check the tags of all resources (`aws.tags`), and those of machines (`tags` at the top and in each group)."""
    shared_tags = [(("aws", "tags"), settings.tags or {})]
    machine_tags = list(tag_layers(draft))
    for loc, tags in (*shared_tags, *machine_tags):
        for name in filter(_RESERVED_TAG.match, tags):
            yield Flaw("E050", (*loc, name), f"the tag {quoted(name)} is reserved", "choose another name", at_key=True)
    yield from check_tags(
        shared_tags,
        name=_SHARED_TAG_NAME.fullmatch,
        value=_SHARED_TAG_VALUE.fullmatch,
        most=_MAX_TAGS,
        hint=_SHARED_TAG_HINT,
    )
    yield from check_tags(machine_tags, name=fits_instance, most=_MAX_TAGS, hint=_INSTANCE_TAG_HINT)


def fits_instance(tag: str) -> bool:
    """Return whether AWS allows a tag of this name on the cluster's instances."""
    return _INSTANCE_TAG.fullmatch(tag) is not None


def check_subnets(draft: Draft, settings: AwsSettings) -> Iterator[Flaw]:
    """Check that a new VPC is large enough, and that each zone of an existing one has its own subnet."""
    if not settings.network.vpc:
        yield from _check_room(draft, settings)
    for key in ("subnets", "public_subnets"):
        seen: dict[str, Loc] = {}
        for zone, subnet in (getattr(settings.network, key) or {}).items():
            place = (*NETWORK, key, zone)
            if subnet in seen:
                what = f"duplicate subnet '{subnet}'"
                yield Flaw("E034", place, what, "use a different subnet for each zone", other=seen[subnet])
            seen.setdefault(subnet, place)
    private = {short_zone(zone, settings.region) for zone in settings.network.subnets or ()}
    for zone in settings.network.public_subnets or ():
        if private and short_zone(zone, settings.region) not in private:
            what = f"'{zone}' has no effect because 'subnets' has no subnet in this zone"
            yield Flaw("W021", (*NETWORK, "public_subnets", zone), what, "add the zone's private subnet, or remove it")


def _check_room(draft: Draft, settings: AwsSettings) -> Iterator[Flaw]:
    """Check the size of a new VPC: each zone has a private subnet and a public one."""
    cidr = settings.network.cidr or DEFAULT_CIDR
    prefix = int(cidr.rpartition("/")[2])
    if not LARGEST_VPC <= prefix <= SMALLEST_VPC:
        what = f"a /{prefix} cannot be split into subnets"
        hint = f"use a range from /{LARGEST_VPC} to /{SMALLEST_VPC}"
        yield Flaw("E040", (*NETWORK, "cidr"), what, hint)
        return
    for index, zone in enumerate(draft.zones):
        if len(zone) == 1 and zone not in ZONES:
            yield Flaw(
                "E034", (*NETWORK, "zones", index), f"a new VPC has no subnet for zone '{zone}'", "use zones a to h"
            )
    # Each zone has one subnet of each kind, which is a sixteenth of the VPC: its prefix is 4 bits longer.
    room = (2 ** (32 - prefix - 4) - RESERVED_ADDRESSES) * len(draft.zones)
    for public in (False, True):
        groups = [group for _, _, group in draft.groups() if _is_public(group, settings) is public]
        wanted = sum(getattr(group, "max", None) or group.count or 0 for group in groups)
        if wanted > room:
            kind = "public" if public else "private"
            what = f"the {kind} subnets of a /{prefix} have room for {room} machines, not {wanted}"
            yield Flaw("E040", (*NETWORK, "cidr"), what, "use a larger range, for example 10.20.0.0/16")


def _is_public(group: Group, settings: AwsSettings) -> bool:
    return bool(group.public) or settings.network.egress == "public"


def check_internet_access(draft: Draft, settings: AwsSettings) -> Iterator[Flaw]:
    """Warn if machines install packages but have no internet access."""
    if settings.network.egress != "none":
        return
    for name, _, group in draft.groups():
        merged = draft.merged(group)
        if _downloads_packages(draft, merged) and not _has_proxy(merged):
            what = f"machines of '{name}' install packages, but with 'none' they have no internet access"
            hint = "use an image with an engine and docker.packages: image, or set docker.proxy"
            yield Flaw("W034", (*NETWORK, "egress"), what, hint)


def check_isolated_features(draft: Draft, settings: AwsSettings) -> Iterator[Flaw]:
    """Report alerts or backups of data that need the internet on machines without access to it."""
    if settings.network.egress != "none":
        return
    private = {name: draft.merged(group) for name, _, group in draft.groups() if not _is_public(group, settings)}
    isolated = {name: merged["docker"] for name, merged in private.items() if not _has_proxy(merged)}
    if draft.file.alerts and MANAGERS in isolated:
        what = "with 'egress: none', the managers cannot send alerts to the internet"
        hint = "set docker.proxy, or use a URL in your own network"
        yield Flaw("W185", ("alerts",), what, hint, at_key=True, is_remark=True)
    backup = draft.file.backup
    pulling = [name for name, docker in isolated.items() if not (docker.get("daemon") or {}).get("registry-mirrors")]
    if backup and backup.data and backup.image == BACKUP_IMAGE and pulling:
        what = f"with 'egress: none', machines of {', '.join(pulling)} cannot pull {BACKUP_IMAGE} from Docker Hub"
        hint = "set docker.proxy, or set backup.image to a copy in a registry that they can reach"
        yield Flaw("W185", ("backup", "data"), what, hint, at_key=True)


def _has_proxy(merged: dict[str, Any]) -> bool:
    proxy = merged["docker"].get("proxy") or {}
    return bool(proxy.get("http") or proxy.get("https"))


def _downloads_packages(draft: Draft, merged: dict[str, Any]) -> bool:
    """Return whether a machine downloads packages from the internet.

    Amazon Linux gets its own packages through an S3 endpoint. With Packages.IMAGE, the image already has an engine.
    """
    image = merged.get("image") or (draft.provider.default_image if draft.provider else None)
    packages = packages_of(draft.provider, merged["docker"].get("packages"), image)
    if image == "al2023" and packages is not Packages.DOCKER_CE:
        return False
    return packages is not Packages.IMAGE or bool(merged.get("os", {}).get("packages"))


def check_ssm_agent(draft: Draft, settings: AwsSettings) -> Iterator[Flaw]:
    """Warn if an image lacks the SSM agent, which Systems Manager needs and bootstrap does not install."""
    if settings.access != "ssm":
        return
    for _, loc, group in draft.groups():
        image = draft.merged(group).get("image")
        if image in WITHOUT_SSM:
            place: Loc = (*loc, "image") if group.image else ("image",)
            what = f"'{image}' has no SSM agent, so bootstrap cannot run commands on its machines"
            yield Flaw("W035", place, what, "use an image with the agent, such as ubuntu-24.04, or set aws.access: ssh")


def check_disks(draft: Draft, settings: AwsSettings) -> Iterator[Flaw]:
    """Warn of types that EC2 may refuse for root disks. Not an error, since the cluster may exist and run."""
    del settings
    for loc, block in draft.layers():
        if block.disk and re.fullmatch(OTHER_DISK, block.disk.type or ""):
            what = f"AWS may refuse to start machines from a disk of type {quoted(block.disk.type)}"
            yield Flaw("W035", (*loc, "disk", "type"), what, "use gp3")


def check_open(draft: Draft, settings: AwsSettings) -> Iterator[Flaw]:
    """Warn if a port is open to the internet, but the machines have only private addresses."""
    for name, loc, pool in draft.groups():
        if _is_public(pool, settings) or pool.target_groups:
            continue
        for index, port in enumerate(pool.open or ()):
            if "0.0.0.0/0" in port.from_:
                what = f"0.0.0.0/0 has no effect because machines of '{name}' have only private addresses"
                hint = "set public: true, add target_groups, or use ranges of your own network"
                yield Flaw("W021", (*loc, "open", index, "from"), what, hint)


def check_target_groups(draft: Draft, settings: AwsSettings) -> Iterator[Flaw]:
    """Check that target groups are in the region and account of the cluster."""
    for _, loc, pool in draft.groups():
        for index, arn in enumerate(pool.target_groups or ()):
            place = (*loc, "target_groups", index)
            match = _TARGET_GROUP.fullmatch(arn)
            if not match:
                yield Flaw("E035", place, f"{quoted(arn)} is not the ARN of a target group", "copy the ARN from AWS")
            elif match.groups() != (settings.region, settings.account or match[2]):
                what = f"the target group is in {match[1]} of account {match[2]}, but the cluster is not"
                yield Flaw("E035", place, what, "use a target group in the cluster's region and account")


def check_load_balancer(draft: Draft, settings: AwsSettings) -> Iterator[Flaw]:
    """Check that an existing VPC has a public subnet in each zone of the pool that runs the HTTPS proxy.

    The load balancer would send no traffic to nodes in other zones.
    """
    https = draft.file.https
    network = settings.network
    if not (https and https.load_balancer and network.vpc):
        return
    pool = (draft.file.pools or {}).get(https.pool)
    if https.pool != MANAGERS and (pool is None or pool.public):  # a public pool only uses zones with a public subnet
        return
    public = {short_zone(zone, settings.region) for zone in network.public_subnets or ()}
    if missing := [zone for zone in draft.zones if zone not in public]:
        what = f"the load balancer needs a public subnet in zone {', '.join(missing)}"
        yield Flaw("E139", ("https", "load_balancer"), what, "add one for each zone to aws.network.public_subnets")


def entrance(opened: Iterable[Mapping[str, Any]], *, public: bool) -> str:
    """Return the kind of address at which ssh reaches a group's machines: "public", "private", or "" for none.

    `opened` are the group's `open` rules, each as {"port", "protocol", "from"}. `public` says whether the machines have
    public addresses. Clients in private ranges, such as a VPN, or in security groups reach only a machine's private
    address.
    """
    allows_outside = False
    allows_inside = False
    for rule in opened:
        if (rule["port"], rule["protocol"]) != (SSH_PORT, "tcp"):
            continue
        for source in rule["from"]:
            if is_group_id(source):
                allows_inside = True
                continue
            network = ip_network(source)
            if not isinstance(network, IPv4Network):
                continue
            if any(network.subnet_of(private) for private in PRIVATE_RANGES):
                allows_inside = True
            else:
                allows_outside = True
    if allows_outside and public:
        return "public"
    return "private" if allows_inside else ""


def check_ssh(draft: Draft, settings: AwsSettings) -> Iterator[Flaw]:
    """Check for a machine that ssh can reach, a login name for each image, and authorized keys."""
    groups = list(draft.groups())
    images = {name: str(draft.merged(group).get("image") or "") for name, _, group in groups}
    by_id = sorted(name for name, image in images.items() if image.startswith(OWN_IMAGES))
    if settings.user and (settings.access != "ssh" or not by_id):
        what = "'user' only has an effect with access: ssh and an image that is set by ID or parameter"
        yield Flaw("W021", ("aws", "user"), what, "remove it")
    if settings.access != "ssh":
        return
    if not any(_accepts_ssh(group, settings) for _, _, group in groups):
        yield Flaw("E056", ("aws", "access"), "no machine accepts ssh connections from outside", _SSH_HINT)
    if by_id and not settings.user:
        what = f"'user' is missing: the login name of {images[by_id[0]]} is unknown"
        yield Flaw("E020", ("aws", "user"), what, "add the image's login name")
    without_keys = [name for name, _, group in groups if name not in by_id and not _has_authorized_keys(draft, group)]
    if without_keys:
        what = f"no login is possible on {', '.join(without_keys)}: no authorized keys"
        yield Flaw("W035", ("aws", "access"), what, "add your public key to os.authorized_keys")


def _has_authorized_keys(draft: Draft, group: Group) -> bool:
    return bool(draft.merged(group).get("os", {}).get("authorized_keys"))


def _accepts_ssh(group: Group, settings: AwsSettings) -> bool:
    opened = (rule.rule() for rule in group.open or ())
    return bool(entrance(opened, public=_is_public(group, settings)))


RULES = (
    check_subnets,
    check_aws_tags,
    check_internet_access,
    check_isolated_features,
    check_ssm_agent,
    check_disks,
    check_ssh,
    check_open,
    check_target_groups,
    check_load_balancer,
)
