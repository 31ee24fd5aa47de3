"""Splits compose files into the documents that Docker merges, and removes the services of inactive profiles."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

from bootstrap.inventory.compose.nodes import Aborted, File, Node
from bootstrap.inventory.compose.passwords import check_urls
from bootstrap.inventory.compose.syntax import parse
from bootstrap.inventory.compose.variables import Substitution
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.source import Unreadable, read_text

PROFILES = "COMPOSE_PROFILES"
MAX_DEPTH = 20  # more levels of `extends` or `include` than this mean a loop


@dataclass(frozen=True)
class Document:
    """A compose file, or the base of a service with `extends`. `root` is its top node.

    Its relative paths start at the first of `folders` that contains the file.
    """

    root: Node
    folders: tuple[Path, ...]

    def find(self, path: str) -> Path:
        """Return the full path of a file in the first folder that has it; if none has it, its path in the first folder."""
        paths = [folder / path for folder in self.folders]
        return next((candidate for candidate in paths if os.path.exists(candidate)), paths[0])  # noqa: PTH110 - Path.exists can fail

    @property
    def services(self) -> dict[str, Node]:
        return self.root.entries_at("services")

    def with_section(self, key: str, entries: dict[str, Node]) -> Document:
        """Return a copy whose top-level `key` has only these entries; the document itself if that is missing or empty."""
        section = self.root.get(key)
        if section is None or not section.entries:
            return self
        return replace(self, root=self.root.with_entry((key,), section.changed(entries)))


def report_unreadable(node: Node, path: Path, error: Unreadable) -> None:
    """Report that the file at `path`, which `node` names, cannot be read, and mark the stack as not deployable.

    The diagnostic is at `node`, except for an invalid character (E004), which is shown in the file that has it.
    """
    node.file.stack_state.note_unread(node.written, error)
    if error.code == "E004":
        File(str(path), node.file.stack_state).report(error.code, (error.line, error.col), error.what, error.hint)
    else:
        node.report(error.code, f"{quoted(node.written)}: {error.what}", error.hint)


@dataclass
class Extensions:
    """Resolves `extends` for one stack, and parses each file that it refers to only once.

    `texts` gets the text of a file each time that it is referred to. They become a part of the stack's hash.

    `docker stack deploy` lacks `extends`, but merges services of the same name. So for `web: {extends: base}`, it first
    gets a document with the settings of `base` under the name `web`, and then the file without `extends`.
    """

    variables: Substitution
    texts: list[str] = field(default_factory=list)
    _files: dict[Path, tuple[str, Node]] = field(default_factory=dict)  # the text and the root of each file

    def split(self, document: Document, file_root: Node, depth: int = 0) -> Iterator[Document]:
        """Yield a document for each service that this one extends, then the document itself without `extends`.

        That is the order for merging, in which later documents override earlier ones. `file_root` is the whole file
        from which the document comes: an `extends` without `file` is looked up there. Raises Aborted for a loop, and if
        an extended service or its file does not exist.
        """
        extending = {name: service for name, service in document.services.items() if "extends" in service.entries}
        for name, service in extending.items():
            extends = service.entries["extends"]
            if depth > MAX_DEPTH:
                extends.report("E064", f"service {quoted(name)} extends itself", "remove one `extends`")
                raise Aborted
            base, base_root = self._load_base(document, file_root, name, extends)
            yield from self.split(base, base_root, depth + 1)  # the base can extend another service
        kept = {name: service.without("extends") for name, service in extending.items()}
        if kept:
            document = document.with_section("services", document.services | kept)
        yield document

    def _load_base(self, document: Document, file_root: Node, name: str, extends: Node) -> tuple[Document, Node]:
        """Return a document with only the service that `name` extends, under that name, and the root of its file."""
        # `extends` is a service's name, or a map with `service` and `file`. `expand` returns a text without variables.
        wanted = self.variables.expand(extends.get("service") or extends)
        folders = document.folders
        if (file := extends.get("file")) and file.text:
            path = document.find(self.variables.expand(file))
            file_root = self.read(file, path)
            folders = (path.parent,)
        base = file_root.get("services", wanted)
        if base is None:
            what = f"service {quoted(name)} extends {quoted(wanted)}, which is not in {Path(file_root.file.name).name}"
            extends.report("E064", what, "correct the service's name")
            raise Aborted
        empty_root = file_root.changed({})
        base_only = empty_root.with_entry(("services", name), base)  # {services: {NAME: base}}
        return Document(base_only, folders), file_root

    def read(self, node: Node, path: Path) -> Node:
        """Return the root of the file at `path`, and add its text to `texts`. Aborted if it is unreadable.

        `node` is the value that names the file, at which that error is reported.
        """
        if path not in self._files:
            try:
                text = read_text(path)[0]
            except Unreadable as error:
                report_unreadable(node, path, error)
                raise Aborted from None
            file = File(str(path), node.file.stack_state)
            check_urls(file, text)
            self._files[path] = text, parse(file, text)
        text, root = self._files[path]
        self.texts.append(text)
        return root


def apply_profiles(documents: list[Document], variables: Substitution) -> list[Document]:
    """Return the documents without the services whose `profiles` are all inactive.

    The variable COMPOSE_PROFILES lists the active ones, and `*` activates all. A service without `profiles` stays.
    """
    profiles: dict[str, set[str]] = {}  # by service
    for document in documents:
        for name, service in document.services.items():
            node = service.get("profiles")
            if node and node.items:
                variables.report_unset(node.items)
                profiles.setdefault(name, set()).update(item.text for item in node.items)
    if not profiles:
        return documents
    variables.pass_on([PROFILES])
    active = {name.strip() for name in variables.values.get(PROFILES, "").split(",")} - {""}
    inactive = {name for name, listed in profiles.items() if "*" not in active and listed.isdisjoint(active)}
    changed = []
    for document in documents:
        kept = {name: node for name, node in document.services.items() if name not in inactive}
        changed.append(document.with_section("services", kept))
    return changed
