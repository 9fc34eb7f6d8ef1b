"""The catalogue of events and the code say the same."""

from __future__ import annotations

import ast
import re

import pytest
from kit import ROOT

from callboard.core.events import EVENTS, LEFT_OUT, level_of, without_words

FOLDERS = ("actors", "bootstrap", "backends")
COMMON_FIELDS = ("epoch", "job", "token", "queue")
PREFIXES = tuple(sorted({name.partition(".")[0] + "." for name in EVENTS}))
ABOUT_EVENTS = re.compile(rf"""emit\(|["']({"|".join(map(re.escape, PREFIXES))})""")


@pytest.fixture(scope="module")
def code():
    """(path, node) of the constants and calls in files that may emit events, parsed once for all tests."""
    return [
        (path, node)
        for folder in FOLDERS
        for path in (ROOT / folder).rglob("*.py")
        if ABOUT_EVENTS.search(text := path.read_text())
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Constant | ast.Call)
    ]


def strings_in(code):
    return {node.value for _, node in code if isinstance(node, ast.Constant) and isinstance(node.value, str)}


def emitted_by(code):
    """First string that is given to a call of something named emit, or ChildEvent's event."""
    for path, node in code:
        if isinstance(node, ast.Call) and getattr(node.func, "attr", getattr(node.func, "id", "")) == "emit":
            for argument in node.args[:2]:
                if isinstance(argument, ast.Constant) and "." in str(argument.value):
                    yield path, argument.value


def test_every_event_that_is_emitted_stands_in_the_catalogue(code):
    unknown = {(path.name, event) for path, event in emitted_by(code) if event not in EVENTS}
    assert not unknown


def test_every_event_of_the_catalogue_is_emitted_somewhere(code):
    assert set(EVENTS) <= strings_in(code)


def test_the_catalogue_names_each_field_that_is_emitted_by_keyword(code):
    emitted = {
        (argument.value, keyword.arg)
        for _, node in code
        if isinstance(node, ast.Call)
        for argument in node.args[:2]
        if isinstance(argument, ast.Constant) and argument.value in EVENTS
        for keyword in node.keywords
        if keyword.arg not in (None, *COMMON_FIELDS)
    }
    assert ("node.beat_started", "pid") in emitted
    assert not {(event, field) for event, field in emitted if not re.search(rf"\b{field}\b", EVENTS[event].meaning)}


def test_an_event_has_a_level_and_a_meaning():
    levels = ("debug", "info", "warning", "error", "critical")
    assert [event for event in EVENTS if level_of(event) not in levels or len(EVENTS[event].meaning) <= 10] == []


def test_event_is_shown_without_job_data():
    event = {"event": "job.retrying", "job": "a", "attempt": 2, "error_kind": "ValueError", "error": "x", "new": ["x"]}
    assert without_words(event) == event | {"error": LEFT_OUT, "new": LEFT_OUT}
    ours = {"event": "elector.stepped_down", "reason": "a store that obeys another cluster"}
    assert without_words(ours) == ours
