"""Plain data that is pushed for another type arrives unchanged with a warning, or is converted on request."""

import datetime as dt
from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from enum import Enum, IntEnum
from pathlib import Path
from typing import Annotated, Any, TypedDict
from unittest.mock import Mock
from uuid import UUID

import pydantic
import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import testing
from callboard.core.definitions import plain_arguments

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


class Row(TypedDict):
    price: str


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
]
FITTING = [
    (Decimal, Decimal(1)),
    (Decimal | str, "1"),
    (Decimal | float, 1),
    (Decimal | None, None),
    (Decimal | Any, "1"),
    (Decimal | Sequence[str], "12"),
    (Order | dict[str, str], {"price": "1"}),
    (Order | Row, {"price": "1"}),
    (list[Decimal], []),
    (list[Order], [Order(Decimal(1))]),
    (dt.datetime, dt.datetime(2026, 7, 1, tzinfo=dt.UTC)),
]


@pytest.fixture
def lab():
    with open_lab() as opened:
        yield opened


def arrived(lab, annotation, value, **options):
    """Push a value twice, and return what the job got."""

    def work(given: annotation):
        lab.did.append(given)

    lab.queue.push_many([as_job(work, **options).bind(value)] * 2)
    testing.drain(lab.queue).assert_no_failures()
    return repr(lab.did[1])


@pytest.mark.parametrize(("annotation", "value", "typed"), MISMATCHED)
def test_by_default_it_arrives_unchanged_with_one_warning(lab, caplog, annotation, value, typed):
    assert arrived(lab, annotation, value) == repr(value) != repr(typed)
    (message,) = caplog.messages
    assert "given is annotated as" in message
    assert "convert_arguments=True" in message


@pytest.mark.parametrize(("annotation", "value", "typed"), MISMATCHED)
def test_with_the_option_it_is_converted(lab, caplog, annotation, value, typed):
    assert (arrived(lab, annotation, value, convert_arguments=True), caplog.messages) == (repr(typed), [])


@pytest.mark.parametrize("option", [False, True])
@pytest.mark.parametrize(("annotation", "value"), FITTING)
def test_what_fits_is_left_alone(lab, caplog, annotation, value, option):
    assert (arrived(lab, annotation, value, convert_arguments=option), caplog.messages) == (repr(value), [])


@pytest.mark.parametrize(("annotation", "value"), [(Decimal, "s3cret"), (Colour, "s3cret"), (Order, {"s3cret": 1})])
def test_what_cannot_be_converted_arrives_unchanged_with_a_warning_that_omits_it(lab, caplog, annotation, value):
    assert arrived(lab, annotation, value, convert_arguments=True) == repr(value)
    (message,) = caplog.messages
    assert "can't be converted" in message
    assert "s3cret" not in message


def test_classes_async_jobs_children_and_failure_hooks_get_the_type(lab):
    class Bill(callboard.Job):
        price: Decimal
        job_name = "plain_arguments.Bill"
        job_convert_arguments = True
        max_attempts = 1

        async def handle(self):
            lab.did.append(self.price * 2)
            await self.context.arun("child", child.bind("2"))
            raise ValueError

        def failed(self, _error):
            lab.did.append(self.price)

    def work(price: Decimal):
        lab.did.append(price)

    child = as_job(work, convert_arguments=True)
    lab.queue.push(Bill("19.99"))
    testing.drain(lab.queue)
    assert set(lab.did) == {Decimal("39.98"), Decimal(2), Decimal("19.99")}


@pytest.mark.parametrize(("last", "warnings"), [(1, 0), (1.5, 1)])
def test_a_long_list_is_checked_without_reading_the_annotation_for_each_item(lab, caplog, monkeypatch, last, warnings):
    reads = Mock(wraps=plain_arguments.members)
    monkeypatch.setattr(plain_arguments, "members", reads)
    arrived(lab, list[dict[str, int | Decimal]], [{"price": 1}] * 1_000 + [{"price": last}])
    assert len(caplog.messages) == warnings
    assert 0 < reads.call_count < 20
