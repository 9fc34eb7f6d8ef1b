"""The executors' I/O thread."""

import socket
from queue import SimpleQueue

import pytest

from callboard.backends.clock import SystemClock
from callboard.backends.executors.hosts.io_loop import IoLoop


@pytest.mark.parametrize("replaced", [False, True])
def test_a_callback_that_another_of_the_same_poll_withdrew_is_not_called(replaced):
    loop, called = IoLoop("test", SystemClock()), SimpleQueue()
    one, other = socket.socketpair()

    def last(sock):
        loop.watch(sock.fileno(), None)
        called.put("last")

    def withdraw(own, its):
        called.put("first")
        loop.watch(own.fileno(), None)
        if replaced:
            loop.watch(its.fileno(), lambda: last(its))
        else:
            loop.watch(its.fileno(), None)
            loop.call(lambda: last(its))

    with one, other:
        one.send(b".")
        other.send(b".")
        loop.watch(one.fileno(), lambda: withdraw(one, other))
        loop.watch(other.fileno(), lambda: withdraw(other, one))
        loop.start()
        try:
            assert [called.get(timeout=30), called.get(timeout=30)] == ["first", "last"]
        finally:
            loop.stop()
