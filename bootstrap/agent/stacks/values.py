"""Store a stack's variables in swarm configs, as JSON lists of `NAME=value`, so that any manager can redact them.

This exposes nothing new: the services' specs have the same values and readers, but do not show where a value begins and
ends.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Sequence

from bootstrap.agent.engine.api import Engine, encode
from bootstrap.agent.engine.spec_secrets import VALUES, Values, list_unexplained, parse_values
from bootstrap.agent.swarm.specs import Spec
from bootstrap.agent.swarm.tasks import list_tasks

from . import previous
from .history import read_snapshots
from .record import read_services

_MAX_BYTES = 400_000  # of the lines in one config; before Docker 23, swarm accepts 500 KiB


def store_missing(engine: Engine, stack: str, lines: Sequence[str]) -> None:
    """Store those lines `NAME=value` that are not stored yet. Call this before a task with these values can fail."""
    if lines:
        stored = parse_values(engine.labelled("configs", f"{VALUES}={stack}"))
        _create(engine, stack, sorted(set(lines) - set(stored)))


def store_unexplained(engine: Engine, stack: str) -> None:
    """Store the commands and paths of a stack whose variables are unknown, so that they are redacted as a whole.

    Any of them can contain a secret. Each becomes an unexplained line, which has no name: `=text`.
    """
    store_missing(engine, stack, sorted(_list_unexplained(_list_specs(engine, stack))))


def prune(engine: Engine, stack: str, lines: Sequence[str]) -> None:
    """After a deployment with these `lines`, delete the stored lines that are no longer needed.

    A line stays while its value occurs in a task, a service, or a version to which a service can roll back. An
    unexplained line is deleted as soon as the new services have its text too, because `lines` now show what is secret
    in it.
    """
    configs = engine.labelled("configs", f"{VALUES}={stack}")
    earlier = set(parse_values(configs)) - set(lines)
    if not earlier:
        return
    unused = earlier - set(Values(earlier).list_used(_list_specs(engine, stack)))
    unused |= _list_unexplained(service.spec for service in read_services(engine, stack))
    for config in configs:
        stored = set(parse_values([config]))
        if stored & unused:
            _create(engine, stack, sorted(stored - unused))  # the data of a config cannot change, so replace it
            engine.delete("configs", config["ID"])


def delete(engine: Engine, stack: str) -> None:
    for config in engine.labelled("configs", f"{VALUES}={stack}"):
        engine.delete("configs", config["ID"])


def _list_unexplained(specs: Iterable[Spec]) -> set[str]:
    """Return a line `=text` for each command word, path and name in these specs."""
    lines = set()
    for spec in specs:
        lines |= list_unexplained(spec.get("TaskTemplate") or {})
    return lines


def _list_specs(engine: Engine, stack: str) -> list[Spec]:
    """Return each version of the stack's services that runs, has run, or can return with a rollback."""
    specs: list[Spec] = []
    for service in read_services(engine, stack):
        specs += [service.spec, previous.read(engine, service)]
        templates = {json.dumps(task.template.raw): task.template.raw for task in list_tasks(engine, service.id)}
        specs += [{"TaskTemplate": template} for template in templates.values()]
    for snapshot in read_snapshots(engine, stack).values():
        specs += snapshot.specs.values()
    return specs


def _create(engine: Engine, stack: str, lines: list[str]) -> None:
    """Store lines in as many configs as they need. A single line that is too long for one is dropped.

    A config's name is random, because a digest would help to guess a short password.
    """
    text = json.dumps(lines)
    if len(lines) > 1 and len(text) > _MAX_BYTES:
        _create(engine, stack, lines[::2])
        _create(engine, stack, lines[1::2])
    elif lines and len(text) <= _MAX_BYTES:  # Linux starts no process with a longer argument or variable
        body = {"Name": f"{VALUES}.{os.urandom(16).hex()}", "Labels": {VALUES: stack}, "Data": encode(text)}
        engine.request("POST", "/configs/create", body)
