"""One task's push, run and end, as Celery answers: by a test's own queue and clock."""
# ruff: noqa: ARG001, ARG005 - tasks and handlers take what Celery gives them

from __future__ import annotations

import errno
import sys
import types
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import count

import pydantic
import pytest

from callboard import testing
from callboard.backends.executors.app import SCRIPT_NAME
from callboard.celery import Celery, Task, chain
from callboard.celery.current import apps
from callboard.celery.exception_data import from_data
from callboard.celery.exceptions import (
    EncodeError,
    Ignore,
    NotKept,
    Reject,
    TaskError,
    TaskRevokedError,
    Unsupported,
    WorkerLostError,
)
from callboard.celery.exceptions import TimeoutError as TaskTimeout
from callboard.celery.jobs import bound
from callboard.celery.rates import rate_key, rate_of
from callboard.core.limits.stored_admission import read_key_limits, set_key_limit
from callboard.core.records import KeyLimit

_numbers = count()


@pytest.fixture
def clock():
    return testing.FakeClock()


@pytest.fixture
def queue(clock):
    with testing.as_default(testing.memory_queue(clock, cron=False)) as queue:
        yield queue


@pytest.fixture
def app(queue, monkeypatch):
    monkeypatch.setattr(apps, "current", apps.current)
    return Celery("runs")


@pytest.fixture
def task(app):
    """Makes a task with `self`, under a name that no other has."""
    return lambda function, **options: app.task(name=f"runs.t{next(_numbers)}", **{"bind": True, **options})(function)


@pytest.fixture
def ended(queue):
    def drained(result):
        testing.drain(queue, delayed=True)
        return result

    return drained


def raising(error):
    def run(self, *args):
        raise error

    return run


@pytest.mark.parametrize("how", ["task", "default", "chain", "by name", "unknown to the pusher"])
def test_a_rate_limit_spaces_the_starts(app, task, queue, clock, how):
    begun = []
    app.conf.task_default_rate_limit = "1/m" if how == "default" else None
    ask = task(lambda _: begun.append(clock.now()), rate_limit=None if how == "default" else "1/m")
    for _ in range(3):
        if how == "chain":
            chain(ask.si()).delay()
        elif how == "unknown to the pusher":
            queue.push(bound(ask.name, (), {}, {"origin": "elsewhere", "by_name": True}))
        else:
            app.send_task(ask.name) if how == "by name" else ask.delay()
    for _ in range(5):
        testing.drain(queue).assert_no_failures()
        clock.advance(61)
    assert [round((one - begun[0]).total_seconds()) for one in begun] == [0, 61, 122]


def test_rates_as_they_are_written(app, task, queue):
    assert [rate_of(one) for one in (None, 0, 3, "4", "0.5/s", "120/m", "36/h")] == [0, 0, 3, 4, 0.5, 2, 0.01]
    for wrong in ("10/d", "fast", -1, "nan"):
        with pytest.raises(ValueError, match="is not a valid rate"):
            task(print, rate_limit=wrong)
    fast = task(print, rate_limit="100/s")
    key = rate_key(fast)
    assert key.limit == KeyLimit(None, 50, 0.5)
    set_key_limit(queue.store, key.name, KeyLimit(None, 1, 9.0))
    fast.delay()
    assert [row.limit.per_s for row in read_key_limits(queue.store)] == [9], "an operator's numbers stay"
    app.conf.worker_disable_rate_limits = True
    assert rate_key(fast) is None


class SoldOut(Exception):
    """Its arguments are not those of its constructor."""

    made = 0

    def __init__(self, item, price):
        super().__init__(f"no {item}", 409)
        self.price, self.connection = price, object()
        SoldOut.made += 1


def test_an_exception_has_its_class_args_and_attributes(task, ended):
    result = ended(task(raising(SoldOut("tea", Decimal("1.50")))).delay())
    made = SoldOut.made
    with pytest.raises(SoldOut) as raised:
        result.get()
    assert (raised.value.args, vars(raised.value)) == (("no tea", 409), {"price": Decimal("1.50"), "connection": None})
    assert SoldOut.made == made, "no constructor is called with what a store says"
    error = ended(task(raising(FileNotFoundError(errno.ENOENT, "gone", "a.txt"))).delay()).result
    assert (type(error), error.errno, error.filename) == (FileNotFoundError, errno.ENOENT, "a.txt")


def test_the_class_of_an_exception_is_found_in_a_function_and_in_a_script(task, ended):
    class Inner(Exception):
        """No module has it."""

    assert type(ended(task(raising(Inner(1))).delay()).result) is Inner
    of_script = type("OfRunsScript", (Exception,), {"__module__": "__main__"})
    assert type(from_data({"exc_module": SCRIPT_NAME, "exc_type": "OfRunsScript"})) is of_script


def test_a_task_that_waits_for_its_retry_shows_why(task, queue):
    result = task(lambda self: self.retry(exc=KeyError("k", 2), countdown=60)).delay()
    testing.drain(queue)
    assert (result.state, repr(result.result)) == ("RETRY", "KeyError('k', 2)")


@pytest.mark.parametrize(
    ("module", "name"),
    [
        ("builtins", "print"),
        ("builtins", "SystemExit"),
        ("this", "Zen"),
        ("runs_lazy", "Late"),
        ("os", "path.join"),
        (7, "ValueError"),
    ],
)
def test_data_names_no_function_and_no_module_to_import(monkeypatch, module, name):
    lazy = types.ModuleType("runs_lazy")
    lazy.__getattr__ = lambda name: pytest.fail("it was asked")
    monkeypatch.setitem(sys.modules, "runs_lazy", lazy)
    error = from_data({"exc_module": module, "exc_type": name, "exc_message": ["no"]})
    assert (isinstance(error, TaskError), error.args, "this" in sys.modules) == (True, ("no",), False)


@pytest.mark.parametrize(
    "options", [{"expires": datetime(2020, 1, 1, tzinfo=UTC)}, {"expires": 0}, {"countdown": 3, "expires": 1}]
)
@pytest.mark.parametrize("in_the_last_moment", [False, True])
def test_task_that_cannot_start_in_time_is_revoked(task, queue, clock, options, in_the_last_moment):
    result = task(lambda _: pytest.fail("it ran")).apply_async(**options)
    if not in_the_last_moment:
        clock.advance(5)
    testing.drain(queue, delayed=True)
    assert result.state == "REVOKED"
    with pytest.raises(TaskRevokedError, match="expired"):
        result.get()


def test_requeued_task_is_redelivered_and_not_a_retry(task, ended):
    def once(self):
        if not self.request.delivery_info["redelivered"]:
            raise Reject("not here", requeue=True)
        return self.request.retries

    assert ended(task(once, max_retries=0).delay()).get() == 0


def saying(state, meta):
    def run(self, *args):
        self.update_state(state=state, meta=meta)
        raise Ignore

    return run


def test_manually_set_state_counts(task, ended):
    failing = ended(task(saying("FAILURE", {"exc_type": "ValueError", "exc_message": ["no stock"]})).delay())
    with pytest.raises(ValueError, match="no stock"):
        failing.get()
    assert ended(task(saying("SUCCESS", 7)).delay()).get() == 7
    assert ended(task(saying("REVOKED", None)).delay()).state == "REVOKED"
    for options in ({}, {"ignore_result": True}):
        long = ended(task(saying("HALF", {"log": "x" * 5_000}), **options).delay())
        assert (long.state, long.info, long.ready()) == ("HALF", {"log": "x" * 5_000}, False)


def test_a_chain_ends_with_a_task_that_is_ignored(task, ended):
    result = ended((task(saying("SKIPPED", 1)).s() | task(lambda _, before: pytest.fail("it ran")).s()).delay())
    assert (result.parent.state, result.parent.info, result.successful()) == ("SKIPPED", 1, False)


def test_a_state_is_set_by_an_id(app, task, ended):
    telling = task(lambda self, other: self.update_state(task_id=other, state="SEEN", meta={"by": 1}))
    ended(telling.delay("no job"))
    assert (app.AsyncResult("no job").state, app.AsyncResult("no job").info) == ("SEEN", {"by": 1})
    waiting = task(lambda _: 5).delay()
    telling.update_state(waiting.id, "SENT")
    assert waiting.state == "SENT"
    assert ended(waiting).state == "SUCCESS"
    telling.update_state(waiting.id, "READ")
    assert app.AsyncResult(waiting.id).state == "READ"
    with pytest.raises(Unsupported, match="no task has this id"):
        telling.update_state("nobody", "SENT")


@pytest.mark.parametrize(("kept", "state"), [(None, "SUCCESS"), (0, "SUCCESS"), (timedelta(hours=2), "PENDING")])
def test_how_long_a_result_is_kept(app, task, ended, clock, kept, state):
    app.conf.result_expires = kept
    result = ended(task(lambda _: 5).delay())
    clock.advance(3 * 3_600)
    assert result.state == state


def test_a_result_that_is_ignored_stays_pending(app, task, ended):
    quiet = task(lambda _: 5, ignore_result=True)
    assert [ended(one).state for one in (quiet.delay(), app.send_task(quiet.name))] == ["PENDING"] * 2
    assert ended(quiet.apply_async(ignore_result=False)).get() == 5


def test_a_result_that_is_ignored_or_forgotten_is_not_there(app, task, ended):
    with pytest.raises(TaskTimeout, match="keeps no result"):
        app.AsyncResult(ended(task(lambda _: 5, ignore_result=True).delay()).id).get(timeout=1)
    result = ended(task(lambda _: 5).delay())
    assert (result.state, result.queue) == ("SUCCESS", "celery")
    result.forget()
    assert (result.state, app.AsyncResult(result.id).result) == ("PENDING", None)


def test_a_result_that_is_no_plain_data_fails_its_task_where_there_is_a_backend(app, task, ended):
    odd = task(lambda _: {1})
    assert ended(odd.delay()).state == "SUCCESS"
    app.conf.result_backend = "redis://nowhere"
    with pytest.raises(EncodeError, match="set is not plain data"):
        ended(odd.delay()).get()


def test_a_task_that_exits_has_lost_its_worker(task, ended):
    with pytest.raises(WorkerLostError, match="exit code 3"):
        ended(task(raising(SystemExit(3))).delay()).get()


def test_the_request_in_full(task, ended):
    seen = []
    observe = task(lambda self, *_, **__: seen.append(self.request))
    ended(observe.delay(1, a=2))
    ended(
        observe.apply_async(
            countdown=5,
            expires=100,
            time_limit=9,
            soft_time_limit=4,
            priority=3,
            group_id="g",
            group_index=0,
            app_id="shop",
            argsrepr="(...)",
            ignore_result=True,
        )
    )
    bare, full = seen
    assert bare.delivery_info == {"exchange": "", "routing_key": "celery", "priority": 0, "redelivered": False}
    assert (bare.eta, bare.expires, bare.timelimit, bare.group, bare.ignore_result, bare.argsrepr, bare.kwargsrepr) == (
        None,
        None,
        [None, None],
        None,
        False,
        "(1,)",
        "{'a': 2}",
    )
    assert (bare.origin[:3], len(bare.reply_to), bare.root_id, bare.parent_id) == ("gen", 36, bare.id, None)
    assert datetime.fromisoformat(full.expires) - datetime.fromisoformat(full.eta) == timedelta(seconds=95)
    assert (full.timelimit, full.time_limit, full.soft_time_limit, full.group, full.group_index) == (
        [9, 4],
        9,
        4,
        "g",
        0,
    )
    assert (full.properties["app_id"], full.argsrepr, full.ignore_result) == ("shop", "(...)", True)


def test_a_task_that_an_earlier_version_pushed_runs(task, queue, ended):
    old = task(lambda self, x: [x, self.request.priority, self.request.soft_time_limit])
    job_id = queue.push(bound(old.name, (1,), {}, {"priority": 2}), timeout=7)
    assert ended(old.AsyncResult(job_id)).get() == [1, 2, 7]


@pytest.mark.parametrize(
    ("args", "kwargs", "again"), [((1, 2), {}, {"kwargs": {"x": 5}}), ((), {"x": 1, "y": 2}, {"args": (5,)})]
)
def test_a_retry_gives_an_argument_in_the_other_way_and_other_headers(task, ended, args, kwargs, again):
    def run(self, x, y):
        if not self.request.retries:
            self.retry(countdown=0, headers={"h": 2}, **again)
        return [x, y, self.request.h]

    assert ended(task(run).apply_async(args, kwargs, headers={"h": 1})).get() == [5, 2, 2]


def test_errbacks_of_one_task_are_each_pushed_with_the_id(task, ended):
    calls = []
    callback = task(lambda _, *args: calls.append(args))
    result = ended(task(raising(KeyError())).apply_async(link_error=[callback.s("a"), callback.s("b")]))
    assert calls == [(result.id, "a"), (result.id, "b")]


def test_a_new_object_of_a_registered_class_is_called(app, ended):
    class Double(Task):
        name = "runs.double"
        autoretry_for = (KeyError,)

        def run(self, x):
            if not self.request.retries:
                raise KeyError(x)
            return 2 * x

    app.register_task(Double())
    assert (ended(Double().delay(4)).get(), Double().apply((3,)).get(), Double.app) == (8, 6, app)


def test_a_task_has_the_settings_as_attributes(app, task):
    app.conf.update(task_time_limit=30, task_track_started=True)
    one = task(print, soft_time_limit=40)
    assert (one.time_limit, one.track_started, one.serializer, one.ignore_result) == (30, True, "json", False)
    with pytest.raises(ValueError, match="soft_time_limit must be less"):
        one.delay()


def test_ineffective_option_is_named(task, queue):
    with pytest.warns(NotKept, match=r"max_retry=...\) is not a task option.*max_retries"):
        one = task(lambda _, *args: None, max_retry=3)
    with pytest.warns(NotKept, match="contdown=... is not a call option.*countdown"):
        one.apply_async(contdown=3)
    with pytest.warns(NotKept, match="counts as 100"):
        assert queue.job(one.apply_async(priority=255).id).priority == 100
    with pytest.raises(TypeError, match="list or a tuple"):
        one.apply_async("ab")
    with pytest.raises(Unsupported, match="Request"):
        type("Own", (Task,), {"Request": "shop:Request"})


def test_a_call_waits_for_the_commit(task, queue, monkeypatch):
    waiting = []
    monkeypatch.setitem(sys.modules, "django.db.transaction", types.SimpleNamespace(on_commit=waiting.append))
    mail = task(lambda _, to: None)
    assert (mail.delay_on_commit(to="ada"), mail.apply_async_on_commit(("bob",), priority=2)) == (None, None)
    assert not queue.jobs()
    ada, bob = (push() for push in waiting)
    assert (ada.kwargs, bob.args, queue.job(bob.id).priority) == ({"to": "ada"}, ["bob"], 2)


def test_a_number_may_have_any_size(task, ended):
    assert ended(task(lambda _, number: -number).delay(1 << 70)).get() == -(1 << 70)


def test_any_text_is_an_id(task, ended):
    for task_id in ("order/5 ü", "x" * 300):
        result = ended(task(lambda self: self.request.id).apply_async(task_id=task_id))
        assert (result.id, result.result) == (task_id, task_id)


class Order(pydantic.BaseModel):
    """An argument, and a result."""

    total: Decimal


def test_models_travel_as_dicts(task, ended):
    def double(self, order: Order | None, times: int) -> Order:
        return Order(total=order.total * times)

    doubling = task(double, pydantic=True)
    for order in (Order(total=Decimal(2)), {"total": "2"}):
        assert ended(doubling.delay(order, times=2)).get() == {"total": "4"}
