"""Reads the `build` keys of a Compose project, and removes them from its documents.

`up` builds the images itself, with `docker buildx bake`. Docker's client on the manager gets only their names.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from bootstrap.inventory.compose import scalars
from bootstrap.inventory.compose.documents import Document
from bootstrap.inventory.compose.merged import Service, merge, source_of
from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.compose.rules import Rule, apply, block, either, expected, list_of, map_of, optional
from bootstrap.inventory.compose.scalars import boolean, text, word
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.source import IMPOSSIBLE_PATH, is_possible_path
from bootstrap.model.builds import Build, BuildSecret
from bootstrap.model.secret import Secret

UNBUILT = "not-built"  # in place of the image of a service that names none
_REMOTE = re.compile(r"[a-z][a-z0-9+-]*://|git@")
# The keys of Compose by their form, each with its name in a target of `docker buildx bake`.
_TEXTS = {"dockerfile": "dockerfile", "dockerfile_inline": "dockerfile-inline", "target": "target"}
_FLAGS = {"no_cache": "no-cache", "pull": "pull"}
_LISTS = {"cache_from": "cache-from", "cache_to": "cache-to"}
_MAPS = {"args": "args", "labels": "labels", "additional_contexts": "contexts"}
_REFUSED = "entitlements extra_hosts isolation network no_cache_filter privileged provenance sbom shm_size tags ulimits"


def _refuse_key(node: Node) -> None:
    hint = "remove it; or build and push the image yourself, and replace `build` with `image`"
    node.report("E065", f"`up` cannot build with the key {quoted(node.path[-1])}", hint, at_key=True)


def _check_platform(node: Node) -> Node:
    if not re.fullmatch(r"linux/\w+(/\w+)?", text(node).text):
        raise expected(node, "a platform", "write linux/amd64 or linux/arm64")
    return node


_PAIRS = either(map_of(scalars.setting), a_list=list_of(text))
_RULES: dict[str, Rule] = {
    **dict.fromkeys(("context", *_TEXTS), optional(word)),
    **dict.fromkeys(_FLAGS, boolean),
    **dict.fromkeys(_LISTS, list_of(text)),
    **dict.fromkeys(_MAPS, optional(_PAIRS)),
    **dict.fromkeys(_REFUSED.split(), _refuse_key),
    "ssh": _PAIRS,
    "platforms": list_of(_check_platform),
    "secrets": list_of(either(text, a_map=block({"source": text, "target": text}, required=("source",), strict=False))),
}


@dataclass(frozen=True)
class _Sources:
    """What the builds of a stack refer to: its variables, and its top-level `secrets` by key.

    `folders` has, for each YAML node, the folder against which the node's relative paths are resolved.
    """

    variables: Mapping[str, str]
    secrets: Mapping[str, Node]
    folders: Mapping[Node, Path]

    def locate(self, node: Node, path: str) -> str:
        """Return `path`, which is written in `node`, as an absolute path. A URL stays as it is.

        An impossible path is reported, and "" is returned for it.
        """
        if _REMOTE.match(path):
            return path
        if not is_possible_path(path):
            node.report("E066", IMPOSSIBLE_PATH, "remove it")
            return ""
        return os.path.abspath(self.folders[node] / os.path.expanduser(path))  # noqa: PTH100, PTH111 - links stay


def extract_builds(documents: Sequence[Document], variables: Mapping[str, str]) -> tuple[list[Document], list[Build]]:
    """Return (documents, builds). The documents have no `build` keys, and no secrets that only builds use."""
    checked = [_check_builds(document) for document in documents]
    merged = merge([document.root for document in checked])
    folders: dict[Node, Path] = {}
    for document in checked:
        for node in document.root.walk():
            folders.setdefault(node, document.folders[0])
    sources = _Sources(variables, merged.declared.get("secrets", {}), folders)
    built = {service.name: service for service in merged.services if service.every("build")}
    builds = _share({name: _read_build(service, sources) for name, service in built.items()}, merged.services)
    build_secrets: set[str] = set()
    service_secrets: set[str] = set()
    for service in merged.services:
        build_secrets.update(source_of(item).text for item in service.items("build.secrets"))
        service_secrets.update(source_of(item).text for item in service.items("secrets"))
    return [_remove_builds(document, built, build_secrets - service_secrets) for document in checked], builds


def _check_builds(document: Document) -> Document:
    """Check each `build`, and return the document in which `build: PATH` has become `build: {context: PATH}`."""
    services = dict(document.services)
    for name, service in document.services.items():
        if node := service.get("build"):
            written = node.changed({"context": node}) if node.text else node
            services[name] = service.with_entry(("build",), apply(block(_RULES), written) or written)
    return document.with_section("services", services)


def _remove_builds(document: Document, built: Mapping[str, Service], private: set[str]) -> Document:
    """Return the document without the keys for builds, and without the `private` secrets, which only builds use.

    `built` has the merged services with a `build`, by name. One that names no `image` gets the placeholder UNBUILT.
    """
    services = dict(document.services)
    for name, service in document.services.items():
        if name in built and service.entries:
            services[name] = service.without("build", "platform", "pull_policy")
            if not built[name].text("image"):
                services[name] = services[name].with_entry(("image",), service.changed(UNBUILT))
    secrets = {key: node for key, node in document.root.entries_at("secrets").items() if key not in private}
    return document.with_section("services", services).with_section("secrets", secrets)


def _read_build(service: Service, sources: _Sources) -> Build:
    """Return the build of a service. `_share` adds the services that use it."""
    options = _read_options(service, sources)
    secrets = {}
    for item in service.items("build.secrets"):
        if secret := _read_secret(item, sources):
            secrets[secret.id] = secret
    if platform := service.get("platform"):
        chosen = [apply(_check_platform, platform)]
    else:
        chosen = [*service.items("build.platforms")]
    platforms = tuple(sorted({node.text for node in chosen if node}))
    return Build((), options, tuple(secrets.values()), platforms)


def _read_options(service: Service, sources: _Sources) -> dict[str, Any]:
    """Return the build's target for `docker buildx bake`, without empty values."""
    options: dict[str, Any] = {"context": _read_context(service, sources)}
    for key, name in _TEXTS.items():
        options[name] = service.text(f"build.{key}")
    for key, name in _FLAGS.items():
        options[name] = service.text(f"build.{key}") == "true"
    for key, name in _LISTS.items():
        options[name] = [_read_cache(item, sources) for item in service.items(f"build.{key}")]
    options["args"] = dict(_read_arguments(service, sources.variables))
    options["labels"] = {key: value for key, (value, _) in service.labels("build.labels").items()}
    options["contexts"] = dict(_read_contexts(service, sources))
    options["ssh"] = []
    for key, (path, item) in service.labels("build.ssh").items():
        options["ssh"].append(f"{key}={sources.locate(item, path)}" if path else key)
    if options["dockerfile-inline"] and (node := service.get("build.dockerfile")):
        node.refuse("E069", "the build also has `dockerfile_inline`", "remove one of the two")
    if os.path.normpath(options["dockerfile"]) == "Dockerfile":
        options["dockerfile"] = ""
    return {key: value for key, value in options.items() if value}


def _read_cache(item: Node, sources: _Sources) -> str:
    """Return an item of `cache_from` or `cache_to`, with absolute paths in its `src` and `dest`."""
    return re.sub(
        r"(?<![^,])(src|dest)=([^,]+)", lambda match: f"{match[1]}={sources.locate(item, match[2])}", item.text
    )


def _read_context(service: Service, sources: _Sources) -> str:
    """Return the absolute path or URL of the build's context; by default, the folder of the last `build`."""
    node = service.get("build.context") or service.every("build")[-1]
    return sources.locate(node, node.text or ".")


def _read_arguments(service: Service, variables: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the name and the value of each of the build's `args`.

    An argument without a value gets that of the variable. If that is not set, the Dockerfile's default applies.
    """
    for name, (value, node) in service.labels("build.args").items():
        is_list_item = isinstance(node.path[-1], int)
        has_value = "=" in node.text if is_list_item else node.value is not None
        if has_value:
            yield name, value
        elif name in variables:
            yield name, variables[name]


def _read_contexts(service: Service, sources: _Sources) -> Iterator[tuple[str, str]]:
    """Yield (name, absolute path or URL) for each of the build's `additional_contexts`."""
    for name, (path, node) in service.labels("build.additional_contexts").items():
        if path.startswith("service:"):
            node.report("E065", "`up` cannot build on the image of another service", "use stages of one Dockerfile")
        yield name, sources.locate(node, path)


def _read_secret(reference: Node, sources: _Sources) -> BuildSecret | None:
    """Return where a secret of the build comes from; None if it is not declared.

    Its content is not checked here, because only `up` needs it.
    """
    key = source_of(reference).text
    declared = sources.secrets.get(key)
    name = reference.text_at("target") or key
    if declared and (file := declared.get("file")) and file.text:
        return BuildSecret(name, file=sources.locate(file, file.text))
    if declared and (variable := declared.text_at("environment")):
        value = sources.variables.get(variable)
        return BuildSecret(name, variable=variable, value=None if value is None else Secret(value))
    if key:
        hint = "declare it under `secrets` at the top level, with `file` or `environment`"
        reference.report("E068", f"the build has no content for secret {quoted(key)}", hint)
    return None


def _share(builds: Mapping[str, Build], services: Sequence[Service]) -> list[Build]:
    """Return the distinct builds, each with the services that use its image. `builds` are by service.

    A service without a build uses the build of another service with the same `image`.
    """
    images = {service.name: service.text("image").removesuffix(":latest") for service in services}
    by_image = {images[name]: build for name, build in builds.items() if images[name]}
    by_service = dict(builds)
    for name, image in images.items():
        if image in by_image:
            by_service.setdefault(name, by_image[image])
    distinct: list[Build] = []
    for build in builds.values():
        if build not in distinct:
            distinct.append(build)
    shared = []
    for build in distinct:
        users = tuple(name for name in by_service if by_service[name] == build)
        shared.append(replace(build, services=users))
    return shared
