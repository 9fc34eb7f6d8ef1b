"""Values in the text of statements for MariaDB, and statements for many rows."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.backends.store.sql.mariadb.dialect import macro
from callboard.backends.store.sql.mariadb.literals import Listed, Many, Statement, joined, literal
from callboard.core.errors import InvalidArgument

PLAIN = re.compile(r"'[A-Za-z0-9_.:@/+\- ]*'\Z")
DIGITS = re.compile(r"_utf8mb4 x'([0-9a-f]*)'\Z")


@given(st.text())
def test_no_text_can_end_its_literal(text):
    written = literal(text)
    found = DIGITS.match(written)
    if found:
        assert bytes.fromhex(found[1]).decode() == text
    else:
        assert PLAIN.match(written)
        assert written == f"'{text}'"


@pytest.mark.parametrize(
    "text", ["'", "\\", "a';DROP TABLE x;-- ", 'a"b', "\0", "a\nb", "ä", "\U0001f680", "a%sb", "x'41'", "`"]
)
def test_non_plain_value_is_sent_as_digits(text):
    assert DIGITS.match(literal(text))


@given(st.binary())
def test_bytes_go_as_digits(value):
    assert literal(value) == f"x'{value.hex()}'"


@pytest.mark.parametrize(
    ("value", "written"),
    [
        (None, "NULL"),
        (0, "0"),
        (-5, "-5"),
        ((1 << 63) - 1, "9223372036854775807"),
        (-(1 << 63), "-9223372036854775808"),
        (True, "1"),
        (False, "0"),
        (0.5, "0.5"),
        (1e300, "1e+300"),
        (Many([1, "a"]), "(1,'a')"),
        (Many(), "(NULL)"),
        (Listed([1, 2]), "1,2"),
        (Listed([Many([1]), Many([2])]), "(1),(2)"),
    ],
)
def test_other_values(value, written):
    assert literal(value) == written


@pytest.mark.parametrize("value", [1 << 63, float("nan"), float("inf"), "\ud800", [1], object(), {"a": 1}])
def test_unstorable_value_is_refused(value):
    with pytest.raises(InvalidArgument, match="stored"):
        literal(value)


def test_values_go_to_their_places():
    assert Statement("a = ? AND b = ?").filled((1, "x")) == "a = 1 AND b = 'x'"
    assert Statement("a = ?2 AND b = ?1 AND c = ?2").filled((1, 2)) == "a = 2 AND b = 1 AND c = 2"
    assert Statement("n = ?3").filled((1, 2, 3)) == "n = 3"
    with pytest.raises(ValueError, match="1 values for 2 placeholders"):
        Statement("a = ? AND b = ?").filled((1,))


def test_rows_of_an_insert_are_one_statement():
    insert = Statement("INSERT INTO t (a, b)\nVALUES (?1, ?2 < 0)\nON DUPLICATE KEY UPDATE b = b + VALUES(b)")
    assert insert.for_rows([("x", 1), ("y", -2)], 1_000) == [
        "INSERT INTO t (a, b)\nVALUES ('x', 1 < 0),('y', -2 < 0)\nON DUPLICATE KEY UPDATE b = b + VALUES(b)"
    ]


def test_other_statements_are_run_for_each_row():
    assert Statement("DELETE FROM t WHERE a = ?").for_rows([(1,), (2,)], 1_000) == [
        "DELETE FROM t WHERE a = 1",
        "DELETE FROM t WHERE a = 2",
    ]


@given(st.lists(st.integers(1, 10**9), unique=True, min_size=1, max_size=200), st.integers(1, 300))
def test_long_lists_are_cut_and_nothing_is_left_out(numbers, max_chars):
    texts = Statement("INSERT INTO t (n) VALUES (?)").for_rows([(n,) for n in numbers], max_chars)
    assert [int(n) for text in texts for n in re.findall(r"\d+", text)] == numbers
    assert all(len(text.partition("VALUES ")[2]) <= max_chars + 12 for text in texts)


def test_statements_go_together_as_far_as_a_message_holds():
    assert joined(["aaaa", "bbbb", "cccc"], 9) == ["aaaa;bbbb", "cccc"]
    assert joined(["a" * 20, "b"], 9) == ["a" * 20, "b"]
    assert joined([], 9) == []


def test_the_indexes_of_the_others_are_named_as_they_are_here():
    assert macro("by", "callboard_waits_pack") == "FORCE INDEX (PRIMARY)"
    assert macro("by", "callboard_hands_alone") == "FORCE INDEX (callboard_hands_session)"
    assert macro("by", "callboard_ends_over") == "FORCE INDEX (callboard_ends_over)"
