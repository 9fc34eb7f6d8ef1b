"""A time limit that comes just as `with` takes a lock must not leave that locked for later jobs."""

from __future__ import annotations

import socket
import threading
from contextlib import suppress
from unittest.mock import Mock

import pytest

from callboard.backends.executors.worker_process.output import Channel, Output
from callboard.backends.forks import ProcessLock
from callboard.backends.interpreter.thread_interrupt import Target
from callboard.core.errors import TimeLimitExceeded
from callboard.core.records import Token
from callboard.reads.streams import _Hub

WAIT_S = 20.0


def is_free_after_interrupt(lock, take) -> bool:
    """Interrupt a thread while `take` waits for the lock. Python raises in it as soon as it has got that."""
    target, began, ended = Target(), threading.Event(), threading.Event()

    def job():
        with suppress(TimeLimitExceeded):
            target.arm(1)
            take(began.set)
        target.disarm()
        ended.set()

    with lock:
        threading.Thread(target=job, daemon=True).start()
        assert began.wait(WAIT_S)
        assert target.interrupt(1)
    assert ended.wait(WAIT_S)
    return not lock.locked()


def test_a_lock_of_the_process_is_released():
    lock = ProcessLock()()

    def take(announce):
        announce()
        with lock:
            pass

    assert is_free_after_interrupt(lock, take)


def test_a_timeout_in_a_progress_report_leaves_the_output_to_other_jobs():
    ours, theirs = socket.socketpair()
    output = Output()
    output.connect(Channel(ours), 10, 100)

    def take(announce):
        announce()
        output.progress(Token(1, 1), {})

    with ours, theirs:
        assert is_free_after_interrupt(output._reporting, take)


def test_a_timeout_of_a_stream_s_reader_leaves_the_streams_to_other_jobs():
    first, second = Mock(page=None, is_notified=False), Mock(page=None, is_notified=False)
    hub = _Hub(Mock(), first)

    def take(announce):
        announce()
        hub.join(second)

    assert is_free_after_interrupt(hub._lock, take)
    hub.leave(first)
    hub.leave(second)


def test_an_error_in_the_block_releases_the_lock_and_is_raised():
    lock = ProcessLock()()
    with pytest.raises(ZeroDivisionError), lock:
        _ = lock.locked() / 0
    assert not lock.locked()
