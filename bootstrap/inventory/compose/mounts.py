"""Checks and reads the `volumes` of a service, in the short and the long syntax.

The rule `MOUNTS` checks their form in each file, and `check_mount` their meaning after the files were merged.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.compose.rules import block, dropped, either, expected, optional, refused, set_of, then
from bootstrap.inventory.compose.scalars import boolean, choice, size_in_bytes, text
from bootstrap.inventory.diagnostics import WRONG_RESULT
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.source import IMPOSSIBLE_PATH, is_possible_path

_PART = r"(?:[^\W\d_]:[^:]*+|[^:]++)"  # Docker reads a single letter before a colon as a drive of Windows
_SHORT = re.compile(rf"(?:(?P<source>(?>{_PART})):)??(?P<target>(?>{_PART}))(?(source)(?::(?P<options>[^:]+))?)")
_PATH = re.compile(r"[./~]|\\\\|[^\W\d_]:")
_HOME = re.compile(r"~|\$\{?HOME(?![\w:-])")
_WORKING_FOLDER = re.compile(r"^\$(PWD|\{PWD(:?-\.)?\})(?=[/:]|$)")
_PROPAGATIONS = ("private", "rprivate", "shared", "rshared", "slave", "rslave")
_OPTIONS = ("bind", "volume", "tmpfs")  # keys with the options of one type


@dataclass(frozen=True, slots=True)
class Mount:
    """One item of `volumes`. `options` names the groups of options that it sets: "bind", "volume" or "tmpfs"."""

    type: str
    source: str
    target: str
    options: tuple[str, ...]
    node: Node
    read_only: bool


def read_mounts(node: Node) -> tuple[Mount, ...]:
    """Return the mount for an item of `volumes` that `MOUNTS` has checked, as a tuple of one; () if it is invalid."""
    if match := _SHORT.fullmatch(node.text):
        return (_read_short(node, match),)
    if not node.entries or any(child.invalid for child in node.entries.values()):
        return ()
    mount = Mount(
        type=node.text_at("type") or "volume",
        source=node.text_at("source"),
        target=node.text_at("target"),
        options=tuple(key for key in _OPTIONS if key in node.entries),
        node=node,
        read_only=node.text_at("read_only") == "true",
    )
    return (mount,)


def _read_short(node: Node, match: re.Match[str]) -> Mount:
    """Return the mount for `[SOURCE:]TARGET[:FLAGS]`."""
    source = match["source"] or ""
    flags = set((match["options"] or "").split(","))
    options = []
    if not flags.isdisjoint(_PROPAGATIONS):
        options.append("bind")
    if "nocopy" in flags:
        options.append("volume")
    kind = "bind" if _PATH.match(source) else "volume"
    return Mount(kind, source, match["target"], tuple(options), node, read_only="ro" in flags)


def shorten_sources(root: Node) -> None:
    """Replace a leading `${PWD}` with a dot in the sources of mounts. The nodes are changed in place.

    Call it before the other variables are substituted. Compose runs in the project's folder, so both mean the same.
    """
    for service in root.entries_at("services").values():
        volumes = service.get("volumes")
        if volumes is None:
            continue
        for item in volumes.items:
            node = item.get("source") or item
            # `written` is the text as it is in the file. `sent`, if it is set, is what Docker gets in place of `value`.
            if node.sent is None and _WORKING_FOLDER.match(node.text):
                node.written = _WORKING_FOLDER.sub(".", node.text)
                node.value = node.written


def check_mount(mount: Mount) -> None:
    """Report a mount that Docker refuses, or that does not work as with `docker compose`."""
    node = mount.node
    if wrong := [kind for kind in mount.options if kind != mount.type and (kind, mount.type) != ("bind", "npipe")]:
        node.refuse("E069", f"a mount of type {mount.type} cannot have options of type {wrong[0]}", "remove them")
    elif not is_possible_path(mount.source):
        node.report("E066", IMPOSSIBLE_PATH, "remove it")
    elif mount.type == "tmpfs" and mount.source:
        node.refuse("E069", "a mount of type tmpfs cannot have a `source`", "remove it")
    elif mount.type not in {"volume", "tmpfs"} and not mount.source:
        node.refuse("E068", f"a mount of type {mount.type} needs a `source`", "add it")
    elif not mount.target.startswith("/") and mount.type != "npipe":
        what = "the path in the container is not absolute, so no task can start"
        node.report(WRONG_RESULT, what, "write SOURCE:/PATH, where the name of a volume has at least two characters")
    elif mount.type == "bind" and _HOME.match((node.get("source") or node).written):
        what = "the home directory in this path is /root on the node, not yours"
        node.report("W061", what, "write an absolute path that exists on every node")
    elif mount.type == "bind" and not mount.source.startswith("/"):
        what = f"{quoted(mount.source)} is not copied to the nodes, so no task can start"
        node.report(WRONG_RESULT, what, "use `configs`, `compose: true`, or an absolute path that exists on every node")


def _check_short_syntax(node: Node) -> Node:
    if not _SHORT.fullmatch(text(node).text):
        raise expected(node, "a mount", "write SOURCE:TARGET or SOURCE:TARGET:ro, with no part empty")
    return node


def _check_creation(node: Node) -> Node | None:
    """Check `create_host_path`. Docker ignores it, so it only matters if bootstrap translates the stack's mounts."""
    return boolean(node) if node.file.stack_state.compose else None


_TYPE = choice("volume", "bind", "tmpfs", "npipe", "cluster", "image")
_PROPAGATION = choice(*_PROPAGATIONS, fold=True)
_LONG = block(
    {
        "type": lambda node: node if node.value == "" else _TYPE(node),
        "source": text,
        "target": text,
        "read_only": boolean,
        "consistency": text,
        "bind": block(
            {
                "propagation": lambda node: node if node.value == "" else _PROPAGATION(node),
                "selinux": dropped(),
                "create_host_path": _check_creation,
            },
            strict=False,
        ),
        "volume": block({"nocopy": boolean, "subpath": optional(text)}, strict=False),
        "tmpfs": block({"size": size_in_bytes}, strict=False),
        "image": refused("mount the whole image"),
    },
    required=("type",),
)


def _check_subpath(mount: Node) -> Node:
    """Report a `subpath` on an anonymous volume. Compose refuses it, and each version of Docker's client drops it."""
    subpath = mount.get("volume", "subpath")
    if subpath and subpath.text and not mount.text_at("source"):
        subpath.report("E191", "Docker drops `subpath` of an anonymous volume", "name the volume, or remove it")
    return mount


MOUNTS = set_of(either(_check_short_syntax, a_map=then(_LONG, _check_subpath)))
