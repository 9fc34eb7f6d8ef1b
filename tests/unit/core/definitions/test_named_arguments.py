"""Arguments from a shell, parsed by a job's spec."""

from __future__ import annotations

import pytest

from callboard.core.definitions.job_spec import JobSpec
from callboard.core.definitions.named_arguments import named_arguments
from callboard.core.errors import InvalidArgument, UnknownOption


@pytest.mark.parametrize(
    ("kind", "text", "value"),
    [
        ("int", "5", 5),
        ("int", " 5\r", 5),
        ("float", "2", 2.0),
        ("bool", "false", False),
        ("bool", "On", True),
        ("bytes", "a", b"a"),
        ("int|None", "none", None),
        ("int|None", "7", 7),
        ("str|None", "none", "none"),
        ("int|str", "5", "5"),
        ("list", "[1]", [1]),
        ("dict", '{"a": 1}', {"a": 1}),
        ("str", " x ", " x "),
        (None, "5", "5"),
    ],
)
def test_a_text_becomes_what_the_annotation_says(kind, text, value):
    spec = JobSpec("j", ("n",), types={} if kind is None else {"n": kind})
    found, own = named_arguments(spec, {}, {"n": text})
    assert (found, own) == ({"n": value}, {})
    assert type(found["n"]) is type(value)


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        ("int", "five"),
        ("int", "1.5"),
        ("bool", "maybe"),
        ("bool", ""),
        ("list", "a"),
        ("list", "{}"),
        ("dict", "[1"),
    ],
)
def test_a_text_that_says_no_such_thing_is_refused(kind, text):
    with pytest.raises(InvalidArgument, match=f"job 'j': n must be {kind}, not"):
        named_arguments(JobSpec("j", ("n",), types={"n": kind}), {}, {"n": text})


def test_custom_typed_argument_is_parsed_on_the_node():
    spec = JobSpec("j", ("day", "path", "order"), types={"day": "date|None", "path": "str|Path", "order": "Order|None"})
    _, own = named_arguments(spec, {"order": {"a": 1}}, {"day": "2026-07-01", "path": "a"})
    assert own == {"day": "*", "order": "*"}
    assert named_arguments(spec, {"order": None}, {})[1] == {}


def test_plain_values_are_checked_as_well():
    spec = JobSpec("j", ("n",), ("n",), types={"n": "int"})
    with pytest.raises(InvalidArgument, match="n must be int, not str"):
        named_arguments(spec, {"n": "5"}, {})
    with pytest.raises(InvalidArgument, match="needs n; it takes n"):
        named_arguments(spec, {}, {})
    with pytest.raises(UnknownOption, match="no argument 'm'"):
        named_arguments(spec, {"n": 1}, {"m": "2"})
