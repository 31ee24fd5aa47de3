"""Pack the agent into a zip file that Python can run, with the same bytes for the same sources. Also build two small
programs for machines that may have no agent.
"""

from __future__ import annotations

import hashlib
import io
import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path

from bootstrap import __version__
from bootstrap.shared.programs import select_code

_ROOT = Path(__file__).resolve().parents[2]
_PACKED = ("bootstrap/agent", "bootstrap/shared")
_SOURCE_SUFFIXES = (".py", ".sh", ".sed")
_PROVIDERS = _ROOT / "bootstrap/agent/providers"
# A docstring; `more` matches if its block has code too. The pattern begins with fixed text, which is much faster than a look behind.
_DOCSTRING = re.compile(r':\n( *)"""[^"\\]*(?:(?:\\.|"(?!""))[^"\\]*)*"""\n(?P<more>(?=\n*\1\S))?')
# A comment after code only matches if it or the code has no quotes, since the `#` could otherwise be in a string.
_COMMENT = re.compile(r"^ *# .*$|^(?P<code>[^'\"]*?)  # .*$|  # [^'\"\n]*$")
_WEB = "web.py"  # the part of the fetching program that all clouds share
_SHARED_IMPORTS = re.compile(r"^from (?:__future__|bootstrap\.\S+) import .*$", re.MULTILINE)  # _WEB supplies these
_EPOCH = (1980, 1, 1, 0, 0, 0)  # the earliest time that a zip file supports
_STUB = '"""The agent\'s part of the package."""\n'
# The last argument of a call by the command line, followed by its version. It replaces `--json`, so that the agents of
# earlier releases refuse it as an unknown option without passing it to their running process.
EXPECT = "--expect="
USAGE_ERROR = "usage: agent"  # on stderr, how the agents of all releases begin to refuse their arguments
_MAIN = Path(__file__).parent / "programs/zip_main.py"
# The last lines of _MAIN. The agents of all releases read the version of an installed zip file from the first one.
_START = """\
version, names = {version!r}, {names!r}.split()
raise SystemExit(start(version, names, {expect!r}, {usage!r}, __loader__.get_data))
"""


@cache
def agent_zipapp() -> bytes:
    """Return the content of `agent.pyz`, which `python3 -IS agent.pyz COMMAND` runs."""
    import zipfile  # noqa: PLC0415 - most commands do not need it

    sources = _sources()
    names = " ".join(sorted(sources))
    main = _read_code(_MAIN) + _START.format(version=agent_version(), names=names, expect=EXPECT, usage=USAGE_ERROR)
    packed = {name: _shorten(name, text) for name, text in sources.items()}
    entries = {"__main__.py": main, "bootstrap/__init__.py": _STUB, **packed}
    target = io.BytesIO()
    with zipfile.ZipFile(target, "w") as archive:
        for name, text in sorted(entries.items()):
            entry = zipfile.ZipInfo(name, _EPOCH)
            entry.external_attr = 0o644 << 16
            archive.writestr(entry, text, zipfile.ZIP_DEFLATED, compresslevel=9)
    return target.getvalue()


@cache
def agent_version() -> str:
    """Return the number of the release and twelve hex digits of a hash of the sources: `1002000-5273ebd1e0c3`.

    `up` never replaces the agent of a newer release. The hash is not that of the zip file, because zlib's output depends
    on its version.
    """
    digest = hashlib.sha256()
    for name, text in sorted(_sources().items()):
        digest.update(f"{name}\0{len(text)}\0{text}".encode())
    return f"{release_number(__version__)}-{digest.hexdigest()[:12]}"


def release_number(version: str) -> int:
    """Return a number that is higher for each later release: 1002000 for 1.2.0, and for pre-releases like 1.2.0rc1."""
    match = re.match(r"(\d+)\.(\d{1,3})\.(\d{1,3})(?!\d)", version)
    if not match:
        raise ValueError(f"the version {version} does not begin with three numbers below 1000")
    major, minor, patch = map(int, match.groups())
    return (major * 1000 + minor) * 1000 + patch


@cache
def fetching_program(folder: str) -> str:
    """Return the source of the program that downloads the agent on a new machine.

    `folder` is the cloud's package in bootstrap/agent/providers, such as `aws`. The source has no comments and no empty lines,
    since clouds limit the size of a boot script.
    """
    names = (_WEB, f"{folder}/fetch.py")
    shared = _read_code(_PROVIDERS / _WEB)
    specific = _SHARED_IMPORTS.sub("", _read_code(_PROVIDERS / folder / "fetch.py"))
    lines = [line for line in (shared + specific).splitlines() if line]
    return "\n".join([f"# {' and '.join(names)} in bootstrap/agent/providers of swarm-bootstrap", *lines, ""])


@cache
def relay_program(folder: str) -> str:
    """Return the source of the cloud's `relay.py` as one program, with the functions of the fetching program.

    It runs on a machine, and answers a request that the command line has left in the cluster's bucket.
    """
    functions = fetching_program(folder).partition('if __name__ == "__main__":')[0]
    relay = _SHARED_IMPORTS.sub("", _read_code(_PROVIDERS / folder / "relay.py"))
    return functions + "".join(f"{line}\n" for line in relay.splitlines() if line)


def _shorten(name: str, text: str) -> str:
    """Return a file of the agent as the zip file has it."""
    return _without_comments(text) if name.endswith(".py") else select_code(text)


def _read_code(path: Path) -> str:
    return _without_comments(path.read_text("utf-8"))


def _without_comments(text: str) -> str:
    """Return the source without comments and docstrings, which are a quarter of the zip file. Lines keep their number."""

    def keep_line_breaks(docstring: re.Match[str]) -> str:
        count = docstring[0].count("\n")
        body = "" if docstring["more"] is not None else f"{docstring[1]}pass"
        return f":\n{body}" + "\n" * (count - 1)

    start = ":\n"  # in front of the module's docstring, as in front of all others
    code = _DOCSTRING.sub(keep_line_breaks, start + text).removeprefix(start)
    lines = code.split("\n")
    for index, line in enumerate(lines):
        if "# " in line:
            lines[index] = _COMMENT.sub(r"\g<code>", line)
    return "\n".join(lines)


def _sources() -> Mapping[str, str]:
    """Return the text of each of the agent's files, by its path in the zip file."""
    paths = [path for package in _PACKED for path in (_ROOT / package).rglob("*") if path.suffix in _SOURCE_SUFFIXES]
    return {str(path.relative_to(_ROOT)): path.read_text("utf-8") for path in paths}
