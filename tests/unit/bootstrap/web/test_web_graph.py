"""The drawing of a workflow."""

from __future__ import annotations

import time
from itertools import pairwise
from xml.etree import ElementTree as ET

from webkit import EVIL

from callboard.web.graph import LINKS_MAX, STEPS_MAX, Step, columns, direct, fits, graph, rows


def steps(**after):
    return {name: Step(tuple(others.split()), "waits", "soon", f"/job?id={name}") for name, others in after.items()}


def test_a_step_stands_right_of_all_that_it_waits_for():
    assert columns(steps(a="", b="a", c="", d="b c")) == {"a": 0, "b": 1, "c": 0, "d": 2}


def test_implied_edges_are_not_drawn():
    after = {"a": (), "b": ("a",), "c": ("a", "b"), "d": ("a", "c"), "e": ("a",)}
    assert direct(after) == {"a": (), "b": ("a",), "c": ("b",), "d": ("c",), "e": ("a",)}


def test_steps_of_a_column_have_room():
    found = rows(steps(a="", b="a", c="a", d="a", e="b c d", f="a", g="e f"))
    for at in range(4):
        column = sorted(row for place, row in found.items() if place.column == at)
        assert all(below - above >= 1 for above, below in pairwise(column))


def test_edges_cross_only_where_they_must():
    found = {place.source: row for place, row in rows(steps(a="", b="", c="b", d="a")).items()}
    assert (found["a"] < found["b"]) is (found["d"] < found["c"])


def test_names_stay_text_and_are_cut():
    drawn = graph({EVIL: Step((), "running", EVIL * 3, f"/job?id={EVIL}", 0.5)})
    svg = ET.fromstring(drawn)  # noqa: S314 - our own
    assert {one.tag for one in svg.iter()} == {"svg", "a", "title", "rect", "text"}
    assert all(len(one.text) < 25 for one in svg.iter("text"))
    assert svg.find("a/title").text == f"{EVIL}: {EVIL * 3}"


def test_oversized_graph_becomes_a_list():
    chain = {f"s{at}": f"s{at - 1}" if at else "" for at in range(STEPS_MAX)}
    assert fits(steps(**chain))
    assert not fits(steps(**chain, more=""))
    assert not fits(steps(**{**chain, f"s{STEPS_MAX - 1}": " ".join(list(chain)[:-1])})), f"{LINKS_MAX} edges"


def test_the_largest_is_drawn_within_a_moment():
    wide = STEPS_MAX // 10
    after = {
        f"s{column}-{row}": " ".join(f"s{column - 1}-{other}" for other in range(0, wide, 2)) if column else ""
        for column in range(10)
        for row in range(wide)
    }
    large = steps(**after)
    assert fits(large)
    began_s = time.process_time()
    graph(large)
    assert time.process_time() - began_s < 3
