"""A replay has the data that the first run had, and is refused only where it would give a wrong result."""

from __future__ import annotations

import asyncio
import copy
import enum
import os
import random
import threading
import uuid
from collections import Counter, defaultdict, deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import current_job
from callboard.backends.durable import argument_changes, job_steps, step_history, step_inputs


@pytest.fixture
def lab():
    with open_lab() as opened:
        yield opened


def warnings_of(lab):
    return [(warning.code, warning.name) for warning in lab.queue.job(lab.id).warnings]


def ignore(*_args, **_kwargs): ...


def nap():
    current_job().sleep("nap", 5)


class State(enum.Enum):
    OPEN, PAID = 1, 2


@dataclass
class Line:
    cents: int


@dataclass(slots=True)
class Order:
    id: int = 7
    cents: int = 500
    lines: list = field(default_factory=lambda: [Line(3), Line(1), Line(2)])
    note: object = None

    def discount(self):
        self.cents -= 50


class Model(pydantic.BaseModel):
    cents: int = 500
    lines: list = []


class Struct(msgspec.Struct):
    cents: int = 500


class Connection:
    pass


def sort_keys(row):
    items = sorted(row.items())
    row.clear()
    row.update(items)


VALUES = [uuid.UUID(int=7), Decimal("1.50"), date(2030, 1, 2), State.PAID, b"\xff", (1, [2]), {3}, 10**30, "\udc80"]
CHANGES = {
    "key": (lambda: {"cents": 500}, lambda row: row.update(cents=450, paid=True)),
    "removed key": (lambda: {"a": 1, "b": None}, lambda row: row.pop("b")),
    "order of keys": (lambda: {"b": 1, "a": 2}, sort_keys),
    "other keys": (lambda: {(1, 2): []}, lambda row: [row[1, 2].append(3), row.update({date(2030, 1, 2): 1})]),
    "type": (lambda: [1], lambda row: row.__setitem__(0, True)),  # noqa: FBT003 - a value
    "append": (lambda: [1], lambda row: row.extend(VALUES)),
    "pop": (lambda: [1, 2, 3], lambda row: row.pop(0)),
    "set": (lambda: {1, 2}, lambda row: row.symmetric_difference_update({2, 3})),
    "deque": (lambda: deque([1, 2], 2), lambda row: row.append(3)),
    "counter": (lambda: Counter("aab"), lambda row: row.update("ac")),
    "defaultdict": (lambda: defaultdict(list), lambda row: row["a"].append(1)),
    "new defaultdict": (dict, lambda row: row.update(by_day=defaultdict(list, monday=[1]))),
    "equal value": (lambda: [{"cents": 1}], lambda rows: rows[0].update(cents=Decimal(1))),
    "renamed key": (lambda: [{"a": 1}], lambda rows: rows[0].update(b=rows[0].pop("a"))),
    "moved to the next row": (lambda: [[1, 2], [3]], lambda rows: rows[1].insert(0, rows[0].pop())),
    "one of many records": (lambda: [Order() for _ in range(300)], lambda orders: orders[-1].discount()),
    "in a tuple": (lambda: (1, {"a": []}), lambda row: row[1]["a"].append(1)),
    "far within": (lambda: [{"n": n} for n in range(3_000)], lambda rows: rows[-1].update(n=0)),
    "dataclass": (Order, Order.discount),
    "its list": (Order, lambda order: order.lines.sort(key=lambda line: line.cents)),
    "new records": (Order, lambda order: order.lines.extend([Line(4), Model(cents=1), Struct(2)])),
    "model": (Model, lambda model: [setattr(model, "cents", 450), model.lines.append(1)]),
    "struct": (Struct, lambda struct: setattr(struct, "cents", 450)),
    "buffer": (lambda: bytearray(b"ab"), lambda buffer: buffer.extend(b"c")),
    "new buffer": (dict, lambda row: row.update(body=bytearray(b"ab"))),
    "time zone": (
        dict,
        lambda row: row.update(at=datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Rome"))),
    ),
    "namespace": (lambda: SimpleNamespace(a=1), lambda space: setattr(space, "b", 2)),
}


@pytest.mark.parametrize("how", CHANGES)
def test_a_replay_makes_the_change_that_a_step_made(lab, how):
    make, change = CHANGES[how]

    def work():
        current_job().step("change", lambda value: bool(change(value)), data := make())
        lab.do(copy.deepcopy(data))
        nap()

    assert (lab.start(work, strict=True), lab.work(5), warnings_of(lab)) == (["asleep"], ["completed"], [])
    assert repr(lab.did[1]) == repr(lab.did[0]) != repr(make())


@pytest.mark.parametrize("seed", range(10))
def test_a_replay_follows_random_changes_of_steps_and_the_job(lab, seed):
    def change(data, rng):
        containers = [data]
        for one in containers:
            parts = one.values() if type(one) is dict else one
            containers += [part for part in parts if type(part) is not int and all(part is not c for c in containers)]
        target = rng.choice(containers)
        leaves = [one for one in containers if one is not target and not one]
        value = rng.choice([rng.randrange(3), [], {"k": [1]}, *leaves[:1]])
        if target and rng.random() < 0.3:
            target.pop(rng.choice(list(target) if type(target) is dict else range(len(target))))
        elif type(target) is dict:
            target[rng.choice("abc")] = value
        else:
            target.insert(rng.randint(0, len(target)), value)

    def work():
        data = {"a": [], "b": {}}
        for number in range(20):
            if number % 4 == 3:
                change(data, random.Random(f"{seed} {number}"))
            else:
                current_job().step(f"change {number}", change, data, random.Random(f"{seed} {number}"))
        lab.do(repr(data))
        nap()

    assert (lab.start(work), lab.work(5), lab.did[1]) == (["asleep"], ["completed"], lab.did[0])


def test_what_a_step_moves_or_shares_stays_one_object(lab):
    def index(order):
        order.lines.reverse()
        order.note = {"first": order.lines[0], "twice": [[]] * 2}

    def work():
        order = Order()
        last = order.lines[-1]
        current_job().step("index", index, order)
        nap()
        return [order.lines[0] is last, order.note["first"] is last, order.note["twice"][0] is order.note["twice"][1]]

    lab.start(work)
    assert lab.finish() == [True] * 3


def test_a_table_that_a_step_only_reads_is_not_copied_row_by_row(lab, monkeypatch):
    monkeypatch.setattr(argument_changes, "_Copy", None)
    rows = [{"id": number, "order": Order()} for number in range(500)]
    assert lab.start(lambda: current_job().step("count", len, rows)) == ["completed"]


def test_the_object_of_a_method_counts_as_an_argument(lab):
    def work():
        current_job().step("discount", (order := Order()).discount)
        nap()
        return order.cents

    lab.start(work)
    assert lab.finish() == 450


def test_changes_of_failed_attempts_are_made_if_the_job_went_on_with_them(lab):
    @callboard.step(retry_after=0)
    def retried(log):
        log.append("retried")
        lab.do("retried", 1)

    def fails(log):
        log.append("failed")
        raise ConnectionError

    def work():
        log = []
        current_job().step("retried", retried, log)
        with suppress(ConnectionError):
            current_job().step("fails", fails, log)
        nap()
        return log

    lab.start(work)
    assert lab.finish() == ["retried", "retried", "failed"]


def test_steps_side_by_side_add_to_shared_data_once_each(lab):
    async def add(results, number):
        for _ in range(3 - number):
            await asyncio.sleep(0)
        results["all"].append(number)
        results.setdefault("new", []).append(number)
        results["count"] += 1

    async def work():
        results = {"all": [], "count": 0}
        await asyncio.gather(*(current_job().astep(f"add {number}", add, results, number) for number in range(3)))
        lab.do(copy.deepcopy(results))
        await current_job().asleep("nap", 5)

    assert (lab.start(work), lab.work(5)) == (["asleep"], ["completed"])
    assert lab.did == [{"all": [2, 1, 0], "new": [2, 1, 0], "count": 3}] * 2


def test_threads_get_the_changes_in_the_first_runs_order(lab):
    has_begun, is_done = threading.Event(), threading.Event()

    def add(log, name):
        if name == "slow":
            has_begun.set()
            assert is_done.wait(10)
        else:
            assert has_begun.wait(10)
        log.append(name)

    def work():
        log = []
        with ThreadPoolExecutor(1) as pool:
            slow = pool.submit(current_job().step, "slow", add, log, "slow")
            if lab.did:
                slow.result()
            current_job().step("fast", add, log, "fast")
            is_done.set()
        lab.do(log)
        nap()

    assert (lab.start(work), lab.work(5), lab.did) == (["asleep"], ["completed"], [["fast", "slow"]] * 2)


def test_what_the_jobs_tasks_add_beside_a_step_is_not_added_twice(lab):
    async def price(_order, number):
        await asyncio.sleep(number / 100)
        return number

    async def add(order, number):
        cents = await current_job().astep(f"price {number}", price, order, number)
        order.cents += cents
        order.lines.append(cents)

    async def work():
        order = Order(lines=[])
        await asyncio.gather(*(add(order, number) for number in (1, 2, 3)))
        await current_job().asleep("nap", 5)
        return [order.cents, sorted(order.lines)]

    lab.start(work)
    assert lab.finish() == [506, [1, 2, 3]]


def test_a_cache_that_outlives_the_run_keeps_its_newer_values(lab):
    cache, log = {}, []

    def sign_in(tokens, lines):
        tokens["rate"] = "old"
        lines.append("signed in")

    lab.start(lambda: [current_job().step("sign in 1", sign_in, cache, log), nap()])
    cache["rate"] = "new"
    assert (lab.work(5), cache, log) == (["completed"], {"rate": "new"}, ["signed in"])


CLIENTS = {
    "empty cache": dict,
    "dataclass": Order,
    "empty key": lambda: {"url": "db.example", "db": None},
    "cache of entries": lambda: {"other": {"uses": 1, "connection": Connection()}},
}


@pytest.mark.parametrize("make", CLIENTS.values(), ids=CLIENTS)
def test_a_cache_or_client_that_gains_a_connection_keeps_working(lab, make):
    def connect(client):
        client.update(db=Connection()) if make is not Order else setattr(client, "note", Connection())

    lab.start(lambda: [current_job().step("connect", connect, make()), nap()], strict=True)
    assert (lab.work(5), warnings_of(lab)) == (["completed"], [("change_not_replayed", "connect")])


LOST = {
    "object": (lambda order: order.update(receipt=Connection()), "a Connection can't be stored"),
    "in a list": (lambda order: order["lines"].append(Connection()), "a Connection can't be stored"),
    "large": (lambda order: order.update(scan=os.urandom(300_000)), "over 180 KiB"),
}


@pytest.mark.parametrize("how", LOST)
def test_a_change_that_is_not_stored_refuses_the_replay_and_a_lambda_lets_it_go_on(lab, how):
    (change, why), is_mended = LOST[how], []

    def work():
        order = {"cents": 500, "lines": []}
        current_job().step("scan", *([lambda: change(order)] if is_mended else [change, order]))
        nap()

    assert (lab.start(work), lab.work(5)) == (["asleep"], ["failed"])
    assert "step 'scan' has changed its argument 1" in (error := lab.queue.job(lab.id).error)
    assert why in error
    is_mended.append(True)
    lab.queue.failed.retry(lab.id)
    assert lab.work() == ["completed"]


def test_a_rerun_forgets_the_changes_of_the_steps_that_run_again(lab):
    def work():
        order = Order()
        current_job().step("first", Order.discount, order)
        current_job().step("second", ignore if lab.did else Order.discount, order)
        lab.do(order.cents)
        nap()

    lab.start(work)
    lab.queue.rerun(lab.id, "second")
    assert (lab.work(), lab.work(5), lab.did) == (["asleep"], ["completed"], [400, 450, 450])


NOW = datetime.now(UTC)
CALLS = {
    "number is an argument": ("fetch 3", (3, "token-a"), (3, "token-b"), "completed"),
    "number is in an argument": ("ship order-3", ("order-3", 1), ("order-3", 2), "completed"),
    "number is the id": ("pay 7", ({"id": 7, "cents": 1},), ({"id": 7, "cents": 2},), "completed"),
    "sentence": ("remind 1", ("please pay",), ("pay now, please",), "completed"),
    "time": ("poll 1", (NOW,), (NOW.replace(year=2100),), "completed"),
    "time as text": ("poll 1", ("2030-01-01T10:00:00",), ("2030-01-01T10:00:05",), "completed"),
    "number is a key in an argument": ("ship 17", ({"order_id": 17}, "a"), ({"order_id": 17}, "b"), "completed"),
    "key in another item": ("pay 1", ({"shop_id": 1, "id": 7},), ({"shop_id": 1, "id": 8},), "failed"),
    "float": ("poll 1", (0.5,), (0.7,), "completed"),
    "item": ("pay 0", (7, NOW), (9, NOW.replace(year=2100)), "failed"),
    "day": ("report 0", (date(2030, 1, 1),), (date(2030, 1, 2),), "failed"),
    "index beside the argument": ("order 17 item 0", (17, "tea"), (17, "rice"), "failed"),
    "part of the number": ("pay 10", (1, "a"), (1, "b"), "failed"),
}


@pytest.mark.parametrize("verb", ["step", "run"])
@pytest.mark.parametrize("how", CALLS)
def test_a_numbered_call_is_refused_only_for_another_item(lab, how, verb):
    name, *arguments, outcome = CALLS[how]

    @as_job
    def child(first: date | object, second=None): ...

    def work():
        job = current_job()
        job.step(name, ignore, *arguments[0]) if verb == "step" else job.run(name, child.bind(*arguments[0]))
        nap()

    lab.start(work)
    arguments.pop(0)
    assert lab.work(5) == [outcome]
    assert warnings_of(lab) == ([("arguments_changed", name)] if outcome == "completed" else [])


def test_a_refusal_for_a_harmless_change_says_how_to_go_on(lab):
    call = {"args": [5], "kwargs": {}}
    lab.start(lambda: [current_job().step("remind 1", ignore, *call["args"], **call["kwargs"]), nap()])
    call["args"] = [6]
    assert (lab.work(5), "pass it by keyword, and retry" in lab.queue.job(lab.id).error) == (["failed"], True)
    call.update(args=[], kwargs={"fee": 6})
    lab.queue.failed.retry(lab.id)
    assert lab.work() == ["completed"]


@pytest.mark.parametrize("from_step", [False, True])
def test_an_approval_holds_only_for_the_details_that_were_shown(lab, from_step):
    amounts = [50]

    def refund():
        job = current_job()
        amount = job.step("amount", min, tuple(amounts[:1])) if from_step else amounts[0]
        job.receive("approved", question="Refund?", details={"amount": amount})
        job.step("pay", lab.do, amount)

    lab.start(refund)
    amounts[0] = 5_000
    lab.send("approved")
    assert (lab.work(), lab.did) == ((["completed"], [50]) if from_step else (["failed"], []))


@callboard.step
def charge(lab):
    lab.do("charged")


DIRECT = {
    "before the first step": (lambda lab: [charge(lab), nap()], ["charged"]),
    "after a step": (lambda lab: [current_job().step("price", int), charge(lab)], []),
}


@pytest.mark.parametrize("how", DIRECT)
def test_a_direct_call_of_a_steps_function_refuses_a_job_with_steps_or_waits(lab, how):
    work, did = DIRECT[how]
    assert (lab.start(lambda: work(lab)), lab.did) == (["failed"], did)
    assert "job.step(name, charge, ...)" in lab.queue.job(lab.id).error


def test_a_direct_call_that_new_code_makes_is_refused_before_it_runs(lab):
    calls = []
    lab.start(lambda: [[call(lab) for call in calls], nap()])
    calls.append(charge)
    assert (lab.work(5), lab.did) == (["failed"], [])


def test_a_plain_job_may_call_a_steps_function_in_each_attempt(lab):
    assert lab.start(lambda: [charge(lab), lab.do("end", 1)])[-1] == "completed"
    assert lab.did == ["charged", "end"] * 2


def test_a_failed_hook_may_call_one_although_its_job_had_steps(lab):
    class Refunding(callboard.Job):
        job_name = "replayed.Refunding"

        def handle(self):
            current_job().step("price", int)
            raise callboard.PermanentError("declined")

        def failed(self, _error):
            charge(lab)

    lab.queue.push(Refunding())
    lab.work()
    assert lab.did == ["charged"]


def test_a_transactional_function_is_refused_within_another_step(lab):
    insert = callboard.step(transaction=lambda: pytest.fail("it has begun"))(ignore)
    assert lab.start(lambda: current_job().step("insert", lambda: [insert()])) == ["failed"]
    assert "without its exactly-once commit" in lab.queue.job(lab.id).error


@pytest.mark.parametrize("strict", [False, True])
def test_a_job_that_version_1_has_begun_only_warns_of_another_item(lab, monkeypatch, strict):
    unpaid = [7, 8]
    with monkeypatch.context() as old:
        old.setattr(step_history, "CHECKED", "\0other")
        lab.start(lambda: [current_job().step("pay 0", ignore, unpaid[0]), nap()], strict=strict)
    unpaid.pop(0)
    assert (lab.work(5), bool(warnings_of(lab))) == (["failed" if strict else "completed"], not strict)


def test_a_change_that_version_1_has_not_stored_is_a_warning(lab, monkeypatch):
    with monkeypatch.context() as old:
        old.setattr(step_inputs.StepInputs, "take_changes", ignore)
        lab.start(lambda: [current_job().step("discount", Order.discount, Order()), nap()], strict=True)
    assert (lab.work(5), warnings_of(lab)) == (["completed"], [("change_not_replayed", "discount")])


@pytest.mark.parametrize(("naps", "is_warned"), [(1, False), (2, True)])
def test_a_job_that_sleeps_again_and_again_after_many_steps_is_warned(lab, monkeypatch, naps, is_warned):
    monkeypatch.setattr(job_steps, "LONG_REPLAY_CALLS", 10)

    def work():
        for number in range(10):
            current_job().step(f"step {number}", int)
        for number in range(naps):
            current_job().sleep(f"nap {number}", 5)

    lab.start(work, strict=True)
    lab.finish()
    assert ["continue_as_new" in one.message for one in lab.queue.job(lab.id).warnings] == [True] * is_warned
