"""Write the JSON schema of an inventory, from the annotations of its blocks (see schema/blocks.py)."""

from __future__ import annotations

from enum import EnumType
from functools import reduce
from types import UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

from bootstrap.inventory.providers import NAMES
from bootstrap.inventory.schema.blocks import REQUIRED, Block, Field, Notation, Within
from bootstrap.inventory.schema.groups import ShortForms
from bootstrap.inventory.validation import EXTENSION, inventory_block

Schema = dict[str, Any]

REQUIRED_KEYS = ["version", "cluster", "provider", "managers"]  # optional in the blocks, see `Inventory`
_VARIABLE = {"type": "string", "pattern": r"\$\{"}  # the loader accepts `${VAR}` in every scalar
_SCALARS = {str: "string", int: "integer", float: "number", bool: "boolean"}
_LIMITS = {"array": ("minItems", "maxItems"), "object": ("minProperties", "maxProperties")}


def json_schema() -> Schema:
    """Return the JSON schema (draft 2020-12) of a whole inventory, with the blocks of all providers."""
    definitions: dict[str, Schema] = {}
    schema = _block(inventory_block(NAMES), definitions)
    names = _with_variable({"type": "string", "enum": [*NAMES]})
    schema["properties"]["provider"] = {"description": "Provider of the machines.", **names}
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "bootstrap inventory",
        "$defs": dict(sorted(definitions.items())),
        **schema,
        "patternProperties": {f"^{EXTENSION}": {}},
        "required": REQUIRED_KEYS,
    }


def _block(kind: type[Block], definitions: dict[str, Schema]) -> Schema:
    schema: Schema = {
        "description": kind.__doc__,
        "type": "object",
        "properties": {key: _property(field, definitions) for key, field in kind.fields.items()},
    }
    required = [key for key, field in kind.fields.items() if field.default is REQUIRED]
    if required:
        schema["required"] = required
    schema["additionalProperties"] = False
    return schema


def _property(field: Field, definitions: dict[str, Schema]) -> Schema:
    schema: Schema = {"description": field.description}
    if field.default is not REQUIRED and field.default is not None and not isinstance(field.default, Block):
        rules = [rule for rule in get_args(field.kind) if isinstance(rule, Notation)]
        default = rules[0].written(field.default) if rules else field.default
        schema["default"] = list(default) if isinstance(default, tuple) else default
    return {**schema, **_value(field.kind, definitions)}


def _value(kind: Any, definitions: dict[str, Schema]) -> Schema:
    return _with_variable(_without_variable(kind, definitions))


def _with_variable(schema: Schema) -> Schema:
    """Return the schema that also accepts a `${VAR}`. Text without a pattern accepts it anyway."""
    if "pattern" in schema:
        return {**schema, "pattern": rf"{schema['pattern']}|\$\{{"}
    if schema.get("type") in ("integer", "number", "boolean") or "enum" in schema:
        return {"anyOf": [schema, _VARIABLE]}
    return schema


def _without_variable(kind: Any, definitions: dict[str, Schema]) -> Schema:
    """Return the schema of a type annotation."""
    origin = get_origin(kind)
    parts = get_args(kind)
    if origin is Annotated:
        return reduce(_with_rule, parts[1:], _without_variable(parts[0], definitions))
    if origin in {Union, UnionType}:
        return _without_variable(parts[0], definitions)
    if origin is Literal:
        choices = {"const": parts[0]} if len(parts) == 1 else {"enum": list(parts)}
        return {"type": _SCALARS[type(parts[0])], **choices}
    if isinstance(kind, EnumType):
        return {"type": "string", "enum": list(map(str, kind))}
    if origin is tuple:
        return {"type": "array", "items": _value(parts[0], definitions)}
    if origin is dict:
        return _map(parts[0], _value(parts[1], definitions))
    return {"type": _SCALARS[kind]} if kind in _SCALARS else _reference(kind, definitions)


def _reference(kind: Any, definitions: dict[str, Schema]) -> Schema:
    """Return a reference to the definition of a block, or of any JSON value.

    `definitions` collects the schemas of the blocks.
    """
    name = "JsonValue" if kind is Any else kind.__name__
    if name not in definitions:
        definitions[name] = {} if kind is Any else _block(kind, definitions)
    return {"$ref": f"#/$defs/{name}"}


def _with_rule(schema: Schema, rule: Any) -> Schema:
    """Return the schema with the part of a rule that JSON schema can express."""
    if isinstance(rule, ShortForms):
        return {"anyOf": [*map(_with_variable, rule.forms), _with_variable(schema)]}
    if isinstance(rule, Within):
        least, most = _LIMITS.get(schema["type"], ("minimum", "maximum"))
        limits = {name: limit for name, limit in ((least, rule.least), (most, rule.most)) if limit is not None}
        return {**limits, **schema, **limits}  # the last rule is the strictest
    return {**schema, **getattr(rule, "schema", {})}


def _map(key: Any, values: Schema) -> Schema:
    """Return the schema of a map whose keys have the type `key`."""
    names = _without_variable(key, {})
    if "pattern" not in names:
        return {"type": "object", "additionalProperties": values}
    return {
        "type": "object",
        "patternProperties": {names["pattern"]: values},
        "propertyNames": {"maxLength": names["maxLength"]},
        "additionalProperties": False,
    }
