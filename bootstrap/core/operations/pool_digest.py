"""Detect that the inventory has changed a pool since an interrupted replacement enlarged it.

Shrinking the pool applies the inventory's settings, so it would apply changes that nobody has confirmed.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import MISSING, Field, fields, is_dataclass

from bootstrap.core.operations.enlargement_record import read_enlarged
from bootstrap.core.session import Session
from bootstrap.errors import BootstrapError
from bootstrap.inventory.schema.blocks import Block
from bootstrap.model.cluster import Cluster
from bootstrap.providers.entry import balanced_pool

_DIGEST_LENGTH = 20  # hex digits


def refuse_changed_pool(session: Session, pool: str) -> None:
    """Raise BootstrapError if the pool's settings in the inventory have changed since it was enlarged.

    `pool` is the name of an enlarged pool, or "" to check nothing.
    """
    if not pool:
        return
    if read_enlarged(session)[pool].get("settings") != digest_settings(session.cluster, pool):
        what = "the inventory has changed since an interrupted replacement enlarged this pool"
        fix = f"undo the change, or run `bootstrap up {session.cluster.file}` first, which also deletes the additional machines"
        raise BootstrapError(what, where=f"pool {pool}", fix=fix, code="change_in_flight")


def digest_settings(cluster: Cluster, pool: str) -> str:
    """Return a digest of the parts of the inventory that decide the plan for a pool."""
    is_behind_load_balancer = balanced_pool(cluster) == pool
    settings = cluster.pool(pool), cluster.zones, cluster.settings, is_behind_load_balancer
    text = json.dumps(_keep_set_values(settings), sort_keys=True, default=str)
    return hashlib.sha256(text.encode()).hexdigest()[:_DIGEST_LENGTH]


def _keep_set_values(value: object) -> object:
    """Convert dataclasses and sections of the inventory (`Block`) to dicts, and tuples to lists, recursively.

    Fields that have their default value are left out, so that a new field changes no digest.
    """
    if is_dataclass(value):
        value = _without_defaults(value, {key.name: _default_of(key) for key in fields(value)})
    elif isinstance(value, Block):
        value = _without_defaults(value, {key.name: key.default for key in value.fields.values()})
    if isinstance(value, Mapping):
        return {str(key): _keep_set_values(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_keep_set_values(item) for item in value]
    return value


def _without_defaults(holder: object, defaults: Mapping[str, object]) -> dict[str, object]:
    values = {name: getattr(holder, name) for name in defaults}
    return {name: value for name, value in values.items() if value != defaults[name]}


def _default_of(key: Field[object]) -> object:
    return key.default if key.default_factory is MISSING else key.default_factory()
