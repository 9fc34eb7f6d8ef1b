"""What an operator types to find jobs: words, and `key:value` with `*` for any text."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable

SEARCH_MAX: Final = 500
"""Limit of what is typed, in characters."""
_WORD: Final = re.compile(r'(?:([^\W\d][\w.-]*):(?!//))?(?:"([^"]*)"|(\S+))')


class Term(NamedTuple):
    """One thing that must be true of a job.

    Attributes:
        key: what is compared; empty: anything that is said of it.
        pattern: in small letters.
    """

    key: str
    pattern: str


def terms_of(text: str) -> tuple[Term, ...]:
    """`state:failed url:*legacy* "two words"`, in its parts."""
    return tuple(Term(key, value.lower()) for key, value in pairs_of(text))


def pairs_of(text: str) -> list[tuple[str, str]]:
    """Return the key and the value of each term, with capital letters as they were typed."""
    return [(found[1] or "", found[2] if found[2] is not None else found[3])
            for found in _WORD.finditer(text[:SEARCH_MAX])]


def words_of(text: str) -> list[str]:
    """The same parts, as they were typed."""
    return [found[0] for found in _WORD.finditer(text[:SEARCH_MAX])]


def typed(key: str, value: str) -> str:
    """A term as one would type it."""
    return f"{key}:{value}" if value.split() == [value] and not value.startswith("//") else f'{key}:"{value}"'


def fits(term: Term, texts: Iterable[str]) -> bool:
    """Whether one of these texts is what is looked for; without a key, or a star, a part of one is enough."""
    pattern = term.pattern if term.key else f"*{term.pattern}*"
    return any(_like(pattern, text.lower()) for text in texts)


@lru_cache(maxsize=4_096)
def is_named(name: str, patterns: tuple[str, ...]) -> bool:
    """Whether one of the patterns is this name; capital letters make no difference, nor do `-` and `_`."""
    return any(_like(pattern.lower().replace("-", "_"), name.lower().replace("-", "_")) for pattern in patterns)


def _like(pattern: str, text: str) -> bool:
    """As a shell's `*`; goes through the text once, whatever is typed."""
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
