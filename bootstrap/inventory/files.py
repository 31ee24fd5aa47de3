"""Read and check the files that an inventory names: hooks and compose files."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from bootstrap.inventory.diagnostics import Flaw
from bootstrap.inventory.draft import Draft
from bootstrap.inventory.redaction import file_looks_secret, quoted
from bootstrap.inventory.schema.groups import HooksBlock, StackBlock
from bootstrap.inventory.source import MAX_BYTES, Unreadable, inside, read_text
from bootstrap.inventory.tree import Loc
from bootstrap.inventory.values import SECRET_HINT
from bootstrap.model.artifact_paths import parse_artifact_path
from bootstrap.model.repositories import list_targets

MAX_HOOK = 64 << 10
MAX_ATTACHED = 1 << 20  # bytes of all hooks and SSH keys of a machine in a cloud
MOMENTS = tuple(HooksBlock.fields)  # the keys of `hooks`, such as pre_join
_HOOK_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
# The headers of cloud-init's formats that are no scripts. A `#!` line before them does not change that.
_CLOUD_INIT = re.compile(
    r"(#!.*\n)?\s*(#cloud-config[\w-]*\s*$|## *template: *jinja|#include(-once)?\s+https?://"
    r"|([\w-]+:.*\n)*content-type: *multipart/)",
    re.IGNORECASE | re.MULTILINE,
)
_MULTIPART = re.compile(r"^content-type: *multipart/", re.IGNORECASE | re.MULTILINE)


def check_files(draft: Draft) -> Iterator[Flaw]:
    """Read each file into `draft.texts` and the stacks into `draft.stacks`, and yield the flaws of these files."""
    for loc, layer in draft.layers():  # the top level, the managers, each pool and each host
        if layer.hooks is None:
            continue
        for moment in MOMENTS:
            for index, path in enumerate(getattr(layer.hooks, moment) or ()):
                yield from _check_hook(draft, (*loc, "hooks", moment, index), path)
    for name, stack in (draft.file.stacks or {}).items():
        for index, path in enumerate(stack.files):
            yield from read_file(draft, ("stacks", name, "files", index), path, MAX_BYTES)
        yield from _check_compose_keys(name, stack)
        _read_stack(draft, name, stack)
    yield from _check_registries(draft)
    yield from _check_artifact_paths(draft)
    yield from _check_hook_size(draft)


def _check_compose_keys(name: str, block: StackBlock) -> Iterator[Flaw]:
    for key in ("env_file", "registry"):
        if getattr(block, key) and not block.compose:
            what = f"'{key}' requires `compose: true`"
            hint = "add it to the stack, or remove this key"
            yield Flaw("E020", ("stacks", name, key), what, hint, at_key=True)


def _check_registries(draft: Draft) -> Iterator[Flaw]:
    """Report each stack that builds images and needs a `registry` for them.

    Without a registry, images are copied to the nodes only while a command runs. Machines that start by themselves
    must pull them.
    """
    scaled = [name for name, pool in (draft.file.pools or {}).items() if pool.autoscale or pool.schedule]
    if draft.provider is not None and draft.provider.machine_type is not None:
        machines = "machines on a cloud"
    elif scaled:
        key = "autoscale" if (draft.file.pools or {})[scaled[0]].autoscale else "schedule"
        machines = f"the machines of pool {scaled[0]}, which has `{key}`,"
    else:
        return
    for reading in draft.stacks:
        stack = reading.stack
        if stack.builds and not stack.registry:
            what = f"'registry' is missing: the stack has `build`, and {machines} must be able to pull its images"
            yield Flaw("E020", ("stacks", stack.name), what, "add it, such as `registry: ghcr.io/acme`", at_key=True)


def _check_artifact_paths(draft: Draft) -> Iterator[Flaw]:
    """Report each `registry` on Artifact Registry that names no repository.

    Artifact Registry refuses an image directly below a project.
    """
    for reading in draft.stacks:
        stack = reading.stack
        if not stack.registry:
            continue
        paths = (parse_artifact_path(target.repository) for target in list_targets(stack))
        if any(path and path.location and not path.image for path in paths):
            what = "Artifact Registry needs a repository after the project"
            hint = "write LOCATION-docker.pkg.dev/PROJECT/REPOSITORY"
            yield Flaw("E023", ("stacks", stack.name, "registry"), what, hint)


def _read_stack(draft: Draft, name: str, block: StackBlock) -> None:
    """Read a stack and the files that its compose files refer to, and append it to `draft.stacks`.

    Does nothing if one of its compose files could not be read.
    """
    from bootstrap.inventory.compose.reading import Project, read_stack  # noqa: PLC0415 - not always needed

    files = [(path, draft.texts[path]) for path in block.files if path in draft.texts]
    if len(files) == len(block.files):
        items = (draft.file.backup.data if draft.file.backup else None) or {}
        dumped = {key for key, item in items.items() if item.is_dump}
        project = Project(block.env_file, block.registry or "") if block.compose else None
        env = block.env or {}
        draft.stacks.append(
            read_stack(name, files, env, draft.environ, draft.directory, dumped=dumped, project=project)
        )


def _check_hook(draft: Draft, loc: Loc, path: str) -> Iterator[Flaw]:
    if not _HOOK_NAME.fullmatch(Path(path).name):
        what = f"{quoted(Path(path).name)} is not a valid file name for a hook"
        yield Flaw("E023", loc, what, "use letters, digits, dots and dashes")
    yield from read_file(draft, loc, path, MAX_HOOK)
    text = draft.texts.get(path)
    if text is not None and file_looks_secret(text):
        what = f"{quoted(path)} seems to contain a secret, which would be sent unencrypted"
        yield Flaw("E051", loc, what, SECRET_HINT)
    if text is not None and _CLOUD_INIT.match(text):
        what = f"{quoted(path)} is a file for cloud-init, but a hook must be a script"
        hint = "list its packages in `os.packages`, and write its commands as a shell script"
        if _MULTIPART.search(text):
            hint = f"save each script in it as a hook of its own; for a cloud-config part, {hint}"
        yield Flaw("E022", loc, what, hint)
    elif text is not None and not text.startswith("#!"):
        yield Flaw("W070", loc, f"{quoted(path)} has no #! line and runs with /bin/sh", "start it with #!/bin/sh")


def read_file(draft: Draft, loc: Loc, path: str, limit: int) -> Iterator[Flaw]:
    """Read a file of at most `limit` bytes into `draft.texts`, or report why that is not possible."""
    try:
        if path not in draft.texts:
            draft.texts[path] = read_text(inside(draft.directory / path, draft.directory), limit)[0]
    except Unreadable as error:
        if error.code == "E004" and loc[0] == "stacks":  # an invalid character: show its place in the compose file
            place = str(draft.directory / path), (error.line, error.col)
            yield Flaw(error.code, loc, error.what, error.hint, elsewhere=place)
        else:
            at = f" at {error.line}:{error.col}" if error.code == "E004" else ""
            yield Flaw(error.code, loc, f"{quoted(path)}: {error.what}{at}", error.hint)


def _check_hook_size(draft: Draft) -> Iterator[Flaw]:
    """Report the groups of a cloud whose hooks and keys are too large."""
    if draft.provider is None or draft.provider.user_data_limit is None:
        return
    for name, loc, group in draft.groups():
        merged = draft.merged(group)
        texts = list(merged.get("os", {}).get("authorized_keys") or ())
        for moment in MOMENTS:
            texts += (draft.texts.get(path, "") for path in merged.get("hooks", {}).get(moment) or ())
        size = sum(len(text.encode()) for text in texts)
        if size > MAX_ATTACHED:
            place: Loc = (*loc, "hooks") if group.hooks else ("hooks",)
            what = f"the hooks and SSH keys of '{name}' have {size} bytes, but the limit is {MAX_ATTACHED}"
            yield Flaw("E075", place, what, "use a short hook that downloads the rest")
