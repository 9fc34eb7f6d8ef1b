"""core/monitoring/search.py: what is typed to find jobs."""

from __future__ import annotations

import pytest

from callboard.core.monitoring.search import Term, fits, terms_of


def test_words_keys_and_quotes():
    assert terms_of('state:failed url:*legacy* "two Words" to:"a b" http://x') == (
        Term("state", "failed"),
        Term("url", "*legacy*"),
        Term("", "two words"),
        Term("to", "a b"),
        Term("", "http://x"),
    )
    assert terms_of("  ") == ()


@pytest.mark.parametrize(
    ("term", "text", "found"),
    [
        (Term("to", "a@b"), "A@b", True),
        (Term("to", "a"), "a@b", False),
        (Term("to", "a*"), "a@b", True),
        (Term("to", "*a*b"), "a@b", True),
        (Term("to", "a*a"), "a", False),
        (Term("to", "ab*bc"), "abc", False),
        (Term("", "@"), "a@b", True),
        (Term("", "["), "a@b", False),
        (Term("to", "*"), "", True),
    ],
)
def test_a_star_is_any_text(term, text, found):
    assert fits(term, [text]) is found


def test_many_stars_are_quick():
    assert not fits(Term("to", "*a" * 250 + "b"), ["a" * 100_000])
