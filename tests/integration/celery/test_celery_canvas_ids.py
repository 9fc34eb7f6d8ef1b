"""Ids, requests, errbacks and results of the tasks in chains, groups and chords, as Celery has them."""

from __future__ import annotations

import json

import pytest

from callboard import testing
from callboard.celery import Celery, chain, chord, group
from callboard.celery.current import apps
from callboard.celery.exceptions import ChordError, Unsupported
from callboard.celery.exceptions import TimeoutError as TaskTimeout
from callboard.celery.result import AsyncResult, GroupResult, result_from_tuple
from callboard.core.errors import CodecError

app = Celery("ids", set_as_current=False)
calls: list[object] = []
same = app.task(name="ids.same")(lambda value: value)
log_call = app.task(name="ids.log_call")(lambda value: calls.append(value))  # noqa: PLW0108 - a function
length = app.task(name="ids.length")(lambda value: len(value))  # noqa: PLW0108 - likewise
much = app.task(name="ids.much")(lambda: "x" * 100_000)


@app.task(name="ids.who", bind=True)
def who(self, *_):
    names = ("id", "parent_id", "root_id", "group", "group_index", "chord")
    return {name: getattr(self.request, name) for name in names}


@app.task(name="ids.bad")
def bad(*_):
    raise ValueError("no", 7)


@app.task(name="ids.errback")
def errback(request, error, _traceback):
    calls.append((request.id, error))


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


def test_ids_of_signatures_are_those_of_their_tasks(queue):
    ids = ["first", "in a group/ü", "body", "last"]
    first, member, body, last = (who.si().set(task_id=one) for one in ids)
    result = ended(queue, first | chord([member, who.si()], body) | last)
    assert [AsyncResult(one).get(timeout=0)["id"] for one in ids] == ids
    assert [AsyncResult(one).state for one in ids] == ["SUCCESS"] * 4
    assert (result.id, result.parent.id, result.parent.parent[0].id) == ("last", "body", ids[1])


@pytest.mark.parametrize(
    "make",
    [
        lambda: same.s(1) | log_call.s(),
        lambda: chord([same.s(1)], log_call.s()),
        lambda: group(log_call.s(1), same.s(2)),
    ],
)
def test_frozen_canvas_has_its_result_in_advance_and_can_be_pushed_again(queue, make):
    whole = make()
    frozen = whole.freeze()
    with pytest.raises(TaskTimeout):
        frozen.get(timeout=0)
    assert ended(queue, whole).id == frozen.id
    assert frozen.successful()
    ended(queue, whole)
    assert len(calls) == 2


def test_a_known_id_of_a_push_makes_no_second_chain(queue):
    for _ in range(2):
        assert ended(queue, same.s(1) | log_call.s(), task_id="once").id == "once"
    assert calls == [1]


def test_a_task_is_revoked_by_its_own_id(queue):
    (same.s(1) | log_call.s().set(task_id="second")).delay()
    AsyncResult("second").revoke()
    testing.drain(queue)
    assert (AsyncResult("second").state, calls) == ("REVOKED", [])


def test_request_has_the_tasks_position_in_its_canvas(queue):
    result = ended(queue, who.si() | group(who.si(), who.si() | who.si()) | who.si())
    body, header, first = (one.get(timeout=0) for one in (result, result.parent, result.parent.parent))
    assert (body["id"], first["parent_id"], first["chord"]) == (result.id, None, None)
    assert {one["root_id"] for one in (body, *header, first)} == {first["id"]}
    assert (header[0]["parent_id"], body["parent_id"]) == (first["id"], header[1]["id"])
    assert [(one["group"], one["group_index"], one["chord"]["task"]) for one in header] == [
        (result.parent.id, place, "ids.who") for place in (0, 1)
    ]


@pytest.mark.parametrize(
    ("make", "expected"),
    [
        (lambda: same.s(3) | group([]) | same.s(), []),
        (lambda: group([]) | same.s(), []),
        (lambda: chain(group(same.s(1), same.s(2)), group(), group()), [1, 2]),
        (lambda: group(same.s(1), group(same.s(2), same.s(3)), chain()), [1, 2, 3]),
        (lambda: chord([same.s(1), group(same.s(2), same.s(3))], same.s()), [1, 2, 3]),
        (lambda: group(same.s(1) | group(same.s(), same.s())), [1, 1]),
        (lambda: group(same.s(1) | group(same.s(), same.s()), same.s(9)), [[1, 1], 9]),
        (lambda: much.s() | length.s(), 100_000),
        (lambda: chord([much.s(), much.s() | same.s()], length.s()), 2),
    ],
)
def test_canvas_passes_results_on(queue, make, expected):
    assert ended(queue, make()).get(timeout=0) == expected


def test_a_link_gets_a_large_result(queue):
    ended(queue, much.s(), link=length.s() | log_call.s())
    assert calls == [100_000]


def test_tasks_after_a_failed_one_have_failed(queue):
    result = ended(queue, bad.s() | same.s() | same.s())
    assert [one.state for one in (result, result.parent, result.parent.parent)] == ["FAILURE"] * 3
    assert result.parent.get(timeout=0, propagate=False).args == ("no", 7)


def test_body_errback_is_called_once_for_its_header(queue):
    result = ended(queue, chord([bad.s().set(task_id="culprit"), bad.s(), same.s(1)], same.s().on_error(errback.s())))
    ((task_id, error),) = calls
    assert (task_id, type(error)) == (result.id, ChordError)
    assert str(error) == "Dependency culprit raised ValueError('no', 7)"


def test_errback_is_not_called_for_a_finished_or_unstarted_header(queue):
    assert ended(queue, chord([same.s(1)], same.s().on_error(errback.s()))).get(timeout=0) == [1]
    ended(queue, bad.s() | chord([same.s(), same.s()], same.s().on_error(errback.s())))
    assert calls == []


def test_links_stay_where_they_are_when_chains_are_joined(queue):
    inner = same.s("inner") | same.s()
    inner.link(log_call.s())
    both = group(same.s(1), same.s(2))
    both.link(log_call.s("group"))
    ended(queue, inner | same.si("outer"))
    ended(queue, both)
    assert calls == ["inner", "group"]


def test_a_saved_group_is_restored_until_it_is_deleted(queue):
    result = ended(queue, group(same.s(1), same.s(2).set(task_id="two")))
    assert GroupResult.restore(result.id) is None
    result.save()
    assert GroupResult.restore(result.id).get(timeout=0) == [1, 2]
    assert sorted(meta["result"] for _, meta in result.iter_native(timeout=0)) == [1, 2]
    result.delete()
    assert GroupResult.restore(result.id) is None
    with pytest.raises(Unsupported, match="push first"):
        GroupResult("none", [AsyncResult("unknown")]).save()


def test_canvas_is_retained_as_long_as_its_results(queue, monkeypatch):
    monkeypatch.setitem(app.conf, "result_expires", 500_000)
    record = queue.store.job(ended(queue, same.s(1) | same.s()).id)
    assert record.result_until_ms - record.finished_ms == 500_000_000


def test_a_result_is_plain_data(queue):
    result = ended(queue, group(same.s(1), same.s(2)) | same.s())
    again = result_from_tuple(json.loads(json.dumps(result.as_tuple())))
    assert (again, again.parent, again.get(timeout=0)) == (result, result.parent, [1, 2])
    with pytest.raises(CodecError, match="as_tuple"):
        result_from_tuple([1, 2, 3])


def test_then_is_called_once_when_the_end_is_seen(queue):
    result = same.delay(1).then(calls.append)
    testing.drain(queue)
    assert calls == []
    result.get(timeout=0)
    result.get(timeout=0)
    result.then(calls.append)
    assert calls == [result, result]
