"""Checks of `docker`: the version and source of the engine, and the settings in `docker.daemon`."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from bootstrap.inventory.diagnostics import Flaw
from bootstrap.inventory.draft import Draft, InventoryProvider, merge_docker, packages_of
from bootstrap.inventory.tree import Items, Loc, Map, Node, find, scalars
from bootstrap.inventory.values import convert_variable
from bootstrap.model.engines import NEWEST_ENGINE, split_incompatible

MIN_VERSION = (20, 10, 0)  # the first version with the API version that the agent uses
# Ranges of versions with a known vulnerability, each up to the version with the fix: CVE-2024-41110, CVE-2025-54388.
VULNERABLE_VERSIONS = (((0, 0, 0), (26, 1, 5)), ((27, 0, 0), (27, 1, 1)), ((28, 2, 0), (28, 3, 3)))

Layered = tuple[Loc, Mapping[str, Any]]  # the path of a block and its settings


def check_engine(draft: Draft) -> Iterator[Flaw]:
    for loc, layer in draft.layers():
        written = layer.settings().get("docker", {})
        if version := written.get("version"):
            yield from _check_version((*loc, "docker", "version"), tuple(map(int, version.split("."))))
    if draft.provider is None:
        return
    top: Layered = ((), draft.file.settings())
    for _, loc, group in draft.groups():
        of_group: Layered = (loc, group.settings())
        yield from _check_source(draft.provider, of_group, top)
        for index, host in enumerate(group.hosts or ()):
            if host.docker:
                of_host: Layered = ((*loc, "hosts", index), host.settings())
                yield from _check_source(draft.provider, of_host, of_group, top)
    yield from _check_mix(draft)


def _check_mix(draft: Draft) -> Iterator[Flaw]:
    """Report versions of two groups between which the encrypted networks do not work."""
    versions = {loc: draft.merged(group)["docker"].get("version") or "" for _, loc, group in draft.groups()}
    other, usual = split_incompatible(versions.values())  # `other` derive their keys differently from the `usual` ones
    if other and usual and any(network.encrypted for network in (draft.file.networks or {}).values()):
        loc, layer = next((loc, layer) for loc, layer in draft.layers() if versions.get(loc) in other)
        place = loc if "version" in layer.settings().get("docker", {}) else ()
        what = f"encrypted networks do not work between engine {' and '.join(other)} and {' and '.join(usual)}"
        hint = f'use one version for all nodes, for example "{NEWEST_ENGINE}"'
        yield Flaw("W053", (*place, "docker", "version"), what, hint)


def _check_version(loc: Loc, version: tuple[int, ...]) -> Iterator[Flaw]:
    if version < MIN_VERSION:
        yield Flaw("E052", loc, "this engine version is too old", f"use {'.'.join(map(str, MIN_VERSION))} or newer")
    elif any(first <= version < last for first, last in VULNERABLE_VERSIONS):
        yield Flaw("W052", loc, "this engine version has a known vulnerability", "use a newer version")


def _check_source(provider: InventoryProvider, *layers: Layered) -> Iterator[Flaw]:
    """Check that packages exist for the version and the image. The most specific layer comes first."""
    image = next((layer["image"] for _, layer in layers if layer.get("image")), None)
    merged = merge_docker(*(layer for _, layer in reversed(layers)))
    packages = packages_of(provider, merged.get("packages"), image)
    if merged.get("version") and packages != "docker-ce":
        default = "" if merged.get("packages") else ", the default here"
        what = f"'version' is not possible with packages '{packages}'{default}"
        yield Flaw("E052", _path_of(layers, "version"), what, "remove the version, or set packages: docker-ce")
    if packages == "docker-ce" and image == "al2023":
        what = "Docker has no packages for al2023"
        yield Flaw("E052", _path_of(layers, "packages"), what, "set packages: distro")


def _path_of(layers: tuple[Layered, ...], key: str) -> Loc:
    """Return the path of a key of `docker` in the most specific layer that has it."""
    loc = next((loc for loc, layer in layers if key in layer.get("docker", {})), layers[0][0])
    return (*loc, "docker", key)


_OURS = "bootstrap sets it"
_FOLDERS = (
    "bootstrap requires /var/lib/docker",
    "mount your disk there, and at /var/lib/containerd for images, with a pre_docker hook",
)
# The keys of daemon.json that are not allowed, each with the reason and the hint.
REFUSED: Mapping[str, tuple[str, str]] = {
    "hosts": (f"{_OURS}, and the engine listens only on its socket", "use `bootstrap context`"),
    "labels": (_OURS, "use the `labels` of the pool"),
    "swarm-default-advertise-addr": (_OURS, "use `advertise` of the host"),
    # Recovery and the disk checks depend on the default directories.
    "data-root": _FOLDERS,
    "graph": _FOLDERS,
    "proxies": (_OURS, "use docker.proxy"),
    "http-proxy": (_OURS, "use docker.proxy"),
    "https-proxy": (_OURS, "use docker.proxy"),
    "no-proxy": (_OURS, "use docker.proxy"),
    "pidfile": (_OURS, "remove it"),
    "cleanup": ("the engine has no such setting", "write `cleanup` at the top of the inventory"),
    "logs": ("the engine has no such setting", "write `logs` at the top of the inventory"),
}
REFUSED_PREFIXES = ("cluster-", "tls")
# The keys for which one value is not allowed, each with that value and the reason.
REFUSED_VALUES: Mapping[str, tuple[Any, str]] = {
    "iptables": (False, "published ports and overlay networks need it"),
    "ip-forward": (False, "published ports need it"),
    "firewall-backend": ("nftables", "it lacks the chain DOCKER-USER, which bootstrap needs"),
}

# Flags of dockerd whose names differ from those in daemon.json. There, the engine ignores them without an error.
_REPEATED = (
    "authorization-plugin cdi-spec-dir default-address-pool default-network-opt default-ulimit dns-opt exec-opt "
    "feature host label log-opt node-generic-resource registry-mirror storage-opt"
)
FLAGS = {
    **{flag: f"{flag}s" for flag in _REPEATED.split()},
    "insecure-registry": "insecure-registries",
    "add-runtime": "runtimes",
}

# The types that dockerd expects. With another type, it does not start. Other keys are not checked.
BOOL = "true or false"
NUMBER = "a whole number"
TEXT = "a string"
LIST = "a list of strings"
MAP = "a map"
_TYPES = {
    BOOL: "debug experimental icc ip-forward ip-masq ip6tables iptables ipv6 live-restore no-new-privileges raw-logs "
    "selinux-enabled userland-proxy",
    NUMBER: "max-concurrent-downloads max-concurrent-uploads max-download-attempts mtu network-control-plane-mtu "
    "network-diagnostic-port oom-score-adjust shutdown-timeout",
    TEXT: "bip bip6 bridge cgroup-parent default-cgroupns-mode default-gateway default-gateway-v6 default-ipc-mode "
    "default-runtime exec-root firewall-backend fixed-cidr fixed-cidr-v6 log-driver log-format log-level metrics-addr "
    "seccomp-profile storage-driver userns-remap",
    LIST: "authorization-plugins cdi-spec-dirs dns dns-opts dns-search exec-opts insecure-registries "
    "registry-mirrors storage-opts",
    MAP: "builder default-network-opts default-ulimits features log-opts runtimes",
}
TYPES = {key: kind for kind, keys in _TYPES.items() for key in keys.split()}  # the same, by key

_SWITCHES_AND_LIMITS = frozenset({"features", "default-ulimits"})  # maps without numbers that must be strings


def convert_daemon_variables(node: Node) -> None:
    """Convert the variables in each `docker.daemon` below `node` to the numbers and booleans that dockerd expects."""
    if isinstance(node, Items):
        for _, item in node.items:
            convert_daemon_variables(item)
    elif isinstance(node, Map):
        for key, entry in node.entries.items():
            daemon = find(entry.node, ("daemon",)).node if key == "docker" else None
            if isinstance(daemon, Map):
                _convert_known(daemon)
            else:
                convert_daemon_variables(entry.node)


def _convert_known(daemon: Map) -> None:
    for key, entry in daemon.entries.items():
        if TYPES.get(key) in {BOOL, NUMBER} or key in _SWITCHES_AND_LIMITS:
            for scalar in scalars(entry.node):
                convert_variable(scalar)


_SIZE = re.compile(r"-1|\d+(\.\d+)?\s?([kmgtp]i?)?b?", re.IGNORECASE)
# The engine accepts any value of these options, but containers fail to start with a malformed one: (pattern, example).
_FILES = {
    "max-size": (_SIZE, "10m"),
    "max-file": (re.compile(r"[1-9]\d*"), "3"),
    "compress": (re.compile("true|false"), "true"),
}
OWN_FILES = {None, "json-file", "local"}  # the log drivers that have these options


def check_daemon(draft: Draft) -> Iterator[Flaw]:
    for loc, layer in draft.layers():
        written = layer.settings().get("docker", {}).get("daemon", {})
        for key, value in written.items():
            place = (*loc, "docker", "daemon", key)
            if refusals := _check_key(place, key, value):
                yield from refusals
            else:
                yield from _check_type(place, key, value)
        yield from _check_log_options((*loc, "docker", "daemon", "log-opts"), written)
    yield from _check_flags(draft)


def _check_key(loc: Loc, key: str, value: Any) -> list[Flaw]:
    """Return the flaw for a key or value that does not work with bootstrap or swarm mode, or an empty list."""
    if key in REFUSED:
        why, hint = REFUSED[key]
        return [Flaw("E043", loc, f"daemon key '{key}' is not allowed: {why}", hint, at_key=True)]
    if key == "live-restore" and value is not False:
        what = f"daemon key '{key}' is not allowed: swarm mode does not support it"
        return [Flaw("E043", loc, what, "remove it", at_key=True)]
    if key.startswith(REFUSED_PREFIXES):
        what = f"daemon key '{key}' is not allowed: swarm mode manages this itself"
        return [Flaw("E043", loc, what, "remove it", at_key=True)]
    if key in REFUSED_VALUES and value == REFUSED_VALUES[key][0]:
        what = f"daemon key '{key}: {str(value).lower()}' is not allowed: {REFUSED_VALUES[key][1]}"
        return [Flaw("E043", loc, what, "remove it", at_key=True)]
    if key in FLAGS:
        what = f"the engine ignores '{key}' in daemon.json, because it is the name of a flag"
        _, hint = REFUSED.get(FLAGS[key], ("", f"write '{FLAGS[key]}'"))
        return [Flaw("W044", loc, what, hint, at_key=True)]
    return []


def _check_type(loc: Loc, key: str, value: Any) -> list[Flaw]:
    """Return the flaw for a value of another type than dockerd expects, or an empty list."""
    kind = TYPES.get(key)
    if kind is None or value is None or _has_type(kind, value):
        return []
    return [
        Flaw("E044", loc, f"the engine does not start with this value: it expects {kind}", _correction(kind, value))
    ]


def _has_type(kind: str, value: Any) -> bool:
    if kind == LIST:
        return isinstance(value, list | tuple) and all(isinstance(item, str) for item in value)
    if kind == NUMBER:
        return isinstance(value, int) and not isinstance(value, bool)
    return isinstance(value, {BOOL: bool, TEXT: str, MAP: Mapping}[kind])


def _correction(kind: str, value: Any) -> str:
    """Return the hint for a value that does not have the type `kind`."""
    if kind == LIST and isinstance(value, str):
        return f'write ["{value}"]'
    if kind == TEXT and isinstance(value, int | float):
        return f'write "{_plain(value)}"'
    if isinstance(value, str):
        is_quoted_boolean = kind == BOOL and value in {"true", "false"}
        is_quoted_number = kind == NUMBER and value.isdigit()
        if is_quoted_boolean or is_quoted_number:
            return f"write {value} without quotes"
    return f"write {kind}"


def _check_log_options(loc: Loc, written: Mapping[str, Any]) -> Iterator[Flaw]:
    """Check the options of the log driver, which must be strings even if they are numbers."""
    options = written.get("log-opts")
    if not isinstance(options, Mapping):
        return
    writes_files = written.get("log-driver") in OWN_FILES
    for key, value in options.items():
        if isinstance(value, int | float):
            what = "the engine does not start with this value: options of a log driver must be strings"
            yield Flaw("E044", (*loc, key), what, f'write "{_plain(value)}"')
        elif not isinstance(value, str):
            what = "the engine does not start with this value: it expects a string"
            yield Flaw("E044", (*loc, key), what, "write a string")
        elif writes_files and key in _FILES:
            pattern, example = _FILES[key]
            if not pattern.fullmatch(value):
                what = f"containers do not start with this value: '{value}' is not a valid {key}"
                yield Flaw("E044", (*loc, key), what, f'use a value such as "{example}"')


def _plain(value: float) -> str:
    """Return a number or a boolean as YAML writes it."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def _check_flags(draft: Draft) -> Iterator[Flaw]:
    """Report default-ulimits on Amazon Linux, where the service also sets it as a flag, so that dockerd fails."""
    if draft.provider is None:
        return
    top = draft.file.settings()
    for _, loc, group in draft.groups():
        of_group = group.settings()
        image = of_group.get("image") or top.get("image")
        merged = merge_docker(top, of_group)
        if image != "al2023" or "default-ulimits" not in merged.get("daemon", {}):
            continue
        if packages_of(draft.provider, merged.get("packages"), image) == "distro":
            place = loc if "default-ulimits" in of_group.get("docker", {}).get("daemon", {}) else ()
            what = "the engine does not start because Amazon Linux already sets this with a flag in docker.service"
            hint = "remove it and set `ulimits` in the compose files, or use another image"
            yield Flaw("E043", (*place, "docker", "daemon", "default-ulimits"), what, hint, at_key=True)
