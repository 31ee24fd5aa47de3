"""Compute the digests by which a plan detects that a stack's files or variables have changed.

Clusters store them, so any change to what is hashed deploys their stacks again.
"""

from __future__ import annotations

import hashlib
import json
from functools import lru_cache
from typing import Any

from bootstrap.model.cluster import Stack, StackFile

HASH_ROUNDS = 100_000


def describe_object(file: StackFile) -> dict[str, Any]:
    """Return a config or secret of a stack as JSON, with its content in plain text."""
    named = {"kind": file.kind, "key": file.key, "name": file.name, "labels": dict(file.labels)}
    return {**named, "template": file.template, "variable": file.variable, "data": file.data.reveal()}


def stack_hash(stack: Stack) -> str:
    """Return the digest of everything that a stack is deployed from, in 16 hex digits.

    A stack that consists only of its compose files and variables, none of them inherited, gets a plain SHA-256.
    """
    plain = json.dumps([stack.files, dict(stack.env)], sort_keys=True)
    if not (stack.compose or stack.inherited or stack.extended or stack.beside or stack.objects):
        return hashlib.sha256(plain.encode()).hexdigest()[:16]
    return slow_hash(plain, _describe_other_inputs(stack))


def base_hash(stack: Stack) -> str:
    """Return a digest without the `inherited` variables, so that a shell that lacks them can still compare the rest."""
    from_files = {name: value for name, value in stack.env.items() if name not in stack.inherited}
    return slow_hash(json.dumps([stack.files, from_files], sort_keys=True), _describe_other_inputs(stack))


def _describe_other_inputs(stack: Stack) -> str:
    """Return the text that stands for the stack's other files, secrets and configs in its digest."""
    other_inputs = [text.reveal() for _, text in stack.beside]
    if stack.compose:
        other_inputs = ["compose", *(variable.reveal() for variable in stack.filled)]
        # Only files from bind mounts count. The modes of declared secrets and configs are left out, because running
        # stacks have digests without them, and would be deployed again.
        other_inputs += (json.dumps(copy) for copy in stack.translated.private if copy.is_mounted)
    return json.dumps([stack.extended, other_inputs, [describe_object(file) for file in stack.objects]], sort_keys=True)


@lru_cache(maxsize=64)
def slow_hash(*parts: str) -> str:
    """Return a digest that is slow to compute. Digests are public, and their input may contain short passwords."""
    return hashlib.pbkdf2_hmac("sha256", "\0".join(parts).encode(), b"bootstrap.stack", HASH_ROUNDS).hex()[:16]
