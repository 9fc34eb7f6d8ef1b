"""`self.replace`, `self.add_to_chord`, and the children of a task."""

from __future__ import annotations

import io
import re

import pytest

from callboard import testing
from callboard.celery import Celery, chain, chord, group, signature
from callboard.celery.current import apps
from callboard.celery.exceptions import ImproperlyConfigured, IncompleteStream, Unsupported
from callboard.celery.result import AsyncResult

app = Celery("replace", set_as_current=False)
calls: list[object] = []
same = app.task(name="replace.same")(lambda value: value)
log_call = app.task(name="replace.log_call")(lambda value: calls.append(value))  # noqa: PLW0108 - a function


@app.task(name="replace.by", bind=True, max_retries=0)
def by(self, sig):
    calls.append("ran")
    return self.replace(signature(sig))


@app.task(name="replace.who", bind=True)
def who(self):
    return [self.request.id, self.request.replaced_task_nesting]


@app.task(name="replace.bad")
def bad():
    raise ValueError("no", 7)


@app.task(name="replace.adds", bind=True)
def adds(self):
    self.add_to_chord(same.s(1))
    self.add_to_chord(same.s(1))
    self.add_to_chord(group(same.s(2), same.s(3)) | same.s())
    if not self.request.retries:
        raise self.retry(countdown=0)
    return 0


@app.task(name="replace.pushes")
def pushes():
    same.delay(1)
    group(same.s(2), same.s(3)).delay()
    return 0


@pytest.fixture(autouse=True)
def queue():
    calls.clear()
    before, apps.current = apps.current, app
    with testing.as_default(testing.memory_queue(cron=False)) as queue:
        yield queue
    apps.current = before


def ended(queue, whole, **options):
    result = whole.apply_async(**options)
    testing.drain(queue, delayed=True)
    return result


@pytest.mark.parametrize(
    ("make", "expected"),
    [
        (lambda: same.s(1), 1),
        (lambda: same.s(1) | same.s(), 1),
        (lambda: group(same.s(1), same.s(2)), [1, 2]),
        (lambda: group(same.s(1) | same.s(), same.s(2)), [1, 2]),
        (lambda: chord([same.s(1)], same.s()), [1]),
        (lambda: group([]), []),
        (lambda: same.s("x" * 100_000), "x" * 100_000),
    ],
    ids=range(7),
)
def test_replacement_takes_over_the_result_and_the_dependants(queue, make, expected):
    assert ended(queue, by.s(make()), link=log_call.s()).get(timeout=0) == expected
    assert calls == ["ran", expected]
    assert ended(queue, chord([by.s(make()), same.s(9)], same.s())).get(timeout=0) == [expected, 9]
    assert by.s(make()).apply().get() == expected


def test_a_replacement_has_the_id_and_keeps_its_own_links(queue):
    result = ended(queue, by.s(by.s(who.s().set(link=log_call.si("inner")))), link=log_call.si("outer"))
    assert result.get(timeout=0) == [result.id, 2]
    assert calls == ["ran", "ran", "inner", "outer"]


def test_a_replaced_task_is_pending_and_holds_no_slot(queue):
    result = by.delay(same.s(1).set(countdown=60, task_id="later") | same.s())
    testing.drain(queue)
    assert (result.state, queue.job(result.id).state) == ("PENDING", "delayed")
    testing.drain(queue, delayed=True)
    assert (result.get(timeout=0), AsyncResult("later").get(timeout=0), calls) == (1, 1, ["ran"])
    assert len(queue.jobs(name="replace.same")) == 2


def test_task_fails_with_its_replacements_error(queue):
    result = ended(queue, by.s(bad.s()).on_error(log_call.si("errback")) | log_call.s())
    assert (result.get(timeout=0, propagate=False).args, calls) == (("no", 7), ["ran", "errback"])
    assert isinstance(ended(queue, by.s(chain())).result, ImproperlyConfigured)


def test_chord_addition_happens_once(queue):
    assert ended(queue, chord([adds.s(), same.s(9)], same.s())).get(timeout=0) == [0, 9, 1, 1, [2, 3]]


def test_unsupported_chord_addition_is_refused(queue):
    assert isinstance(ended(queue, adds.s()).result, ValueError)
    assert isinstance(ended(queue, chord([adds.s(), same.s(1) | same.s()], same.s())).result, Unsupported)


def test_children_are_what_a_task_has_pushed_and_its_links(queue):
    result = pushes.apply_async(link=same.s())
    with pytest.raises(IncompleteStream):
        list(result.iterdeps())
    testing.drain(queue)
    again = AsyncResult(result.id)
    assert [child.get(timeout=0) for child in again.children] == [1, [2, 3], 0]
    assert [value for _, value in again.collect(timeout=0)] == [0, 1, [2, 3], 0, 2, 3]
    assert (again.get_leaf(), len(again.graph[again])) == (3, 3)
    drawn = io.StringIO()
    again.graph.to_dot(drawn)
    assert drawn.getvalue().startswith("digraph")
    assert re.findall(f'"{again.id}" -> "(.*)"', drawn.getvalue()) == [child.id for child in again.children]
