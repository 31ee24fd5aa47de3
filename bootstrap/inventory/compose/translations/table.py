"""Lists and applies the translations of a Compose project.

A translation returns the changed service with the same number of parts in the same order, and adds what it needs to the
`Project`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from bootstrap.inventory.compose.attachments import Objects
from bootstrap.inventory.compose.documents import Document
from bootstrap.inventory.compose.merged import Service, merge
from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.compose.translations import lifetimes, networks, owners, storage
from bootstrap.inventory.compose.translations.access import Modes
from bootstrap.inventory.compose.translations.project import Project, keep_last_values
from bootstrap.inventory.compose.translations.sources import read_sources
from bootstrap.model.cluster import Migration
from bootstrap.model.translated import Translated

# The order matters: `add_aliases` removes `links`, which `await_links` reads, and `keep_private` must not see the
# secrets that `mount_sources` adds. Each comment names what is translated.
TRANSLATIONS: tuple[Callable[[Service, Project], Service], ...] = (
    keep_last_values,  # a later file that turns a key off, or has another health check
    networks.close_loopback_ports,  # ports
    networks.add_own_name,  # a health check that calls its own service
    networks.await_links,  # links
    networks.add_aliases,  # container_name, links
    storage.mount_memory,  # tmpfs, shm_size
    storage.drop_timezone,  # /etc/timezone
    storage.keep_private,  # secrets, configs
    storage.mount_sources,  # files and folders of the project
    storage.name_volumes,  # anonymous volumes
    lifetimes.allow_slow_start,  # healthcheck
    lifetimes.run_once,  # restart: "no"
)


def translate(
    stack: str, documents: Sequence[Document], objects: Objects, top: Path, dumped: Collection[str]
) -> tuple[list[Node], Translated, tuple[Migration, ...]]:
    """Return the roots of the translated documents, a record of the changes, and the jobs that begin each release.

    Plans show that record in their notes. The jobs give new volumes their owner. Settings that cannot be translated are
    recorded as diagnostics at their nodes.

    `objects` collects the stack's secrets and configs, and gets the mounted files. `top` is the inventory's folder.
    `dumped` has the names in the swarm of the services whose dumps are backed up.
    """
    merged = merge([document.root for document in documents])
    modes = Modes(Path(documents[-1].root.file.name).resolve())  # reads the owners and modes of the project's files
    sources = read_sources(documents, merged, top, modes)
    writers = owners.find_writers(merged, sources)
    dumped_here = [service.name for service in merged.services if f"{stack}_{service.name}" in dumped]
    owners.check_writers(writers, dumped_here)
    project = Project(stack, merged, objects, modes, sources, networks.read_links(merged), writers)
    parts = {service.name: iter(_translate_service(service, project).parts) for service in merged.services}
    roots = []
    for document in documents:  # a service has one part for each document that defines it, in this order
        services = {name: next(parts[name]) for name in document.services}
        roots.append(document.with_section("services", services).root)
    for section_and_key, declaration in project.declarations.items():  # the last document gets all new ones
        roots[-1] = roots[-1].with_entry(section_and_key, declaration)
    kinds = {source.name: source.kind for source in project.sources.values()}
    translated = Translated(
        closed_ports=tuple(project.closed_ports),
        kinds=kinds,
        volumes=tuple(project.volumes),
        private=tuple(project.private),
        once=tuple(project.once),
        unchecked=tuple(project.unchecked),
    )
    return roots, translated, tuple(owners.list_steps(writers))


def _translate_service(service: Service, project: Project) -> Service:
    """Return the service after all translations; unchanged if one of its definitions was reported as invalid."""
    if any(part.invalid for part in service.parts):
        return service
    for translation in TRANSLATIONS:
        service = translation(service, project)
    return service
