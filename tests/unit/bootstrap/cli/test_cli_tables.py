"""Tables on the command line: they fit the terminal, use its width, and never cut what somebody copies."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.cli.tables import fitted, joined, shortened, table, width_of, wrapped

HEAD = ("ID", "NAME", "N", "LOST", "ERROR")
HOW = {"right": ("N",), "cut": {"ERROR": 10, "NAME": 6}, "below": ("ERROR",), "spare": ("LOST",)}


def test_with_room_everything_stands_beside_each_other():
    heading, lines = fitted(
        HEAD, [("0123456789", "report", 1_000, 0, "ValueError: x"), ("1", "a", 2, 0, "")], 80, **HOW
    )
    assert heading == ["ID          NAME        N  LOST  ERROR"]
    assert lines == ["0123456789  report  1,000  0     ValueError: x", "1           a           2  0"]


@pytest.mark.parametrize(
    ("columns", "expected"),
    [
        (46, ["0123456789  report  1,000  0     ValueError: x"]),
        (45, ["0123456789  report  1,000  ValueError: x"]),  # nobody was lost
        (37, ["0123456789  report  1,000  ValueErro…"]),
        (36, ["0123456789  report  1,000", "  ValueError: x"]),
        (25, ["0123456789  report  1,000", "  ValueError: x"]),
    ],
)
def test_overflowing_cell_is_cut_or_moved_below(columns: int, expected: list[str]):
    _, lines = fitted(HEAD, [("0123456789", "report", 1_000, 0, "ValueError: x")], columns, **HOW)
    assert lines == expected


def test_text_under_a_row_can_be_wrapped_in_place_of_cut():
    row = ("1", "report", 1, 0, "6 slots are idle, so more won't help")
    assert fitted(HEAD, [row], 20, **HOW)[1] == ["1   report  1", "  6 slots are idle,…"]
    assert fitted(HEAD, [row], 20, **HOW, wrap=True)[1] == [
        "1   report  1",
        "  6 slots are idle,",
        "  so more won't help",
    ]


def test_names_are_cut_before_a_column_that_says_something_goes():
    row = ("0123456789", "nightly_report", 1, 7, "ValueError: x")
    assert fitted(HEAD, [row], 29, **HOW) == (
        ["ID          NAME      N  LOST", "  ERROR"],
        ["0123456789  nightly…  1  7", "  ValueError: x"],
    )
    assert fitted(HEAD, [row], 22, **HOW)[1] == ["0123456789  night…  1", "  ValueError: x"]
    assert fitted(HEAD, [row], 5, **HOW)[1][0] == "0123456789  night…  1", "an id is never cut"


@pytest.mark.slow
@given(
    st.lists(st.tuples(st.text(max_size=40), st.integers(0, 10**9), st.text(max_size=200)), min_size=1, max_size=5),
    st.integers(40, 200),
)
def test_a_table_is_never_wider_than_it_may_be(rows, columns):
    heading, lines = fitted(("NAME", "N", "TEXT"), rows, columns, cut={"NAME": 8, "TEXT": 10}, below=("TEXT",))
    assert max(map(width_of, [*heading, *lines])) <= columns


def test_wide_and_combining_characters_count_as_they_are_shown():
    assert (width_of("注文"), width_of("e\u0301")) == (4, 1)
    assert shortened("注文が見つかりません", 7) == "注文が…"


def test_lines_are_broken_between_words_and_an_address_never():
    assert wrapped("ok     store  sqlite:////a/very/long/address is there", 32, 7) == (
        "ok     store\n  sqlite:////a/very/long/address\n       is there"
    )
    assert wrapped("an address-that-is-long", 10, 2) == "an\naddress-that-is-long"
    assert joined(("sqlite:///jobs.db", "healthy", "leader n1"), 26) == "sqlite:///jobs.db  healthy\nleader n1"


@pytest.mark.parametrize(("columns", "is_whole"), [("", True), ("60", False)])
def test_a_piped_table_is_whole_unless_columns_is_set(columns, is_whole, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", columns)
    table(HEAD, [("1", "n" * 90, 2, 0, "e" * 300)], **HOW)
    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert (rows == [list(HEAD), ["1", "n" * 90, "2", "0", "e" * 300]]) == is_whole
