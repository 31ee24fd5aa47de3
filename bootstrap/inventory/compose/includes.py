"""Resolves `include`, which Docker's client lacks. Each included file becomes a document before the including one."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NoReturn

from bootstrap.inventory.compose.documents import MAX_DEPTH, Document, Extensions
from bootstrap.inventory.compose.nodes import Aborted, Node
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.source import IMPOSSIBLE_PATH, is_possible_path

_AS_LIST = "write `include: [PATH]`"


@dataclass
class Includes:
    """Reads the included files. `dotenv` is the project's env file. A file that several others include counts once."""

    extensions: Extensions
    dotenv: Path = field(default_factory=Path)
    _seen: set[str] = field(default_factory=set)

    def split(self, document: Document, depth: int = 0) -> Iterator[Document]:
        """Yield the included files in the order for merging, and then the document itself. Aborted if one is refused."""
        self._seen.add(os.path.realpath(document.root.file.name))
        node = document.root.get("include")
        if node and node.value is not None and not isinstance(node.value, list):
            _refuse(node, "E066", f"expected a list, got {node.shown}", _AS_LIST)
        if node and depth > MAX_DEPTH:
            _refuse(node, "E009", f"`include` has more than {MAX_DEPTH} levels", "include the files in the first one")
        for entry in reversed(node.items if node else []):  # in Compose, an earlier entry overrides a later one
            for included in self._read_entry(document, entry):
                yield from self.split(included, depth + 1)
        yield replace(document, root=document.root.without("include")) if node else document

    def _read_entry(self, document: Document, entry: Node) -> Iterator[Document]:
        """Yield the documents for one item of `include`.

        The relative paths of all of them start at the folder of the first.
        """
        paths = {node: document.find(self._expand(node)) for node in _list_paths(entry)}
        folder = next(iter(paths.values())).parent
        self._check_dotenv(entry, folder / ".env")
        for node, path in paths.items():
            if os.path.realpath(path) not in self._seen:
                yield Document(self.extensions.read(node, path), (folder,))

    def _expand(self, node: Node) -> str:
        """Return a path with its variables replaced. Aborted unless it can name a file on this machine."""
        self.extensions.variables.scan(node)  # replaces them in the node itself, or reports it and marks it as invalid
        if node.invalid:
            raise Aborted
        self.extensions.variables.report_unset([node])
        if not is_possible_path(node.text):
            _refuse(node, "E066", IMPOSSIBLE_PATH, "remove it")
        if "://" in node.text or node.text.startswith("git@"):
            _refuse(node, "E191", "only files on this machine can be included", "copy the file into the project")
        return node.text

    def _check_dotenv(self, entry: Node, path: Path) -> None:
        """Refuse a `.env` beside an included file, unless it is the project's."""
        if os.path.isfile(path) and os.path.realpath(path) != os.path.realpath(self.dotenv):  # noqa: PTH113 - Path.is_file can fail
            what = f"Compose would give this file its own variables from {quoted(str(path))}"
            hint = f"move them to {self.dotenv.name} of the project, or rename that file if it is only an `env_file`"
            _refuse(entry, "E191", what, hint)


def _list_paths(entry: Node) -> list[Node]:
    """Return the paths in one item of `include`. Aborted if it has another form, or other keys."""
    for key, node in entry.without("path").entries.items():
        hint = "remove it; paths start at the included file's folder, and variables come from the project's .env"
        _refuse(node, "E191", f"an included file cannot have {quoted(key)}", hint)
    path = entry.get("path") or entry
    nodes = path.items or [path]
    if not all(node.text for node in nodes):
        _refuse(path, "E066", f"expected a path, got {path.shown}", _AS_LIST)
    return nodes


def _refuse(node: Node, code: str, what: str, hint: str) -> NoReturn:
    node.report(code, what, hint)
    raise Aborted
