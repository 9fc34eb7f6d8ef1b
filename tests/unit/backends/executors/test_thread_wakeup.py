"""The wake-up of a worker process's threads, and their standby."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest
from kit import eventually

from callboard.backends.executors.runs.aio import AsyncRunner
from callboard.backends.executors.worker_process import thread_loop
from callboard.backends.executors.worker_process.thread_loop import (
    QUICK_JOBS_MIN,
    QUICK_NS,
    IdleThread,
    ThreadWakeup,
)


@pytest.fixture
def process(monkeypatch):
    """Three threads, of which two are idle; `indices` are the next indices that are seen, and the last one stays."""
    made = SimpleNamespace(indices=[0], now_ns=0, step_ns=0, awake=[])

    def now_ns():
        made.now_ns += made.step_ns
        return made.now_ns

    def idle(number):
        made.wakeup.wait(IdleThread(AsyncRunner()))
        made.awake.append(number)

    monkeypatch.setattr(thread_loop, "boot_ns", now_ns)
    made.wakeup = ThreadWakeup(lambda: made.indices.pop(0) if len(made.indices) > 1 else made.indices[0], lambda: False)
    made.wakeup.size = 3
    threads = [threading.Thread(target=idle, args=(number,), daemon=True) for number in range(2)]
    for number, thread in enumerate(threads):
        thread.start()
        eventually(lambda number=number: len(made.wakeup._idle) > number, 10, "it is idle")
    yield made
    made.indices = [1]
    for thread in reversed(threads):
        made.wakeup.acknowledge()
        thread.join(10)


def test_one_is_woken_at_a_time_and_the_last_to_go_idle_is_the_first(process):
    process.wakeup.wake_one()
    assert len(process.wakeup._idle) == 2, "nothing waits"
    process.indices = [1]
    process.wakeup.wake_one()
    process.wakeup.wake_one()
    eventually(lambda: process.awake == [1], 10, "one comes")
    assert len(process.wakeup._idle) == 1
    process.wakeup.acknowledge()
    eventually(lambda: process.awake == [1, 0], 10, "it has called the next")


@pytest.mark.parametrize(
    ("jobs", "step_ns", "size", "stands_by"),
    [
        (100, 100 * QUICK_NS - 1, 3, True),
        (100, 100 * QUICK_NS, 3, False),
        (QUICK_JOBS_MIN - 1, 1, 3, False),
        (100, 1, 2, False),
    ],
)
def test_woken_thread_stands_by_while_others_progress_quickly(process, jobs, step_ns, size, stands_by):
    process.indices, process.step_ns, process.wakeup.size = [1 + jobs * poll for poll in range(5)], step_ns, size
    process.wakeup.wake_one()
    eventually(lambda: process.awake, 10, "it comes in the end")
    assert len(process.indices) == (1 if stands_by else 3)
