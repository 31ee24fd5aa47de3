"""The diagnostics of an inventory. A check yields a `Flaw`, and the `Report` turns it into the `Diagnostic` that users
see.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, field, replace

from bootstrap.errors import UsageError
from bootstrap.inventory.redaction import scrub
from bootstrap.inventory.tree import Loc, Map, Place, Scalar, cut, find, where
from bootstrap.model.substituted import restore_written

MAX_SHOWN = 50  # number of diagnostics that are shown at once
MAX_DIAGNOSTICS = 1000  # limits the work for a file with very many diagnostics
NOT_SET = "E067"  # a value of a stack is invalid without a variable, which only its deployment needs
WRONG_RESULT = "E062"  # a stack would not run as its files say. It may run already, so only its deployment is refused
UNUSED_SNIPPET = "W099"  # an HTTPS site may lack its access rules
# The cluster would not be what the inventory says, or would expose a secret. These stop only the commands that apply
# the inventory, and an error stops all.
BLOCKING_WARNINGS = frozenset({"W036", "W044", "W054", "W063", "W081", "W092", "W095", "W188", UNUSED_SNIPPET})


@dataclass(frozen=True, slots=True)
class Diagnostic:
    """An error, warning or remark. `line` and `col` start at 1; `severity` is "error", "warning" or "remark".

    `where` is the value's path as text, `what` says what is wrong, and `hint` how to fix it.

    `--strict` turns each warning into an error, so a user must be able to silence it by writing what is meant. If a
    harmless setup has no way to do that, the diagnostic is a remark. The codes of both begin with W.
    """

    file: str
    line: int
    col: int
    code: str
    severity: str
    where: str
    what: str
    hint: str

    def __str__(self) -> str:
        head = f"{self.file}:{self.line}:{self.col}: {self.severity}[{self.code}]"
        return f"{head}: {self.where}: {self.what}; {self.hint}"

    def document(self) -> dict[str, str | int]:
        """Return the diagnostic in the output of `validate -o json`."""
        return asdict(self)

    def as_error(self) -> Diagnostic:
        """Return the diagnostic as `--strict` shows it: a warning becomes an error, and a remark stays one."""
        return replace(self, severity="error") if self.severity == "warning" else self


def diagnostic_at(
    file: str, place: Place, code: str, path: str, *, what: str, hint: str, is_remark: bool = False
) -> Diagnostic:
    """Return a diagnostic that fits on one line and shows no secret."""
    severity = "error"
    if code.startswith("W"):
        severity = "remark" if is_remark else "warning"
    return Diagnostic(scrub(file), *place, code, severity, scrub(path), scrub(what).replace("; ", ", "), scrub(hint))


@dataclass(frozen=True, slots=True)
class Flaw:
    """A diagnostic with a path of keys and indices, `loc`, instead of a line.

    `other` is the path of a related value, whose line the message names as "first listed". With `at_key`, the
    diagnostic is shown at the key instead of the value. `elsewhere` is (file, place) for a diagnostic that is shown in
    another file.
    """

    code: str  # begins with E for an error, and with W for a warning
    loc: Loc
    what: str
    hint: str
    other: Loc | None = None
    at_key: bool = False
    elsewhere: tuple[str, Place] | None = None
    is_remark: bool = False


@dataclass(frozen=True, slots=True)
class SyntaxFlaw:
    """A diagnostic that does not prevent building the tree. `labels` is its path."""

    code: str
    place: Place
    labels: Loc
    what: str
    hint: str


class InvalidValue(Exception):  # noqa: N818 - the name says what is wrong
    """An invalid value, with the code, text and hint of the diagnostic. With `at_key`, its key is wrong."""

    def __init__(self, code: str, what: str, hint: str, *, at_key: bool = False) -> None:
        super().__init__(what)
        self.code = code
        self.what = what
        self.hint = hint
        self.at_key = at_key


class InvalidInventory(UsageError):  # noqa: N818 - the name says what is wrong
    """The inventory has errors. `diagnostics` has the first ones in file order, `total` is the number of all."""

    def __init__(self, diagnostics: Sequence[Diagnostic], *, total: int | None = None) -> None:
        self.diagnostics = tuple(diagnostics)
        self.total = total if total is not None else len(self.diagnostics)
        first = self.diagnostics[0]
        more = f" and {self.total - 1} more" if self.total > 1 else ""
        place = f"{first.file}:{first.line}:{first.col}"
        super().__init__(f"{first.where}: {first.what}{more}", where=place, fix=first.hint, code=first.code)

    def __str__(self) -> str:
        return "\n".join(map(str, self.diagnostics))


@dataclass
class Report:
    """The diagnostics of one file. The path of a flaw must match `root` at the time when it is added.

    `root` is the parsed YAML tree, which `drop` changes. `find` returns the `node` at a path, or None, with its `place`
    (line and column) and its `labels`.
    """

    file: str
    root: Map
    diagnostics: dict[tuple[Place, str, str], Diagnostic] = field(default_factory=dict)
    ignored: set[Loc] = field(default_factory=set)  # removed or misspelled values, which would cause further flaws
    foreign: frozenset[Loc] = frozenset()  # with `--stack`: the paths of other stacks, whose flaws are not reported
    invalid: set[Loc] = field(default_factory=set)  # the paths in `foreign` that have errors

    def add(self, flaw: Flaw) -> None:
        """Add a diagnostic, unless it is a consequence of an earlier one."""
        # A foreign path has two steps, as in stacks.NAME, or three, as in https.sites.NAME.
        if foreign := self.foreign & {flaw.loc[:2], flaw.loc[:3]}:
            if flaw.code.startswith("E"):
                self.invalid.update(foreign)
            return
        spot = find(self.root, flaw.loc, at_key=flaw.at_key)
        if self._is_consequence(spot.labels):
            return
        value = spot.node.value if isinstance(spot.node, Scalar) else None
        # If the value came from a variable, show it as the file has it, since it may be a secret.
        what = restore_written(flaw.what, value)
        hint = restore_written(flaw.hint, value)
        if flaw.other is not None:
            what += f", first listed on line {find(self.root, flaw.other).place[0]}"
        self._add(
            flaw.elsewhere or (self.file, spot.place), flaw.code, spot.labels, what, hint, is_remark=flaw.is_remark
        )

    def add_all(self, flaws: Iterable[Flaw]) -> None:
        for flaw in flaws:
            self.add(flaw)

    @property
    def errors(self) -> int:
        """The number of errors so far."""
        return sum(diagnostic.severity == "error" for diagnostic in self.diagnostics.values())

    def add_syntax_flaw(self, diagnostic: SyntaxFlaw) -> None:
        self._add((self.file, diagnostic.place), diagnostic.code, diagnostic.labels, diagnostic.what, diagnostic.hint)

    def ignore(self, loc: Loc) -> None:
        """Ignore further diagnostics of this node, the nodes below it and its parent."""
        self.ignored.add(find(self.root, loc).labels)

    def ignore_missing(self, loc: Loc) -> None:
        """Ignore that a key is missing if it was only misspelled."""
        if find(self.root, loc).node is None:
            self.ignore(loc)

    def drop(self, locs: Iterable[Loc]) -> bool:
        """Remove nodes with diagnostics, so that the rest can be validated. False if there was nothing to remove."""
        wanted = {self._existing_part(loc) for loc in locs} - {()}
        for loc in wanted:
            self.ignore(loc)
        # In reverse order, because removing an item of a list shifts the indices of the following items.
        for loc in sorted(wanted, key=_order, reverse=True):
            cut(self.root, loc)
        return bool(wanted)

    def sorted(self) -> list[Diagnostic]:
        """Return all diagnostics in file order."""
        return sorted(
            self.diagnostics.values(),
            key=lambda diagnostic: (diagnostic.line, diagnostic.col, diagnostic.code, diagnostic.where),
        )

    def _existing_part(self, loc: Loc) -> Loc:
        """Return the longest part of a path that exists in the tree."""
        while loc and find(self.root, loc).node is None:
            loc = loc[:-1]
        return loc

    def _is_consequence(self, labels: Loc) -> bool:
        """Return whether this node, one above it, or one directly below it is ignored."""
        for length in range(1, len(labels) + 1):
            if labels[:length] in self.ignored:
                return True
        return bool(labels) and any(path[:-1] == labels for path in self.ignored)

    def _add(
        self, at: tuple[str, Place], code: str, labels: Loc, what: str, hint: str, *, is_remark: bool = False
    ) -> None:
        file, place = at
        if len(self.diagnostics) < MAX_DIAGNOSTICS:
            diagnostic = diagnostic_at(file, place, code, where(labels), what=what, hint=hint, is_remark=is_remark)
            self.diagnostics.setdefault((place, code, what), diagnostic)


def shown_diagnostics(diagnostics: list[Diagnostic]) -> tuple[Diagnostic, ...]:
    """Return the `MAX_SHOWN` most important diagnostics, in their original order. They are ranked as follows:

    1. Errors, except for those of the next rank.
    2. `NOT_SET`, `WRONG_RESULT` and `BLOCKING_WARNINGS`, whose severity depends on the command.
    3. Other warnings, which `--strict` must find.
    4. Remarks.

    Within the last three ranks, the first of each code comes before any second one.
    """
    first_by_code: dict[str, Diagnostic] = {}
    for diagnostic in diagnostics:
        first_by_code.setdefault(diagnostic.code, diagnostic)

    def rank(diagnostic: Diagnostic) -> tuple[int, bool]:
        is_repeated = diagnostic is not first_by_code[diagnostic.code]
        if diagnostic.code in {NOT_SET, WRONG_RESULT, *BLOCKING_WARNINGS}:
            return 2, is_repeated
        if diagnostic.severity == "error":
            return 1, False
        return (3 if diagnostic.severity == "warning" else 4), is_repeated

    kept = {id(diagnostic) for diagnostic in sorted(diagnostics, key=rank)[:MAX_SHOWN]}
    return tuple(diagnostic for diagnostic in diagnostics if id(diagnostic) in kept)


# Names that other tools use, for "did you mean".
SYNONYMS = {
    "workers": "pools",
    "worker": "pools",
    "nodes": "hosts",
    "masters": "managers",
    "name": "cluster",
    "instance_type": "machine",
    "instance_types": "machines",
    "machine_type": "machine",
    "size": "count",
    "replicas": "count",
    "key_file": "key",
    "identity_file": "key",
}


def nearest(word: str, known: list[str]) -> str | None:
    """Return the known word that the user has probably meant; None if none is similar."""
    if SYNONYMS.get(word) in known:
        return SYNONYMS[word]
    from difflib import get_close_matches  # noqa: PLC0415 - only invalid inventories need it

    close = get_close_matches(word[:64].lower(), known, n=1, cutoff=0.6)
    return close[0] if close else None


def _order(loc: Loc) -> list[tuple[int, str]]:
    """Return a key by which paths can be sorted, although they mix texts and numbers."""
    return [(step, "") if isinstance(step, int) else (0, step) for step in loc]
