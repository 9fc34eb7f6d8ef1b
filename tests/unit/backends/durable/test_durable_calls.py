"""A call that differs from its history, or is written so that it loses a guarantee, is reported."""

import asyncio
import copy
import dataclasses
import sqlite3
import threading
import uuid
from contextlib import closing, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from datetime import UTC, datetime
from functools import partial, wraps

import aiosqlite
import pytest
import sqlalchemy
from durablekit import as_job, open_lab
from sqlalchemy import orm

import callboard
from callboard import current_job
from callboard.core.definitions.hooks import hooks
from callboard.core.durable.job_warnings import WARNINGS_MAX
from callboard.core.durable.step_arguments import checksums
from callboard.reads.histories import read_history


@pytest.fixture
def lab():
    with open_lab() as opened:
        yield opened


def warnings_of(lab):
    return [warning[:2] for warning in lab.queue.job(lab.id).warnings]


@dataclasses.dataclass
class Invoice:
    name: str
    calls: int = 0

    def show(self):
        pass

    def pay(self):
        self.calls += 1


@dataclasses.dataclass
class Gateway:
    api_key: str

    def __call__(self):
        pass


class Base(orm.DeclarativeBase):
    pass


class Customer(Base):
    __tablename__ = "customers"
    code = orm.mapped_column(sqlalchemy.String, primary_key=True)


SHARED = Invoice("shared")


def sqlite_row(item):
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.row_factory = sqlite3.Row
        return connection.execute("SELECT ? AS item", [item]).fetchone()


def sqlalchemy_row(item):
    with sqlalchemy.create_engine("sqlite://", poolclass=sqlalchemy.NullPool).connect() as connection:
        return connection.exec_driver_sql("SELECT ? AS item", (item,)).one()


def loaded_customer(item):
    orm.make_transient_to_detached(customer := Customer(code=item))
    return customer


def ignore(*_args, **_kwargs):
    pass


def caught(job, item):
    with suppress(ValueError):
        job.step("pay 0", int, item)


CALLS = {
    "position": lambda job, item: job.step("pay 0", ignore, item),
    "keyword": lambda job, item: job.step("pay 0", ignore, row={"id": [item], "client": object()}),
    "dataclass": lambda job, item: job.step("pay 0", ignore, Invoice(item)),
    "partial": lambda job, item: job.step("pay 0", partial(ignore, item)),
    "lambda": lambda job, item: job.step("pay 0", lambda: ignore(item)),
    "default": lambda job, item: job.step("pay 0", lambda one=item: ignore(one)),
    "async": lambda job, item: asyncio.run(job.astep("pay 0", lambda: ignore(item))),
    "child": lambda job, item: job.run("pay 0", as_job(lambda item: item).bind(item)),
    "failure": caught,
    "method": lambda job, item: job.step("pay 0", Invoice(item).show),
    "changed record": lambda job, item: job.step("pay 0", Invoice(item).pay),
    "changed dict": lambda job, item: job.step("pay 0", lambda row: row.update(paid=True), {"id": item}),
    "sqlite3 row": lambda job, item: job.step("pay 0", ignore, sqlite_row(item)),
    "SQLAlchemy row": lambda job, item: job.step("pay 0", ignore, sqlalchemy_row(item)),
    "SQLAlchemy mapping": lambda job, item: job.step("pay 0", ignore, sqlalchemy_row(item)._mapping),
    "SQLAlchemy model": lambda job, item: job.step("pay 0", ignore, loaded_customer(item)),
}
ONLY_WARN = {"lambda", "default", "async", "method", "changed record"}


@pytest.mark.ci
@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize("call", CALLS)
def test_other_arguments_in_a_replay_are_reported(lab, call, strict):
    unpaid = ["a", "b"]

    def pay_all():
        CALLS[call](current_job(), unpaid[0])
        current_job().sleep("nap", 5)

    lab.start(pay_all, strict=strict)
    assert warnings_of(lab) == []
    unpaid.pop(0)
    fails = call not in ONLY_WARN
    assert lab.work(5) == ["failed" if fails else "completed"]
    assert warnings_of(lab) == ([] if fails else [("arguments_changed", "pay 0")])


@pytest.mark.ci
@pytest.mark.parametrize(
    ("name", "outcome"),
    [
        *((name, "failed") for name in ("3", "pay 3", "pay-3", "pay_3", "pay[3]", "order:17 mail")),
        *((name, "completed") for name in ("mail", "upload to s3", "v2", "pay 0b5e7c1a-1234-4abc-9def-0123456789ab")),
    ],
)
def test_changed_argument_fails_only_a_call_with_a_number_in_its_name(lab, name, outcome):
    lab.start(lambda: [current_job().step(name, ignore, uuid.uuid4()), current_job().sleep("nap", 5)])
    assert (lab.work(5), bool(warnings_of(lab))) == ([outcome], outcome == "completed")


def test_lambda_that_returns_a_record_is_told_to_pass_the_function(lab):
    lab.start(lambda: current_job().step("read", lambda: Invoice("a")))
    assert "pass a function with `-> Invoice` itself" in lab.queue.job(lab.id).error


def test_clients_tokens_and_results_raise_no_alarm(lab):
    def use(client, cache):
        client.calls += 1
        cache.append(client.calls)

    def order():
        job, client, cache = current_job(), Invoice("client"), []
        now = job.step("now", datetime.now, UTC), job.step("id", uuid.uuid4)
        for number in range(3):
            with closing(sqlite3.connect(":memory:")) as connection:
                job.step(f"use {number}", use, client, cache)
                job.step(f"write {number}", ignore, connection, client, job, now, token=job.token)
        job.sleep("nap", 5)

    assert (lab.start(order, strict=True), lab.work(5), warnings_of(lab)) == (["asleep"], ["completed"], [])


def test_argument_added_by_new_code_fails_no_strict_job(lab):
    more = {}

    def order():
        current_job().step("pay", ignore, 5, **more)
        current_job().sleep("nap", 5)

    lab.start(order, strict=True)
    more["currency"] = "EUR"
    assert (lab.work(5), warnings_of(lab)) == (["completed"], [("arguments_changed", "pay")])


def test_checksums_ignore_order_and_end_on_any_value():
    loop = []
    loop += [loop, loop]
    assert checksums({"1": {"a": 1, "b": {8, 0}}}) == checksums({"1": {"b": {0, 8}, "a": 1}})
    values = [loop, 10**5000, "\udc80", [0] * 100_000, [0] * 100_001, 1, "1", True, None]
    assert len({checksums({"1": value})["1"] for value in values}) == len(values)


def test_warnings_are_bounded_and_report_the_cut(lab):
    def order():
        for number in range(30):
            current_job().step(f"pay {number}", ignore, f"attempt {current_job().attempt}")
        lab.do("mail", 2)

    lab.start(order)
    assert warnings_of(lab)[WARNINGS_MAX - 1 :] == [("arguments_changed", "pay 19"), ("too_many_warnings", "")]


@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize("call", [lambda charge: charge(), lambda charge: current_job().step("s", lambda: [charge()])])
def test_step_function_that_is_no_step_is_reported(lab, call, strict):
    @callboard.step(max_attempts=1)
    def charge():
        lab.do("charged")

    def order():
        with suppress(Exception):
            call(charge)

    assert lab.start(order, strict=strict) == ["failed" if strict else "completed"]
    assert (lab.did, warnings_of(lab)) == (([], []) if strict else (["charged"], [("step_options_ignored", "charge")]))


def test_step_without_await_fails_the_job_before_the_next_step(lab):
    async def order():
        current_job().astep("charge", lab.do, "charged")
        await current_job().astep("ship", lab.do, "shipped")

    assert (lab.start(order), lab.did) == (["failed"], [])
    assert "job.astep('charge') was never awaited" in lab.queue.job(lab.id).error


def test_step_may_be_awaited_later_or_cancelled_before_it_begins(lab):
    async def order():
        later = current_job().astep("later", lab.do, "later")
        await current_job().astep("first", lab.do, "first")
        await later
        asyncio.create_task(current_job().astep("never", lab.do, "never")).cancel()

    assert (lab.start(order, strict=True), lab.did) == (["completed"], ["first", "later"])


def test_tasks_left_at_the_return_push_their_children_and_finish_their_steps(lab):
    tasks = []

    async def slowly(what):
        await asyncio.sleep(0.01)
        lab.do(what)

    async def audit():
        await current_job().astep("audit", slowly, "audit")
        await current_job().astep("archive", slowly, "archive")
        await asyncio.Event().wait()

    async def sign_up():
        tasks.append(asyncio.create_task(current_job().arun("mail", as_job(lab.do).bind("mail"))))
        await asyncio.sleep(0)
        tasks.append(asyncio.create_task(audit()))

    assert (lab.start(sign_up), lab.did, warnings_of(lab)) == (["completed"], ["audit", "archive", "mail"], [])
    assert list(lab.queue.steps(lab.id))[-2:] == ["audit", "archive"]


def test_job_that_has_returned_sleeps_through_the_backoff_of_a_task_s_step(lab):
    tasks = []

    async def sign_up():
        audit = callboard.step(lab.do, retry_after=3600)
        tasks.append(asyncio.create_task(current_job().astep("audit", audit, "audit", 1)))

    assert (lab.start(sign_up), lab.work(4000), lab.did) == (["asleep"], ["completed"], ["audit"] * 2)


@pytest.mark.parametrize("cancels", [False, True])
def test_job_is_refused_for_a_hanging_step_of_a_task_unless_it_cancels_that(lab, monkeypatch, cancels):
    monkeypatch.setattr("callboard.backends.durable.stops.WAIT_MAX_S", 0.1)

    async def hang(begun):
        begun.set()
        await asyncio.Event().wait()

    async def race():
        loser = asyncio.create_task(current_job().astep("audit", hang, begun := asyncio.Event()))
        await begun.wait()
        if cancels:
            loser.cancel()

    assert lab.start(race) == ["completed" if cancels else "failed"]
    assert cancels or "a task was in its step 'audit'" in lab.queue.job(lab.id).error


def test_a_cancelled_aiosqlite_statement_does_not_hold_up_its_cursors_close(lab):
    """SQLAlchemy from 2.1.10 closes the cursor before the connection, whose close interrupts the statement."""
    is_closed = threading.Event()

    async def insert():
        async def blocked():
            async with cursor:
                await cursor.execute("INSERT INTO seats VALUES (block())")

        def block():
            task.get_loop().call_soon_threadsafe(task.cancel)
            return is_closed.wait(10)

        async with aiosqlite.connect(":memory:") as db:
            await db.create_function("block", 0, block)
            await db.execute("CREATE TABLE seats (n)")
            cursor = await db.execute("INSERT INTO seats VALUES (7)")
            await asyncio.wait([task := asyncio.create_task(blocked())])
            is_closed.set()
            with pytest.raises(sqlite3.ProgrammingError, match="closed cursor"):
                await cursor.fetchall()
            lab.do(await db.execute_fetchall("SELECT n FROM seats"))  # the transaction was not undone

    async def book():
        await current_job().astep("insert", insert)

    assert (lab.start(book, max_attempts=1), lab.did) == (["completed"], [[(7,), (True,)]])


@pytest.fixture(params=["in threads", *range(8)])
def store_calls(request, monkeypatch):
    """A store that answers after a few loop iterations lets a task get its error at each point of the job's return."""

    async def answer(_state, call):
        for _ in range(request.param):
            await asyncio.sleep(0)
        return call()

    if request.param != "in threads":
        monkeypatch.setattr("callboard.backends.durable.run_state.RunState.with_retries_async", answer)


def refused_push(name):
    return current_job().arun(name, as_job(lambda: None).bind(), priority="high")


@pytest.mark.ci
@pytest.mark.usefixtures("store_calls")
@pytest.mark.parametrize("slots", [1, 2])
def test_a_job_that_catches_one_failed_push_of_a_gather_is_warned_of_the_other(lab, slots):
    async def gathers():
        async def push(name):
            async with semaphore:
                await refused_push(name)

        semaphore = asyncio.Semaphore(slots)
        with pytest.raises(callboard.InvalidArgument):
            await asyncio.gather(push("a"), push("b"))

    assert (lab.start(gathers, max_attempts=1, strict=True), warnings_of(lab)) == (
        ["completed"],
        [("push_dropped", "b")],
    )


@pytest.mark.ci
@pytest.mark.usefixtures("store_calls")
@pytest.mark.parametrize("first", ["caught", "unseen"])
def test_a_failed_push_that_nothing_awaits_fails_the_job(lab, first):
    tasks = []

    async def forgets():
        if first == "caught":
            with pytest.raises(callboard.InvalidArgument):
                await refused_push("a")
        else:
            tasks.append(asyncio.create_task(refused_push("a")))
            await asyncio.wait(tasks)
        tasks.append(asyncio.create_task(refused_push("b")))
        await asyncio.sleep(0)

    assert lab.start(forgets, max_attempts=1) == ["failed"]


@pytest.mark.parametrize("how", ["gathered child", "gathered coroutine", "awaited later"])
def test_a_sleep_leaves_asyncio_no_error_to_log(lab, how):
    child, tasks = as_job(lambda: 1 / 0, max_attempts=1), []

    async def fails():
        raise ValueError

    async def sleeps():
        task = asyncio.create_task(fails() if how == "gathered coroutine" else current_job().arun("a", child.bind()))
        tasks.append(task)
        if how == "awaited later":
            await current_job().asleep("first", 60)
        await asyncio.gather(task, current_job().asleep("nap", 60), return_exceptions=True)

    lab.start(sleeps)
    lab.finish()
    assert len(tasks) > 1
    assert not any(task._log_traceback for task in tasks)  # asyncio would log it when the task is collected


def test_push_hooks_see_the_context_of_the_calling_task(lab, monkeypatch):
    customer, child = ContextVar("customer", default=""), as_job(lambda name: name)

    @contextmanager
    def carry(_push):
        lab.do(customer.get())
        yield

    async def one(name):
        customer.set(name)
        await current_job().arun(name, child.bind(name))

    async def nightly():
        await asyncio.gather(*map(one, "abc"))

    monkeypatch.setattr(hooks, "around_push", [carry])
    lab.start(nightly)
    assert set(lab.did) == {"", "a", "b", "c"}


@pytest.mark.parametrize("how", [lambda step: step, asyncio.gather])
def test_async_step_that_changes_the_state_is_refused(lab, how):
    async def answer(messages):
        await asyncio.sleep(0)
        messages.append("answer")

    async def chat():
        await how(current_job().astep("answer", answer, current_job().state.setdefault("messages", [])))

    assert (lab.start(chat, serial="chat"), lab.queue.state("chat")) == (["failed"], {})


def test_other_task_may_change_the_state_during_a_step(lab):
    async def chat():
        messages, begun, added = current_job().state.setdefault("messages", []), asyncio.Event(), asyncio.Event()

        async def read(_messages):
            begun.set()
            await added.wait()

        task = asyncio.create_task(current_job().astep("read", read, messages))
        await begun.wait()
        messages.append("question")
        added.set()
        await task

    assert (lab.start(chat, serial="chat"), lab.queue.state("chat")) == (["completed"], {"messages": ["question"]})


def test_retry_later_in_a_handler_retries_the_step(lab):
    def export():
        try:
            current_job().step("upload", lab.do, "upload", 1)
        except ConnectionError:
            current_job().step("alert", lab.do, "alert")
            raise callboard.RetryLater(0)  # noqa: B904 - what is tested

    assert (lab.start(export)[-1], lab.did) == ("completed", ["upload", "alert", "upload"])


@pytest.mark.parametrize("outage_s", [0, 9_000])
def test_rescheduled_timeout_counts_from_its_stored_deadline(lab, outage_s):
    async def auction():
        count = 0
        with suppress(TimeoutError):
            async with asyncio.timeout(3_600) as limit:
                while await current_job().areceive(f"bid {count}"):
                    count += 1
                    limit.reschedule(limit.when() + 60)
        return count

    lab.start(auction)
    lab.clock.advance(3_000)
    lab.send("bid 0")
    lab.send("bid 1")
    if not outage_s:
        assert (lab.work(), lab.work(700)) == (["asleep"], [])
    assert (lab.work(outage_s + 40), lab.finish()) == (["completed"], 2)


def test_history_has_the_error_of_a_step_that_will_be_retried(lab):
    lab.start(lambda: current_job().step("pay", callboard.step(lab.do, retry_after=600), "lapsed", 1))
    (entry,) = read_history(lab.queue.store, lab.queue.store.job(lab.id)).entries
    assert (entry.state, entry.error) == ("retrying", ("ConnectionError", "lapsed"))


@pytest.mark.ci
@pytest.mark.parametrize("call", CALLS)
def test_same_arguments_in_a_replay_raise_no_alarm(lab, call):
    lab.start(lambda: [CALLS[call](current_job(), "a"), current_job().sleep("nap", 5)], strict=True)
    assert (lab.work(5), warnings_of(lab)) == (["completed"], [])


def test_methods_of_clients_only_warn_and_records_that_steps_fill_raise_no_alarm(lab):
    counter_class = dataclasses.make_dataclass("Counter", ["calls"], slots=True)

    def order():
        job, draft, counter = current_job(), {"name": "a"}, counter_class(0)
        SHARED.calls += 1
        job.step("global 1", SHARED.show)
        job.step("secret 1", Gateway(uuid.uuid4().hex))
        job.step("save", lambda: draft.update(id=7))
        job.step("send", lambda: draft.update(sent=True))
        job.step("count", Invoice.pay, counter)
        job.step("read", ignore, counter)
        job.sleep("nap", 5)

    assert (lab.start(order, strict=True), lab.work(5)) == (["asleep"], ["completed"])
    assert [name for _, name in warnings_of(lab)] == ["global 1", "secret 1"]


def test_checksum_of_a_record_ignores_defaults_and_cached_values():
    old = dataclasses.make_dataclass("Order", ["id"])(1)
    new = dataclasses.make_dataclass(
        "Order",
        [
            "id",
            ("currency", str, "EUR"),
            ("tags", list, dataclasses.field(default_factory=list)),
            ("loaded", int, dataclasses.field(default=0, compare=False)),
        ],
    )(1, "eur".upper(), loaded=5)
    new.cached = 7
    assert checksums({"1": old}) == checksums({"1": new})


def test_nested_call_is_reported_if_both_functions_share_a_decorator(lab):
    retried = callboard.step(max_attempts=5)
    inner = retried(ignore)
    lab.start(lambda: current_job().step("outer", retried(lambda: [inner()])))
    assert warnings_of(lab) == [("step_options_ignored", "ignore")]


@pytest.mark.parametrize("is_async", [False, True])
def test_decorator_cannot_retry_a_transactional_step(lab, is_async):
    @callboard.step(transaction=nullcontext)
    def book(_db):
        lab.do("book", 1)

    @callboard.step(transaction=nullcontext)
    async def abook(_db):
        lab.do("book", 1)

    @wraps(book)
    def retrying():
        with suppress(ConnectionError):
            book()
        book()

    @wraps(abook)
    async def aretrying():
        with suppress(ConnectionError):
            await abook()
        await abook()

    lab.start(
        lambda: asyncio.run(current_job().astep("s", aretrying)) if is_async else current_job().step("s", retrying)
    )
    assert (lab.did, "a second time" in lab.queue.job(lab.id).error) == (["book"], True)


def test_decorator_that_skips_a_transactional_step_is_named_as_the_cause(lab):
    cached = wraps(callboard.step(ignore, transaction=nullcontext))(lambda: 5)
    lab.start(lambda: current_job().step("s", cached))
    assert "a decorator has skipped it" in lab.queue.job(lab.id).error


def test_a_copy_of_the_context_belongs_to_the_same_run(lab):
    def job():
        current_job().step("once", lab.do, "first")
        copy.deepcopy(current_job()).step("once", lab.do, "second")

    assert lab.start(job) == ["failed"]
    assert "comes twice in this run" in str(lab.queue.job(lab.id).error)
