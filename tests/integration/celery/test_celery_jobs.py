"""Tasks written for Celery as jobs: retries, links, results and errors, by a test's own queue and clock."""

from __future__ import annotations

import sys
from datetime import timedelta
from unittest import mock

import celery_app as tasks
import pytest

from callboard import testing
from callboard.celery import Celery, Task, signals
from callboard.celery.current import apps
from callboard.celery.exceptions import NotKept, OperationalError, TaskRevokedError, Unsupported, WorkerLostError
from callboard.celery.exceptions import TimeoutError as TaskTimeout
from callboard.celery.remote import exception_of
from callboard.core.errors import PushOutcomeUnknown, StoreUnavailable, TimeLimitExceeded


@pytest.fixture
def clock():
    return testing.FakeClock()


@pytest.fixture
def queue(clock, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    before, apps.current = apps.current, tasks.app
    with testing.as_default(testing.memory_queue(clock, cron=False)) as queue:
        yield queue
    apps.current = before


def recorded(tmp_path):
    return (tmp_path / "calls.txt").read_text().splitlines()


def test_a_call_is_a_job_and_its_result_comes_back(queue):
    result = tasks.add.delay(2, y=3)
    assert (result.state, result.ready(), len(result.id)) == ("PENDING", False, 36)
    assert queue.job(result.id).arguments == {"args": [2], "kwargs": {"y": 3}, "more": {"origin": mock.ANY}}
    testing.drain(queue).assert_no_failures()
    assert (result.get(), result.state, result.name, result.args, result.kwargs) == (
        5,
        "SUCCESS",
        "celery_app.add",
        [2],
        {"y": 3},
    )
    assert tasks.app.AsyncResult(result.id).result == 5


def test_retries_are_counted_as_celery_does(queue, tmp_path):
    good, bad = tasks.flaky.delay(2), tasks.flaky.delay(9)
    testing.drain(queue, delayed=True)
    assert (good.get(), good.retries) == (2, 2)
    with pytest.raises(KeyError) as raised:
        bad.get()
    assert raised.value.args == ("not yet",)
    assert (bad.state, bad.retries) == ("FAILURE", 2)
    assert "self.retry(exc=KeyError" in bad.traceback
    assert recorded(tmp_path) == ["on_success 2 [2]", "on_failure KeyError 'not yet' [9]"]


def test_a_retry_may_change_arguments_and_have_more_retries_than_the_task(queue):
    result = tasks.changing.delay(1)
    testing.drain(queue, delayed=True)
    assert result.get() == [4, 15]


def test_backoff_doubles(queue):
    result = tasks.backing_off.delay()
    runs = testing.drain(queue, delayed=True)
    assert [run.delay_s for run in runs.retried] == [2, 4, 8]
    assert result.state == "FAILURE"
    assert isinstance(result.info, FileNotFoundError)


def test_links_are_pushed_once_however_often_the_task_runs(queue, tmp_path):
    result = tasks.add.apply_async((1, 2), link=[tasks.add.s(10), tasks.add.si(20, 20)])
    failing = tasks.flaky.apply_async((9,), link_error=tasks.errback.s(), link=tasks.add.s(1))
    testing.drain(queue, delayed=True)
    linked = [job for job in queue.jobs(name="celery_app.add") if job.id != result.id]
    assert sorted(job.result for job in linked) == [13, 40]
    assert failing.state == "FAILURE"
    assert recorded(tmp_path)[-2:] == ["errback celery_app.flaky KeyError", "on_failure KeyError 'not yet' [9]"]


def test_options_of_the_push(queue, clock):
    later = clock.now() + timedelta(minutes=5)
    ids = [
        tasks.add.apply_async((1, 1), **options).id
        for options in (
            {"countdown": 60},
            {"eta": later},
            {"eta": later.replace(tzinfo=None)},
            {"priority": 7, "queue": "fast"},
            {"queue": "celery"},
            {"task_id": "mine"},
            {"expires": 30},
            {"time_limit": 9},
        )
    ]
    jobs = [queue.job(job_id) for job_id in ids]
    assert [round((job.due_at - clock.now()).total_seconds()) for job in jobs[:3]] == [60, 300, 300]
    assert [(job.queue, job.priority) for job in jobs[3:5]] == [("fast", 7), ("default", 0)]
    assert (jobs[5].id, queue.job(tasks.routed.delay().id).queue) == ("mine", "reports")
    clock.advance(31)
    testing.drain(queue)
    assert tasks.app.AsyncResult(ids[6]).state == "REVOKED"
    with pytest.raises(TaskRevokedError):
        tasks.app.AsyncResult(ids[6]).get()


def test_receivers_can_add_headers(queue):
    @signals.before_task_publish.connect
    def add_trace(sender=None, headers=None, body=None, **_):
        headers["trace"] = f"{sender}:{body[0][0]}"

    calls = []
    signals.task_prerun.connect(seen := lambda task, **_: calls.append((task.request.trace, task.request.headers)))
    tasks.add.apply_async((1, 1), headers={"mine": 1})
    testing.drain(queue).assert_no_failures()
    assert calls == [("celery_app.add:1", {"mine": 1, "trace": "celery_app.add:1"})]
    assert signals.before_task_publish.disconnect(add_trace)
    del seen


def test_a_task_this_process_does_not_have_is_pushed_by_its_name(queue):
    result = tasks.app.send_task("elsewhere.tasks.send", (1,), {"to": "ada"}, queue="mails")
    job = queue.job(result.id)
    assert (job.name, job.queue, job.arguments["args"]) == ("elsewhere.tasks.send", "mails", [1])
    assert testing.drain(queue).runs[0].outcome == "not known"


def test_a_task_can_give_itself_a_state_and_must_not_wait(queue):
    custom, waiting = tasks.says_so_itself.delay(), tasks.waits.delay()
    testing.drain(queue)
    assert waiting.state == "FAILURE"
    with pytest.raises(RuntimeError, match="must not wait"):
        waiting.get()
    assert (custom.state, custom.info) == ("CUSTOM", {"why": "so"})


@pytest.mark.usefixtures("queue")
def test_results_that_are_not_there():
    with pytest.raises(TaskTimeout, match="has not ended"):
        tasks.add.delay(1, 2).get(timeout=0)
    unknown = tasks.app.AsyncResult("unknown")
    assert (unknown.state, unknown.ready()) == ("PENDING", False)
    with pytest.raises(TaskTimeout, match="never pushed"):
        unknown.get()
    assert tasks.add.apply_async((1, 2), ignore_result=True).get() is None


@pytest.mark.usefixtures("queue")
def test_a_task_is_revoked():
    result = tasks.add.apply_async((1, 2), countdown=60)
    result.revoke()
    assert (result.state, result.ready(), result.successful()) == ("REVOKED", True, False)
    others = [tasks.add.apply_async((1, 2), countdown=60) for _ in range(2)]
    tasks.app.control.revoke([other.id for other in others])
    assert {other.state for other in others} == {"REVOKED"}
    with pytest.raises(Unsupported, match="shutdown is not supported"):
        tasks.app.control.shutdown()


def test_a_push_is_repeated_by_its_policy(queue, monkeypatch):
    tries = []
    push = queue.push

    def failing(job, **options):
        tries.append(options["id"])
        if len(tries) < 3:
            raise PushOutcomeUnknown("no reply", (options["id"],)) if len(tries) == 1 else StoreUnavailable("away")
        return push(job, **options)

    monkeypatch.setattr(queue, "push", failing)
    policy = {"max_retries": 2, "interval_start": 0, "interval_step": 0}
    result = tasks.add.apply_async((1, 2), retry_policy=policy)
    assert tries == [result.id] * 3, "one job, whatever the first push did"
    tries.clear()
    with pytest.raises(OperationalError):
        tasks.add.apply_async((1, 2), retry=False)


def test_a_failed_push_is_also_kombus_error(queue, monkeypatch):
    class KombusError(Exception):
        """kombu stays out of this process."""

    monkeypatch.setitem(sys.modules, "kombu.exceptions", mock.Mock(OperationalError=KombusError))
    monkeypatch.setattr(queue, "push", mock.Mock(side_effect=PushOutcomeUnknown("no reply", ("one",))))
    with pytest.raises(KombusError, match="no reply") as raised:
        tasks.add.apply_async((1, 2), retry=False)
    assert isinstance(raised.value, PushOutcomeUnknown)


def test_a_base_class_that_wraps_the_call_keeps_the_request(queue):
    class Wrapping(Task):
        def __call__(self, *args, **kwargs):
            return super().__call__(*args, **kwargs)

    @Celery("wrapping").task(bind=True, base=Wrapping, name="wrapping.send", shared=False)
    def send(self, *, is_inner=False):
        if is_inner:
            return self.request.called_directly
        if not self.request.retries:
            raise self.retry(countdown=0)
        return [self.request.id, self.request.retries, self(is_inner=True)]

    result = send.delay()
    testing.drain(queue, delayed=True)
    assert result.get() == [result.id, 1, True]


def test_task_received_has_the_headers_where_celerys_request_has_them(queue):
    seen = []

    def received(request, **_):
        seen.append((request.task_id, request.task_name, request.request_dict["trace"], request._request_dict["id"]))

    signals.task_received.connect(received)
    result = tasks.add.apply_async((1, 2), headers={"trace": "web-1"})
    testing.drain(queue)
    signals.task_received.disconnect(received)
    assert seen == [(result.id, "celery_app.add", "web-1", result.id)]


@pytest.mark.usefixtures("queue")
@pytest.mark.filterwarnings("error")
def test_priorities_that_were_chosen_for_redis_are_warned_of():
    Celery(broker="amqp://").send_task("any", priority=0)
    Celery(broker="redis://").send_task("any")
    with pytest.warns(NotKept, match="higher priorities go first"):
        Celery(broker="redis://").send_task("any", priority=0)


@pytest.mark.usefixtures("queue")
def test_switching_acks_late_off_is_warned_of():
    app = Celery("early")
    with pytest.warns(NotKept, match="runs again all the same"):
        app.conf.task_acks_late = False
    with pytest.warns(NotKept, match="runs again all the same"):
        app.task(name="early.query", acks_late=False, shared=False)(lambda: None).delay()


class OnlyHere(Exception):
    """Known to this process."""

    def __init__(self, one, two):
        super().__init__(one, two)


@pytest.mark.parametrize(
    ("kind", "message", "wanted"),
    [
        ("ValueError", "no", ValueError),
        ("KeyError", "'no'", KeyError),
        ("OnlyHere", "no", OnlyHere),
        ("ChildDied", "no", WorkerLostError),
        ("Timeout", "no", TimeLimitExceeded),
    ],
)
def test_an_exception_comes_back_as_its_own_class(kind, message, wanted):
    error = exception_of(kind, message)
    assert type(error) is wanted
    assert error.args == ("no",)


def test_an_exception_that_nobody_knows_here_has_its_name():
    error = exception_of("OfAnotherProgram", "no")
    assert (type(error).__name__, str(error)) == ("OfAnotherProgram", "no")
    assert type(exception_of("print", "no")).__name__ == "print", "no function is called for a name"
