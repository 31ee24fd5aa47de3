"""Reads a document's env files, configs and secrets, and replaces their paths, which do not exist on the manager."""

from __future__ import annotations

import base64
import os
import re
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from pathlib import Path

from bootstrap.inventory.compose.differences import check_env_file
from bootstrap.inventory.compose.documents import Document, report_unreadable
from bootstrap.inventory.compose.nodes import File, Node
from bootstrap.inventory.compose.variables import SET_HINT, Substitution
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.source import Unreadable, encode_text, read_bytes, read_text, within
from bootstrap.model.cluster import StackFile
from bootstrap.model.secret import Secret

MAX_SIZES = {"configs": 1000 << 10, "secrets": 500 << 10}  # swarm's limits in bytes
_SOURCES = ("file", "content", "environment", "driver")
# A line of an env file whose variable has an empty name, or a space in its name.
_INVALID_NAME = re.compile(r"=|[^#= \t][^= \t]*[ \t]")


@dataclass
class EnvFiles:
    """Collects env files in `collected`, as (name on the node, text)."""

    variables: Substitution
    collected: list[tuple[str, Secret]] = field(default_factory=list)

    def attach(self, document: Document) -> Document:
        """Read the env files of a document, and replace their paths with the names on the node."""
        services = {name: self._attach(document, service) for name, service in document.services.items()}
        return document.with_section("services", services)

    def _attach(self, document: Document, service: Node) -> Node:
        """Return the service with the names that its env files have on the node."""
        # Docker takes a variable without a value from its own environment, so the stack needs that variable.
        if environment := service.get("environment"):
            self.variables.used.update(name for name, entry in environment.entries.items() if not entry.text)
            self.variables.pass_on(name for name, entry in environment.entries.items() if entry.value is None)
            self._use_names(entry.text for entry in environment.items)
        node = service.get("env_file")
        if node is None:
            return service
        files = node.items if isinstance(node.value, list) else [node]
        names = []
        for file in files:
            if name := self._read(document, file):
                names.append(name)
        return service.with_entry(("env_file",), node.changed(names))

    def _read(self, document: Document, node: Node) -> Node | None:
        """Collect one env file, and return a node with its new name.

        None if it is unreadable, or optional and missing.
        """
        named = node.get("path") or node
        path = document.find(named.text)
        if named.invalid or (node.text_at("required") == "false" and not os.path.exists(path)):  # noqa: PTH110 - Path.exists can fail
            return None
        try:
            text = read_text(path)[0]
        except Unreadable as error:
            report_unreadable(named, path, error)
            return None
        _check_names(File(str(path), node.file.stack_state), text)
        check_env_file(File(str(path), node.file.stack_state), text)
        self._use_names(text.split("\n"))
        name = f"{len(self.collected)}.env"
        self.collected.append((name, Secret(text)))
        return node.changed(f"./{name}")

    def _use_names(self, lines: Iterable[str]) -> None:
        """Record the names in lines `NAME` and `NAME=`, without comments."""
        for line in lines:
            name, separator, value = line.strip().partition("=")
            if name and not value and not name.startswith("#"):
                self.variables.used.add(name)
                if not separator:
                    self.variables.pass_on([name])


def _check_names(file: File, text: str) -> None:
    """Report the lines of an env file that Docker refuses. They are not shown, because they can be secrets."""
    for number, line in enumerate(text.split("\n"), 1):
        if _INVALID_NAME.match(line.lstrip()):
            what = "the name of the variable is empty or contains a space"
            hint = "write NAME=value, without `export` and quotes, or add `compose: true` to the stack"
            file.report("E066", (number, len(line) - len(line.lstrip()) + 1), what, hint)


@dataclass
class Objects:
    """Collects the configs and secrets by kind and key, and replaces them with external ones.

    The agent creates them. So no secret is written to a node's disk, and a changed one can get a new name.
    """

    variables: Substitution
    collected: dict[tuple[str, str], StackFile] = field(default_factory=dict)
    paths: dict[tuple[str, str], Path] = field(default_factory=dict)  # the files from which content was read

    def attach(self, document: Document) -> Document:
        """Read the content of a document's configs and secrets, and replace their entries."""
        for kind in MAX_SIZES:
            section = document.root.entries_at(kind)
            entries = {key: self._attach(document, kind, key, node) for key, node in section.items()}
            document = document.with_section(kind, entries)
        return document

    def _attach(self, document: Document, kind: str, key: str, node: Node) -> Node:
        """Return the declaration that Docker gets for one config or secret. `kind` is "configs" or "secrets".

        If its content is in a `file`, in `content` or in `environment`, that is collected, and the result is external.
        A declaration with a `driver` or with an error is returned unchanged.
        """
        sources = [node.entries[source] for source in _SOURCES if source in node.entries]
        self.paths.pop((kind, key), None)
        if node.text_at("external") == "true":
            return node.without("content", "environment")
        if len(sources) > 1:
            what = f"`{sources[0].path[-1]}` and `{sources[1].path[-1]}` both provide the content"
            sources[1].report("E069", what, "remove one of the two", at_key=True)
        elif sources and "driver" not in node.entries and (data := self._read(document, sources[0], MAX_SIZES[kind])):
            if "file" in node.entries:
                self.paths[kind, key] = document.find(sources[0].text)
            return self.add(kind, key, data, node)
        return node

    def add(self, kind: str, key: str, data: bytes, settings: Node) -> Node:
        """Collect this content, and return an external declaration whose name is a variable that the agent sets.

        `settings` is the original declaration. The result is `{external: true, name: ${BOOTSTRAP_FILE_<number>}}`. A
        later declaration of the same key replaces the content, and keeps the variable.
        """
        before = self.collected.get((kind, key))
        variable = before.variable if before else f"BOOTSTRAP_FILE_{len(self.collected)}"
        self.collected[kind, key] = _build_file(kind, key, variable, data, settings)
        name = replace(settings.changed(""), sent=f"${{{variable}}}")
        return settings.changed({"external": settings.changed("true", plain=True), "name": name})

    def _read(self, document: Document, source: Node, limit: int) -> bytes | None:
        """Return the content that `source` provides, which is the value of `file`, `content` or `environment`.

        Returns None or b"" after a diagnostic, such as for content that is larger than `limit` bytes.
        """
        key = source.path[-1]
        if source.invalid:
            return None
        if key == "environment" and not self.variables.values.get(source.text):
            source.report("E060", f"variable {quoted(source.written)} is required, but has no value", SET_HINT)
            return None
        if key == "environment":
            self.variables.contents.add(source.text)
        text = self.variables.values[source.text] if key == "environment" else source.text
        try:
            if key == "file":
                data = read_bytes(document.find(text), limit)
            else:
                data = within(encode_text(text), limit)
        except Unreadable as error:
            source.file.stack_state.note_unread(source.written, error)
            source.report(error.code, f"{quoted(source.written)}: {error.what}", error.hint)
            return None
        if not data:
            source.report("E003", f"the {key} is empty, but swarm needs at least one byte", "add a line break")
        return data


def has_content(node: Node) -> bool:
    """Return whether the declaration of a config or secret says where its content is. An invalid one counts too."""
    return node.invalid or node.text_at("external") == "true" or any(key in node.entries for key in _SOURCES)


def _build_file(kind: str, key: str, variable: str, data: bytes, node: Node) -> StackFile:
    """Return a config or secret as the agent gets it: its content in base64, and the settings of its declaration."""
    name = node.get("name")
    labels = node.get("labels")
    template = node.get("template_driver")
    return StackFile(
        kind,
        key,
        variable,
        data=Secret(base64.b64encode(data).decode()),
        name=name.text if name else None,
        labels=_labels(labels) if labels else {},
        template=template.text if template else None,
    )


def _labels(node: Node) -> dict[str, str]:
    """Return the labels of a map, or of a list of `NAME=value`."""
    pairs = (entry.text.partition("=") for entry in node.items)
    return {key: entry.text for key, entry in node.entries.items()} | {key: value for key, _, value in pairs}
