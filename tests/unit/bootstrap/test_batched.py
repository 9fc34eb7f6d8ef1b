"""`@callboard.batched` in a script and under `callboard.testing`."""

from __future__ import annotations

import asyncio
import contextvars
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest

import callboard
from callboard.backends.executors.runs.job_runner import describe
from callboard.core.execution.batching import BatchOptions, BatchQueue, Request

NEVER_S = 3_600
WAIT_S = 30


@pytest.fixture(params=["threads", "acall", "async"])
def together(request):
    """Return a function that batches these items in one call, and gives each caller's result or exception."""

    def run(function, items, **options):
        decorate = callboard.batched(size=len(items), wait=NEVER_S, **options)
        if request.param == "threads":
            call = decorate(function)
            with ThreadPoolExecutor(len(items)) as pool:
                futures = [pool.submit(contextvars.copy_context().run, call, item) for item in items]
            return [future.exception() or future.result() for future in futures]

        async def awaited(batch):
            return function(batch)

        async def main():
            call = decorate(awaited if request.param == "async" else function).acall
            return await asyncio.gather(*map(call, items), return_exceptions=True)

        return asyncio.run(main())

    return run


class Inverse:
    def __init__(self):
        self.sizes = []

    def __call__(self, numbers):
        self.sizes.append(len(numbers))
        return [1 / numbers.pop(0) for _ in range(len(numbers))]


def test_concurrent_calls_share_one(together):
    assert together(model := Inverse(), [1, 2, 4]) == [1, 0.5, 0.25]
    assert model.sizes == [3]


def test_a_bad_item_fails_alone(together):
    bad, *good = together(model := Inverse(), range(8))
    assert good == [1 / number for number in range(1, 8)]
    assert (type(bad), bad.__context__) == (ZeroDivisionError, None)
    assert sorted(model.sizes) == [1, 1, 2, 2, 4, 4, 8]
    assert "numbers.pop" in describe(bad).traceback
    assert "result_of" not in describe(bad).traceback


def test_a_returned_exception_is_raised_for_its_item(together):
    def check(numbers):
        return [number or KeyError("zero") for number in numbers]

    assert repr(together(check, [0, 1])) == "[KeyError('zero'), 1]"
    with pytest.raises(KeyError):
        callboard.batched(check)(0)


class ApiError(Exception):
    def __init__(self, *, status):
        super().__init__(f"status {status}")
        self.status = status


@pytest.mark.parametrize(
    ("error", "splits"),
    [
        (ApiError(status=500), False),
        (FileNotFoundError(2, "gone", "weights"), False),
        (callboard.RetryLater(7), True),
        (callboard.Throttled(7), True),
    ],
)
def test_an_error_of_the_whole_batch_is_copied_for_each_caller(together, error, splits):
    calls = []

    def send(items):
        calls.append(items)
        raise error

    first, second = together(send, "ab", split_on_error=splits)
    assert len(calls) == 1
    assert first is not second
    assert (type(first), str(first), vars(first)) == (type(error), str(error), vars(error))


@pytest.mark.parametrize(
    ("returned", "named"),
    [([1], "a list of 1"), ([1, 2, 3], "a list of 3"), (None, "None"), ("ab", "type str"), ({1: 1, 2: 2}, "type dict")],
)
def test_a_result_that_does_not_fit_fails_every_caller(together, returned, named):
    for error in together(lambda _items: returned, [1, 2]):
        assert isinstance(error, callboard.UsageError)
        assert f"{named} for a batch of 2" in str(error)


def test_no_call_sees_the_context_of_a_caller_or_of_an_earlier_call(together):
    tenant = contextvars.ContextVar("tenant", default=None)
    tenant.set("caller")

    def read(items):
        seen = tenant.get()
        tenant.set("earlier call")
        (_only,) = items
        return [seen]

    assert together(read, [1, 2]) == [None, None]
    assert callboard.batched(read)(1) is None


def test_a_batch_is_due_when_it_is_full_or_its_oldest_item_has_waited():
    queue = BatchQueue(BatchOptions("model", size=3, wait_s=10, split_on_error=True))
    requests = [Request(second, second, list) for second in range(5)]
    for request in requests:
        queue.add(request)
    assert queue.take(4) == requests[:3]
    queue.withdraw(requests[0])
    queue.finish(ValueError())
    assert queue.take(4) == requests[1:3]
    queue.finish([1, 2])
    assert (queue.take(12), queue.delay_s(12)) == ((), 1)
    assert queue.take(13) == requests[3:]


@pytest.mark.parametrize("options", [{}, {"wait": 0.001}])
def test_a_lone_call_is_answered_and_leaves_no_thread(options):
    where = callboard.batched(lambda _items: [threading.current_thread()], **options)
    for _ in range(2):
        thread = asyncio.run(where.acall(1))
        thread.join(WAIT_S)
        assert not thread.is_alive()


def test_a_script_s_lone_call_runs_in_its_own_thread():
    assert callboard.batched(lambda _items: [threading.get_ident()])(1) == threading.get_ident()


def test_gathered_calls_share_without_a_wait_in_one_loop_after_another():
    @callboard.batched(size=3)
    async def sizes(items):
        return [len(items)] * len(items)

    async def main():
        return await asyncio.gather(*map(sizes, range(5)))

    assert asyncio.run(main()) == asyncio.run(main()) == [3, 3, 3, 2, 2]


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("cancelled", ["ac", "abc"])
def test_a_batch_is_stopped_only_when_its_last_caller_is_cancelled(is_async, cancelled):
    begun = threading.Event()
    released = threading.Event()
    calls = []

    def pauses(items):
        calls.append("".join(items))
        begun.set()
        while "a" in items and not released.is_set():
            yield 0.001

    def plain(items):
        for pause_s in pauses(items):
            time.sleep(pause_s)
        return items

    async def awaited(items):
        for pause_s in pauses(items):
            await asyncio.sleep(pause_s)
        return items

    async def main():
        call = callboard.batched(awaited if is_async else plain, size=2, wait=NEVER_S).acall
        tasks = {item: asyncio.create_task(call(item)) for item in "abcde"}
        await asyncio.to_thread(begun.wait, WAIT_S)
        for item in reversed(cancelled):
            tasks[item].cancel()
            await asyncio.wait([tasks.pop(item)])
        if "b" in tasks:
            released.set()
        assert await asyncio.gather(*tasks.values()) == list(tasks)

    asyncio.run(asyncio.wait_for(main(), WAIT_S))
    assert calls == ["ab", "de"]


def test_a_function_that_calls_itself_is_an_error_and_no_deadlock():
    @callboard.batched
    def again(items):
        return [again(item) for item in items]

    with pytest.raises(callboard.UsageError, match="calls itself"):
        again(1)


@pytest.mark.parametrize(
    ("function", "options", "message"),
    [
        (32, {}, "by name"),
        (None, {"size": 0}, "size"),
        (None, {"wait": -1}, "wait"),
        (None, {"wait": 10_000}, "at most"),
        (Inverse.__call__, {}, "for a method"),
        (lambda items: (yield items), {}, "not yield"),
    ],
)
def test_a_mistake_is_refused_at_the_definition(function, options, message):
    with pytest.raises(callboard.InvalidArgument, match=message):
        callboard.batched(function, **options)


@dataclass
class Label:
    text: str


@pytest.mark.parametrize("way", ["step", "astep", "acall", "decorator"])
def test_a_step_stores_one_item_s_result_with_its_type(way):
    calls = []

    @callboard.batched(wait=0.001)
    def label(texts: list[str]) -> list[Label | ValueError]:
        calls.append(texts)
        return list(map(Label, texts))

    @callboard.batched
    async def alabel(texts: list[str]) -> list[Label]:
        return label.__wrapped__(texts)

    def replayed(result):
        if callboard.current_job().attempt == 1:
            raise callboard.RetryLater(0)
        return result.text

    def plain():
        function = callboard.step(label) if way == "decorator" else label
        return replayed(callboard.current_job().step("label", function, "spam"))

    async def awaited():
        return replayed(await callboard.current_job().astep("label", alabel if way == "astep" else label.acall, "spam"))

    job = callboard.job(name=f"batched.{way}", strict=True)(plain if way in ("step", "decorator") else awaited)
    queue = callboard.testing.memory_queue()
    job_id = queue.push(job.bind())
    callboard.testing.drain(queue)
    assert (queue.result(job_id, timeout=0), calls) == ("spam", [["spam"]])
