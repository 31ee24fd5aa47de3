"""The draft of an inventory, and the interface of the providers that check and complete it."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, cast

from bootstrap.inventory.diagnostics import Flaw
from bootstrap.inventory.schema.blocks import Block
from bootstrap.inventory.schema.document import Inventory
from bootstrap.inventory.schema.groups import HostBlock, ManagersBlock, PoolBlock
from bootstrap.inventory.starters.user_settings import UserSetting
from bootstrap.inventory.tree import Loc
from bootstrap.model.cluster import MANAGERS, MachineSize, Packages, Pool

if TYPE_CHECKING:
    from bootstrap.inventory.compose.reading import StackReading

# In this package, a group is the block of the managers or of one pool.
Group = ManagersBlock | PoolBlock


@dataclass
class Draft:
    """The inventory while it is validated: the parsed `file`, and what was read for it.

    `settings` is the provider's block, such as `aws`. It and `provider` are None if the provider is missing or unknown.

    The type of each value has been checked, but the rules have yet to compare the values.
    """

    file: Inventory
    provider: InventoryProvider | None
    settings: Block | None
    directory: Path
    texts: dict[str, str] = field(default_factory=dict)  # contents of hooks and compose files by path
    environ: Mapping[str, str] = field(default_factory=dict)  # environment of the command
    stacks: list[StackReading] = field(default_factory=list)  # added by `check_files`
    only: str = ""  # see `inventory.read`

    def groups(self) -> Iterator[tuple[str, Loc, Group]]:
        """Yield the name, the path and the block of the managers and of each pool."""
        if self.file.managers is not None:
            yield MANAGERS, ("managers",), self.file.managers
        for name, pool in (self.file.pools or {}).items():
            yield name, ("pools", name), pool

    def hosts(self) -> Iterator[tuple[Loc, HostBlock]]:
        """Yield the path and the block of each host, managers first."""
        for _, loc, group in self.groups():
            for index, host in enumerate(group.hosts or ()):
                yield (*loc, "hosts", index), host

    def layers(self) -> Iterator[tuple[Loc, Inventory | Group | HostBlock]]:
        """Yield the path and the block of each level that can have settings such as `docker`: top, groups and hosts."""
        yield (), self.file
        for _, loc, group in self.groups():
            yield loc, group
        yield from self.hosts()

    def merged(self, group: Group, host: HostBlock | None = None) -> dict[str, Any]:
        """Return the merged settings of a group or one of its hosts. The most specific value applies."""
        layers = [self.file.settings(), group.settings()]
        if host:
            layers.append(host.settings())
        return {**merge_settings(*layers), "docker": merge_docker(*layers)}

    def size_of(self, pool: Pool) -> MachineSize:
        """Return the size of the pool's largest machine type. A type with an unknown number of CPUs counts as the largest."""
        if self.provider is None:
            return MachineSize()
        sizes = [self.provider.size_of(name, self.settings) for name in pool.machines or [""]]
        return max(sizes, key=lambda size: size.cpus or math.inf)

    @property
    def zones(self) -> tuple[str, ...]:
        """Short names of the zones."""
        return self.provider.zones(self, self.settings) if self.provider and self.settings else ()


@dataclass(frozen=True)
class Range:
    """An address range in use. `loc` is its place in the inventory; None if the inventory does not set it."""

    cidr: str
    owner: str
    loc: Loc | None = None


@dataclass(frozen=True)
class IdentityForm:
    """How a cloud names an `identity`, and the kind of restic's repositories that it can open."""

    pattern: str
    example: str
    store: str


class InventoryProvider:
    """Base class of the providers. A subclass overrides the attributes and methods that differ.

    The argument `block` of the methods is what the inventory has under the provider's name, as an instance of `block`.
    """

    name: ClassVar[str]
    block: ClassVar[type[Block]]

    families: ClassVar[tuple[str, ...]] = ()
    default_image: ClassVar[str | None] = None
    image_id: ClassVar[str | None] = None  # pattern for images that are not in `families`
    machine_type: ClassVar[str | None] = None  # a pattern
    default_machine: ClassVar[str | None] = None
    default_packages: ClassVar[Packages | None] = None  # the source of the engine; None: it depends on the image
    managers_run_tasks: ClassVar[bool] = False  # by default, even if there are worker pools
    default_tls: ClassVar[str] = "acme"  # the source of the certificates of `https`
    by_hosts: ClassVar[bool] = False  # groups consist of hosts that the file lists
    repairs_with_disks: ClassVar[bool] = True  # the leader can replace a machine without the right to delete its disk
    measures_cpu: ClassVar[bool] = False  # groups can follow the CPU usage of their machines
    has_firewall: ClassVar[bool] = False  # the internet reaches only open ports of public machines or load balancers
    # Seconds for which a stopping proxy fails the checks of the load balancer, but still serves. They need about 10.
    stop_delay: ClassVar[int] = 25
    ignored_keys: ClassVar[frozenset[str]] = frozenset()  # keys of managers, pools and hosts without an effect
    user_data_limit: ClassVar[int | None] = None  # bytes as they are sent
    compresses_user_data: ClassVar[bool] = False  # with gzip
    registries: ClassVar[str | None] = None  # pattern for registries that accept the identity of the nodes
    data_keys: ClassVar[frozenset[str]] = frozenset()  # keys of a pool's `data` with an effect
    # The types of data disks, with their smallest and largest size in GiB. The first is the default.
    disk_types: ClassVar[Mapping[str, tuple[int, int]]] = {}
    snapshot_hours: ClassVar[tuple[int, ...]] = ()  # the possible intervals of snapshots
    log_days: ClassVar[tuple[int, ...]] = ()  # for how long its own log service can keep logs; empty if it has none
    snapshot_id: ClassVar[str | None] = None  # a pattern
    identity: ClassVar[IdentityForm | None] = None  # None if containers cannot get one

    def zones(self, draft: Draft, block: Any) -> tuple[str, ...]:
        """Return the short names of the zones, in the file's order."""
        raise NotImplementedError

    def settings(self, block: Any) -> Block:
        """Return the provider's block with defaults, for `Cluster.settings`."""
        return cast("Block", block)

    def read_encryption(self, block: Any) -> bool | None:
        """Return whether the block asks to encrypt all overlay networks; None if it does not say."""
        del block
        return None

    def has_own_roles(self, block: Any) -> bool:
        """Return whether the machines get existing identities of the user, to which `up` grants nothing."""
        del block
        return False

    def is_of_nodes(self, cluster: str, block: Any, identity: str) -> bool:
        """Return whether a valid `identity` is that of the cluster's machines themselves."""
        del cluster, block, identity
        return False

    def check(self, draft: Draft, block: Any) -> Iterator[Flaw]:
        """Check the provider's block, and the groups for this provider."""
        raise NotImplementedError

    def ranges(self, draft: Draft) -> Iterator[Range]:
        """Yield the address ranges that overlay networks must not overlap."""
        yield from ()

    def is_public(self, group: Group, block: Any) -> bool:
        """Return whether the group's machines have public addresses, if the provider `has_firewall`."""
        del block
        return bool(getattr(group, "public", None))

    def size_of(self, machine: str, block: Any) -> MachineSize:
        """Return what is known about a machine type without asking the provider."""
        del machine, block
        return MachineSize()

    def read_user_settings(self, environ: Mapping[str, str]) -> Iterator[UserSetting]:
        """Yield the keys of the provider's block that `init` takes from the settings of the cloud's own tools."""
        yield from ()

    def known_image(self, image: str) -> bool:
        return image in self.families or bool(self.image_id and re.fullmatch(self.image_id, image))


def merge_settings(*layers: Mapping[str, Any]) -> dict[str, Any]:
    """Return the merged settings as a new map.

    Maps are merged, and other values are replaced by those of later layers.
    """
    result: dict[str, Any] = {}
    for layer in layers:
        for key, value in layer.items():
            if isinstance(value, Mapping):
                below = result.get(key)
                result[key] = merge_settings(below if isinstance(below, Mapping) else {}, value)
            else:
                result[key] = value
    return result


def merge_docker(*layers: Mapping[str, Any]) -> dict[str, Any]:
    """Return the merged `docker` maps. A layer that changes `packages` removes the `version` of earlier layers.

    A version without `packages` is one of docker-ce, since no other source has versions.
    """
    result: dict[str, Any] = {}
    for layer in layers:
        written = layer.get("docker", {})
        if "packages" in written and written["packages"] != result.get("packages", Packages.DOCKER_CE):
            result.pop("version", None)
        result = merge_settings(result, written)
    return result


def packages_of(provider: InventoryProvider | None, written: Packages | None, image: str | None) -> Packages:
    """Return the source of the engine.

    Default: the provider's choice, the distribution on al2023, otherwise docker-ce.
    """
    if written:
        return written
    if provider is not None and provider.default_packages:
        return provider.default_packages
    return Packages.DISTRO if image == "al2023" else Packages.DOCKER_CE
