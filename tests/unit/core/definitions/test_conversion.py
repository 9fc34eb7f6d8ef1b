"""A job gets the types that it declares: a pushed value fits, is converted, or is refused."""

import datetime as dt
import functools
import traceback
from collections import OrderedDict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from enum import Enum, IntEnum
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, Protocol, TypedDict
from uuid import UUID, uuid4

import pydantic
import pytest
import typing_extensions
from durablekit import as_job, open_lab

import callboard
from callboard import testing
from callboard.core.body import encode_body
from callboard.core.definitions.conversion import TEXT, Rule
from callboard.core.durable.history_format import CONVERTED
from callboard.core.durable.rewind import rewind
from callboard.core.records import NewJob
from callboard.core.soft_warnings import log_once

pytestmark = pytest.mark.filterwarnings("error")


class Colour(Enum):
    RED = "r"


class Size(IntEnum):
    SMALL = 1


@dataclass
class Order:
    price: Decimal


class Address(pydantic.BaseModel):
    city: str
    zip_code: str = ""


class Flat(Address):
    floor: int = 0


class Payment(pydantic.BaseModel):
    id: UUID
    price: Decimal
    day: dt.date
    at: dt.datetime
    colour: Colour
    orders: list[Order]
    pin: pydantic.SecretStr | None = None


@dataclass
class Basket:
    order: Order


@dataclass
class Ticket:
    id: UUID = field(default_factory=uuid4)


class Point(NamedTuple):
    x: int


class Named(Protocol):
    def upper(self) -> str: ...


class Email(str):
    __slots__ = ()


class Row(TypedDict):
    price: str
    note: NotRequired[str]


class Lenient(Address, extra="ignore"): ...


class Renamed(Address):
    @pydantic.model_validator(mode="before")
    @classmethod
    def from_town(cls, given):
        return {"city": given.get("town")} | given


class Line(typing_extensions.TypedDict):
    count: int


class Cart(pydantic.BaseModel):
    lines: list[Line]


class Bill(pydantic.BaseModel):
    price: Decimal = pydantic.Field(alias="Price")
    more: dict[int, set[Decimal]] = {}
    rest: Any = None


@dataclass
class Shift:
    start: dt.time
    length: dt.timedelta
    colour: Colour


@dataclass
class Box[T]:
    content: T


MISMATCHED = [
    (Decimal, "19.99", Decimal("19.99")),
    (Decimal, 19.99, Decimal("19.99")),
    (Annotated[Decimal, "EUR"] | None, "1", Decimal(1)),
    (UUID, str(UUID(int=5)), UUID(int=5)),
    (Colour, "r", Colour.RED),
    (Size, 1, Size.SMALL),
    (dt.date, "2026-07-01", dt.date(2026, 7, 1)),
    (dt.datetime, "2026-07-01T08:00Z", dt.datetime(2026, 7, 1, 8, tzinfo=dt.UTC)),
    (Path, "a b", Path("a b")),
    (Order, {"price": "1.5"}, Order(Decimal("1.5"))),
    (Address, {"city": "Ulm"}, Address(city="Ulm")),
    (list[Decimal], ["1"], [Decimal(1)]),
    (dict[str, list[Order]], {"a": [{"price": "1"}]}, {"a": [Order(Decimal(1))]}),
    (dict[UUID, int], {str(UUID(int=5)): 1}, {UUID(int=5): 1}),
    (Decimal, "0.12345678901234567890123456789012340", Decimal("0.12345678901234567890123456789012340")),
    (list[Colour | Size], ["RED", 1], [Colour.RED, Size.SMALL]),
    (list[Decimal | UUID], [str(UUID(int=10))], [UUID(int=10)]),
    (Address | Flat, {"city": "Ulm", "floor": 2}, Flat(city="Ulm", floor=2)),
    (tuple[int, Decimal], [1, "2"], (1, Decimal(2))),
    (Sequence[Decimal], ("1",), [Decimal(1)]),
    (set[int], [1], {1}),
    (Lenient, {"city": "Ulm", "other": 1}, Lenient(city="Ulm")),
    (Cart, {"lines": [{"count": 1}]}, Cart(lines=[{"count": 1}])),
    (Renamed, {"town": "Ulm"}, Renamed(city="Ulm")),
    (Literal[Colour.RED], "r", Colour.RED),
    (Box[Order], {"content": {"price": "1"}}, Box(Order(Decimal(1)))),
    (
        Shift,
        {"start": "08:00", "length": "5m", "colour": "RED"},
        Shift(dt.time(8), dt.timedelta(minutes=5), Colour.RED),
    ),
    (Point, [1], Point(1)),
    (list[int], [1.0], [1]),
    (list[Decimal], [Decimal(1), "2"], [Decimal(1), Decimal(2)]),
    (Basket, {"order": Order(Decimal(1))}, Basket(Order(Decimal(1)))),
]
FITTING = [
    (Decimal, Decimal(1)),
    (Decimal | str, "1"),
    (Decimal | float, 1),
    (Decimal | None, None),
    (Decimal | Any, "1"),
    (str | Sequence[str], "12"),
    (Sequence[int], b"12"),
    (Literal["a", 1] | None, "a"),
    (list[Literal["a", "b"]], ["b"] * 20),
    (Literal[Colour.RED], Colour.RED),
    (Order | dict[str, str], {"price": "1"}),
    (Order | Row, {"price": "1"}),
    (list[Decimal], []),
    (list[Decimal | str], ["1"]),
    (list[float], [1, 2.5]),
    (list[str] | str, "a"),
    (Iterable[str], {"a": 1}),
    (dict[str, Any], {"a": [1, "b"]}),
    (Row, {"price": "1", "note": "a"}),
    (list[Row], [{"price": "1"}] * 20),
    (Any, "1"),
    ("NotImported", "1"),
    (list[Named], ["a"]),
    (Email, "a@b"),
    (tuple[int, ...], (1, 2)),
    (Point, Point(1)),
    (list[Order], [Order(Decimal(1))]),
    (dt.datetime, dt.datetime(2026, 7, 1, tzinfo=dt.UTC)),
]


REFUSED = [
    (Decimal, "s3cret", "given must be Decimal, and the str"),
    (Decimal, "NaN", "given must be Decimal"),
    (Decimal, None, "given must be Decimal, not NoneType"),
    (Colour, "s3cret", "given must be Colour"),
    (dt.datetime, 1_700_000_000, "given must be datetime, not int"),
    (list[str], "s3cret", r"given must be list\[str\], not str"),
    (list[int], [1, "s3cret"], r"given\[1\] must be int, not str"),
    (list[int], [1.5], r"given\[0\] must be int, not float"),
    (Sequence[str], "s3cret", r"Sequence\[str\], not str"),
    (Iterable[str] | None, "s3cret", r"Iterable\[str\] or None, not str"),
    (Literal["a", "b"], "s3cret", "given must be 'a' or 'b', not another str"),
    (list[Literal["a"]], ["a"] * 20 + ["s3cret"], r"given\[20\] must be 'a'"),
    (Literal[1], True, "given must be 1, not bool"),
    (Decimal, float("nan"), "given must be Decimal"),
    (Order, {"price": "NaN"}, r"given\.price must be Decimal"),
    (Row, {"price": "1", "noet": "s3cret"}, r"given\.noet is unknown"),
    (Cart, {"lines": [{"count": 1, "gift": "s3cret"}]}, r"given\.lines\[0\]\.gift is unknown"),
    (Row, {}, r"given\.price is missing"),
    (list[Row], [{"price": "1"}] * 20 + [{}], r"given\[20\]\.price is missing"),
    (Box[Order], {"content": {"price": "1", "tax": 1}}, r"given\.content\.tax is unknown"),
    (Address, {"city": "Ulm", "zip": "s3cret"}, r'given\.zip is unknown.*extra="ignore"'),
    (Box[Address], {"content": {"city": "Ulm", "zip": "s3cret"}}, r"given\.content\.zip is unknown"),
    (Lenient, {"city": "Ulm", "zipCode": "s3cret"}, "did you mean zip_code"),
    (tuple[int, int], [1], "given must have the length 2, not 1"),
    (tuple[int] | None, (1, 2), r"given must have the length 1, not 2: .* tuple\[int, \.\.\.\]"),
    (dict[str, int], {"s3cret": "1"}, r"given\.values\(\)\[0\] must be int, not str"),
    (dict[int, int], {"s3cret": 1}, r"given\.keys\(\)\[0\] must be int"),
    (dict[int, int], {"1": 1, "01": 2}, "is given twice"),
    (Row, {"price": 1}, r"given\.price must be str, not int"),
    (Order, {}, r"given\.price is missing"),
    (Order, {"price": "s3cret"}, r"given\.price must be Decimal"),
    (Order, {"price": "1", "dryrun": "s3cret"}, r"given\.dryrun is unknown"),
    (list[Basket], [{"order": {"price": "1", "tax": 1}}], r"given\[0\]\.order\.tax is unknown"),
    (Address, {"city": ["s3cret"]}, r"given\.city is invalid \(string_type\)"),
    (Address, {"city": "Ulm", "zipCode": "s3cret"}, "did you mean zip_code"),
    (Literal["all"] | UUID, "s3cret", "given must be"),
]


@pytest.fixture
def lab():
    log_once.cache_clear()
    with open_lab() as opened:
        yield opened


def taking(lab, annotation, **options):
    def work(given: annotation):
        lab.did.append(given)

    return as_job(work, **options)


def arrived(lab, annotation, value, **options):
    """Push a value twice, and return what the job got."""
    lab.queue.push_many([taking(lab, annotation, **options).bind(value)] * 2)
    testing.drain(lab.queue).assert_no_failures()
    return repr(lab.did[1])


def store_unconverted(lab, job, **arguments):
    """Store a job as a producer does that lacks its annotations."""
    lab.id = "stored"
    lab.queue.store.push([NewJob(lab.id, job.job_name, "default", encode_body(job.job_name, arguments, {}))])


@pytest.mark.parametrize(("annotation", "value", "typed"), MISMATCHED)
def test_a_push_converts(lab, caplog, annotation, value, typed):
    assert (arrived(lab, annotation, value), caplog.messages) == (repr(typed), [])


@pytest.mark.parametrize(("annotation", "value", "typed"), MISMATCHED[:-3])
def test_a_node_converts_what_is_stored(lab, caplog, annotation, value, typed):
    store_unconverted(lab, taking(lab, annotation), given=value)
    lab.finish()
    assert (repr(lab.did), caplog.messages) == (repr([typed]), [])


@pytest.mark.parametrize(("annotation", "value"), [(Decimal, "19.99"), (list[str], "a"), (Order, {"other": 1})])
def test_the_option_turns_it_off(lab, caplog, annotation, value):
    assert (arrived(lab, annotation, value, convert_arguments=False), caplog.messages) == (repr(value), [])


@pytest.mark.parametrize(("annotation", "value"), FITTING)
def test_what_fits_is_left_alone(lab, caplog, annotation, value):
    assert (arrived(lab, annotation, value), caplog.messages) == (repr(value), [])


@pytest.mark.parametrize(("annotation", "value", "message"), REFUSED)
def test_a_push_refuses_the_rest_and_names_no_value(lab, annotation, value, message):
    with pytest.raises(callboard.InvalidArgument, match=message) as raised:
        taking(lab, annotation).push(value)
    assert "s3cret" not in "".join(traceback.format_exception(raised.value))
    assert not testing.drain(lab.queue).runs


def test_a_value_that_fitted_lets_no_other_of_its_class_pass(lab):
    job = taking(lab, Literal["all"] | UUID)
    lab.queue.push_many([job.bind("all"), job.bind("all"), job.bind(UUID(int=5).hex)])
    testing.drain(lab.queue)
    assert lab.did == ["all", "all", UUID(int=5)]
    with pytest.raises(callboard.InvalidArgument):
        job.push("none")


@pytest.mark.parametrize(
    ("value", "error"),
    [
        ([["x" * 1_000] * 1_000] * 1_000, callboard.PayloadTooLarge),
        ([{"a": {1: 2}}], callboard.Unserialisable),
        ([1 << 70], callboard.Unserialisable),
    ],
    ids=["huge", "key", "number"],
)
def test_a_value_that_fits_must_still_be_sendable(lab, value, error):
    with pytest.raises(error):
        taking(lab, list[Any]).push(value)


def test_subclasses_and_tuples_arrive_as_plain_data(lab):
    assert arrived(lab, dict[str, Sequence[int]], OrderedDict(a=(1, True))) == repr({"a": [1, True]})


def test_a_tuple_of_typed_values_is_a_sequence(lab):
    assert arrived(lab, Sequence[Decimal], (Decimal(1),)) == repr([Decimal(1)])


def test_a_models_dump_is_converted_with_its_typed_members(lab):
    at = dt.datetime(2026, 7, 1, 8, tzinfo=dt.UTC)
    sent = Payment(id=uuid4(), price="19.90", day=at.date(), at=at, colour="r", orders=[Order(Decimal("1.10"))])
    taking(lab, Payment).push(sent.model_dump(exclude_unset=True))
    testing.drain(lab.queue).assert_no_failures()
    assert (lab.did, str(lab.did[0].price)) == ([sent], "19.90")
    with pytest.raises(callboard.InvalidArgument):  # it would arrive masked
        taking(lab, Payment).push(sent.model_dump() | {"pin": pydantic.SecretStr("1234")})


def test_a_number_to_convert_must_still_be_sendable(lab):
    with pytest.raises(callboard.Unserialisable, match="given can't be sent"):
        taking(lab, Decimal).push(10**25)


def test_a_default_is_spared_whatever_its_type(lab):
    def work(price: Decimal = None, wait: dt.timedelta = 5):  # noqa: RUF013
        lab.did.append((price, wait))

    as_job(work).push(None, 5)
    testing.drain(lab.queue).assert_no_failures()
    assert lab.did == [(None, 5)]


def test_a_registered_type_and_its_plain_form_stay(lab):
    class Money:
        pass

    callboard.register_type(Money, encode=lambda _: 1, decode=lambda _: Money())
    job = taking(lab, list[Money | None])
    job.push([Money()])
    job.push([1])
    testing.drain(lab.queue).assert_no_failures()
    assert [type(given[0]) for given in lab.did] == [Money, int]


@pytest.mark.parametrize(
    ("annotation", "text", "typed"),
    [
        (list[Decimal], "[19.90, 1e2]", [Decimal("19.90"), Decimal("1e2")]),
        (tuple[Decimal, float, Any], "[1.10, 1.10, [1.10]]", (Decimal("1.10"), 1.1, [1.1])),
        (Basket, '{"order": {"price": 19.90}}', Basket(Order(Decimal("19.90")))),
        (
            Box[Bill],
            '{"content": {"Price": 0.12345678901234567890123, "more": {"1": [2.50]}, "rest": 1.50}}',
            Box(Bill(Price="0.12345678901234567890123", more={1: {Decimal("2.50")}}, rest=1.5)),
        ),
    ],
)
def test_a_number_in_json_keeps_its_digits_as_a_decimal(annotation, text, typed):
    assert repr(Rule(annotation).apply(text, TEXT)) == repr(typed)


def test_a_models_dump_may_have_computed_fields(lab):
    class Titled(Address):
        @pydantic.computed_field(alias="Title")
        def title(self) -> str:
            return self.city

    assert arrived(lab, Titled, Titled(city="Ulm").model_dump(by_alias=True)) == repr(Titled(city="Ulm"))


def supplying(work, *supplied):
    @functools.wraps(work)
    def wrapper(*args, **kwargs):
        return work(*supplied, *args, **kwargs)

    return wrapper


def test_under_a_decorator_text_for_a_list_is_refused():
    def mail(to: list[str], cc: Sequence[str] = (), subject: str = ""): ...

    job, queue = as_job(supplying(mail)), testing.memory_queue()
    for wrong in (job.bind("a@b"), job.bind("a@b", subject="hi"), job.bind(["a@b"], "c@d", "hi")):
        with pytest.raises(callboard.InvalidArgument, match="not str"):
            queue.push(wrong)


def test_text_that_a_decorator_moves_to_another_parameter_is_not_refused(lab):
    def mail(_session, to: list[str], subject: str = ""):
        lab.did.append((to, subject))

    def greet(to: list[str], subject: str):
        lab.did.append((to, subject))

    as_job(supplying(mail, "session")).push(["a"], "hi")
    as_job(supplying(greet, ["b"])).push("ho")
    testing.drain(lab.queue).assert_no_failures()
    assert lab.did == [(["a"], "hi"), (["b"], "ho")]


def test_under_a_decorator_nothing_else_is_refused(lab):
    def work(order: Order, price: Decimal):
        lab.did.append((order, price))

    @functools.wraps(work)
    def loading(order_id, *args, **kwargs):
        work(Order(Decimal(order_id)), *args, **kwargs)

    as_job(loading).push(7, "1.5")
    testing.drain(lab.queue).assert_no_failures()
    assert lab.did == [(Order(Decimal(7)), Decimal("1.5"))]


def test_a_generated_default_of_a_member_is_the_same_in_each_attempt(lab):
    def work(ticket: Ticket):
        lab.do(ticket.id, fails=1)

    lab.id = as_job(work).push({})
    lab.finish()
    assert lab.did == [lab.did[0]] * 2


def test_a_stored_value_that_cannot_be_converted_arrives_with_a_warning_that_omits_it(lab, caplog):
    store_unconverted(lab, taking(lab, Order), given={"s3cret": 1})
    lab.finish()
    (message,) = caplog.messages
    assert lab.did == [{"s3cret": 1}]
    assert "can't be converted to Order" in message
    assert "s3cret" not in message


@pytest.mark.parametrize("is_async", [False, True])
def test_each_replay_of_a_stored_job_gets_the_converted_value(lab, is_async):
    def work(colour: Colour):
        job = callboard.current_job()
        job.step(f"paint {colour}", lab.do, colour.name)
        job.sleep("dry", 60)
        return colour.name

    async def awork(colour: Colour):
        job = callboard.current_job()
        await job.astep(f"paint {colour}", lab.do, colour.name)
        await job.asleep("dry", 60)
        return colour.name

    store_unconverted(lab, as_job(awork if is_async else work, strict=True), colour="r")
    assert (lab.finish(), lab.did) == ("RED", ["RED"])


def test_a_rewound_history_keeps_the_record_of_the_conversion():
    assert CONVERTED in rewind("job", {CONVERTED: b"+", "paint": b"\x01"}, "paint").history


def test_classes_async_jobs_children_and_failure_hooks_get_the_type(lab):
    class Bill(callboard.Job):
        price: Decimal
        job_name = "conversion.Bill"
        max_attempts = 1

        async def handle(self):
            lab.did.append(self.price * 2)
            await self.context.arun("child", child.bind("2"))
            raise ValueError

        def failed(self, _error):
            lab.did.append(self.price)

    def work(price: Decimal):
        lab.did.append(price)

    child = as_job(work)
    lab.queue.push(Bill("19.99"))
    testing.drain(lab.queue)
    assert set(lab.did) == {Decimal("39.98"), Decimal(2), Decimal("19.99")}
