"""Find the commands, options and inventory keys that a text names, and report those that do not exist."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML, YAMLError

from bootstrap import inventory
from bootstrap.cli.root import root
from tests.compatibility import surface

ROOT = Path(__file__).parents[2]
ANY = "NAME"  # in the schema's paths, and in place of each value that is only known at run time
FENCE = re.compile(r"^(?P<indent> *)```(?P<language>\w*)\n(?P<text>.*?)^(?P=indent)```$", re.MULTILINE | re.DOTALL)
SPAN = re.compile(r"`([^`]+)`")
CALL = re.compile(r"(?:^|(?<=[\s'\"(])|(?<=bin/))bootstrap +(?=([^`\n]*))")
SENTENCE = re.compile(r"bootstrap (?:cannot|did|does|has|is) ")  # a message that a page quotes
END_OF_COMMAND = re.compile(r" -- | \\?\| |&&|[;#]|\$\(| [<>]|(?<=\w)[,.:](?: |$)|  ")
BEFORE_COMMAND = re.compile(r"(?:^|\n|\$ |\$\(|[|&;:=] ?|\b(?:sudo|run|until|if|then|do) |['\"])\s*(?:\S*bin/)?$")
OPTION = re.compile(r"(?<![^\s\[(|'\"])(--[a-z][\w-]*|-[a-zA-Z](?![\w-]))")
ADVISED_OPTION = re.compile(
    r"(?:^|[;:,] |\b(?:add|and|for|needs?|no|only|or|pass|use|with|without) )(--[a-z][\w-]*)(?=[,;.]| [A-Za-z]|$)"
)
DOTTED = re.compile(r"(?<![\w./$@:{-])[a-z_]+(?:\[\w*\])?(?:\.(?:[\w*-]+|<\w+>)(?:\[\w*\])?)+(?![\w(/-]|\.\w)")
HOST_NAME = re.compile(r"(?:(?<=sites\.)|(?<=registries\.))[\w*.-]+\.(?:com|io|org)\b")
SETTING = re.compile(r"[a-z_][\w.]*: (?:[{\[].*[}\]]|\S+)")
COMMENTED_SETTING = re.compile(r"(?m)^ *# *([a-z_]+: (?:[{\[].*[}\]]|\S+))(?: +#.*)?$")
UNQUOTED_SETTING = re.compile(r"\b(?:set|add|with|use) ([a-z_][\w.]*: \w+)")

# The names below look like ours, but belong to files, to other programs or to JSON output.
FILE_NAME = re.compile(r".*\.(?:com|d|gz|io|j2|json|md|py|service|sh|sock|socket|ya?ml)")
PROGRAMS = {"docker", "ssh"}  # also commands of ours, which count only after `bootstrap`
FOREIGN_OPTIONS = {
    "--datadir", "--dbpath", "--dir",  # databases
    "--append-only",  # restic's server
    "--appendonly", "--save",  # Redis
    "--diff",  # Ansible
    "--begin", "--force", "--swap",  # the agent's own verbs; Docker and pipx also have --force
    "--live-restore", "--log-driver", "--log-opt", "--privileged", "--resolve-image", "--rm", "--validate", "--volumes",  # Docker
    "--own-log-limit",  # a benchmark
    "--region", "--repository-format", "--zone",  # gcloud
    "--reload",  # web servers
}  # fmt: skip
FOREIGN_KEYS = {
    "bootstrap",  # labels of services
    "https.copied", "https.root_certificate", "schema",  # JSON
    "iam.managed",  # policies of GCP
    "iptables",  # daemon.json
    "published",  # compose files
}  # fmt: skip


@cache
def list_options() -> dict[str, set[str]]:
    """The options of each command, such as `local kill`. Those of `bootstrap` itself have the key ""."""
    options: dict[str, set[str]] = {}
    for kind, *words in map(str.split, surface.commands(root)):
        if kind == "option":
            options.setdefault(" ".join(words[:-2]).strip("-"), {"-h", "--help"}).add(words[-2])
        elif kind == "command":
            options.setdefault(" ".join(words), {"-h", "--help"})
    return options


@cache
def describe_schema() -> list[str]:
    """The lines `key PATH` and `value PATH WORD`."""
    schema = inventory.json_schema()
    return list(surface.keys(schema, schema))


@cache
def list_values() -> set[str]:
    return {line.split()[-1] for line in describe_schema() if line.startswith("value ")}


@cache
def list_keys() -> dict[str, Any]:
    """The inventory's keys as a tree. The keys of a list's items are directly below the list."""
    tree: dict[str, Any] = {}
    for line in describe_schema():
        node = tree
        for name in line.removeprefix("key ").replace("[]", "").split(".") if line.startswith("key ") else ():
            node = node.setdefault(name, {})
    del tree[ANY]  # keys that begin with `x-`
    return tree


@cache
def list_blocks() -> list[dict[str, Any]]:
    """All levels of the tree, because a text can name a key of a pool without `pools.NAME`."""
    blocks = [list_keys()]
    for block in blocks:
        blocks.extend(below for below in block.values() if below)
    return blocks


@cache
def list_compose_words() -> set[str]:
    """The keys of compose files are rules in functions, so this uses the words in their tables instead."""
    files = [ROOT / f"bootstrap/inventory/compose/{name}.py" for name in ("schema", "builds")]
    texts = [text for file in files for _, text in read_strings(file.read_text(encoding="utf-8"))]
    return {word for text in texts if re.fullmatch(r"[a-z0-9_ -]+", text) for word in text.split()}


def read_strings(source: str, *, docstrings: bool = False) -> Iterator[tuple[int, str]]:
    """(line, text) of the strings of a Python module. A call of `command`, which builds advice, counts as one."""
    nodes: list[ast.AST] = [ast.parse(source)]
    while nodes:
        node = nodes.pop()
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) and not docstrings:
            continue
        below = list(ast.iter_child_nodes(node))
        if (text := _spell(node)) != ANY:
            yield node.lineno, f"`{text}`" if isinstance(node, ast.Call) else text
            below = [part for part in below if not isinstance(part, ast.Constant)]
        nodes += below


def _spell(node: ast.AST) -> str:
    match node:
        case ast.Constant(value=str(text)):
            return text
        case ast.JoinedStr(values=parts):
            return "".join(map(_spell, parts))
        case ast.FormattedValue(value=ast.Call() as call):
            return _spell(call)
        case ast.Call(func=ast.Attribute(attr="command"), args=[ast.Constant(value=str()), *_] as words):
            return " ".join(["bootstrap", *map(_spell, words)])
    return ANY


def check_module(source: str) -> Iterator[tuple[int, str]]:
    """(line, fault) for the strings of a Python module. Users see only the docstrings of commands."""
    for line, text in read_strings(source, docstrings="@verb(" in source):
        yield from ((line, fault) for fault in check_text(text))


def check_script(source: str) -> Iterator[tuple[int, str]]:
    """(line, fault) for the strings of JavaScript."""
    for line, code in enumerate(source.splitlines(), 1):
        for _, text in re.findall(r"""(["`])(.*?)\1""", re.sub(r"\$\{.*?\}", ANY, code)):
            yield from ((line, fault) for fault in check_text(text))


def check_page(page: str) -> Iterator[tuple[int, str]]:
    """(line, fault) for Markdown, a template or an inventory. The line is the first of its paragraph or block."""
    for block in FENCE.finditer(page):
        faults = _check_block(block["text"], block["language"])
        yield from ((page.count("\n", 0, block.start()) + 1, fault) for fault in faults)
    prose = FENCE.sub(lambda block: "\n" * block[0].count("\n"), page)
    for paragraph in re.finditer(r"(?m)^ *\|.*|(?:^.+\n?)+", prose):
        yield from ((prose.count("\n", 0, paragraph.start()) + 1, fault) for fault in check_text(paragraph[0]))


def check_text(text: str) -> Iterator[str]:
    """The faults of a message or a paragraph, in which backticks mark code."""
    for span in SPAN.findall(text):
        yield from _check_code(" ".join(span.split()))
    plain = SPAN.sub(ANY, text)
    yield from _check_calls(plain, is_code=False)
    if " " in text.strip():  # a single word is the name of a file, a checkpoint or a module
        yield from _check_dotted(plain)
        yield from _check_any_command(ADVISED_OPTION.findall(plain))
    for setting in (*COMMENTED_SETTING.findall(plain), *UNQUOTED_SETTING.findall(plain)):
        yield from _check_setting(setting)


def _check_block(text: str, language: str) -> Iterator[str]:
    if language in {"sh", "console", "yml"}:
        yield from _check_calls(re.sub(r" *\\\n *", " ", text), is_code=True)
    yield from check_text(text if language == "text" else "\n".join(re.findall(r"# .*", text)))
    if language in {"yaml", "yml"}:
        document = _load(text)
        if document.keys() & list_keys().keys() - list_compose_words() and "services" not in document:
            yield from (f"key {'.'.join(path)}" for path in _list_paths(document) if not _exists(path, list_keys()))


def _check_code(code: str) -> Iterator[str]:
    """Pages often leave out `bootstrap`, as in `up --restore`."""
    first = code.partition(" ")[0]
    if first in list_options().keys() - PROGRAMS:
        yield from _check_command(code)
    elif first.startswith("--"):
        yield from _check_any_command(OPTION.findall(END_OF_COMMAND.split(code)[0]))
    yield from _check_calls(code, is_code=not SENTENCE.match(code))
    yield from _check_setting(code) if SETTING.fullmatch(code) else _check_dotted(code)


def _check_calls(text: str, *, is_code: bool) -> Iterator[str]:
    """Outside of code, `bootstrap` can be the subject of a sentence."""
    for call in CALL.finditer(text):
        before = text[: call.start()]
        is_call = BEFORE_COMMAND.search(before) if is_code else before.endswith("run '")
        if is_call or call[1].partition(" ")[0] in list_options():
            yield from _check_command(call[1])


def _check_command(line: str) -> Iterator[str]:
    """`line` is what follows `bootstrap`."""
    line = END_OF_COMMAND.split(line)[0]
    words = [word.strip("'\"),") for word in line.split()]
    name = "" if not words or words[0].startswith("-") else words[0]
    if name == "help" or not re.fullmatch(r"[a-z-]*", name):  # a placeholder
        return
    if name == "local" and len(words) > 1 and words[1].islower() and words[1].isalpha():
        name = f"local {words[1]}"
    if name not in list_options():
        yield f"command {name}"
    elif name:
        yield from (f"option {name} {option}" for option in OPTION.findall(line) if option not in list_options()[name])
    else:
        yield from _check_any_command(OPTION.findall(line))


def _check_any_command(options: list[str]) -> Iterator[str]:
    known = FOREIGN_OPTIONS.union(*list_options().values())
    return (f"option {option}" for option in options if option not in known)


def _check_dotted(text: str) -> Iterator[str]:
    """A dotted word is a key if it begins with the name of a block of the inventory."""
    for word in DOTTED.findall(text):
        path = re.sub(r"\[\w*\]", "", HOST_NAME.sub(ANY, word)).split(".")
        if _is_block(path[0]) and not FILE_NAME.fullmatch(word):
            yield from _check_path(path)


def _check_setting(text: str) -> Iterator[str]:
    """`key: value`, also with a nested map. `prod: healthy` is output, and `shop: shop.yml` begins with a free name."""
    value = text.partition(": ")[2]
    is_word = value.isalpha() and value not in {"true", "false", *list_values()}
    if is_word or value == "{}" or FILE_NAME.fullmatch(value):
        return
    for first, *rest in _list_paths(_load(text)):
        is_host = rest and not _is_block(first.partition(".")[0])
        yield from _check_path([*([first] if is_host else first.split(".")), *rest])


def _check_path(path: list[str]) -> Iterator[str]:
    is_foreign = any(".".join(path[: end + 1]) in FOREIGN_KEYS for end in range(len(path)))
    is_compose = path[0] in list_compose_words() and (not _is_block(path[0]) or set(path) <= list_compose_words())
    may_be_name = len(path) > 1 and not _is_block(path[0])  # of a pool or a stack, as in `web: {count: 2}`
    blocks = [block for block in list_blocks() if path[0] in block or (may_be_name and block.get(ANY))]
    if not (is_foreign or is_compose or any(_exists(path, block) for block in blocks)):
        yield f"key {'.'.join(path)}"


def _is_block(name: str) -> bool:
    return any(block.get(name) for block in list_blocks())


def _exists(path: list[str], block: dict[str, Any]) -> bool:
    """A free name can contain dots, and its value can be any map, as in `docker.daemon`."""
    if not path or block.get(ANY) == {}:
        return True
    first, *rest = path
    if first.startswith("x-"):  # a place for YAML's anchors
        return True
    if first in block and first != ANY:
        return _exists(rest, block[first])
    if ANY in block:
        return _exists(rest, block[ANY])
    is_placeholder = not first.islower() or first.startswith("<")
    return is_placeholder and any(_exists(rest, below) for below in block.values())


def _load(text: str) -> dict[Any, Any]:
    """{} for a text that is no map in YAML."""
    try:
        document = YAML(typ="safe").load(text)
    except YAMLError:
        return {}
    return document if isinstance(document, dict) else {}


def _list_paths(value: Any) -> Iterator[list[str]]:
    """The path to each innermost key."""
    for item in value if isinstance(value, list) else ():
        yield from _list_paths(item)
    for key, below in value.items() if isinstance(value, dict) else ():
        yield from ([str(key), *path] for path in list(_list_paths(below)) or [[]])
