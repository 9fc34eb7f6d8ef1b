"""What functions and classes can both do, and the errors and hints for what has no effect."""

from __future__ import annotations

from collections import deque
from datetime import timedelta
from decimal import Decimal

import pytest

import callboard
from callboard import testing
from callboard.core.registry import registry

pytestmark = pytest.mark.filterwarnings("error::UserWarning")


@pytest.fixture(autouse=True)
def queue(monkeypatch):
    monkeypatch.setattr(registry, "_jobs", {})
    with testing.as_default(testing.memory_queue()) as made:
        yield made


def define(**attributes):
    return type("Report", (callboard.Job,), {"handle": lambda _: None, **attributes})


def nothing(order: int = 0) -> None:
    """Do nothing."""


@pytest.mark.parametrize("is_async", [False, True])
def test_on_failure_gets_the_error_and_the_arguments_after_the_last_attempt(queue, is_async):
    calls = []

    def tell(error, **arguments):
        calls.append((error.kind, arguments, callboard.current_job().id))

    async def atell(error, **arguments):
        tell(error, **arguments)

    @callboard.job(max_attempts=2, on_failure=atell if is_async else tell)
    def charge(amount: Decimal, currency: str = "EUR", **more: int) -> None:
        raise LookupError(amount, currency, more)

    job_id = charge.push(Decimal("1.5"), order=3)
    testing.drain(queue)
    assert not calls
    testing.drain(queue, delayed=True)
    assert calls == [("LookupError", {"amount": Decimal("1.5"), "currency": "EUR", "order": 3}, job_id)]
    assert queue.job(job_id).state == "failed"


@pytest.mark.parametrize(
    "handler", ["tell", lambda _error: None, lambda order, **_: order, lambda _, order: (yield order)]
)
def test_an_on_failure_that_could_not_run_is_refused(handler):
    with pytest.raises(callboard.UsageError, match="on_failure"):
        callboard.job(on_failure=handler)(nothing)


def runs_in_a_day():
    clock = testing.FakeClock()
    queue = testing.memory_queue(clock)
    clock.advance(86_400)
    return len(testing.drain(queue).completed)


def test_a_class_declares_cron():
    define(job_cron=["0 3 * * *", callboard.Cron("0 9 * * *", timezone="Asia/Shanghai")])
    assert runs_in_a_day() == 2
    with pytest.raises(callboard.InvalidJob, match="without arguments"):
        define(job_cron="@daily", __annotations__={"day": int})


@pytest.mark.parametrize(
    ("name", "value", "meant"),
    [
        ("cron", "0 3 * * *", "job_cron"),
        ("cron", callboard.Cron("0 3 * * *"), "job_cron"),
        ("strict", True, "job_strict"),
        ("serial", "account:1", "job_serial"),
        ("limit", {"api": 2}, "job_limit"),
        ("convert_arguments", False, "job_convert_arguments"),
        ("compensate_on", ValueError, "job_compensate_on"),
        ("job_timeout", 5, "timeout"),
        ("on_failure", nothing, "failed"),
    ],
)
def test_an_ignored_attribute_is_refused_unless_the_option_is_set_too(name, value, meant):
    with pytest.raises(callboard.InvalidJob, match=rf"Report.{name} sets no option: .* {meant}\b"):
        define(**{name: value})
    assert registry.names() == ()
    made = define(**{name: value, meant: nothing if meant == "failed" else None})
    assert getattr(type("Derived", (made,), {}), name) == value
    assert runs_in_a_day() == 0


def test_a_time_zone_beside_a_plain_cron_expression_is_refused():
    with pytest.raises(callboard.InvalidJob, match=r"Cron\("):
        define(job_cron="@daily", timezone="Asia/Shanghai")
    define(job_cron=callboard.Cron("@daily", timezone="Asia/Shanghai"), timezone="Asia/Shanghai")
    assert runs_in_a_day() == 1


def cover_a_key():
    callboard.job(name="first", limit=callboard.Limit("account:{order}", running=2))(nothing)
    callboard.job(name="second", limit="account:{order}:import")(nothing)


@pytest.mark.parametrize(
    ("program", "message"),
    [
        (lambda: define(retry_after=callboard.Backoff(10, jitter=0.5)), "has no factor"),
        (cover_a_key, "applies to it too"),
    ],
)
def test_a_doubtful_definition_gets_a_warning(program, message):
    with pytest.warns(UserWarning, match=message):
        program()


def test_other_attributes_and_fields_are_the_classes_own():
    define(
        retries=3,
        serial=1234,
        strict=False,
        timezone="UTC",
        relay="smtp",
        limit=100,
        name="Monthly report",
        version="v2",
        tag="a",
        delays=[1, 2],
        TIMEOUT=3,
        task="x",
        cron="",
        __annotations__={"cron": str},
    )


@pytest.mark.parametrize(("name", "value"), [("delay", 60), ("priority", 500), ("tenant", "acme"), ("tags", ["a"])])
def test_an_option_assigned_on_an_instance_is_refused(queue, name, value):
    report = define()()
    setattr(report, name, value)
    with pytest.raises(callboard.InvalidArgument, match=rf"Report\(..., {name}=...\)"):
        queue.push(report)
    assert testing.pushed(queue) == []


@pytest.mark.parametrize(
    ("name", "value"), [("timeout", 5), ("job_cron", "@daily"), ("job_serial", "a"), ("job_version", "2")]
)
def test_an_option_assigned_on_a_class_or_its_base_is_refused_by_a_push_and_a_node(queue, name, value):
    base = type("Base", (callboard.Job,), {"handle": lambda _: None}, abstract=True)
    report = type("Report", (base,), {})
    for holder in (report, base):
        queue.push(report())
        setattr(holder, name, value)
        for use in (lambda: queue.push(report()), registry.specs):
            with pytest.raises(callboard.InvalidJob, match=f"Report.{name} was assigned after the class statement"):
                use()
        delattr(holder, name)
    assert len(testing.pushed(queue)) == 2


def test_a_class_keeps_its_own_attributes_and_a_base_takes_options_before_its_subclasses(queue):
    base = type("Base", (callboard.Job,), {"handle": lambda _: None}, abstract=True)
    base.priority = 7
    report = type("Report", (base,), {"max_attempts": 4})
    report.calls, report.limit, report.priority, base.max_attempts = 1, 100, 7, 9
    assert queue.job(queue.push(report())).priority == 7


def test_an_instance_keeps_its_own_fields_and_attributes(queue):
    class Fetch(callboard.Job):
        limit: str
        job_tenant = None

        def __post_init__(self):
            self.queue = deque([1])
            self.serial = 100
            self.tenant = "own"

        def handle(self):
            self.timeout = 5
            return [self.limit, self.queue.pop(), self.serial, self.tenant, self.timeout, self.context.timeout_s]

    job_id = queue.push(Fetch("2/s"))
    testing.drain(queue)
    assert queue.result(job_id) == ["2/s", 1, 100, "own", 5, 300]


def test_an_option_assigned_on_a_function_is_refused():
    job = callboard.job(nothing)
    with pytest.raises(callboard.InvalidJob, match="using"):
        job.queue = "emails"
    job.delay = job.push
    job.owner = "billing"


def test_methods_of_other_queues_get_a_hint_and_stay_absent(queue):
    job = callboard.job(nothing)
    for holder, name, hint in [
        (job, "delay", "nothing.push"),
        (job, "apply_async", "nothing.using"),
        (job, "s", "nothing.bind"),
        (job, "other", "no attribute 'other'"),
        (queue, "enqueue", "queue.push"),
    ]:
        with pytest.raises(AttributeError, match=hint):
            getattr(holder, name)


@pytest.mark.parametrize(
    ("name", "said"),
    [("colour", "it has .*cron, on_failure"), ("timezone", r"Cron\("), ("retries", "mean 'max_attempts'")],
)
def test_an_unknown_option_names_what_works(name, said):
    with pytest.raises(callboard.UnknownOption, match=said):
        callboard.job(**{name: 1})(nothing)


def test_a_backoff_without_a_factor_warns_and_stays_constant():
    with pytest.warns(UserWarning, match="factor=2"):
        job = callboard.job(retry_after=callboard.Backoff(2))(nothing)
    assert job.definition.options.backoff.factor == 1
    job.using(retry_after=callboard.Backoff(2, factor=1.0)).using(retry_after=2).push()


def test_a_backoff_takes_timedeltas_and_names_a_wrong_value():
    backoff = callboard.Backoff(timedelta(seconds=2), 2, timedelta(minutes=1))
    assert callboard.job(retry_after=backoff)(nothing).definition.options.backoff == (2, 2, 60, 0)
    with pytest.raises(callboard.InvalidArgument, match="jitter"):
        callboard.job(retry_after=backoff._replace(jitter=timedelta(seconds=1)))(nothing)
