"""Gives each service of a Compose project one `environment`, because Docker's client reads env files differently.

The project's variables, from the shell and `.env`, only fill in `${NAME}` and names without a value.
"""

from __future__ import annotations

import os
import re
from collections import ChainMap
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote

from bootstrap.inventory.compose.documents import Document, report_unreadable
from bootstrap.inventory.compose.dotenv import Entry, parse_dotenv, parse_raw
from bootstrap.inventory.compose.nodes import VALUE_SIZE, File, Node
from bootstrap.inventory.compose.variables import Malformed, Oversized, Substitution, Variables
from bootstrap.inventory.diagnostics import WRONG_RESULT
from bootstrap.inventory.source import IMPOSSIBLE_PATH, Unreadable, encode_text, is_possible_path, read_text
from bootstrap.inventory.tree import Place
from bootstrap.model.secret import Secret

_LITERAL_HINT = "put the value in single quotes if its dollar sign is literal"
_MAX_VALUE = 128_000  # bytes; Linux starts no process with a variable of 128 KiB


@dataclass(frozen=True, eq=False)
class Value:
    """A value from an env file."""

    text: str = field(repr=False)
    uses: frozenset[str]  # the variables in its line
    sources: tuple[Value, ...] = field(repr=False)  # the values that earlier lines gave to these variables
    file: File = field(repr=False)
    place: Place  # of its line
    unset: tuple[str, ...]  # those in `uses` without a value or a default, named as in `UnsetVariable`


def _with_sources(values: Iterable[Value]) -> set[Value]:
    """Return these values and all values from which they were made, directly or not."""
    found = set(values)
    waiting = list(found)
    while waiting:
        new = set(waiting.pop().sources) - found
        found |= new
        waiting += new
    return found


def report_unset_in(values: Iterable[Value]) -> None:
    """Report the variables that are not set in these values, and in those from which they were made."""
    for value in sorted(_with_sources(values), key=lambda value: (value.file.name, value.place)):
        for name in value.unset:
            variable = f"variable {name}" if name else "a variable in this value"
            what = f"{variable} is not set, so `up` does not deploy the stack"
            value.file.report("W060", value.place, what, f"set it, or {_LITERAL_HINT}")
            value.file.note_unset(name, value.place)


def read_values(
    file: File, text: str, outer: Mapping[str, str], values: dict[str, Value], *, raw: bool = False
) -> None:
    """Add the variables of an env file to `values`. Raises Aborted after reporting an invalid line.

    A `${NAME}` in the file is looked up in `outer` first, then in the earlier `values`. A name without `=` gets the
    value from `outer`, or is skipped. `raw` selects the format without quotes and variables.
    """
    texts = {name: value.text for name, value in values.items()}
    parse = parse_raw if raw else parse_dotenv
    try:
        for entry in parse(text):
            if entry.template is None and entry.name not in outer:  # a name without `=` has no template
                continue
            variables = Variables(ChainMap(outer, texts), compose=True)  # type: ignore[arg-type]
            if entry.template is None:
                variables.used.add(entry.name)
            texts[entry.name] = _expand(entry, variables)
            file.count(entry.place, VALUE_SIZE + len(texts[entry.name]))  # aborts if the stack grows too large
            earlier = [values[name] for name in variables.used if name in values and name not in outer]
            unset = _name_unset(entry, variables)
            uses = frozenset(variables.used)
            values[entry.name] = Value(texts[entry.name], uses, tuple(earlier), file, entry.place, unset)
    except Unreadable as error:
        file.abort(error.code, (error.line, error.col), error.what, error.hint)


def _name_unset(entry: Entry, variables: Variables) -> tuple[str, ...]:
    """Return the unset variables of an entry. One without braces is "", because it can be a part of a password."""
    return tuple(sorted({name if f"${{{name}}}" in (entry.template or "") else "" for name in variables.unset}))


def escape_template(text: str) -> str:
    """Return the text with its `{{` escaped for swarm.

    Swarm reads each variable as a Go template, which Compose does not. Only swarm's own placeholders keep that meaning.
    """
    return re.sub(r"\{\{(?!\s*\.(?:Service|Node|Task)\.)", '{{"{{"}}', text)


def _expand(entry: Entry, variables: Variables) -> str:
    """Return the value of an entry. Messages name no variable within it, because that can be a part of a password."""
    line, col = entry.place
    try:
        if entry.template is None:
            text = variables.values[entry.name]
        else:
            text = variables.expand(entry.template)
    except Malformed:
        raise Unreadable("E060", "a `${` in this value starts no variable", _LITERAL_HINT, line=line, col=col) from None
    except Oversized:
        what = f"this value has more than {_MAX_VALUE} bytes"
        raise Unreadable("E066", what, "put it in a file under `secrets`", line=line, col=col) from None
    if variables.required:
        what = "this value requires a variable that has no value"
        raise Unreadable("E060", what, "set it in an earlier line, or in the environment", line=line, col=col)
    if "\0" in text or len(encode_text(text)) > _MAX_VALUE:
        what = f"this value has a null character, or more than {_MAX_VALUE} bytes"
        raise Unreadable("E066", what, "put it in a file under `secrets`", line=line, col=col)
    return text


def _list_env_files(parts: Iterable[tuple[Document, Node]]) -> dict[Path, Node]:
    """Return the items of `env_file` in these definitions of a service, by the path of their file."""
    files = {}
    for document, service in parts:
        node = service.get("env_file")
        if node is None:
            continue
        items = node.items if isinstance(node.value, list) else [node]
        for item in items:
            path_node = item.get("path") or item
            files[document.find(path_node.text)] = item
    return files


def _with_environment(service: Node, variables: dict[str, Node]) -> Node:
    """Return a definition of a service without `env_file`, and with only these variables as its `environment`."""
    if service.entries:
        service = service.without("environment", "env_file")
    if not variables or service.invalid:
        return service
    return service.with_entry(("environment",), service.changed(variables))


@dataclass
class Environments:
    """Gives each service one `environment`, and collects what the services' env files have contributed."""

    variables: Substitution
    filled: list[Secret] = field(default_factory=list)  # "SERVICE NAME=value" for each variable from an env file
    # Whether each optional env file exists, by "env_file:PATH". These names count as variables of the shell, so that a
    # checkout without such a file does not deploy the services without its values.
    optional: dict[str, bool] = field(default_factory=dict)
    paths: set[Path] = field(default_factory=set)  # of all env files that the services name
    replaced: Path | None = None  # the project's `.env`, if the inventory gives the stack another `env_file` instead
    project_values: dict[str, str] = field(default_factory=dict, repr=False)  # all variables of that other file

    def attach(self, documents: list[Document]) -> list[Document]:
        """Return the documents without `env_file`. Only the last definition of a service has an `environment`."""
        last: dict[str, Document] = {}  # by service: the document with its last definition
        for document in documents:
            last |= dict.fromkeys(document.services, document)
        resolved = {name: self._resolve(name, documents) for name in last}
        changed = []
        for document in documents:
            services = {}
            for name, service in document.services.items():
                services[name] = _with_environment(service, resolved[name] if last[name] is document else {})
            changed.append(document.with_section("services", services))
        return changed

    def use(self, values: Iterable[Value]) -> None:
        """Add the variables from which these values were made to `used`."""
        for value in _with_sources(values):
            self.variables.used |= value.uses

    def _resolve(self, name: str, documents: list[Document]) -> dict[str, Node]:
        """Return all variables of a service. Those under `environment` take precedence over those of its env files."""
        parts = [(document, document.services[name]) for document in documents if name in document.services]
        listed: dict[str, Node] = {}
        for _, part in parts:
            listed |= self._list_written(part)
        written = {key: self._inherit(key, node) if node.value is None else node for key, node in listed.items()}

        # The values in an env file can use the written variables, and those of the project.
        outer = {key: node.text for key, node in written.items() if node.value is not None}
        outer.update(self.variables.values)
        values: dict[str, Value] = {}
        files = _list_env_files(parts)
        self.paths.update(files)  # before they are read, which ends at the first broken one
        for path, item in files.items():
            self._read(path, item, outer, values)
        from_files = {key: values[key] for key in sorted(values) if key and key not in written}

        _, service = parts[-1]
        for value in _with_sources(from_files.values()):
            self.variables.pass_on(value.uses)
        report_unset_in(from_files.values())
        self._check_replaced(files, from_files)
        self.filled += [Secret(f"{name} {key}={value.text}") for key, value in from_files.items()]
        nodes = {key: self.variables.derive(service, value.text) for key, value in from_files.items()}
        nodes.update(written)
        for key, node in nodes.items():
            if "{{" in node.text:
                nodes[key] = self.variables.derive(node, escape_template(node.text))
        return nodes

    def _check_replaced(self, files: Mapping[Path, Node], values: Mapping[str, Value]) -> None:
        """Report a service that gets `values` from `.env`, although the stack has another env file."""
        for path, item in files.items():
            if not self.replaced or os.path.abspath(path) != os.path.abspath(self.replaced):  # noqa: PTH100 - links stay
                continue
            node = item.get("path") or item
            what = "the stack has its own `env_file`, but this service still gets the values of `.env`"
            hint = "write `${ENV_FILE:-.env}`, and set ENV_FILE in the stack's `env`"
            texts = {key: value.text for key, value in values.items() if value.file.name == str(path)}
            if contradicted := [key for key, text in texts.items() if self.project_values.get(key, text) != text]:
                node.report(WRONG_RESULT, f"{what}, which differ for {', '.join(contradicted)}", hint)
            else:
                node.report("W176", what, hint)

    def _list_written(self, service: Node) -> dict[str, Node]:
        """Return the variables under `environment`, in both of its forms. The node for a name alone has the value None."""
        node = service.get("environment")
        if node is None:
            return {}
        written = dict(node.entries)
        for item in node.items:
            key, separator, text = item.text.partition("=")
            # An item with `sent` reaches Docker as another text than its value, so its part needs its own variable.
            value = self.variables.derive(item, text) if item.sent else item.changed(text)
            written[key] = value if separator else item.changed(None)
        return {key: value for key, value in written.items() if key}

    def _inherit(self, key: str, node: Node) -> Node:
        """Return the project's value for a variable that has only a name; the node itself if the project has none."""
        self.variables.pass_on([key])
        if key in self.variables.values:
            return self.variables.derive(node, self.variables.values[key])
        return node

    def _read(self, path: Path, item: Node, outer: Mapping[str, str], values: dict[str, Value]) -> None:
        """Add the variables of one env file to `values`, and report mistakes in its item of `env_file`.

        `item` is either the path, or a map with `path`, `required` and `format`. `outer` is as in `read_values`.
        """
        path_node = item.get("path") or item
        if not is_possible_path(path_node.text):
            path_node.report("E066", IMPOSSIBLE_PATH, "remove it")
            return
        format_node = item.get("format")
        if format_node and format_node.text not in {"", "raw"}:
            format_node.report("E066", f"expected the format raw, got {format_node.shown}", "correct or remove it")
        if item.text_at("required") == "false":
            exists = os.path.exists(path)  # noqa: PTH110 - Path.exists can fail
            self.optional[f"env_file:{quote(path_node.text)}"] = exists
            if not exists:
                return
        try:
            if not path_node.invalid:
                file = File(str(path), item.file.stack_state)
                read_values(file, read_text(path)[0], outer, values, raw=item.text_at("format") == "raw")
        except Unreadable as error:
            report_unreadable(path_node, path, error)
