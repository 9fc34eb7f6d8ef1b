"""Steps of jobs, run in this process by `callboard.testing`: what is done twice, what is kept, and what is refused."""

from __future__ import annotations

import asyncio
import dataclasses
from collections import Counter
from datetime import date, datetime
from decimal import Decimal
from functools import partial
from uuid import UUID

import pytest

import callboard
from callboard import testing
from callboard.core.codec import encode
from callboard.core.durable.history_format import read_pages, with_entries
from callboard.core.durable.steps import OURS, decode_step, encode_step, pack_steps
from callboard.core.errors import InvalidArgument, PermanentError
from callboard.core.execution.result import LARGE_MAX_BYTES

done: Counter[str] = Counter()


@dataclasses.dataclass
class Receipt:
    """As an SDK of one's own returns it."""

    id: UUID
    amount: Decimal
    day: date


def receipt() -> Receipt:
    done["receipt"] += 1
    return Receipt(UUID(int=7), Decimal("9.90"), date(2026, 1, 2))


async def areceipt() -> list[Receipt]:
    return [receipt()]


def unannotated():
    done["unannotated"] += 1
    return Decimal("9.90")


def thing() -> object:
    done["thing"] += 1
    return Counter


def large() -> str:
    done["large"] += 1
    return "x" * LARGE_MAX_BYTES


def some(n: int) -> str:
    done[f"some {n}"] += 1
    return "x" * 60_000


def breaks_once(word: str) -> str:
    done[word] += 1
    if done[word] == 1:
        raise ConnectionError(word)
    return word


def run(job):
    """Run this as a job with three attempts; how each ended."""
    done.clear()
    with testing.as_default(testing.memory_queue()) as queue:
        queue.push(job.bind())
        return testing.drain(queue, delayed=True).runs


def attempts(function, name):
    return callboard.job(function, name=f"jobsteps.{name}", max_attempts=3, retry_after=0)


def test_typed_step_result_is_the_same_in_later_attempts():
    seen = []

    def job():
        seen.append(callboard.current_job().step("charge", receipt))
        if len(seen) < 3:
            raise ValueError

    assert [one.outcome for one in run(attempts(job, "typed"))] == ["retried", "retried", "completed"]
    assert seen == [Receipt(UUID(int=7), Decimal("9.90"), date(2026, 1, 2))] * 3
    assert done["receipt"] == 1


def test_async_steps_keep_types_too_and_take_plain_functions():
    seen = []

    async def job():
        context = callboard.current_job()
        seen.append((await context.astep("charge", areceipt), await context.astep("plain", receipt)))
        if len(seen) < 2:
            raise ValueError

    assert [one.outcome for one in run(attempts(job, "atyped"))] == ["retried", "completed"]
    assert seen[0] == seen[1]
    assert done["receipt"] == 2


@pytest.mark.ci
@pytest.mark.parametrize(
    ("function", "message"),
    [
        (unannotated, r"annotate it \(`def unannotated\(...\) -> Decimal`\)"),
        (thing, r"can't be kept, a type: .*; return plain data"),
        (large, r"it is 67,108,\d+ bytes encoded, the limit is 67,108,864; name a folder"),
    ],
)
@pytest.mark.parametrize("goes_on", [False, True])
def test_unstorable_step_result_fails_the_job_at_once(function, message, goes_on):
    def job():
        try:
            callboard.current_job().step("charge", function)
        except InvalidArgument:
            if goes_on:
                raise ConnectionError("the job's own") from None
            raise

    (only,) = run(attempts(job, f"{function.__name__}-{goes_on}"))
    assert only.outcome == "failed"
    assert "step 'charge' was done and the store has not kept what it returned" in only.error.message
    if not goes_on:
        with pytest.raises(InvalidArgument, match=message):
            raise only.exception
    assert done[function.__name__] == 1


def test_all_steps_together_have_no_limit():
    def job():
        for number in range(6):
            callboard.current_job().step(f"some {number}", some, number)

    (only,) = run(attempts(job, "together"))
    assert only.outcome == "completed"
    assert done == {f"some {number}": 1 for number in range(6)}


@pytest.mark.parametrize("swallowed", [False, True])
def test_a_name_that_comes_twice_in_a_run_fails_the_job_at_once(swallowed):
    def job():
        for customer in ("Ada", "Ben"):
            try:
                callboard.current_job().step("charge", done.update, [customer])
            except PermanentError:
                if not swallowed:
                    raise

    (only,) = run(attempts(job, f"twice-{swallowed}"))
    assert (only.outcome, dict(done)) == ("failed", {"Ada": 1})
    assert "step 'charge' comes twice in this run" in only.error.message
    assert 'such as f"charge {number}"' in only.error.message


def test_the_same_name_side_by_side_is_refused_too():
    async def one(number: int) -> int:
        await asyncio.sleep(0)
        done[str(number)] += 1
        return number

    async def job():
        context = callboard.current_job()
        await asyncio.gather(*(context.astep("fetch", one, number) for number in range(2)))

    (only,) = run(attempts(job, "gather-twice"))
    assert (only.outcome, dict(done)) == ("failed", {"0": 1})


def test_a_step_that_raised_may_be_tried_again_in_the_same_run():
    def job():
        for _ in range(2):
            try:
                return callboard.current_job().step("charge", breaks_once, "charge")
            except ConnectionError:
                pass
        return None

    assert [one.outcome for one in run(attempts(job, "again"))] == ["completed"]
    assert done == {"charge": 2}


def test_a_step_within_a_step_is_kept_though_the_outer_one_fails():
    def outer() -> str:
        inner = callboard.current_job().step("inner", receipt)
        return breaks_once(f"outer {inner.amount}")

    def job():
        callboard.current_job().step("outer", outer)

    assert [one.outcome for one in run(attempts(job, "nested"))] == ["retried", "completed"]
    assert done == {"receipt": 1, "outer 9.90": 2}


def test_an_async_function_is_no_step_of_a_plain_job():
    def job():
        callboard.current_job().step("charge", areceipt)

    (only,) = run(attempts(job, "coroutine"))
    assert only.outcome == "failed"
    assert "write `await job.astep(...)`" in only.error.message


class Shop:
    """Other things that can be called."""

    def charge(self) -> Decimal:
        return Decimal(1)

    def __call__(self) -> datetime:
        return datetime(2026, 1, 2)  # noqa: DTZ001 - without a zone, on purpose


@pytest.mark.parametrize(
    "function",
    [
        Shop().charge,
        Shop(),
        partial(receipt),
        partial(partial(Receipt, UUID(int=1)), Decimal(1), date(2026, 1, 2)),
    ],
    ids=["method", "object", "partial", "class"],
)
def test_whatever_is_called_says_what_it_returns(function):
    value = function()
    assert decode_step("a", function, encode_step("a", function, value)) == value


def test_a_function_that_says_something_else_by_now_ends_the_job():
    kept = encode_step("charge", receipt, receipt())
    with pytest.raises(PermanentError, match="step 'charge' was done by an earlier attempt and returned a Receipt"):
        decode_step("charge", unannotated, kept)


def test_a_page_is_closed_once_it_is_no_longer_small():
    pages = [{}]
    for number in range(100):
        pages[-1:] = with_entries(pages, {f"step {number}": bytes(40)})
    stored = dict(enumerate(pack_steps(page, "") for page in pages))
    assert [len(page) for page in read_pages(stored.get)] == [31, 31, 31, 7]


def test_a_stored_page_with_the_mark_for_small_pages_is_read():
    stored = {0: encode({"one": b"1", f"{OURS}small pages": True}), 1: pack_steps({"two": b"2"}, "")}
    assert read_pages(stored.get) == [{"one": b"1", f"{OURS}small pages": b""}, {"two": b"2"}]
