"""Which functions take a job's arguments, and how nodes say that theirs do."""

from __future__ import annotations

import functools
from dataclasses import dataclass
from datetime import date

import pytest
from hypothesis import given
from hypothesis import strategies as st

import callboard
from callboard.core.body import read_body
from callboard.core.definitions.argument_fit import InnerCall, refused
from callboard.core.definitions.signature_compat import in_words, is_need, mark, marks
from callboard.core.leader.unroutable import DIGEST_CHARS, awaited, pack_known, unpack_known, unroutable_list
from callboard.core.records import JobRecord, JobState
from callboard.core.registry import Registry
from callboard.core.storage.payload_keys import UNSEALED, is_mark
from callboard.core.storage.payload_keys import mark as key_mark
from callboard.testing import memory_queue


@dataclass
class Order:
    number: int


OldOrder = Order


@dataclass
class Order:
    number: int
    note: str = ""


def passing(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


def plain(order): ...
def with_default(order, language="de"): ...
def one_more(order, language): ...
def renamed(number): ...
def typed(order, day: date | None = None): ...
def text(order, day: str = ""): ...
def open_ended(order, **more): ...
def bundled(order: Order): ...
def bundled_before(order: OldOrder): ...


FORMS = [plain, with_default, one_more, renamed, typed, text, open_ended, passing(plain), passing(one_more)]


def form(function):
    """The job as a node with this code has it."""
    return Registry().add_function(function, "invoice", None, {})


def body(function, *args, **kwargs):
    """Return the body that a program with this code pushes."""
    return read_body(memory_queue().prepare(form(function).bind(args, kwargs), {}).body)


@pytest.mark.parametrize(
    ("pushed", "arguments", "here", "need"),
    [
        (with_default, {"order": 1}, plain, ""),
        (with_default, {"order": 1, "language": "en"}, plain, "language"),
        (plain, {"order": 1}, one_more, "=order"),
        (plain, {"order": 1}, with_default, ""),
        (renamed, {"number": 1}, plain, "number"),
        (plain, {"order": 1}, renamed, "order"),
        (typed, {"order": 1, "day": date(2026, 1, 1)}, text, "day:date"),
        (typed, {"order": 1, "day": None}, text, ""),
        (open_ended, {"order": 1, "page": 2}, plain, "more"),
        (with_default, {"order": 1, "language": "en"}, open_ended, ""),
        (bundled, {"order": Order(1, "quick")}, bundled_before, "order.note"),
        (bundled_before, {"order": OldOrder(1)}, bundled, ""),
    ],
)
def test_mismatch_with_arguments_of_another_signature_is_named(pushed, arguments, here, need):
    sent = body(pushed, **arguments)
    assert form(here).lacks(sent) == need
    assert form(pushed).lacks(sent) == ""
    if need:
        assert mark("invoice", need) in set(marks(form(pushed).spec())), "the node that has its code says so"
        assert mark("invoice", need) not in set(marks(form(here).spec()))


@pytest.mark.parametrize(
    ("here", "arguments", "need"),
    [
        (passing(plain), {"order": 1, "language": "en"}, "language"),
        (passing(one_more), {"order": 1}, "=order"),
    ],
)
def test_decorated_function_is_checked_by_its_call(here, arguments, need):
    definition = form(here)
    sent = read_body(memory_queue().prepare(form(with_default).bind((), arguments), {}).body)
    assert definition.lacks(sent) == ""
    with pytest.raises(TypeError) as error:
        definition.call(sent)
    assert refused(definition.signature, sent.arguments, error.value) == need


def test_the_fields_of_a_class():
    class Invoice(callboard.Job, abstract=True):
        order: int

    registry = Registry()

    def of(**fields):
        made = type(
            "Invoice",
            (callboard.Job,),
            {
                "__annotations__": fields,
                "__module__": f"m{len(fields)}",
                "handle": lambda _: None,
                "job_name": f"invoice{len(fields)}",
            },
        )
        return registry.add_class(made, has_failed_hook=False), made

    (old, _), (new, made) = of(order=int), of(order=int, language=str)
    sent = read_body(memory_queue().prepare(made(1, "en"), {}).body)
    assert (old.lacks(sent), new.lacks(sent)) == ("language", "")


@pytest.mark.parametrize(
    ("function", "supplied", "args", "kwargs", "need"),
    [
        (plain, 0, [1], {}, ""),
        (plain, 0, [1, "en"], {}, "#2"),
        (plain, 0, [1], {"language": "en"}, "language"),
        (one_more, 0, [1], {}, "=order"),
        (one_more, 1, [1], {}, ""),
        (plain, 1, [1], {}, "#2"),
    ],
)
def test_a_call_within_a_job(function, supplied, args, kwargs, need):
    def call(args, kwargs): ...

    definition = form(call)._replace(calls=InnerCall(function, supplied))
    assert definition.lacks(body(call, args=args, kwargs=kwargs)) == need


@pytest.mark.ci
@given(st.sampled_from(FORMS), st.sampled_from(FORMS), st.sampled_from([{}, {"language": "en"}, {"day": date.min}]))
def test_waiting_job_reports_what_it_needs(pushed, here, more):
    definition = form(pushed)
    try:
        job = memory_queue().prepare(definition.bind((1,), more), {})
    except callboard.QueueError:
        return  # that form does not take them
    need = form(here).lacks(read_body(job.body))
    line = unroutable_list("q", "invoice", mark("invoice", need) if need else "")
    record = JobRecord(
        "a", "invoice", "q", JobState.DELAYED, 0, 0, 0, None, 0, 0, None, None, None, job.body, None, list_name=line
    )
    assert awaited(record) == need
    assert awaited(record._replace(body=b"\xc1")) == ""


def test_marks_of_needs_are_no_others():
    needs = [mark(f"job{number}", "x") for number in range(2_000)]
    assert all(is_need(one) and is_mark(one) and len(one) == DIGEST_CHARS for one in needs)
    assert not any(map(is_need, (UNSEALED, key_mark(b"1234"), key_mark(b"\xab\xcd\xef\x99"), "language", "")))


def test_where_there_is_no_room_for_all_needs_go_first():
    names = [f"job{number}" for number in range(3_999)]
    known = unpack_known(pack_known([*(mark(name, "x") for name in names), *names, UNSEALED]))
    assert not any(map(is_need, known))
    assert UNSEALED in known


@pytest.mark.parametrize(
    ("need", "words"),
    [
        ("language", "takes argument language"),
        ("order.note", "reads note in argument order"),
        ("day:date", "reads argument day as date"),
        ("day:*", "takes argument day"),
        ("=a,b", "can be called with a, b"),
        ("=", "can be called with no arguments"),
        ("#2", "takes 2 positional arguments"),
    ],
)
def test_needs_in_words(need, words):
    assert in_words(need) == words


def test_a_type_travels_by_its_name():
    assert body(typed, 1, day=date.min).types == {"day": "date"}
