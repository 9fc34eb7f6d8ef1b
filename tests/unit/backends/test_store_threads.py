"""The threads in which asyncio's calls of a store wait: few, more where it hangs, and none of the loop's own."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import threading
from contextvars import ContextVar
from types import SimpleNamespace

import pytest
from kit import in_child

from callboard.backends import store_threads
from callboard.backends.store_threads import FEW, StoreThreads
from callboard.core.errors import StoreUnavailable

WAIT_S = 20.0


async def together(threads, *operations):
    async with asyncio.timeout(WAIT_S):
        return await asyncio.gather(*(threads.run(operation) for operation in operations), return_exceptions=True)


def test_calls_wait_side_by_side_for_a_store_that_hangs_and_leave_the_loops_own_threads_alone():
    threads, all_wait = StoreThreads("x"), threading.Barrier(30, timeout=WAIT_S)

    async def main():
        hanging = asyncio.create_task(together(threads, *[all_wait.wait] * 29))
        await asyncio.sleep(0)
        await asyncio.wait_for(asyncio.to_thread(all_wait.wait), WAIT_S)
        return await hanging

    assert len(set(asyncio.run(main()))) == 29, "each had its own place at the barrier"


def test_a_few_threads_do_for_a_store_that_answers():
    threads, names = StoreThreads("x"), set()
    asyncio.run(together(threads, *[lambda: names.add(threading.current_thread().name)] * 300))
    assert 1 <= len(names) <= FEW


@pytest.mark.parametrize("answers", [True, False])
def test_waiting_call_is_abandoned_only_if_the_store_answered_nobody(monkeypatch, answers):
    clock = SimpleNamespace(monotonic=lambda: clock.now, now=100.0)
    monkeypatch.setattr(store_threads, "time", clock)
    monkeypatch.setattr(store_threads, "FEW", 1)
    threads, begun, goes_on = StoreThreads("x"), threading.Event(), threading.Event()

    def hang():
        begun.set()
        assert goes_on.wait(WAIT_S)
        if not answers:
            raise StoreUnavailable("no answer")

    async def main():
        first = asyncio.create_task(together(threads, hang))
        assert await asyncio.to_thread(begun.wait, WAIT_S)
        threads._watched = True  # no further thread steps in
        second = asyncio.create_task(threads.run(lambda: "done"))
        await asyncio.sleep(0)
        clock.now += 10.0
        goes_on.set()
        await first
        return (await asyncio.gather(second, return_exceptions=True))[0]

    outcome = asyncio.run(main())
    assert outcome == "done" if answers else "nothing was sent" in str(outcome)


def test_call_cancelled_before_its_turn_does_nothing(monkeypatch):
    monkeypatch.setattr(store_threads, "FEW", 1)
    threads, begun, goes_on, done = StoreThreads("x"), threading.Event(), threading.Event(), []

    async def main():
        first = asyncio.create_task(threads.run(lambda: (begun.set(), goes_on.wait(WAIT_S), done.append("first"))))
        assert await asyncio.to_thread(begun.wait, WAIT_S)
        second = asyncio.create_task(threads.run(lambda: done.append("second")))
        await asyncio.sleep(0)
        for task in (first, second):
            task.cancel()
        await asyncio.wait([first, second])
        goes_on.set()
        await together(threads, lambda: done.append("third"))

    asyncio.run(main())
    assert done == ["first", "third"], "what had begun went on"


def test_context_variables_errors_and_several_loops():
    threads, variable = StoreThreads("x"), ContextVar("variable")

    async def main(value):
        variable.set(value)
        with pytest.raises(KeyError):
            await threads.run(lambda: {}[value])
        return await threads.run(variable.get)

    assert [asyncio.run(main(value)) for value in (1, 2)] == [1, 2]


def test_a_forked_child_has_threads_of_its_own():
    threads = StoreThreads("x")
    asyncio.run(together(threads, lambda: None))
    in_child(lambda: asyncio.run(together(threads, lambda: None)))


def test_a_program_that_ends_lets_what_has_begun_finish():
    program = """
import asyncio, threading
from callboard.backends.store_threads import StoreThreads
begun, ends = threading.Event(), threading.Event()
def push():
    begun.set()
    ends.wait()
    print("pushed")
async def main():
    pushing = asyncio.create_task(StoreThreads("x").run(push))
    await asyncio.to_thread(begun.wait)
asyncio.run(main())
print("over", flush=True)
ends.set()
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert (done.stdout, done.stderr) == ("over\npushed\n", "")


@pytest.mark.parametrize("method", ["run", "run_unqueued"])
def test_calls_still_get_a_thread_after_python_has_shut_the_pools_down(method):
    threads = StoreThreads("x")
    for pool in (threads._few, threads._more, threads._unqueued):
        pool.shutdown()
    run = getattr(threads, method)
    assert asyncio.run(run(threading.current_thread)) is not threading.current_thread()
    with pytest.raises(ZeroDivisionError):
        asyncio.run(run(lambda: 1 / 0))
