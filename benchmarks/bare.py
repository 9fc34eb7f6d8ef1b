"""The bare limit: the same work without a queue's promises.

A claim of a batch in one transaction or script, one child process behind a socket, one acknowledgement of the batch:
what is left when fences, tokens, sessions, retries, events and supervision are taken away.
"""

from __future__ import annotations

import os
import socket
import struct
from itertools import islice
from typing import TYPE_CHECKING, Protocol

import measure
import msgpack
from peers import evidence

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

BATCH = 100
PUSH = 500


class Bare(Protocol):
    """A minimal store: it keeps jobs, assigns each once, and deletes it when it is done."""

    def push_batch(self, numbers: Sequence[int]) -> None:
        """Write so many at once."""

    def claim(self, count: int) -> list[tuple[int, bytes]]:
        """Take at most so many: id and body."""

    def acknowledge(self, ids: Sequence[int]) -> None:
        """They are done."""

    def close(self) -> None:
        """Disconnect."""


class Pipeline:
    """A bare store, and how one works with it."""

    def __init__(self, store: Bare) -> None:
        self.store = store

    def push(self, numbers: Iterable[int]) -> None:
        """In batches of 500."""
        waiting = iter(numbers)
        while part := list(islice(waiting, PUSH)):
            self.store.push_batch(part)

    def close(self) -> None:
        """Disconnect."""
        self.store.close()


def body(n: int) -> bytes:
    """A job as it is kept."""
    return bytes(msgpack.packb(["noop", {"n": n}]))


def open_bare(url: str) -> Pipeline:
    """The bare store in an empty place."""
    import barestores  # noqa: PLC0415 - it imports this module

    kind = url.partition(":")[0]
    return Pipeline(
        {
            "sqlite": barestores.Sqlite,
            "redis": barestores.Redis,
            "postgresql": barestores.Postgresql,
            "mariadb": barestores.Mariadb,
            "mysql": barestores.Mariadb,
        }[kind](url)
    )


def drain(pipeline: Pipeline, marks: memoryview, first: int, count: int) -> float:
    """Jobs per second from the first completion to the last, in batches of 100 to one child."""
    ours, theirs = socket.socketpair()
    child = os.fork()
    if child == 0:
        ours.close()
        evidence.MARKS = marks
        try:
            _child(theirs)
        finally:
            os._exit(0)
    theirs.close()
    while batch := pipeline.store.claim(BATCH):
        _send(ours, batch)
        pipeline.store.acknowledge(_receive(ours) or [])
    ours.close()
    os.waitpid(child, 0)
    times = marks[first : first + count].tolist()
    if not all(times):
        raise RuntimeError("the bare pipeline lost a job")
    return measure.rate(times)


def _child(link: socket.socket) -> None:
    jobs = {"noop": evidence.mark}
    while (batch := _receive(link)) is not None:
        done = []
        for job_id, data in batch:
            name, arguments = msgpack.unpackb(data)
            jobs[name](**arguments)
            done.append(job_id)
        _send(link, done)


def _send(link: socket.socket, value: object) -> None:
    data = msgpack.packb(value)
    link.sendall(struct.pack(">I", len(data)) + data)


def _receive(link: socket.socket) -> list | None:
    head = _exactly(link, 4)
    return None if head is None else msgpack.unpackb(_exactly(link, struct.unpack(">I", head)[0]))


def _exactly(link: socket.socket, size: int) -> bytes | None:
    data = b""
    while len(data) < size:
        part = link.recv(size - len(data))
        if not part:
            return None
        data += part
    return data
