"""Annotations as Python evaluates them without `from __future__ import annotations`, and aliases made by `type`."""

import multiprocessing
from dataclasses import dataclass
from decimal import Decimal
from enum import StrEnum
from typing import TYPE_CHECKING

import pytest

import callboard
from callboard import testing
from callboard.core.execution.result import encode_returned, packed_in

if TYPE_CHECKING:
    from mailbox import Message

type Price = Decimal
type Prices = list[Price]
type Pair[T] = tuple[T, T]
type Addresses = list[str]
type Tree = Decimal | list[Tree]
type Json = str | int | list[Json] | dict[str, Json]


def failed(error: callboard.JobFailed, order: Order, note: Message | None = None) -> None: ...


@callboard.job(name="lazy.total", on_failure=failed)
def total(order: Order, note: Message | None = None) -> Decimal:
    del note
    return 2 * order.price


@callboard.job(name="lazy.plain")
def plain(price: Decimal, note: Message | None = None) -> Decimal:
    del note
    return 2 * price


@dataclass
class Order:
    price: Decimal


class Total(callboard.Job):
    price: Decimal
    note: Message | None = None

    def handle(self) -> Decimal:
        return 2 * self.price


def quote(note: Message | None) -> Order:
    del note
    return Order(Decimal(3))


@callboard.step
def decorated(note: Message | None) -> Order:
    return quote(note)


@callboard.batched(size=2, wait=0)
def quotes(notes: list[Message | None]) -> list[Order]:
    return [quote(note) for note in notes]


@callboard.job(name="lazy.steps")
def steps() -> Decimal:
    job = callboard.current_job()
    orders = [job.step("quote", quote, None), job.step("decorated", decorated, None), job.step("batched", quotes, None)]
    job.sleep("so that they are replayed", 60)
    return sum(order.price for order in orders)


@callboard.job(name="lazy.aliases")
def aliases(price: Price = 0, prices: Prices = (), pair: Pair[Price] = (0, 0), tree: Tree = 0) -> str:
    return repr([price, *prices, *pair, tree])


@callboard.job(name="lazy.mail")
def mail(to: Addresses, extra: Json = "") -> Price:
    del extra
    return Decimal(len(to))


def result_of(job):
    with testing.as_default(testing.memory_queue()) as queue:
        job_id = queue.push(job)
        testing.drain(queue, delayed=True).assert_no_failures()
        return queue.result(job_id)


def test_a_name_that_only_type_checkers_know_spares_the_other_arguments():
    assert result_of(plain.bind("19.99")) == Decimal("39.98")
    assert result_of(Total(price="19.99")) == Decimal("39.98")


def test_a_class_may_be_defined_after_its_job():
    assert result_of(total.bind({"price": "19.99"})) == Decimal("39.98")


def test_a_step_s_result_keeps_its_type_whatever_its_parameters_name():
    assert result_of(steps.bind()) == 9


def test_an_alias_stands_for_its_type():
    found = result_of(aliases.bind("1", ["2"], ["3", "4"], ["5", ["6"]]))
    assert found == repr([*map(Decimal, "1234"), [Decimal(5), [Decimal(6)]]])
    assert result_of(mail.bind(["ada@example.com"], {"a": [1, {"b": "c"}]})) == Decimal(1)


def test_an_alias_of_a_list_refuses_text():
    with pytest.raises(callboard.InvalidArgument, match="to"):
        result_of(mail.bind("ada@example.com"))


def test_a_value_whose_type_only_type_checkers_know_is_refused_with_the_cause():
    with pytest.raises(callboard.QueueError, match=r"\(note: Decimal\), with Decimal imported outside `if TYPE_CH"):
        result_of(total.bind({"price": "1"}, note=Decimal(1)))


@dataclass
class Refund:
    price: Decimal


type Entry = Order | Refund
type Entries = list[Order]


def booked(entry: Entry) -> Entry | None:
    return entry


@callboard.job(name="lazy.book")
def book(entry: Entry) -> Entry:
    job = callboard.current_job()
    entry = job.step("book", booked, entry)
    job.sleep("so that it is replayed", 60)
    return entry


@pytest.mark.parametrize("entry", [Order(Decimal(1)), Refund(Decimal(1))])
def test_an_alias_of_a_union_keeps_each_class(entry):
    assert result_of(book.bind(entry)) == entry


@callboard.batched(size=2, wait=0)
def orders_of(prices: list[int]) -> Entries:
    return [Order(Decimal(price)) for price in prices]


@callboard.job(name="lazy.batched")
def ordered() -> Order:
    job = callboard.current_job()
    order = job.step("order", orders_of, 2)
    job.sleep("so that it is replayed", 60)
    return order


def test_a_batched_function_may_return_an_alias_of_a_list():
    assert result_of(ordered.bind()) == Order(Decimal(2))


type Channel = multiprocessing.Queue[int] | None


def test_an_alias_that_only_type_checkers_can_evaluate_spares_its_job():
    @callboard.job(name="lazy.channel")
    def listen(price: Price, channel: Channel = None) -> Price:
        del channel
        return price

    assert result_of(listen.bind("2", None)) == Decimal(2)


class Model(StrEnum):
    SMALL = "small"


type ModelName = Model | str


def test_a_value_that_plain_data_can_hold_gets_no_label_from_behind_an_alias():
    assert not packed_in(encode_returned(Model.SMALL, ModelName, "", "it")).label
