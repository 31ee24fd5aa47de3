"""What the region offers: images and machine types."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from bootstrap.clouds import or_none
from bootstrap.clouds.aws import Aws, AwsError
from bootstrap.errors import BootstrapError
from bootstrap.inventory.providers.aws import IMAGE_ID, IMAGE_PARAMETER
from bootstrap.model.cluster import MANAGERS, Pool
from bootstrap.providers.images import BootImage

MAX_SUGGESTIONS = 5  # machine types that an error proposes
# The distributions' public parameters, and their names for each architecture.
FAMILIES: Mapping[str, tuple[str, Mapping[str, str]]] = {
    "ubuntu-24.04": (
        "/aws/service/canonical/ubuntu/server/24.04/stable/current/{arch}/hvm/ebs-gp3/ami-id",
        {"x86_64": "amd64", "arm64": "arm64"},
    ),
    "ubuntu-22.04": (
        "/aws/service/canonical/ubuntu/server/22.04/stable/current/{arch}/hvm/ebs-gp2/ami-id",
        {"x86_64": "amd64", "arm64": "arm64"},
    ),
    "debian-12": ("/aws/service/debian/release/12/latest/{arch}", {"x86_64": "amd64", "arm64": "arm64"}),
    "debian-13": ("/aws/service/debian/release/13/latest/{arch}", {"x86_64": "amd64", "arm64": "arm64"}),
    "al2023": (
        "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-{arch}",
        {"x86_64": "x86_64", "arm64": "arm64"},
    ),
}


@dataclass(frozen=True)
class Image:
    """An image: its ID, the device name and size (GiB) of its root disk, and the device names of all its disks."""

    id: str
    root: str
    size: int
    devices: frozenset[str] = frozenset()


class Catalogue:
    """The images and machine types of this region, each read once."""

    def __init__(self, aws: Aws) -> None:
        self._aws = aws
        self._images: dict[tuple[str, str], Image] = {}  # by ID and architecture, for which it was checked
        self._types: dict[str, str] = {}

    def image(self, name: str, machines: Sequence[str]) -> Image:
        """Return the image for a distribution, an `ssm:/path` or an `ami-…`, for these machine types.

        Raises BootstrapError if they do not match.
        """
        arch = self.architecture(machines)
        image_id = name if name.startswith("ami-") else self._current_image_id(name, arch)
        if (image_id, arch) not in self._images:
            self._images[image_id, arch] = self._describe_image(image_id, arch)
        return self._images[image_id, arch]

    def image_of(self, pool: Pool) -> Image:
        """Return the pool's `image`. An error about the image has the pool's key as its place."""
        try:
            return self.image(pool.image or "", pool.machines)
        except BootstrapError as error:
            if error.code in {"image_missing", "machine_mix"}:
                block = MANAGERS if pool.name == MANAGERS else f"pools.{pool.name}"
                error.where = f"{block} ({error.where})" if error.where else block
            raise

    def architecture(self, machines: Sequence[str]) -> str:
        """Return x86_64 or arm64. All machines of a pool need the same, since they share one image."""
        self._read_types(kind for kind in machines if kind not in self._types)
        kinds = {self._types[kind] for kind in machines}
        if len(kinds) != 1:
            types = ", ".join(f"{kind} ({self._types[kind]})" for kind in machines)
            fix = "use machines of one architecture in each pool"
            raise BootstrapError(
                "its machine types have different architectures", where=types, fix=fix, code="machine_mix"
            )
        return kinds.pop()

    def _read_types(self, machines: Iterable[str]) -> None:
        """Read the architectures of these machine types, and remember them."""
        if not (names := list(dict.fromkeys(machines))):
            return
        try:
            described = self._aws.list_all("ec2", "describe_instance_types", "InstanceTypes", InstanceTypes=names)
        except AwsError as error:
            if "InvalidInstanceType" not in error.reason:
                raise
            raise _absent_types_error(self._aws, names) from error
        for raw in described:
            known = raw["ProcessorInfo"]["SupportedArchitectures"]
            self._types[raw["InstanceType"]] = "arm64" if "arm64" in known else "x86_64"

    def _current_image_id(self, family: str, arch: str) -> str:
        if family.startswith(IMAGE_PARAMETER):
            return self._read_own_parameter(family.removeprefix(IMAGE_PARAMETER))
        path, words = FAMILIES[family]
        name = path.format(arch=words[arch])
        answer = or_none(lambda: self._aws.call("ssm", "get_parameter", Name=name))
        if answer is None:
            fix = f"set `image` to an `ami-…`; {self._aws.region} has no parameter {name}"
            raise BootstrapError(f"there is no image {family} for {arch} in this region", fix=fix, code="image_missing")
        return str(answer["Parameter"]["Value"])

    def _read_own_parameter(self, name: str) -> str:
        """Return the ID in a parameter. Any other value is not shown, since the path may be that of a secret."""
        answer = or_none(lambda: self._aws.call("ssm", "get_parameter", Name=name))
        if answer and re.fullmatch(IMAGE_ID, answer["Parameter"]["Value"]):
            return str(answer["Parameter"]["Value"])
        what = f"the parameter {name} has no `ami-…`" if answer else f"{self._aws.region} has no parameter {name}"
        put = f"aws ssm put-parameter --region {self._aws.region} --name {name} --type String --overwrite --value ami-…"
        raise BootstrapError(what, fix=f"correct `image`, or run `{put}`", code="image_missing")

    def _describe_image(self, image: str, arch: str) -> Image:
        images = or_none(lambda: self._aws.call("ec2", "describe_images", ImageIds=[image])["Images"])
        if not images:
            fix = "check its ID and region, and that it is shared with this account"
            raise BootstrapError(f"there is no image {image} in this region", fix=fix, code="image_missing")
        if images[0].get("Architecture", arch) != arch:
            what = f"the image is for {images[0]['Architecture']}, the machines are {arch}"
            raise BootstrapError(what, where=image, fix="choose another image or other machines", code="machine_mix")
        root = str(images[0].get("RootDeviceName") or "/dev/sda1")
        disks = {disk["DeviceName"]: disk.get("Ebs") or {} for disk in images[0].get("BlockDeviceMappings") or ()}
        return Image(image, root, int(disks.get(root, {}).get("VolumeSize") or 0), frozenset(disks))


def _absent_types_error(aws: Aws, names: Sequence[str]) -> BootstrapError:
    """Return the error for machine types of which the region lacks some.

    It names similar ones that the region offers.
    """
    offers = aws.list_all("ec2", "describe_instance_type_offerings", "InstanceTypeOfferings", LocationType="region")
    offered = {str(offer["InstanceType"]) for offer in offers}
    absent = [name for name in names if name not in offered] or names
    classes = {_class_of(name) for name in absent}
    similar = sorted(name for name in offered - set(names) if _class_of(name) in classes)
    listing = f"a type that `aws ec2 describe-instance-types --region {aws.region}` lists"
    if similar:
        fix = f"choose {', '.join(similar[:MAX_SUGGESTIONS])}, or {listing}"
    else:
        fix = f"choose {listing}"
    what = f"{aws.region} does not offer {' or '.join(absent)}"
    return BootstrapError(what, where=", ".join(absent), fix=fix, code="machine_type")


def _class_of(machine: str) -> tuple[str, ...]:
    """Return the series, `g` for Arm, and the size: ("m", "", "large") for m6a.large.

    A type with further options is a class of its own.
    """
    match = re.fullmatch(r"([a-z]+)\d+(?:(g)|[ai]?)\.(.+)", machine)
    return match.groups("") if match else (machine,)


def describe_images(aws: Aws, images: Collection[str]) -> dict[str, BootImage]:
    """Return the creation time of each image by ID, and whether it is withdrawn: it can no longer start machines.

    A deprecated image still boots. EC2 does not list one that is disabled, or no longer shared.
    """
    if not images:
        return {}
    described = dict.fromkeys(images, BootImage(None, is_withdrawn=True))
    params = {"Filters": [{"Name": "image-id", "Values": sorted(images)}], "IncludeDeprecated": True}
    for raw in aws.call("ec2", "describe_images", **params)["Images"]:
        created = datetime.fromisoformat(raw["CreationDate"]) if raw.get("CreationDate") else None
        described[raw["ImageId"]] = BootImage(created, is_withdrawn=raw["State"] not in {"available", "pending"})
    return described
