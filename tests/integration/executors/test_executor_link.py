"""A slowly reading worker process gets its data whole and in order, and pending data is not copied."""

from __future__ import annotations

import tracemalloc
from contextlib import closing

from callboard.backends.executors.hosts.fork_host import open_files
from callboard.backends.executors.pools.link import ProcessLink
from callboard.backends.executors.shared_memory import Barrier

MIB = 1 << 20


class Loop:
    """An I/O loop whose calls the test makes."""

    def __init__(self):
        self.writer = None

    def call(self, function):
        function()

    def watch(self, _fd, _reader, writer=None):
        self.writer = writer


def test_unread_data_is_not_copied_repeatedly():
    loop = Loop()
    with closing(ProcessLink(1, 1, loop, Barrier(), open_files())) as link:
        link.socket.writer = link.socket.flush
        frames = [bytes([number]) * MIB for number in range(12)] + [bytes([number]) * 10 for number in range(200)]
        theirs = link.worker_fds[0]
        got = bytearray(sum(map(len, frames)))
        view, at = memoryview(got), 0
        tracemalloc.start()
        try:
            for data in frames:
                link.socket.write(data)
            while loop.writer is not None:
                at += read(theirs, view[at:])
                loop.writer()
            while at < len(got):
                at += read(theirs, view[at:])
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert got == b"".join(frames)
        assert peak < MIB, "the rest was copied"


def read(fd, view):
    with open(fd, "rb", buffering=0, closefd=False) as stream:
        return stream.readinto(view[: 64 << 10])
