"""Faster versions of the functions in which moto spends most of its time. The answers are the same."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch
from xml.sax.saxutils import escape, quoteattr

from moto.core.serialize import AttributePickerContext, XFormedAttributePicker
from moto.core.utils import MISSING, get_value
from moto.ec2.models.core import TaggedEC2Resource
from moto.ec2.utils import EC2_PREFIX_TO_RESOURCE, get_prefix

KNOWN: dict[tuple[type, Any, str], tuple[str, ...]] = {}  # the names under which moto looks for a member of an answer
HEADER = '<?xml version="1.0" encoding="utf-8"?>\n'


@contextmanager
def applied() -> Iterator[None]:
    """Use them while the fake cloud is running."""
    with (
        patch.object(XFormedAttributePicker, "__call__", pick),
        patch("moto.core.serialize.xmltodict", SimpleNamespace(unparse=write_xml)),
        patch.object(TaggedEC2Resource, "get_tags", tags_of),
    ):
        yield


def pick(picker: XFormedAttributePicker, context: AttributePickerContext) -> Any:
    """The value of one member of an answer, or None."""
    given, key = context.obj, context.key
    place = (type(given), context.shape, key)
    if (names := KNOWN.get(place)) is None:
        names = KNOWN[place] = tuple(dict.fromkeys(picker.get_possible_keys(context)))
    value = next((found for name in names if (found := get_value(given, name, MISSING)) is not MISSING), None)
    changes = vars(picker).setdefault("changes_by_key", {})  # the few that can apply to this member
    if (possible := changes.get(key)) is None:
        ends = picker.response_transformers.items()
        possible = changes[key] = [(end, change) for end, change in ends if key.endswith(end.rpartition(".")[2])]
    path = f"{context.key_path}.{key}"
    change = next((change for end, change in possible if path.endswith(end)), None)
    return change(value) if change else value


def tags_of(resource: Any) -> list[dict[str, str]]:
    """The tags of an EC2 resource. moto searches those of all resources for them."""
    tags = resource.ec2_backend.tags.get(resource.id, {}) if resource.id else {}
    same = (
        {"resource_id": resource.id, "resource_type": EC2_PREFIX_TO_RESOURCE.get(get_prefix(resource.id), "")}
        if tags
        else {}
    )
    return [{**same, "key": key, "value": value} for key, value in tags.items()]


def write_xml(document: Mapping[str, Any], **_: object) -> str:
    """The document as XML. Keys with `@` are attributes, and `#text` is the text of an element."""
    parts = [HEADER]
    for name, value in document.items():
        _write(parts, name, value)
    return "".join(parts)


def _write(parts: list[str], name: str, value: Any) -> None:
    if isinstance(value, list):
        for one in value:
            _write(parts, name, one)
    elif isinstance(value, Mapping):
        attributes = "".join(f" {key[1:]}={quoteattr(str(one))}" for key, one in value.items() if key[0] == "@")
        parts.append(f"<{name}{attributes}>")
        for key, one in value.items():
            if key == "#text":
                parts.append(_text(one))
            elif key[0] != "@":
                _write(parts, key, one)
        parts.append(f"</{name}>")
    else:
        parts.append(f"<{name}>{_text(value)}</{name}>")


def _text(value: Any) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    return "" if value is None else escape(str(value), {"\r": "&#13;"})
