"""Tasks that run here and now, as Celery 5 runs them: the same handlers, in the same order, with the same values."""
# ruff: noqa: ARG001, ARG002, ARG005 - handlers, receivers and routers take what Celery gives them

from __future__ import annotations

from unittest import mock

import pytest

from callboard.celery import Celery, Task, shared_task, signals
from callboard.celery.current import apps
from callboard.celery.exceptions import Ignore, MaxRetriesExceededError, Reject, Unsupported
from callboard.celery.result import allow_join_result
from callboard.core.errors import Unserialisable

CALLS: list[tuple[object, ...]] = []


class Telling(Task):
    """Records the calls of its handlers."""

    def before_start(self, task_id, args, kwargs):
        CALLS.append(("before_start", args, kwargs))

    def on_success(self, retval, task_id, args, kwargs):
        CALLS.append(("on_success", retval))

    def on_failure(self, exc, task_id, args, kwargs, einfo):
        CALLS.append(("on_failure", repr(exc), str(einfo).splitlines()[-1]))

    def on_retry(self, exc, task_id, args, kwargs, einfo):
        CALLS.append(("on_retry", repr(exc)))

    def after_return(self, status, retval, task_id, args, kwargs, einfo):
        CALLS.append(("after_return", status, retval if status == "SUCCESS" else repr(retval)))


@pytest.fixture
def app():
    before = apps.current
    CALLS.clear()
    yield Celery("eager", task_always_eager=True, task_cls=Telling)
    apps.current = before


@pytest.fixture
def add(app):
    @app.task
    def add(x, y=1):
        return x + y

    return add


def test_a_call_runs_at_once_and_has_its_result(add):
    result = add.delay(1, y=2)
    assert (result.get(), result.state, result.ready(), result.successful(), result.failed()) == (
        3,
        "SUCCESS",
        True,
        True,
        False,
    )
    assert CALLS == [("before_start", [1], {"y": 2}), ("on_success", 3), ("after_return", "SUCCESS", 3)]


def test_arguments_are_checked_as_a_push_checks_them(add):
    with pytest.raises(TypeError, match="missing a required argument: 'x'"):
        add.delay()
    with pytest.raises(Unserialisable, match="set is not plain data"):
        add.delay({1}, {2})
    assert add(3, 4) == 7, "a plain call"


def test_failure_is_reported_and_raised_when_the_result_is_read(app):
    @app.task
    def boom():
        raise RuntimeError("x")

    result = boom.delay()
    assert CALLS[1:] == [
        ("on_failure", "RuntimeError('x')", "RuntimeError: x"),
        ("after_return", "FAILURE", "RuntimeError('x')"),
    ]
    with pytest.raises(RuntimeError, match="x"):
        result.get()
    assert isinstance(result.get(propagate=False), RuntimeError)
    app.conf.task_eager_propagates = True
    with pytest.raises(RuntimeError, match="x"):
        boom.delay()


def test_a_retry_runs_again_until_there_are_none_left(app):
    runs = []

    @app.task(bind=True, max_retries=2)
    def flaky(self, until):
        runs.append((self.request.retries, self.request.called_directly, self.request.is_eager))
        if self.request.retries < until:
            raise self.retry(exc=ValueError("not yet"), countdown=60)
        return self.request.retries

    assert flaky.delay(1).get() == 1
    assert runs == [(0, False, True), (1, False, True)]
    assert [what for what, *_ in CALLS] == ["before_start", "on_retry", "before_start", "on_success", "after_return"]
    with pytest.raises(ValueError, match="not yet"):
        flaky.delay(9).get()
    assert len(runs) == 5
    with pytest.raises(ValueError, match="not yet"):  # nobody could run it again
        flaky(1)


def test_a_retry_without_a_reason_says_that_there_are_none_left(app):
    @app.task(bind=True, max_retries=1)
    def again(self):
        self.retry(countdown=0)

    with pytest.raises(MaxRetriesExceededError, match=r"Can't retry .*again\["):
        again.delay().get()


def test_a_retry_can_change_the_arguments(app):
    @app.task(bind=True)
    def count(self, at, step=0):
        if self.request.retries == 0:
            raise self.retry(args=(at + 1,), kwargs={"step": 5})
        return at, step

    assert count.delay(1).get() == (2, 5)


def test_exceptions_that_are_named_are_retried_by_themselves(app):
    runs = []

    @app.task(autoretry_for=(LookupError,), dont_autoretry_for=(IndexError,), retry_kwargs={"max_retries": 4})
    def look(error):
        runs.append(error)
        raise {"key": KeyError, "index": IndexError}[error](error)

    with pytest.raises(KeyError):
        look.delay("key").get()
    with pytest.raises(IndexError):
        look.delay("index").get()
    assert runs == ["key"] * 5 + ["index"]


def test_links_are_called_with_the_result_or_the_error(app, add):
    calls = []

    @app.task
    def boom():
        raise RuntimeError("x")

    @app.task
    def told(request, error, trace):
        calls.append((request.task, repr(error), trace.splitlines()[-1]))

    @app.task
    def told_before(task_id):
        calls.append(task_id)

    add.apply_async((1, 2), link=[add.s(10), add.si(20, 20)])
    assert [value for what, value, *_ in CALLS if what == "on_success"] == [13, 40, 3], "links come first, as in Celery"
    boom.apply_async(link_error=told.s())
    result = boom.apply_async(link_error=[told_before.s()])
    assert calls == [(boom.name, "RuntimeError('x')", "RuntimeError: x"), result.id]


def test_task_can_choose_its_own_outcome(app):
    @app.task
    def ignored():
        raise Ignore

    @app.task
    def rejected():
        raise Reject("no order", requeue=False)

    assert (ignored.delay().state, rejected.delay().state) == ("IGNORED", "REJECTED")
    assert [what for what, *_ in CALLS] == ["before_start", "before_start"]


def test_signals_are_sent_for_each_run(app, add):
    calls = []

    def receive(sender=None, signal=None, **named):
        calls.append((signal.name, sender is add or sender.name == add.name, sorted(named)))

    each = (signals.task_prerun, signals.task_success, signals.task_postrun, signals.task_failure)
    for signal in each:
        signal.connect(receive, sender=add)
    add.delay(1, 2)
    for signal in each:
        assert signal.disconnect(receive, sender=add)
    add.delay(1, 2)
    assert calls == [
        ("task_prerun", True, ["args", "kwargs", "task", "task_id"]),
        ("task_success", True, ["result", "runtime"]),
        ("task_postrun", True, ["args", "kwargs", "retval", "state", "task", "task_id"]),
    ]


def test_a_signal_that_nothing_sends_says_so(recwarn):
    signals.worker_shutdown.connect(lambda **_: None)
    assert "worker_shutdown is never sent" in str(recwarn.pop().message)


def test_shared_tasks_belong_to_the_app_that_comes_later():
    @shared_task(bind=True)
    def celery_eager_shared(self):
        return self.app.main, type(self).__mro__[1].__name__

    before = apps.current
    try:
        Celery("later", task_always_eager=True, task_cls=Telling)
        assert celery_eager_shared.delay().get() == ("later", "Telling")
        assert isinstance(celery_eager_shared, Telling)
    finally:
        apps.current = before
        del apps.shared[celery_eager_shared.name]


def test_a_task_can_be_a_class(app):
    class Greet(app.Task):
        name = "celery_eager_greet"

        def run(self, name):
            return f"{self.greeting}, {name}"

        greeting = "hello"

    assert app.register_task(Greet()).delay("Ada").get() == "hello, Ada"
    assert app.tasks["celery_eager_greet"].greeting == "hello"


def test_the_first_task_of_a_name_stays(app):
    one = app.task(name="celery_eager_twice")(lambda: 1)
    two = app.task(name="celery_eager_twice")(lambda: 2)
    assert (one(), two()) == (1, 1)


def test_a_request_can_be_given_by_a_test(app):
    @app.task(bind=True)
    def who(self):
        return self.request.id, self.request.retries

    who.push_request(id="x", retries=2)
    assert who.run() == ("x", 2)
    who.pop_request()
    assert who.run() == (None, 0)


@pytest.mark.parametrize(
    "use",
    [
        lambda app: app.task(serializer="pickle")(print),
        lambda app: shared_task(serializer="pickle")(print),
        lambda _: Celery("no", task_serializer="pickle", set_as_current=False),
    ],
)
def test_pickle_is_refused_when_the_module_loads(app, use):
    with pytest.raises(Unsupported, match=r"='pickle' is not supported.*'json'"):
        use(app)


def test_annotations_change_tasks(app):
    app.conf.task_annotations = {"*": {"max_retries": 7}, "celery_eager_noted": {"rate_limit": "10/s"}}
    recording_task = app.task(name="celery_eager_noted")(lambda: None)
    assert (recording_task.max_retries, recording_task.rate_limit) == (7, "10/s")


@pytest.mark.parametrize("make", [shared_task, Celery("eager-patched", set_as_current=False).task])
def test_a_task_can_be_patched_within_a_patch(make):
    task = make(name="celery_eager_patched")(lambda: 1)
    before = task.delay
    with mock.patch.object(task, "delay") as outer:
        with mock.patch.object(task, "delay"):
            assert task.delay is not outer
        assert task.delay is outer
    assert task.delay == before
    apps.shared.pop(task.name, None)


def test_a_task_that_would_have_been_pushed_may_not_wait(app, add):
    @app.task
    def waits(how):
        if how == "allowed":
            with allow_join_result():
                return add.delay(1).get()
        if how == "a chain":
            return (add.s(1) | add.s() | add.s()).delay().result
        return add.delay(1).get(disable_sync_subtasks=how != "enabled")

    with pytest.raises(RuntimeError, match="must not wait"):
        waits.delay("plainly").get()
    assert [waits.delay(how).get() for how in ("allowed", "enabled", "a chain")] == [2, 2, 4]
    assert waits.apply(("plainly",)).get() == 2


def test_headers_are_no_attributes_of_an_eager_request(app):
    @app.task(bind=True)
    def reads(self):
        return self.request.headers, self.request.get("tenant")

    assert reads.apply_async(headers={"tenant": 1}).get() == ({"tenant": 1}, None)
