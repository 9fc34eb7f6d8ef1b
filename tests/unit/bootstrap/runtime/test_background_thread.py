"""bootstrap/runtime/background_thread.py: in order, bounded, and nobody who gives it something waits."""

from __future__ import annotations

import queue
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from streamkit import full_pipe, left_pipe

from callboard.runtime import background_thread
from callboard.runtime.background_thread import BackgroundThread

WAIT_S = 20.0


class Blocker:
    """A background thread that records its items once it is released."""

    def __init__(self) -> None:
        self.may, self.begun = threading.Event(), threading.Event()
        self.done: list[int] = []
        self.thread: BackgroundThread[int] = BackgroundThread(self._handle, "held", "numbers wait")

    def _handle(self, number: int) -> None:
        self.begun.set()
        assert self.may.wait(WAIT_S)
        self.done.append(number)


@pytest.fixture
def held():
    held = Blocker()
    yield held
    held.may.set()
    held.thread.finish(WAIT_S)


def test_items_are_acted_on_in_order_and_finish_waits_for_all(held):
    for number in range(100):
        held.thread.put(number)
    held.thread.finish(0.0)
    assert held.done == []
    held.may.set()
    held.thread.finish(WAIT_S)
    assert held.done == list(range(100))
    held.thread.put(100)
    held.thread.finish(WAIT_S)
    assert held.done[-1] == 100, "a finished one begins again"


def test_those_beyond_the_bound_are_left_out_and_it_says_so_once(held, monkeypatch, capsys):
    monkeypatch.setattr(background_thread, "WAITING_MAX", 3)
    held.thread.put(0)
    assert held.begun.wait(WAIT_S)
    for number in range(1, 10):
        held.thread.put(number)
    held.may.set()
    held.thread.finish(WAIT_S)
    assert held.done == [0, 1, 2, 3]
    assert capsys.readouterr().err == "callboard: 3 numbers wait; more are left out meanwhile\n"


@pytest.mark.parametrize("unwritable", [full_pipe, left_pipe])
def test_overflow_neither_blocks_nor_fails_with_unwritable_stderr(held, monkeypatch, unwritable):
    monkeypatch.setattr(background_thread, "WAITING_MAX", 3)
    with ThreadPoolExecutor(1) as thread, unwritable() as stream:
        monkeypatch.setattr("sys.stderr", stream)
        thread.submit(lambda: [held.thread.put(number) for number in range(10)]).result(WAIT_S)
        monkeypatch.undo()


def test_thread_can_be_finished_by_its_own_callback():
    ended: queue.Queue[int] = queue.Queue()
    thread: BackgroundThread[int] = BackgroundThread(
        lambda number: (thread.finish(WAIT_S), ended.put(number)), "own", "numbers wait"
    )
    thread.put(1)
    thread.put(2)
    assert [ended.get(timeout=WAIT_S) for _ in range(2)] == [1, 2]


def test_an_item_waits_where_the_system_gives_no_thread_for_it(held, monkeypatch):
    def refused(_thread):
        raise RuntimeError("can't start new thread")

    held.may.set()
    with monkeypatch.context() as full:
        full.setattr(threading.Thread, "start", refused)
        held.thread.put(1)
    held.thread.put(2)
    held.thread.finish(WAIT_S)
    assert held.done == [1, 2]
