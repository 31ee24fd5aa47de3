"""Finds, checks and copies the snippets in the user's Caddyfile.

A snippet is a block such as `(shop.example.com) { ... }`. A site imports the snippet that has exactly its name.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import islice

from bootstrap.inventory.diagnostics import MAX_SHOWN, UNUSED_SNIPPET, Flaw, nearest
from bootstrap.inventory.https.lexer import Token, expand_variables, split_tokens
from bootstrap.inventory.redaction import quoted
from bootstrap.inventory.schema.site_names import guess_name
from bootstrap.inventory.source import place_after

_LIKE_A_SITE = re.compile(r"://|[\w*]\.+[^\W\d_]")  # a URL, or a name with a dot before a letter


@dataclass
class _Snippet:
    """A block with a name in parentheses, at `offset` in the text. `imports` are the names that it imports.

    `defines` says whether Caddy takes it for a snippet: it must be at the top level, and its name must be one token.
    """

    name: str
    offset: int
    defines: bool
    imports: set[str] = field(default_factory=set)


@dataclass
class _Outline:
    """The snippets of a Caddyfile, and what it imports outside of them."""

    snippets: list[_Snippet] = field(default_factory=list)
    imports: set[str] = field(default_factory=set)

    def list_used(self, names: Collection[str]) -> set[str]:
        """Return these names, and all names that their snippets import, directly or indirectly."""
        imports = {snippet.name: snippet.imports for snippet in self.snippets if snippet.defines}
        used = set[str]()
        waiting = list(names)
        while waiting:
            name = waiting.pop()
            used.add(name)
            waiting += imports.pop(name, ())
        return used


def find_snippets(user_config: str) -> set[str]:
    """Return the names of the snippets that Caddy finds in the Caddyfile."""
    return {snippet.name for snippet in _read_outline(expand_variables(user_config)).snippets if snippet.defines}


def copy_snippets(source: str, target: str, names: Collection[str]) -> str:
    """Return the Caddyfile `target` with the snippets in `names` added, replaced or removed to match `source`.

    If `target` changes and then differs from `source` only in layout, `source` itself is returned.
    """
    new = {name: source[span] for name, span in _locate_snippets(source).items() if name in names}
    merged = target
    for name, span in reversed(_locate_snippets(target).items()):
        if name in names:
            merged = merged[: span.start] + new.pop(name, "") + merged[span.stop :]
    merged += "".join(f"\n{text}\n" for text in new.values())
    return source if merged != target and _list_parts(merged) == _list_parts(source) else merged


def _list_parts(text: str) -> tuple[dict[str, str], list[tuple[str, bool]]]:
    """Return a form of the Caddyfile for comparisons, which ignores the snippets' positions and the layout around them.

    It is (the text of each snippet by name, all other tokens as (text, whether it starts a line)).
    """
    spans = _locate_snippets(text)
    others = []
    for token in split_tokens(text):
        if not any(span.start <= token.offset < span.stop for span in spans.values()):
            others.append((token.text, token.starts_line))
    return {name: text[span] for name, span in spans.items()}, others


def _locate_snippets(text: str) -> dict[str, slice]:
    """Return the slice of the text that each snippet covers, from its name to its closing brace, by name."""
    starts = {snippet.offset: snippet.name for snippet in _read_outline(text).snippets if snippet.defines}
    spans = {}
    start = None
    depth = 0
    for token in split_tokens(text):
        if token.offset in starts:
            start = token.offset
        if token.is_brace("{"):
            depth += 1
        elif token.is_brace("}"):
            depth -= 1
        if start is not None and token.is_brace("}") and not depth:
            spans[starts[start]] = slice(start, token.offset + 1)
            start = None
    return spans


def check_snippets(file: str, user_config: str, sites: Collection[str]) -> Iterator[Flaw]:
    """Warn of each unused snippet that is meant for a site. `file` is the path of the Caddyfile in messages."""
    text = expand_variables(user_config)
    outline = _read_outline(text)
    defined = {snippet.name for snippet in outline.snippets if snippet.defines}
    # A snippet can be meant for a site if it has its whole name, or only the first label of that.
    by_letters = {_letters(site.partition(".")[0]): site for site in sites}
    by_letters |= {_letters(site): site for site in sites}
    for snippet in islice(_find_missed(outline, sites, by_letters), MAX_SHOWN):
        site = by_letters.get(_letters(snippet.name)) or nearest(guess_name(snippet.name) or snippet.name, list(sites))
        cause = "matches no site" if snippet.defines else "is not a snippet for Caddy"
        what = f"{quoted(f'({snippet.name})')} {cause}, so the site that it is meant for lacks its rules"
        elsewhere = file, place_after(text[: snippet.offset])
        yield Flaw(UNUSED_SNIPPET, ("https", "config"), what, _suggest_fix(snippet, site, defined), elsewhere=elsewhere)


def _find_missed(outline: _Outline, sites: Collection[str], site_letters: Collection[str]) -> Iterator[_Snippet]:
    """Yield the snippets that seem to be meant for a site, but do not reach it. There are two kinds:

    - An unused snippet whose name looks like a host or URL, or is in `site_letters`, the sites' names after `_letters`.
    - A snippet that is used elsewhere, and whose name is another spelling of a site that does not import it.
    """
    used = outline.list_used([*sites, *outline.imports])
    used_by_site = cache(lambda site: outline.list_used([site]))
    for snippet in outline.snippets:
        if not (snippet.defines and snippet.name in used):
            missed = bool(_LIKE_A_SITE.search(snippet.name)) or _letters(snippet.name) in site_letters
        else:
            site = guess_name(snippet.name)
            missed = site in sites and snippet.name not in used_by_site(site)
        if missed:
            yield snippet


def _letters(name: str) -> str:
    """Return a name in lower case and without punctuation, for a loose comparison: `Shop-1.com` becomes `shop1com`."""
    return re.sub(r"[^\w*]|_", "", guess_name(name) or name.lower())


def _suggest_fix(snippet: _Snippet, site: str | None, defined: Collection[str]) -> str:
    """Return the hint for a snippet that reaches no site. `site` is the one for which it is probably meant."""
    if not snippet.defines:
        return f"write one snippet for each site, outside of other blocks, like `({site or 'NAME'}) {{`"
    if site:
        cure = f"import it in ({site})" if site in defined else f"rename it to ({site})"
        return f"{cure} if it is for this site, otherwise remove it or give it another name"
    return "name it exactly like its site, import it, or remove it"


def _read_outline(text: str) -> _Outline:
    """Return the blocks that look like snippets, each with the names that it imports, and the other imports."""
    outline = _Outline()
    depth = 0
    imports = outline.imports  # those of the snippet that is being read, or else those of the top level
    for words, brace in _split_statements(text):
        if len(words) > 1 and words[0].text == "import":
            imports.add(words[1].text)
        elif brace == "{" and (snippet := _parse_snippet(words, depth)):
            outline.snippets.append(snippet)
            if snippet.defines:
                imports = snippet.imports
        if brace == "{":
            depth += 1
        elif brace == "}" and depth > 0:
            depth -= 1
        if depth == 0:
            imports = outline.imports
    return outline


def _parse_snippet(words: Sequence[Token], depth: int) -> _Snippet | None:
    """Return the snippet whose header these words are; None if they are not in parentheses."""
    keys = [word.text for word in words if word.text]
    header = " ".join(keys)
    if not (header.startswith("(") and header.endswith(")")):
        return None
    return _Snippet(header[1:-1], words[0].offset, defines=depth == 0 and len(keys) == 1)


def _split_statements(text: str) -> Iterator[tuple[list[Token], str]]:
    """Yield (words, brace) for each statement. `brace` is the "{" or "}" that ends it, or "" for the end of a line.

    An opening brace can be on the next line. A header in parentheses continues on the next line after a comma.
    """
    words: list[Token] = []
    for token in split_tokens(text):
        if token.is_brace("{") or token.is_brace("}"):
            yield words, token.text
            words = []
        elif token.starts_line and words and not (words[0].text.startswith("(") and words[-1].text.endswith(",")):
            yield words, ""
            words = [token]
        else:
            words.append(token)
    yield words, ""
