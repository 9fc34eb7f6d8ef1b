"""Chains, groups and chords on workflows: pushed, they end as they do when they run eagerly."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import celery_app as tasks
import pytest

from callboard import testing
from callboard.celery import chain, chord, group
from callboard.celery.current import apps
from callboard.celery.exceptions import TaskRevokedError, Unsupported
from callboard.celery.result import result_from_tuple
from callboard.celery.routes import served
from callboard.core.storage.ids import flow_of

add = tasks.add.s
total = tasks.total
same = tasks.app.task(name="celery_flows.same")(lambda value: value)


@tasks.app.task(name="celery_flows.bad")
def bad(*_):
    raise ZeroDivisionError("bad")


@pytest.fixture
def queue(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    before, apps.current = apps.current, tasks.app
    with testing.as_default(testing.memory_queue(cron=False)) as queue:
        yield queue
    apps.current = before


WHOLES = {
    "a chain": lambda: add(1, 1) | add(2) | add(3),
    "a group": lambda: group(add(i, i) for i in range(3)),
    "a chord": lambda: group(add(1, 1), add(2, 2)) | total.s(),
    "a chord within": lambda: add(1, 1) | group(add(1), add(2)) | total.s() | add(7),
    "a group at the end": lambda: add(1, 1) | group(add(1), add(2)),
    "chains side by side": lambda: group(add(1, 1) | add(1), add(2, 2) | add(2)) | total.s(),
    "chains alone": lambda: group(add(1, 1) | add(1), add(2, 2)),
    "groups in a group": lambda: chord([add(1, 1) | group(add(1), add(2)), add(3, 3)], same.s()),
    "two groups": lambda: group(add(1, 1), add(2, 2)) | group(total.s(), total.s()),
    "an immutable one": lambda: add(1, 1) | tasks.add.si(5, 5),
    "chunks": lambda: tasks.add.chunks([(1, 2), (3, 4), (5, 6)], 2),
    "chunks and a task": lambda: chain(tasks.add.chunks([(1, 2), (3, 4)], 1).group(), same.s()),
    "nested groups": lambda: group(same.s(1), group(same.s(2), group(same.s(3), add(2, 2) | add(1)))),
    "arguments of a chain": lambda: (add(1) | add(2)).clone((5,)),
    "a starmap": lambda: tasks.add.starmap([(1, 2), (3, 4)]),
    "a chain for None": lambda: same.s(None) | same.s(),
}


@pytest.mark.parametrize("name", WHOLES)
def test_canvas_ends_as_in_eager_mode(queue, name):
    result = WHOLES[name]().apply_async()
    assert not result.ready()
    testing.drain(queue).assert_no_failures()
    assert result.ready()
    assert result.get(timeout=0) == WHOLES[name]().apply().get()


def test_failure_is_raised_when_the_result_is_read(queue):
    chained, grouped = (add(1, 1) | bad.s() | add(1)).delay(), (group(add(1, 1), bad.s()) | total.s()).delay()
    behind = (add(1, 1) | bad.s() | group(add(1), add(2))).delay()
    testing.drain(queue)
    for result in (chained, grouped):
        assert (result.state, result.ready(), len(result.id)) == ("FAILURE", True, 36)
        with pytest.raises(ZeroDivisionError, match="bad"):
            result.get(timeout=5)
    with pytest.raises(ZeroDivisionError, match="bad"):  # they never begin
        behind.get(timeout=5)
    assert chained.parent.state == "FAILURE"
    assert chained.parent.parent.get() == 2


def test_errbacks_fire_for_each_task_and_links_for_the_last(queue, tmp_path):
    chain(add(1, 1), bad.s(), add(1)).on_error(tasks.errback.s()).delay()
    chord([add(1, 1), bad.s()], total.s().on_error(tasks.errback.s())).delay()
    chain(add(1, 1), add(1)).apply_async(link=add(10))
    testing.drain(queue)
    assert sorted((tmp_path / "calls.txt").read_text().splitlines()) == [
        "errback celery_app.total ChordError",
        "errback celery_flows.bad ZeroDivisionError",
    ]
    assert 13 in [job.result for job in queue.jobs(name="celery_app.add")]


def test_each_task_has_its_own_options(queue):
    whole = add(1, 1).set(queue="one", priority=4) | group(add(1).set(queue="two"), tasks.routed.si())
    result = whole.apply_async(countdown=60)
    first, *others = [queue.job(one.id) for one in (result.parent, *result.results)]
    assert (first.queue, first.priority, (first.due_at - first.pushed_at).total_seconds()) == ("one", 4, 60)
    assert [job.queue for job in others] == ["two", "reports"]
    assert {flow_of(job.id) for job in (first, *others)} == {result.id}


def test_canvas_is_revoked(queue):
    result = (add(1, 1) | add(2)).apply_async(countdown=60)
    result.revoke()
    testing.drain(queue, delayed=True)
    assert result.state == "REVOKED"
    with pytest.raises(TaskRevokedError):
        result.get(timeout=5)


@pytest.mark.usefixtures("queue")
def test_unsupported_canvas_feature_is_reported():
    with pytest.raises(TypeError, match="use a chord"):
        group(add(1, 1)).apply_async(link=add(1))


def test_a_task_that_waits_for_others_keeps_its_eta():
    now = datetime.now(UTC)
    clock = testing.FakeClock(now)
    before, apps.current = apps.current, tasks.app
    with testing.as_default(testing.memory_queue(clock, cron=False)) as queue:
        late = (add(1, 1) | add(1).set(eta=now + timedelta(hours=1))).delay()
        past = (add(1, 1) | add(2).set(eta=now - timedelta(hours=1))).delay()
        clock.advance(1_800)
        testing.drain(queue)
        early = late.parent.state, late.state, past.get(timeout=0)
        clock.advance(1_801)
        testing.drain(queue)
        apps.current = before
        assert (early, late.get(timeout=0)) == (("SUCCESS", "PENDING", 4), 3)


@tasks.app.task(name="celery_flows.where", bind=True)
def where(self):
    return self.request.delivery_info["routing_key"]


@pytest.mark.parametrize("name", ["High Priority", "ünï", "-", "a.b"])
def test_a_queue_has_any_name(queue, name):
    result = where.apply_async(queue=name)
    testing.drain(queue)
    assert (result.get(timeout=0), result.queue) == (name, name)
    assert served("celery", {name: {}}) == ["default", queue.job(result.id).queue]


def test_built_in_tasks_can_be_called_by_name(queue):
    send = tasks.app.send_task
    second, cleaned = send("celery.accumulate", (1, 2), {"index": 1}), send("celery.backend_cleanup")
    parts, unlock = send("celery.chunks", (add(), [(1, 2), (3, 4), (5, 6)], 2)), send("celery.chord_unlock", ("id",))
    testing.drain(queue)
    assert (second.get(timeout=0), cleaned.state) == (2, "SUCCESS")
    assert result_from_tuple(parts.get(timeout=0)).get(timeout=0) == [[3, 7], [11]]
    with pytest.raises(Unsupported, match="push chain"):
        unlock.get(timeout=0)
