"""Build images with this machine's `docker buildx`. No other module uses this machine's engine.

`bake` reads the builds from stdin, so their arguments are in no command line and no environment.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import secrets
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

from bootstrap.errors import BootstrapError
from bootstrap.model.builds import Build
from bootstrap.remote.runner import Result

MAX_SHOWN_LINES = 60  # of a failed build
_CALL_TIMEOUT = 120.0  # seconds for a command that neither builds nor saves
_NO_BUILD = "to keep the running images, run `bootstrap up --no-build`"


@dataclass(frozen=True)
class Target:
    """A build, the repository of its image without a tag, and its platforms. buildx's output shows its `name`."""

    name: str
    build: Build
    repository: str
    platforms: Sequence[str]


@dataclass(frozen=True)
class Builder:
    """`where` names the stack in errors. `show` gets each line of a build's output."""

    where: str
    show: Callable[[str], None]

    def push(self, targets: Sequence[Target], tag: str) -> list[str]:
        """Build and push the images, and return their names with a digest."""
        described = self._bake(targets, tag, "--push")
        digests = [described.get(target.name, {}).get("containerimage.digest") for target in targets]
        if not all(digests):
            fix = "upgrade Docker and its buildx plugin, then run the same command again"
            raise BootstrapError("buildx has reported no digest", where=self.where, fix=fix, code="build_failed")
        return [f"{target.repository}@{digest}" for target, digest in zip(targets, digests, strict=True)]

    def load(self, targets: Sequence[Target]) -> list[str]:
        """Build the images into this machine's engine, and return their names with a tag that follows their content."""
        tag = f"building-{secrets.token_hex(6)}"  # another run may build the same stack from other sources
        names = [f"{target.repository}:{tag}" for target in targets]
        try:
            self._bake(targets, tag, "--load")
            described = json.loads(self._call("image", "inspect", *names))
            tagged = [f"{target.repository}:{_digest(raw)}" for target, raw in zip(targets, described, strict=True)]
            for name, final in zip(names, tagged, strict=True):
                self._call("tag", name, final)
        finally:
            with suppress(BootstrapError):  # after a failure, some do not exist
                self._call("image", "rm", *names)
        return tagged

    def _bake(self, targets: Sequence[Target], tag: str, output: str) -> dict[str, Any]:
        """Build all targets at the same time, and return buildx's metadata."""
        variables = self._read_secrets(targets)
        definitions = {target.name: _define(target, tag, index) for index, target in enumerate(targets)}
        with tempfile.TemporaryDirectory(prefix="bootstrap-build-") as folder:
            metadata = Path(folder, "metadata.json")
            argv = ["docker", "buildx", "bake", "--file", "-", "--progress", "plain", "--provenance=false", output]
            # Newer versions ask before they read a folder other than the present one; the user's files have named it.
            environment = {**os.environ, **variables, "BUILDX_BAKE_ENTITLEMENTS_FS": "0"}
            with _start(
                [*argv, "--metadata-file", str(metadata), *definitions], environment, folder, self.where
            ) as process:
                lines = self._follow(process, json.dumps({"target": _escape(definitions)}))
            if process.returncode:
                raise self._explain_failure(lines, pushes=output == "--push")
            return dict(json.loads(metadata.read_bytes()))

    def _follow(self, process: subprocess.Popen[bytes], definition: str) -> list[str]:
        assert process.stdin and process.stdout  # noqa: S101, PT018 - they are pipes
        with suppress(BrokenPipeError), process.stdin:  # the exit code shows the failure
            process.stdin.write(definition.encode())
        lines = []
        for line in process.stdout:
            lines.append(line.decode(errors="replace").rstrip())
            self.show(lines[-1])
        return lines

    def _read_secrets(self, targets: Sequence[Target]) -> dict[str, str]:
        """The variables for the secrets that are no files. buildx has no other way to get them."""
        variables = {}
        for index, target in enumerate(targets):
            for number, secret in enumerate(target.build.secrets):
                if secret.value is not None:
                    variables[_name_variable(index, number)] = secret.value.reveal()
                elif secret.variable:
                    what = f"the build of {target.build.services[0]} needs the variable {secret.variable} for a secret"
                    raise BootstrapError(what, where=self.where, fix=f"set it; {_NO_BUILD}", code="variable_not_set")
        return variables

    def _explain_failure(self, lines: Sequence[str], *, pushes: bool) -> BootstrapError:
        """A missing plugin and an engine that is down have the same exit code as a failed build."""
        if _run(["buildx", "version"], self.where).code:
            return _missing_error(self.where, "Docker's buildx plugin")
        if (engine := _run(["version"], self.where)).code:
            what = f"cannot build, because this machine's Docker engine does not respond: {engine.stderr.strip()}"
            return BootstrapError(what, where=self.where, fix=f"start it; {_NO_BUILD}", code="no_builder")
        output = "\n".join([line for line in lines if line][-MAX_SHOWN_LINES:])
        login = "; pushing needs `docker login` on this machine" if pushes else ""
        fix = f"correct the cause, then run the same command again{login}; {_NO_BUILD}"
        what = f"the build failed, and the cluster was not changed:\n{output}"
        return BootstrapError(what, where=self.where, fix=fix, code="build_failed")

    def _call(self, *words: str) -> str:
        if (result := _run(words, self.where)).code:
            what = f"`docker {' '.join(words)}` failed on this machine: {result.stderr.strip()}"
            raise BootstrapError(what, where=self.where, fix="run the same command again", code="build_failed")
        return result.stdout


def save_image(image: str, sink: IO[bytes]) -> Result:
    """Write an image of this machine's engine to a pipe."""
    return _run(["save", image], "this machine", sink)


def _define(target: Target, tag: str, index: int) -> dict[str, Any]:
    sources = (
        f"id={secret.id},src={secret.file}" if secret.file else f"id={secret.id},env={_name_variable(index, number)}"
        for number, secret in enumerate(target.build.secrets)
    )
    own = {"tags": [f"{target.repository}:{tag}"], "platforms": list(target.platforms), "secret": list(sources)}
    return {**target.build.options, **own}


def _name_variable(index: int, number: int) -> str:
    return f"BOOTSTRAP_BUILD_SECRET_{index}_{number}"


def _escape(value: Any) -> Any:
    """`bake` reads each text as a template, in which `${` and `%{` begin an expression."""
    if isinstance(value, Mapping):
        return {_escape(key): _escape(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_escape(item) for item in value]
    # A doubled sign would be ambiguous after another one, so each run of signs becomes an expression with a literal.
    return re.sub(r"[$%]+(?=\{)", lambda match: f'${{"{match[0]}"}}', value) if isinstance(value, str) else value


def _digest(image: Mapping[str, Any]) -> str:
    """A digest of layers and settings. An image's ID also depends on the engine's store and on the time of the build."""
    settings = {key: value for key, value in (image.get("Config") or {}).items() if value}
    content = [image["Architecture"], image["RootFS"].get("Layers"), settings]
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()[:16]


@contextmanager
def _start(
    argv: Sequence[str], environment: Mapping[str, str], folder: str, where: str
) -> Iterator[subprocess.Popen[bytes]]:
    """A process that ends with the block, also after an interruption. In the user's folder, `bake` would read `.env`."""
    pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    try:
        process = subprocess.Popen(argv, env=environment, cwd=folder, **pipes)
    except FileNotFoundError:
        raise _missing_error(where, "Docker") from None
    with process:
        try:
            yield process
        except BaseException:
            process.kill()  # the plugin ends when Docker's client is gone
            raise


def _run(words: Sequence[str], where: str, sink: IO[bytes] | None = None) -> Result:
    try:
        done = subprocess.run(
            ["docker", *words], stdin=subprocess.DEVNULL, stdout=sink or subprocess.PIPE, stderr=subprocess.PIPE,
            text=True, errors="replace", timeout=None if sink else _CALL_TIMEOUT, check=False,
        )  # fmt: skip
    except FileNotFoundError:
        raise _missing_error(where, "Docker") from None
    except subprocess.TimeoutExpired:
        return Result(1, "", f"no response within {_CALL_TIMEOUT:g} s")
    return Result(done.returncode, done.stdout or "", done.stderr)


def _missing_error(where: str, program: str) -> BootstrapError:
    what = f"cannot build, because {program} is not installed on this machine"
    return BootstrapError(what, where=where, fix=f"install it; {_NO_BUILD}", code="no_builder")
