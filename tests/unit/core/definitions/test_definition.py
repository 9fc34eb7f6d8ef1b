"""Users' classes and functions become definitions; bad ones fail where they are written."""

from __future__ import annotations

import asyncio
import datetime as dt
from dataclasses import field

import pytest

from callboard.core.body import Body, carried, decode_body, encode_body, read_body
from callboard.core.checks import seconds
from callboard.core.codec import encode
from callboard.core.context import JobContext
from callboard.core.definitions.options import JobOptions, Unique, backoff_of, parse_options
from callboard.core.errors import CodecError, InvalidArgument, InvalidJob, QueueError, UnknownJob, UnknownOption
from callboard.core.errors import UsageError as Usage
from callboard.core.job import Job, current_job
from callboard.core.records import Backoff, Token, UniqueUntil
from callboard.core.registry import Registry, registry
from callboard.core.storage.unique_keys import bare_key
from callboard.decorators.jobs import job
from callboard.pushes.job_template import job_of_spec
from callboard.testing import as_default, drain, memory_queue


class UnitMail(Job):
    """Send."""

    to: str
    subject: str = "hi"
    queue = "emails"
    max_attempts = 4
    timeout = dt.timedelta(minutes=2)
    permanent = (ValueError,)

    def handle(self):
        return self.to

    def retry_after(self, attempt):
        return 2 ** (attempt - 1)

    def failed(self, error):
        del error


def test_a_class_says_its_policy():
    definition = registry.get("UnitMail")
    spec = definition.spec()
    assert (spec.fields, spec.required, spec.has_failed_hook, spec.doc) == (("to", "subject"), ("to",), True, "Send.")
    assert spec.options == JobOptions(queue="emails", max_attempts=4, timeout_s=120.0)
    assert definition.retry_method(UnitMail("a"), 3) == 4
    assert UnitMail("a").payload == {"to": "a", "subject": "hi"}
    assert UnitMail("a").attempts == 0


def test_positional_name_suggests_the_keywords():
    with pytest.raises(InvalidArgument, match=r"queue='emails'.* name='emails'"):
        job("emails")


def test_permanent_is_an_exception_class_or_several():
    for given, kept in ((KeyError, (KeyError,)), ([KeyError, OSError], (KeyError, OSError)), ((), ())):
        assert job(name="unit.permanent", permanent=given)(print).definition.permanent == kept
        made = type("UnitPermanent", (Job,), {"permanent": given, "__module__": __name__})
        assert registry.definition_of(made()).permanent == kept
    for bad in ("KeyError", (KeyError, "KeyError"), KeyError("x"), int, None, {KeyError: 1}):
        with pytest.raises(InvalidArgument, match="permanent must be"):
            job(name="unit.permanent", permanent=bad)(print)
        with pytest.raises(InvalidArgument, match="permanent must be"):
            type("UnitPermanentBad", (Job,), {"permanent": bad, "__module__": __name__})


def test_a_function_stays_a_function():
    @job(name="unit.add", max_attempts=2, retry_after=Backoff(1.0, 2.0))
    def add(a: int, b: int = 2) -> int:
        """Add."""
        return a + b

    assert add(1) == 3
    assert add.bind(1, b=5).arguments == {"a": 1, "b": 5}
    assert add.definition.call(Body({"a": 1, "b": 5})) == 6
    with pytest.raises(InvalidArgument, match="missing"):
        add.bind()


def test_a_job_may_have_an_argument_named_delay():
    @job(name="unit.wait")
    def wait(delay: int) -> None:
        del delay

    with as_default(memory_queue()) as queue:
        ids = [wait.later(60, delay=5), asyncio.run(wait.alater(60, delay=5))]
        assert [decode_body(queue.store.job(job_id).body)[0] for job_id in ids] == [{"delay": 5}] * 2


def test_star_arguments_come_back_where_they_were():
    @job(name="unit.star")
    def star(a, *rest, **more):
        return a, rest, more

    bound = star.bind(1, 2, 3, x=4)
    body = read_body(encode_body("unit.star", bound.arguments, {}))
    assert star.definition.call(body) == (1, (2, 3), {"x": 4})


@pytest.mark.parametrize("name", ["queue", "timeout", "attempts", "payload", "context", "handle"])
def test_a_field_named_like_a_setting_is_an_error_at_the_class(name):
    with pytest.raises(InvalidJob, match=name):
        type("Bad", (Job,), {"__annotations__": {name: str}, "__module__": __name__})


def test_an_argument_that_is_no_field_is_an_error_at_the_class():
    """It would be gone at the push: what is sent are the fields."""

    def init(self, to, *rest, **more):
        del self, to, rest, more

    members = {"__init__": init, "__module__": __name__}
    with pytest.raises(InvalidJob, match=r"UnitBare.__init__ takes to, .* annotate it in the class"):
        type("UnitBare", (Job,), members)
    type("UnitOwnInit", (Job,), {**members, "__annotations__": {"to": str}})


def test_fields_that_a_job_sets_itself_are_no_arguments():
    class UnitTotal(Job):
        prices: list[int]
        total: int = field(init=False, default=0)
        shown: str = field(init=False)

        def __post_init__(self):
            self.total = sum(self.prices)

        def handle(self):
            return self.total

    queue = memory_queue()
    job_id = queue.push(UnitTotal([1, 2]))
    assert UnitTotal([1, 2]).payload == {"prices": [1, 2]}
    assert drain(queue).completed
    assert queue.result(job_id) == 3


def test_an_argument_for_a_field_that_a_job_sets_itself_would_be_lost():
    def init(self, to):
        del self, to

    members = {"__init__": init, "__module__": __name__, "__annotations__": {"to": str}, "to": field(init=False)}
    with pytest.raises(InvalidJob, match="__init__ takes to"):
        type("UnitLost", (Job,), members)


def test_a_generator_is_no_job():
    """To call it runs nothing: the job would be completed at once."""

    def parts(_self=None):
        yield 1

    async def async_parts(_self=None):
        yield 1

    for bad in (parts, async_parts):
        with pytest.raises(InvalidJob, match=r"'unit.parts' .* yield"):
            job(name="unit.parts")(bad)
        for method in ("handle", "failed"):
            with pytest.raises(InvalidJob, match=r"'UnitParts' .* yield"):
                type("UnitParts", (Job,), {method: bad, "__module__": __name__})


def test_a_job_without_handle_is_refused_at_the_push():
    class UnitIdle(Job):
        def run(self):
            """As Celery has it."""

    with pytest.raises(InvalidJob, match=r"UnitIdle has no handle\(\)"):
        memory_queue().push(UnitIdle())


def test_two_jobs_of_one_name_are_refused_and_a_reloaded_module_is_not():
    mine = Registry()
    mine.add_class(UnitMail, has_failed_hook=False)
    mine.add_class(UnitMail, has_failed_hook=False)
    other = type("UnitMail", (), {"__module__": "elsewhere"})
    with pytest.raises(InvalidJob, match="two jobs are named"):
        mine._add(mine.get("UnitMail")._replace(origin=(other.__module__, "UnitMail")), (other,))


def test_versions_of_a_job_are_jobs_of_their_own():
    @job(name="unit.report", version="1")
    def old(a):
        return a

    @job(name="unit.report", version="2.0-rc1")
    def new(a):
        return a

    class UnitVersioned(Job):
        job_version = "3"

    class UnitHeir(UnitVersioned):
        """Has a name of its own, and no version."""

    assert (old.job_name, new.job_name) == ("unit.report@1", "unit.report@2.0-rc1")
    assert registry.get("unit.report@1").target is not registry.get("unit.report@2.0-rc1").target
    assert registry.definition_of(UnitVersioned()).name == "UnitVersioned@3"
    assert registry.definition_of(UnitHeir()).name == "UnitHeir"
    assert registry.find("unit.report") is None
    with pytest.raises(UnknownJob, match=r"did you mean 'unit\.report@"):
        registry.get("unit.report")
    assert registry.get("unit.report@1").spec().name == "unit.report@1"


@pytest.mark.parametrize("version", ["", 2, "a b", "1@2", "x" * 51, "1\n", True])
def test_a_version_is_a_short_word(version):
    with pytest.raises(InvalidArgument, match="version"):
        job(name="unit.bad", version=version)(lambda: None)


def test_an_unknown_job_is_named_with_what_is_near():
    with pytest.raises(UnknownJob, match="did you mean 'UnitMail'"):
        registry.get("UnitMial")


def test_options_are_checked_by_name_and_range():
    with pytest.raises(UnknownOption, match="did you mean 'priority'"):
        parse_options({"prioritty": 1})
    for bad in (
        {"priority": 101},
        {"priority": True},
        {"delay": float("nan")},
        {"timeout": 0},
        {"max_attempts": 0},
        {"queue": "no spaces"},
        {"queue": ""},
        {"headers": {"a": 1}},
        {"unique": "\n"},
        {"retry_after": "1"},
        {"at_most_once": 1},
        {"at_most_once": True, "max_attempts": 2},
        {"expires": 0},
        {"result_ttl": -1},
        {"tags": "one"},
        {"tags": ["x" * 101]},
        {"tags": [""]},
        {"tags": list("abcdefghijklmnopqrstu")},
        {"unique": 7},
    ):
        with pytest.raises(InvalidArgument):
            parse_options(bad)


def test_the_push_goes_before_the_class():
    below = registry.get("UnitMail").options
    options = parse_options({"queue": "slow", "delay": dt.timedelta(seconds=3)}).over(below)
    assert (options.queue, options.delay_s, options.max_attempts) == ("slow", 3.0, 4)


def test_a_unique_key_says_how_long_it_is_held():
    assert parse_options({"unique": "k"}).unique == Unique("k")
    assert (Unique("k").holds, Unique("k").period_s) == (UniqueUntil.DONE, None)
    assert Unique("k", until="started").holds is UniqueUntil.STARTED
    period = Unique("k", period=dt.timedelta(minutes=1))
    assert (period.holds, period.period_s) == (UniqueUntil.PERIOD, 60.0)
    for bad in (
        {"key": ""},
        {"key": 1},
        {"until": "never"},
        {"period": 0},
        {"period": "1"},
        {"until": "started", "period": 1},
    ):
        with pytest.raises(InvalidArgument, match="Unique"):
            Unique(**{"key": "k", **bad})


def test_one_attempt_is_all_that_an_at_most_once_job_has():
    below = parse_options({"at_most_once": True})
    assert parse_options({}).over(below).max_attempts == 1
    assert parse_options({"at_most_once": True}).over(parse_options({"max_attempts": 5})).max_attempts == 1
    assert parse_options({"at_most_once": False, "max_attempts": 5}).over(below).max_attempts == 5
    with pytest.raises(InvalidArgument, match="max_attempts=5 contradicts at_most_once"):
        parse_options({"max_attempts": 5}).over(below)
    with pytest.raises(InvalidArgument, match="contradicts"):
        job(name="unit.once", at_most_once=True, max_attempts=2)(lambda: None)


def test_a_job_that_would_expire_before_it_may_start_is_refused():
    below = parse_options({"expires": 60})
    assert parse_options({"delay": 59}).over(below).expires_s == 60.0
    with pytest.raises(InvalidArgument, match="expire"):
        parse_options({"delay": 60}).over(below)


def test_tags_go_along_each_once_and_a_body_that_lies_about_them_is_refused():
    tags = parse_options({"tags": ["b", "a", "b"]}).tags
    assert tags == ("b", "a")
    options = {"headers": {"h": "v"}, "tags": tags}
    assert read_body(encode_body("n", {"x": 1}, carried(JobOptions(**options)))) == Body({"x": 1}, options)
    for bad in ("a", [1], ["x" * 101], {"a": 1}):
        with pytest.raises(CodecError):
            read_body(encode({"a": {}, "t": bad}))
    with pytest.raises(CodecError):
        read_body(encode({"a": {}, "h": {"\n": "x"}}))


def test_pushed_job_has_every_option_of_push_and_class():
    @job(name="unit.all", at_most_once=True, expires=60, result_ttl=0, tags=["t"], unique=Unique("u", period=5))
    def every() -> None:
        """Nothing."""

    spec = every.definition.spec()
    for new in (memory_queue().prepare(every.bind(), {}), job_of_spec(spec, {}, {})):
        assert (new.at_most_once, new.max_attempts, new.expires_s, new.result_ttl_s) == (True, 1, 60.0, 0.0)
        assert (bare_key(new.unique), new.unique_until, new.unique_period_s) == ("u", UniqueUntil.PERIOD, 5.0)
        assert read_body(new.body).options["tags"] == ("t",)
    given = {"at_most_once": False, "result_ttl": 5, "tags": ["mine"], "unique": Unique("v", until="started")}
    new = memory_queue().prepare(every.bind(), given)
    assert (new.at_most_once, new.max_attempts, new.result_ttl_s) == (False, None, 5.0)
    assert (bare_key(new.unique), new.unique_until, new.unique_period_s) == ("v", UniqueUntil.STARTED, None)
    assert read_body(new.body).options["tags"] == ("mine",)


@pytest.mark.parametrize(
    ("given", "reported"),
    [(None, None), (0.25, 0.25), (1, 1.0), (1.0000000000000002, 1.0), (2, None), (1.01, None), (-1.0, 0.0)],
)
def test_progress_is_a_fraction_and_words(given, reported):
    messages = []
    context = JobContext("id", Token(1, 1), "n", "q", 1, 0, 1.0, 1.0, {}, messages.append)
    context.progress(given, "x" * 600)
    assert messages == [{"fraction": reported, "message": "x" * 500}]


@pytest.mark.parametrize(
    ("given", "fraction", "message"),
    [((50,), None, "50"), ((5, 100), None, "5 of 100"), ((1, 100), None, "1 of 100"), ((0.5, 7), 0.5, "7")],
)
def test_progress_shows_a_count_as_words_and_not_as_finished(given, fraction, message):
    messages = []
    JobContext("id", Token(1, 1), "n", "q", 1, 0, 1.0, 1.0, {}, messages.append).progress(*given)
    assert messages == [{"fraction": fraction, "message": message}]


@pytest.mark.parametrize("bad", ["half", float("nan"), True, [1]])
def test_progress_that_is_no_number_is_refused(bad):
    context = JobContext("id", Token(1, 1), "n", "q", 1, 0, 1.0, 1.0, {}, print)
    with pytest.raises(InvalidArgument, match="fraction"):
        context.progress(bad)


@pytest.mark.parametrize(
    "value", [float("nan"), float("inf"), 10**400, -0.1, "5", None, True], ids=lambda one: str(one)[:8]
)
def test_invalid_time_is_refused(value):
    with pytest.raises(InvalidArgument, match="delay"):
        seconds(value, "delay")


@pytest.mark.parametrize("value", [Backoff(-1.0), Backoff(1.0, 0.5), Backoff(1.0, 2.0, 10.0, 1.5)])
def test_a_backoff_is_checked(value):
    with pytest.raises(InvalidArgument):
        backoff_of(value)


def test_there_is_no_current_job_outside_of_a_run():
    with pytest.raises(QueueError, match="no job runs here"):
        current_job()


@pytest.mark.parametrize("body", [b"", b"\x80", b"\x81\xa1a\x01", b"\xc1"])
def test_a_body_that_is_none_is_refused(body):
    with pytest.raises(CodecError):
        decode_body(body)


def test_errors_carry_their_exit_code():
    assert (Usage("x").exit_code, QueueError("x").exit_code) == (2, 1)
    error = QueueError("what", job="id", cause=KeyError("k"))
    assert (error.message, error.job, error.__cause__.args) == ("what", "id", ("k",))
