"""The job search syntax: words, and `key:value` with `*` as a wildcard."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable

SEARCH_MAX: Final = 500
"""The maximum length of a query, in characters."""
_WORD: Final = re.compile(r'(?:([^\W\d][\w.-]*):(?!//))?(?:"([^"]*)"|(\w+="[^"]*"(?!\S)|\S+))')
KEYS: Final = frozenset({"state", "queue", "name", "id", "tag", "tenant", "version", "since", "until", "step"})
"""The keys that need a value. `State:failed` is the same as `state:failed`."""


class Term(NamedTuple):
    """One condition of a query.

    Attributes:
        key: The field to match, in lower case; empty for any field.
        pattern: The pattern, in lower case.
    """

    key: str
    pattern: str


def terms_of(text: str) -> tuple[Term, ...]:
    """Parse a query such as `state:failed url:*legacy* "two words"`."""
    return tuple(Term(key.lower(), value.lower()) for key, value in pairs_of(text))


def pairs_of(text: str) -> list[tuple[str, str]]:
    """Return the key and the value of each term, with capital letters as they were typed, except in KEYS."""
    return [
        (key.lower() if key.lower() in KEYS else key, quoted or plain)
        for key, quoted, plain in _WORD.findall(text[:SEARCH_MAX])
    ]


def words_of(text: str) -> list[str]:
    """Split a query into its terms, as they were typed."""
    return [found[0] for found in _WORD.finditer(text[:SEARCH_MAX])]


def typed(key: str, value: str) -> str:
    """Format a term, quoting its value if necessary."""
    return f"{key}:{value}" if value.split() == [value] and not value.startswith("//") else f'{key}:"{value}"'


def fits(term: Term, texts: Iterable[str]) -> bool:
    """Return True if any text matches the term. A term without a key matches substrings."""
    pattern = term.pattern if term.key else f"*{term.pattern}*"
    return any(_like(pattern, text.lower()) for text in texts)


@lru_cache(maxsize=4_096)
def is_named(name: str, patterns: tuple[str, ...]) -> bool:
    """Return True if any pattern matches the name, ignoring case and treating `-` and `_` alike."""
    return any(_like(pattern.lower().replace("-", "_"), name.lower().replace("-", "_")) for pattern in patterns)


def _like(pattern: str, text: str) -> bool:
    """Match a pattern with `*` wildcards in one pass over the text, whatever the pattern."""
    first, *others = pattern.split("*")
    if not others:
        return text == pattern
    if not text.startswith(first):
        return False
    at = len(first)
    for part in others[:-1]:
        found = text.find(part, at)
        if found < 0:
            return False
        at = found + len(part)
    return len(text) - len(others[-1]) >= at and text.endswith(others[-1])
