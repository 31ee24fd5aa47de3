"""Check the type of each value in an inventory, and convert the file to blocks.

Invalid values are removed and the conversion is repeated, so that one run shows as many errors as possible.
"""

from __future__ import annotations

from functools import cache
from types import UnionType
from typing import Annotated, Any, Union, get_args, get_origin

from bootstrap.inventory.diagnostics import Flaw, Report
from bootstrap.inventory.providers import NAMES, provider_named
from bootstrap.inventory.schema.blocks import Block, MissingKey, Mistakes, UnknownKey, WrongScalar, convert, field
from bootstrap.inventory.schema.document import Inventory
from bootstrap.inventory.tree import Loc, find, plain
from bootstrap.inventory.values import convert_variable

EXTENSION = "x-"  # start of keys at the top that are ignored, as in compose files
_MAX_ROUNDS = 20  # validation is repeated without the invalid values, because each round can hide errors of others
_MAX_PER_ROUND = 200


@cache
def inventory_block(names: tuple[str, ...]) -> type[Inventory]:
    """Return the class for a whole file: `Inventory` with one more key for each provider, such as `aws`.

    Only the providers in `names` get their real block, so that the others need not be imported.
    """
    annotations: dict[str, Any] = dict.fromkeys(NAMES)
    defaults: dict[str, Any] = dict.fromkeys(NAMES)
    for name in names:
        annotations[name] = provider_named(name).block
        defaults[name] = field(default=None, description=f"Settings of the provider {name}.")
    return type("Inventory", (Inventory,), {"__doc__": Inventory.__doc__, "__annotations__": annotations, **defaults})


def validate(report: Report) -> Inventory | None:
    """Return the file as a block, without the invalid values, which are added to `report`. None if too much is invalid."""
    providers = tuple(name for name in NAMES if name in report.root.entries)
    block_class = inventory_block(providers)
    for _ in range(_MAX_ROUNDS):
        file, mistakes = convert(block_class, plain(report.root))
        if not mistakes:
            return file
        if not _report_invalid(report, mistakes):
            return None
    return None


def _report_invalid(report: Report, mistakes: Mistakes) -> bool:
    """Report the mistakes of one round, and remove their values from the tree. Return whether to try another round."""
    invalid, has_converted = _convert_variables(report, mistakes[:_MAX_PER_ROUND])
    to_remove = []
    for loc, error in invalid:
        report.add(Flaw(error.code, loc, error.what, error.hint, at_key=error.at_key))
        parent = loc[:-1]
        if isinstance(error, UnknownKey) and error.guess:
            report.ignore_missing((*parent, error.guess))  # a misspelled key is not also reported as missing
        # A map that lacks a required key is removed as a whole.
        to_remove.append(parent if isinstance(error, MissingKey) else loc)
    if len(mistakes) > _MAX_PER_ROUND:
        return False  # the user has enough to correct, and further rounds would be slow
    has_removed = report.drop(to_remove)
    return has_removed or has_converted


def _convert_variables(report: Report, mistakes: Mistakes) -> tuple[Mistakes, bool]:
    """Convert the text from a `${VAR}` where its key needs a number or a boolean.

    Return the mistakes that this does not correct, and whether any value was converted.
    """
    remaining: Mistakes = []
    converted = set[int]()  # the `id` of each node, because aliases put one node at several paths
    for loc, error in mistakes:
        node = find(report.root, loc).node
        if isinstance(error, WrongScalar) and (id(node) in converted or convert_variable(node)):
            converted.add(id(node))
        else:
            remaining.append((loc, error))
    return remaining, bool(converted)


def unquoted(loc: Loc, kind: str) -> Flaw | None:
    """Return the flaw for unquoted text, such as `no`, that YAML 1.1 reads as a `kind`: "boolean" or "number".

    None unless the key at `loc` accepts any text: other keys have their own checks.
    """
    if _type_at(loc) is not str:
        return None
    return Flaw("E020", loc, f"expected string, got {kind}", "put it in quotes")


def _type_at(loc: Loc) -> Any:
    """Return the type that the schema declares for a path through blocks, maps and lists; None if it has none."""
    providers = (str(loc[0]),) if loc and loc[0] in NAMES else ()
    kind: Any = inventory_block(providers)
    for step in loc:
        kind = _bare(_type_below(kind, str(step)))
    return kind


def _type_below(kind: Any, key: str) -> Any:
    """Return the type of one key of a block, or of all values of a map or list; None for other keys and types."""
    if isinstance(kind, type) and issubclass(kind, Block):
        return kind.fields[key].kind if key in kind.fields else None
    arguments = get_args(kind)
    if not arguments:
        return None
    if get_origin(kind) is dict:
        return arguments[-1]  # dict[Key, Value]
    return arguments[0]  # tuple[Item, ...]


def _bare(kind: Any) -> Any:
    """Return the type without Annotated and without `| None`."""
    while get_origin(kind) in {Annotated, Union, UnionType}:
        kind = get_args(kind)[0]
    return kind
