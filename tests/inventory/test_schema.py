from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from jsonschema import Draft202012Validator
from ruamel.yaml import YAML

from bootstrap import inventory
from bootstrap.cli.root import root
from bootstrap.cli.run import Run
from bootstrap.inventory.providers import NAMES
from bootstrap.inventory.schema.blocks import convert
from bootstrap.inventory.schema.document import SwarmBlock, TokensBlock
from bootstrap.inventory.schema.groups import PoolBlock, TimeoutsBlock
from bootstrap.model.cluster import Cluster, Pool, SwarmSettings, Timeouts
from tests.inventory.cases import HERE, cases, examples


@cache
def _validator() -> Draft202012Validator:
    schema = inventory.json_schema()
    Draft202012Validator.check_schema(schema)
    return Draft202012Validator(schema)


def _properties(node: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    if isinstance(node, dict):
        for name, one in node.get("properties", {}).items():
            yield f"{path}.{name}", one
        for key, one in node.items():
            yield from _properties(one, f"{path}.{key}")
    elif isinstance(node, list):
        for one in node:
            yield from _properties(one, path)


def _document(text: str) -> Any:
    return YAML(typ="safe", pure=True).load(text)


def test_every_key_has_a_description():
    properties = dict(_properties(inventory.json_schema()))

    assert len(properties) > 100
    assert [path for path, one in properties.items() if len(one.get("description", "")) < 5] == []


def test_every_default_is_a_valid_value():
    """Editors insert the defaults into a file."""
    schema = inventory.json_schema()
    defaults = {path: one for path, one in _properties(schema) if "default" in one}
    valid = {
        path: Draft202012Validator({**one, "$defs": schema["$defs"]}).is_valid(one["default"])
        for path, one in defaults.items()
    }

    assert len(valid) > 20
    assert [path for path, one in valid.items() if not one] == []


def test_the_published_schema_is_current(golden):
    golden("../../inventories/bootstrap.schema.json", CliRunner().invoke(root, ["schema"], obj=Run()).stdout)


@pytest.mark.parametrize("path", [*examples(), *(case.path for case in cases("valid"))], ids=lambda path: path.stem)
def test_a_valid_inventory_satisfies_the_schema(path: Path):
    document = _document(path.read_text(encoding="utf-8"))

    assert [f"{error.json_path}: {error.message}" for error in _validator().iter_errors(document)] == []


@pytest.mark.parametrize("provider", NAMES)
def test_a_starter_file_satisfies_the_schema(provider: str):
    assert list(_validator().iter_errors(_document(inventory.starter(provider)))) == []


@pytest.mark.parametrize(
    "name",
    [
        "unknown-top",
        "unknown-nested",
        "type-string-for-integer",
        "type-yes-for-boolean",
        "type-nothing-in-pool",
        "number-negative",
        "choice",
        "cluster-upper",
        "pool-upper",
        "label-key",
        "duration-malformed",
        "managers-min-max",
        "provider-unknown",
        "version-missing",
        "managers-missing",
        "empty-stack",
    ],
)
def test_the_schema_rejects_invalid_keys_and_values(name: str):
    document = _document((HERE / "invalid" / f"{name}.yml").read_text(encoding="utf-8"))

    assert list(_validator().iter_errors(document))


def test_the_schema_has_the_strictest_limit_of_a_list():
    assert inventory.json_schema()["$defs"]["SshSettings"]["properties"]["bastion"]["maxItems"] == 8


@pytest.mark.parametrize(
    ("block", "value"),
    [
        (TimeoutsBlock, Timeouts()),
        (SwarmBlock, SwarmSettings()),
        (TokensBlock, Cluster),
        (PoolBlock, Pool),
    ],
    ids=lambda one: getattr(one, "__name__", ""),
)
def test_the_defaults_in_descriptions_are_those_of_the_model(block, value):
    """The model has each default once, and the manual is generated from the descriptions."""
    described = {key: re.search(r"Default: (\d+[smhd%])", one.description) for key, one in block.fields.items()}
    written, mistakes = convert(block, {key: found[1] for key, found in described.items() if found})

    assert (bool(written.written), mistakes) == (True, [])
    assert written.as_map(written=True) == {key: getattr(value, key) for key in written.written}
