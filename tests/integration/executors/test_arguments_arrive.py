"""Arguments reach the job unchanged, on every executor."""

from __future__ import annotations

import datetime as dt
import os
import re
from decimal import Decimal
from pathlib import Path, PurePosixPath
from uuid import UUID
from zoneinfo import ZoneInfo

import argument_app as app
import pytest
from argument_app import Colour, Order, Point, Size
from executor_kit import lasting_hosts

import callboard
from callboard.core.errors import InvalidArgument, Unserialisable
from callboard.core.execution.result import decode_result
from callboard.core.execution.runs import EndKind
from callboard.testing import assert_pushed, drain, memory_queue

BERLIN = ZoneInfo("Europe/Berlin")
JULY = dt.datetime(2026, 7, 1, tzinfo=BERLIN)  # in UTC it is June
TYPED = {
    "decimal": Decimal("1.50"),
    "uuid": UUID(int=5),
    "day": dt.date(2026, 7, 1),
    "clock": dt.time(8, 30),
    "span": dt.timedelta(days=1, microseconds=5),
    "when": dt.datetime(2026, 7, 1, 8),  # noqa: DTZ001 - as a wall clock has it
    "colour": Colour.ODD,
    "size": Size.SMALL,
    "path": Path("a/b"),
    "order": Order(Decimal(1), {3: "c"}, JULY),
    "orders": [Order(Decimal("nan"))],
    "point": Point(1, 2.0),
    "pair": (1, "a"),
    "names": {"b", "a"},
    "either": Path("p"),
    "numbered": {7: "x"},
    "unequal": app.Unequal([1.0, float("nan")]),
}
IN_ANY_ORDER = re.compile(r"\{'(a|b)', '(a|b)'\}")

hosts = lasting_hosts(app=(app.__name__,))


@pytest.fixture(params=["process", "thread", "asyncio"])
def ran(hosts, request):
    """Runs a job as it was pushed, and returns its result."""
    queue = memory_queue()

    def run(job):
        new = queue.prepare(job, {})
        end = rig.run(new.name, body=new.body)
        assert end.kind is EndKind.COMPLETED, end.error
        return decode_result(end.result)

    with hosts.running(request.param) as rig:
        run.rig = rig
        yield run


def test_types_by_their_annotations(ran):
    reported, wanted = ran(app.typed.bind(**TYPED)), repr([*TYPED.values()])
    assert IN_ANY_ORDER.sub("SET", reported) == IN_ANY_ORDER.sub("SET", wanted)
    assert ran(app.typed.bind(day="2026-07-01", path="a", order={"price": 1})) == repr(
        [dt.date(2026, 7, 1), Colour.RED, Path("a"), Order(Decimal(1))]
    ), "what is plain is converted"
    star = app.star.bind(Decimal(1), Decimal(2), a=Path("x"))
    assert ran(star) == repr((Decimal(1), (Decimal(2),), {"a": Path("x")}))


def test_a_file_s_name_need_not_be_text(ran):
    names = [Path(os.fsdecode(b"caf\xe9/a")), Path("caf\xe9")]
    for name in names:
        assert ran(app.typed.bind(path=name)) == repr([Colour.RED, name])


def test_datetimes_keep_their_zone(ran):
    assert ran(app.report.bind(JULY)) == "2026-07-01 00:00 CEST"
    fixed = JULY.astimezone(dt.timezone(dt.timedelta(hours=-3)))
    assert ran(app.async_report.bind([JULY, JULY.astimezone(dt.UTC), fixed])) == [
        "2026-07-01 00:00 CEST",
        "2026-06-30 22:00 UTC",
        "2026-06-30 19:00 UTC-03:00",
    ]
    back = ran(app.same_day.bind(JULY))
    assert (back, back.tzinfo) == (JULY, BERLIN), "so do results"


def test_an_instance_arrives_as_it_was(ran):
    job = app.Fetch("/a")
    assert ran(job) == ["/base/a", job.id, 0, ["end"], job.shown]
    changed = app.Fetch("/b", size=1, id="mine")
    changed.size = 7
    assert ran(changed)[:4] == ["/base/b", "mine", 7, ["end"]]
    assert ran(app.Parsed("2026-07-01")) == "datetime.date(2026, 7, 1)"
    assert ran(app.OwnInit("/a")) == "/base/a"


@pytest.mark.parametrize(
    ("name", "args", "kwargs"),
    [
        ("supplies", (1,), {}),
        ("supplies", (), {"order": 1}),
        ("supplies_first", (1,), {}),
        ("takes_one", ("acme", 1), {}),
        ("by_place", (1, "mine"), {}),
        ("by_name", (), {"order": 1}),
        ("explicit", (1,), {}),
        ("explicit", (), {"item": 1}),
    ],
)
def test_below_a_decorator_as_in_a_direct_call(ran, name, args, kwargs):
    job = app.DECORATED[name]
    assert ran(job.bind(*args, **kwargs)) == job(*args, **kwargs)


def test_whatever_can_be_called(ran):
    assert ran(app.thumbnail.bind("cat.png")) == "cat.png to 80"
    assert ran(app.preview.bind("cat.png")) == "cat.png to 640"
    assert ran(app.coroutine.bind(3)) == 3


@pytest.mark.parametrize("name", ["generator", "async_generator"])
def test_a_generator_behind_a_decorator_fails_and_says_why(ran, name):
    end = ran.rig.run(name, body=memory_queue().prepare(getattr(app, name).bind(), {}).body)
    assert (end.kind, end.permanent) == (EndKind.RAISED, True)
    assert "collect what it yields" in end.error.message


def test_an_argument_for_other_code_fails_permanently_and_is_named(ran):
    body = memory_queue().prepare(app.typed.bind(decimal=Decimal(1)), {}).body
    for bad in (body.replace(b"\xa7Decimal", b"\xa7Defimal"), body.replace(b"\xa11", b"\xa1x")):
        assert bad != body
        end = ran.rig.run("typed", body=bad)
        assert (end.kind, end.permanent, end.error.kind) == (EndKind.RAISED, True, "InvalidArgument")
        assert "decimal can't be read as De" in end.error.message


def test_a_missing_argument_below_a_decorator_fails_permanently(ran):
    end = ran.rig.run("supplies", body=memory_queue().prepare(app.DECORATED["supplies"].bind(), {}).body)
    assert (end.kind, end.permanent, end.error.kind) == (EndKind.RAISED, True, "InvalidArgument")


@pytest.mark.parametrize(
    ("job", "says"),
    [
        (lambda: app.plain.bind("5"), r"'plain': n must be int, not str$"),
        (lambda: app.plain.bind(1, delete="false"), "delete must be bool"),
        (lambda: app.plain.bind(1, name=None), "name must be str"),
        (lambda: app.plain.bind(Decimal(1)), "n must be int, not Decimal"),
    ],
)
def test_a_wrong_type_is_refused_where_it_is_plain(job, says):
    with pytest.raises(InvalidArgument, match=says):
        memory_queue().push(job())


def test_substitutes_for_plain_types_are_accepted():
    queue = memory_queue()
    for job in (app.plain.bind(n=True, ratio=1), app.plain.bind(1, limit=None), app.plain.bind(1, tags=("a",))):
        queue.push(job)
        queue.push(job)  # known by now
    assert len(drain(queue).completed) == 6


@pytest.mark.parametrize(
    ("job", "says"),
    [
        (lambda: app.report.bind(Decimal(1)), r"day can't be sent, a Decimal.*annotate it \(day: Decimal\)"),
        (lambda: app.report.bind(dt.datetime(2026, 7, 1)), r"annotate it \(day: datetime\)"),  # noqa: DTZ001 - that is the case
        (lambda: app.report.bind(object()), "day can't be sent, a object.*what the job finds it by"),
        (lambda: app.report.bind("caf\udce9"), r"surrogates.*annotate it \(day: Path\) and give a Path"),
        (lambda: app.typed.bind(path=object()), "path can't be sent"),
        (lambda: app.sign_in.bind(app.Account.model_validate({"password": "a"})), r"account can't be sent.*SecretStr"),
        (lambda: app.typed.bind(order=Order("not a decimal")), "order can't be sent, a Order"),
        (lambda: app.typed.bind(either=PurePosixPath("a")), "either can't be sent"),
    ],
)
def test_argument_that_cannot_arrive_unchanged_is_named(job, says):
    with pytest.raises(Unserialisable, match=says):
        memory_queue().push(job())


def test_plain_arguments_are_encoded_as_ever():
    """Stored jobs have these bytes, and neighbouring versions read them."""
    prepare = memory_queue().prepare
    assert prepare(app.plain.bind(1, name="a"), {}).body == b"\x81\xa1a\x82\xa1n\x01\xa4name\xa1a"
    assert prepare(app.same_day.bind({"a": [1, (2,)]}), {}).body == b"\x81\xa1a\x81\xa3day\x81\xa1a\x92\x01\x91\x02"
    july = b"\x81\xa1a\x81\xa3day\xd6\xff" + int(JULY.timestamp()).to_bytes(4)
    assert prepare(app.same_day.bind(JULY.astimezone(dt.UTC)), {}).body == july
    assert prepare(app.same_day.bind(JULY), {}).body == b"\x82" + july[1:] + b"\xa1z\x91\xadEurope/Berlin"


@pytest.mark.ci
def test_tests_see_what_was_pushed():
    queue = memory_queue()
    queue.push(app.typed.bind(decimal=Decimal("1.50")))
    (pushed,) = assert_pushed(queue, app.typed, decimal=Decimal("1.5"))
    assert pushed.arguments == {"decimal": Decimal("1.50")}
    assert drain(queue).runs[0].arguments == {"decimal": Decimal("1.50")}


@pytest.mark.slow
def test_a_sum_that_is_pushed_wrongly_says_how_it_is_meant():
    queue = memory_queue()
    with pytest.raises(InvalidArgument, match=r"queue belongs to the push: queue.push\(take.bind\(...\), queue=...\)"):
        callboard.job(name="take")(app.take).push(1, queue="emails")
    with pytest.raises(InvalidArgument, match=r"runs a job's function here and now.*queue.push\(function.bind"):
        queue.push(app.plain(1))
    with pytest.raises(InvalidArgument, match=r"coroutine is not a job"):
        queue.push(app.async_report([]))
